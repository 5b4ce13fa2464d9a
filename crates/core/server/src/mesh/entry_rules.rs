//! Validation of a single config entry. Error messages match Consul's, and the first error is
//! returned.

use std::collections::BTreeSet;

use filter::Filter;
use model::entry::{
    EntryBody, EntryStatus, Failover, HttpMatch, IngressGateway, IngressService, Protocol,
    Redirect, ServiceResolver, ServiceRouter, ServiceSplitter, TerminatingGateway,
};
use model::protection::{entry_refusal, incomplete_protection};
use model::{ConfigEntry, Open, WILDCARD, is_default};

use super::{access_log_rules, balancer_rules, envoy_rules, policy_rules};
use crate::limits::ENTRY_REGEXES;
use crate::request::{RequestError, failure};

/// Maximum length of a subset name, in bytes.
const SUBSET_NAME_MAX: usize = 63;
/// Maximum length of a label in a host name, in bytes.
const LABEL_MAX: usize = 63;

/// Conditions for retries in Envoy.
const RETRY_CONDITIONS: [&str; 12] = [
    "5xx",
    "gateway-error",
    "reset",
    "connect-failure",
    "envoy-ratelimited",
    "retriable-4xx",
    "refused-stream",
    "cancelled",
    "deadline-exceeded",
    "internal",
    "resource-exhausted",
    "unavailable",
];

/// Returns the validated entry with default values.
pub(super) fn checked(given: &ConfigEntry) -> Result<ConfigEntry, RequestError> {
    let mut entry = given.clone();
    fill_in(&mut entry);
    if entry.name.is_empty() {
        return Err(failure!("serviceName is required"));
    }
    match &entry.body {
        // Another name must not replace the settings of all proxies.
        EntryBody::ProxyDefaults(_) if entry.name != "global" => {
            return Err(failure!(
                "invalid name {:?}: proxy-defaults must be named \"global\"; use service-defaults for one service",
                entry.name
            ));
        }
        EntryBody::ProxyDefaults(defaults) => {
            access_log_rules::check_access_logs(&defaults.access_logs)?;
        }
        EntryBody::ServiceResolver(resolver) => check_resolver(&entry.name, resolver)?,
        EntryBody::ServiceSplitter(splitter) => check_splitter(&entry.name, splitter)?,
        EntryBody::ServiceRouter(router) => check_router(router)?,
        EntryBody::IngressGateway(gateway) => check_ingress(gateway)?,
        EntryBody::TerminatingGateway(gateway) => check_terminating(gateway)?,
        _ => policy_rules::check(&entry)?,
    }
    if let Some(refusal) = entry_refusal(&entry).or_else(|| incomplete_protection(&entry)) {
        return Err(failure!("{refusal}"));
    }
    envoy_rules::check(&entry)?;
    Ok(entry)
}

fn fill_in(entry: &mut ConfigEntry) {
    if let Some(name) = entry.kind().only_name().filter(|_| entry.name.is_empty()) {
        name.clone_into(&mut entry.name);
    }
    if let EntryBody::IngressGateway(gateway) = &mut entry.body {
        for listener in gateway.listeners.iter_mut().filter(|listener| listener.protocol.is_empty())
        {
            listener.protocol = Protocol::Tcp.into();
        }
    }
    // The status of a gateway or route cannot be set by users.
    if let Some(status) = entry.body.status_mut() {
        *status = EntryStatus::default();
    }
}

fn check_resolver(own_name: &str, resolver: &ServiceResolver) -> Result<(), RequestError> {
    let subsets = &resolver.subsets;
    let mut work = 0;
    for (name, subset) in subsets.iter().filter(|(_, subset)| !subset.filter.is_empty()) {
        let filter = Filter::parse(&subset.filter, &filter::HEALTH).map_err(|error| {
            failure!("Filter for subset \"{name}\" is not a valid expression: {error}")
        })?;
        work += filter.compile_work();
        ENTRY_REGEXES.check("compiling the filters of the subsets", work)?;
    }
    for name in subsets.keys() {
        if name.is_empty() {
            return Err(failure!("Subset defined with empty name"));
        }
        if !is_subset_name(name) {
            return Err(failure!(
                "Subset \"{name}\" is invalid: must be 63 characters or fewer, begin or end with lower case \
                 alphanumeric characters, and contain lower case alphanumeric characters or '-' in between"
            ));
        }
    }
    let is_subset = |name: &str| name.is_empty() || subsets.contains_key(name);
    let default = &resolver.default_subset;
    if !is_subset(default) {
        return Err(failure!("DefaultSubset \"{default}\" is not a valid subset"));
    }
    let failover = &resolver.failover;
    if let Some(redirect) = &resolver.redirect {
        check_redirect(redirect, !failover.is_empty())?;
    }
    for (subset, target) in failover {
        if subset != WILDCARD && !is_subset(subset) {
            return Err(failure!("Bad Failover[\"{subset}\"]: not a valid subset"));
        }
        if is_default(target) {
            return Err(failure!(
                "Bad Failover[\"{subset}\"] one of Service, ServiceSubset, Namespace, or Datacenters is required"
            ));
        }
        let service = target.service.as_str();
        let wanted = target.service_subset.as_str();
        if (service.is_empty() || service == own_name) && !is_subset(wanted) {
            return Err(failure!(
                "Bad Failover[\"{subset}\"].ServiceSubset \"{wanted}\" is not a valid subset of \"{service}\""
            ));
        }
        check_failover_targets(subset, target)?;
        if target.datacenters.iter().any(String::is_empty) {
            return Err(failure!("Bad Failover[\"{subset}\"].Datacenters: found empty datacenter"));
        }
    }
    if let Some(balancer) = &resolver.load_balancer {
        balancer_rules::check_load_balancer(balancer)?;
    }
    let timeout = resolver.connect_timeout;
    if timeout.0 < 0 {
        return Err(failure!("Bad ConnectTimeout '{timeout}', must be >= 0"));
    }
    Ok(())
}

fn check_failover_targets(subset: &str, failover: &Failover) -> Result<(), RequestError> {
    let Failover {
        service,
        service_subset,
        namespace,
        datacenters,
        targets,
        policy: _,
        sameness_group,
    } = failover;
    let others = [
        ("Service", service.is_empty()),
        ("ServiceSubset", service_subset.is_empty()),
        ("Namespace", namespace.is_empty()),
        ("Datacenters", datacenters.is_empty()),
        ("SamenessGroup", sameness_group.is_empty()),
    ];
    if let Some((other, _)) =
        others.into_iter().find(|(_, is_empty)| !targets.is_empty() && !is_empty)
    {
        return Err(failure!("Bad Failover[\"{subset}\"]: Targets cannot be set with {other}"));
    }
    for (at, target) in targets.iter().enumerate() {
        if is_default(target) {
            return Err(failure!(
                "Bad Failover[\"{subset}\"].Targets[{at}]: it must set at least one field"
            ));
        }
        check_peer(&target.peer, &target.service_subset, &target.datacenter)
            .map_err(|error| failure!("Bad Failover[\"{subset}\"].Targets[{at}]: {error}"))?;
    }
    Ok(())
}

/// Returns an error for options that only the other cluster can define.
fn check_peer(peer: &str, subset: &str, datacenter: &str) -> Result<(), RequestError> {
    let other = [("ServiceSubset", subset), ("Datacenter", datacenter)]
        .into_iter()
        .find(|(_, it)| !it.is_empty());
    match other.filter(|_| !peer.is_empty()) {
        Some((other, _)) => Err(failure!("Peer cannot be set with {other}")),
        None => Ok(()),
    }
}

fn check_redirect(redirect: &Redirect, has_failover: bool) -> Result<(), RequestError> {
    if has_failover {
        return Err(failure!("Redirect and Failover cannot both be set"));
    }
    if is_default(redirect) {
        return Err(failure!("Redirect is empty"));
    }
    check_peer(&redirect.peer, &redirect.service_subset, &redirect.datacenter)
        .map_err(|error| failure!("Bad Redirect: {error}"))?;
    if redirect.service.is_empty() {
        for (field, value) in
            [("ServiceSubset", &redirect.service_subset), ("Namespace", &redirect.namespace)]
        {
            if !value.is_empty() {
                return Err(failure!("Redirect.{field} defined without Redirect.Service"));
            }
        }
    }
    Ok(())
}

fn is_subset_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = name.as_bytes();
    let ends = [bytes.first(), bytes.last()];
    name.len() <= SUBSET_NAME_MAX
        && ends.iter().all(|byte| byte.is_some_and(|byte| is_plain(*byte)))
        && bytes.iter().all(|byte| is_plain(*byte) || *byte == b'-')
}

fn check_splitter(own_name: &str, splitter: &ServiceSplitter) -> Result<(), RequestError> {
    let splits = &splitter.splits;
    if splits.is_empty() {
        return Err(failure!("no splits configured"));
    }
    let mut seen = BTreeSet::new();
    let mut sum = 0.0;
    for split in splits {
        let service = split.service.as_str();
        let service = if service.is_empty() { own_name } else { service };
        let subset = split.service_subset.as_str();
        let namespace = split.namespace.as_str();
        // Splits to the same instances make sense if they mark their requests differently.
        let is_marked = split.request_headers.is_some() || split.response_headers.is_some();
        if !is_marked && !seen.insert((service, subset, namespace)) {
            return Err(failure!(
                "split destination occurs more than once: service=\"{service}\", subset=\"{subset}\", \
                 namespace=\"{namespace}\""
            ));
        }
        // Hundredths, so that the sum is exact.
        sum += (split.weight.0 * 100.0).round();
    }
    if (sum - 10_000.0).abs() > f64::EPSILON {
        return Err(failure!("the sum of all split weights must be 100, not {:.6}", sum / 100.0));
    }
    Ok(())
}

fn check_router(router: &ServiceRouter) -> Result<(), RequestError> {
    for (at, route) in router.routes.iter().enumerate() {
        let mut eligible_for_rewrite = false;
        if let Some(http) = route.http() {
            check_http_match(at, http)?;
            eligible_for_rewrite = !http.path_exact.is_empty() || !http.path_prefix.is_empty();
        }
        let Some(destination) = &route.destination else { continue };
        if let Some(unknown) =
            destination.retry_on.iter().find(|it| !RETRY_CONDITIONS.contains(&it.as_str()))
        {
            return Err(failure!(
                "Route[{at}] contains an invalid retry condition: \"{unknown}\"; use one of {}",
                RETRY_CONDITIONS.join(", ")
            ));
        }
        if !destination.prefix_rewrite.is_empty() && !eligible_for_rewrite {
            return Err(failure!(
                "Route[{at}] cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix"
            ));
        }
    }
    Ok(())
}

fn check_http_match(at: usize, http: &HttpMatch) -> Result<(), RequestError> {
    if count_set(false, &[&http.path_exact, &http.path_prefix, &http.path_regex]) > 1 {
        return Err(failure!(
            "Route[{at}] should only contain at most one of PathExact, PathPrefix, or PathRegex"
        ));
    }
    for (field, path) in [("PathExact", &http.path_exact), ("PathPrefix", &http.path_prefix)] {
        if !path.is_empty() && !path.starts_with('/') {
            return Err(failure!("Route[{at}] {field} doesn't start with '/': \"{path}\""));
        }
    }
    for (number, header) in http.header.iter().enumerate() {
        if header.name.is_empty() {
            return Err(failure!("Route[{at}] Header[{number}] missing required Name field"));
        }
        if count_set(
            header.present,
            &[&header.exact, &header.prefix, &header.suffix, &header.regex],
        ) != 1
        {
            return Err(failure!(
                "Route[{at}] Header[{number}] should only contain one of Present, Exact, Prefix, Suffix, or Regex"
            ));
        }
    }
    for (number, parameter) in http.query_param.iter().enumerate() {
        if parameter.name.is_empty() {
            return Err(failure!("Route[{at}] QueryParam[{number}] missing required Name field"));
        }
        if count_set(parameter.present, &[&parameter.exact, &parameter.regex]) != 1 {
            return Err(failure!(
                "Route[{at}] QueryParam[{number}] should only contain one of Present, Exact, or Regex"
            ));
        }
    }
    let mut methods = BTreeSet::new();
    match http.methods.iter().find(|method| !methods.insert(*method)) {
        Some(method) => Err(failure!("Route[{at}] Methods contains \"{method}\" more than once")),
        None => Ok(()),
    }
}

/// Returns how many of a flag and some texts are set.
pub(super) fn count_set(flag: bool, texts: &[&String]) -> usize {
    usize::from(flag) + texts.iter().filter(|text| !text.is_empty()).count()
}

fn check_ingress(gateway: &IngressGateway) -> Result<(), RequestError> {
    let mut ports = BTreeSet::new();
    for listener in &gateway.listeners {
        let port = listener.port;
        let protocol = &listener.protocol;
        if !ports.insert(port) {
            return Err(failure!("port {port} declared on two listeners"));
        }
        if protocol.known().is_none() {
            return Err(failure!(
                "protocol must be 'tcp', 'http', 'http2', or 'grpc'. '{protocol}' is an unsupported protocol"
            ));
        }
        let is_http = protocol.is_http();
        if listener.services.is_empty() {
            return Err(failure!("No service declared for listener with port {port}"));
        }
        if !is_http && listener.services.len() > 1 {
            return Err(failure!(
                "Multiple services per listener are only supported for protocol = 'http' (listener on port {port})"
            ));
        }
        let mut hosts = BTreeSet::new();
        for service in &listener.services {
            check_ingress_service(service, port, protocol, is_http)?;
            for host in &service.hosts {
                if !hosts.insert(host.to_ascii_lowercase()) {
                    return Err(failure!(
                        "Hosts must be unique within a specific listener (listener on port {port})"
                    ));
                }
                check_host(host, gateway.tls.enabled)?;
            }
        }
    }
    Ok(())
}

fn check_ingress_service(
    service: &IngressService,
    port: i64,
    protocol: &Open<Protocol>,
    is_http: bool,
) -> Result<(), RequestError> {
    let is_wild = service.name == WILDCARD;
    let has_hosts = !service.hosts.is_empty();
    if service.name.is_empty() {
        return Err(failure!("Service name cannot be blank (listener on port {port})"));
    }
    if !is_http && is_wild {
        return Err(failure!(
            "Wildcard service name is only valid for protocol = 'http' (listener on port {port})"
        ));
    }
    if !is_http && has_hosts {
        return Err(failure!(
            "Associating hosts to a service is not supported for the {protocol} protocol (listener on port {port})"
        ));
    }
    if is_wild && has_hosts {
        return Err(failure!(
            "Associating hosts to a wildcard service is not supported (listener on port {port})"
        ));
    }
    Ok(())
}

fn check_host(host: &str, has_tls: bool) -> Result<(), RequestError> {
    if host == WILDCARD {
        return if has_tls {
            Err(failure!(
                "Host '*' is not allowed when TLS is enabled, all hosts must be valid DNS records to add as a DNSSAN"
            ))
        } else {
            Ok(())
        };
    }
    let bare = host.strip_prefix("*.").unwrap_or(host);
    if bare.contains('*') {
        return Err(failure!(
            "Host \"{host}\" is not valid, a wildcard specifier is only allowed as the leftmost label"
        ));
    }
    let bare = bare.split_once(':').map_or(bare, |(name, _)| name);
    let is_label = |label: &str| {
        !label.is_empty()
            && label.len() <= LABEL_MAX
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    if bare.split('.').all(is_label) {
        Ok(())
    } else {
        Err(failure!("Host \"{host}\" must be a valid DNS hostname"))
    }
}

fn check_terminating(gateway: &TerminatingGateway) -> Result<(), RequestError> {
    let mut seen = BTreeSet::new();
    for service in &gateway.services {
        let name = &service.name;
        if name.is_empty() {
            return Err(failure!("Service name cannot be blank."));
        }
        // TLS requires either all files, only a CA file, or none.
        let ca = &service.ca_file;
        let cert = &service.cert_file;
        let key = &service.key_file;
        if (!cert.is_empty() || !key.is_empty())
            && (ca.is_empty() || cert.is_empty() || key.is_empty())
        {
            return Err(failure!(
                "Service \"{name}\" must have a CertFile, CAFile, and KeyFile specified for TLS origination"
            ));
        }
        if !seen.insert(service.name.clone()) {
            return Err(failure!(
                "Service \"{name}\" was specified more than once within a namespace"
            ));
        }
    }
    Ok(())
}
