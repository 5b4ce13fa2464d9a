//! Names that can never match, and numbers that can never work, in config entries, intentions,
//! prepared queries and ACL objects. [`crate::validity`] refuses them in writes, and reports them in
//! the state.
//!
//! # Design
//!
//! - Such a value is refused, and not corrected. A config entry for `default/db` would replace the
//!   entry for `db`, and tools that compare what they read with what they wrote would never finish.
//! - The catalog accepts almost any name. The name of a registered service is therefore always
//!   possible, however unusual it is.
//! - A problem does not contain its position in a list. A write may keep the problems of the stored
//!   row, so that one bad intention does not block the changes of the others.

use model::entry::{
    ApiGateway, BackendKind, EntryBody, GatewayTls, HttpRoute, IngressGateway, JwtProvider,
    JwtRequirement, PassiveHealthCheck, Reference, RequestFilters, ServiceDefaults,
    ServiceIntentions, ServiceResolver, ServiceRouter, TlsVersion, UpstreamLimits,
};
use model::valid::{self, Host, Invalid};
use model::{
    AclPolicy, AclRole, AclToken, ConfigEntry, EntryKind, Expose, NodeIdentity, PreparedQuery,
    ServiceIdentity, TemplatedPolicy, WILDCARD,
};

/// Start of a name in the syntax of the command line, which only parameters of URLs share.
const DEFAULT_PREFIX: &str = "default/";
/// Characters without a width, which text from web pages and editors brings along.
const INVISIBLE: [char; 4] = ['\u{200b}', '\u{200e}', '\u{2060}', '\u{feff}'];

/// Test whether the catalog has a service with a name.
pub(crate) type IsService<'a> = &'a dyn Fn(&str) -> bool;

/// Object that can have impossible values.
pub(crate) trait Settings {
    /// Adds the impossible values.
    fn check(&self, problems: &mut Problems<'_>);

    /// Returns the impossible values.
    fn problems(&self, is_service: IsService<'_>) -> Vec<Invalid> {
        let mut problems = Problems { is_service, found: Vec::new() };
        self.check(&mut problems);
        problems.found
    }
}

/// Impossible values of one object.
pub(crate) struct Problems<'a> {
    is_service: IsService<'a>,
    found: Vec<Invalid>,
}

impl Problems<'_> {
    fn require(
        &mut self,
        is_met: bool,
        field: &'static str,
        value: impl std::fmt::Display,
        remedy: &'static str,
    ) {
        if !is_met {
            let value = valid::shown(&value.to_string());
            self.found.push(Invalid::Setting { field, value, remedy });
        }
    }

    /// Checks the name of anything but a service.
    fn name(&mut self, field: &'static str, name: &str) {
        let is_padding = |it: char| it.is_whitespace() || INVISIBLE.contains(&it);
        let is_padded = name.starts_with(is_padding) || name.ends_with(is_padding);
        self.require(!is_padded, field, name, "remove the spaces around it");
    }

    /// Checks the name of one service.
    fn service(&mut self, field: &'static str, name: &str) {
        let before = self.found.len();
        self.name(field, name);
        self.require(!name.contains(char::is_control), field, name, "remove control characters");
        let start = name.get(..DEFAULT_PREFIX.len());
        let has_namespace = start.is_some_and(|it| it.eq_ignore_ascii_case(DEFAULT_PREFIX));
        self.require(!has_namespace, field, name, "write the name without \"default/\"");
        let remedy = "patterns are not supported here; name one service";
        self.require(!name.contains(WILDCARD), field, name, remedy);
        if self.found.len() > before && (self.is_service)(name) {
            self.found.truncate(before);
        }
    }

    /// Checks the name of a service, or the wildcard for all.
    fn services(&mut self, field: &'static str, name: &str) {
        if name != WILDCARD {
            self.service(field, name);
        }
    }

    /// Checks the source or destination of an intention. The command line reads any text before a
    /// slash as a namespace.
    fn intention_end(&mut self, field: &'static str, name: &str) {
        self.services(field, name);
        let remedy = "no service has this name; write it without a namespace, or register the \
                      service first";
        self.require(!name.contains('/') || (self.is_service)(name), field, name, remedy);
    }

    fn datacenters<'a>(&mut self, field: &'static str, all: impl IntoIterator<Item = &'a String>) {
        for name in all.into_iter().filter(|it| !it.is_empty()) {
            let is_valid = valid::is_label(name) && !name.contains(char::is_uppercase);
            let remedy = "the name of a datacenter has only lowercase letters, digits, '-' and '_'";
            self.require(is_valid, field, name, remedy);
        }
    }

    fn port(&mut self, field: &'static str, port: i64) {
        self.require((1..=65_535).contains(&port), field, port, "it must be between 1 and 65535");
    }

    fn not_negative(&mut self, field: &'static str, number: i64) {
        self.require(number >= 0, field, number, "it cannot be negative");
    }

    fn path(&mut self, field: &'static str, path: &str) {
        let is_valid = path.is_empty() || path.starts_with('/');
        self.require(is_valid, field, path, "a path starts with '/'");
    }

    fn methods(&mut self, methods: &[String]) {
        for method in methods {
            let remedy = "give each method its own item, or omit Methods for all";
            self.require(valid::is_label(method), "Methods", method, remedy);
        }
    }

    fn header(&mut self, name: &str) {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(it);
        let is_valid = name.strip_prefix(':').unwrap_or(name).chars().all(is_allowed);
        let remedy = "the name of a header has no spaces, colons or other separators";
        self.require(is_valid, "header", name, remedy);
    }

    fn status_codes(&mut self, codes: &[u64]) {
        for code in codes {
            let remedy = "an HTTP status has three digits";
            self.require((100..1000).contains(code), "RetryOnStatusCodes", code, remedy);
        }
    }

    fn health_check(&mut self, check: Option<&PassiveHealthCheck>) {
        let Some(check) = check else { return };
        for (field, percent) in [
            ("EnforcingConsecutive5xx", check.enforcing_consecutive_5xx),
            ("EnforcingConsecutiveGatewayFailure", check.enforcing_consecutive_gateway_failure),
            ("MaxEjectionPercent", check.max_ejection_percent),
        ] {
            let percent = percent.unwrap_or(0);
            self.require(percent <= 100, field, percent, "it must be between 0 and 100");
        }
        let ejection = check.base_ejection_time.unwrap_or_default();
        for (field, time) in [("Interval", check.interval), ("BaseEjectionTime", ejection)] {
            self.require(time.0 >= 0, field, time, "it cannot be negative");
        }
    }

    fn limits(&mut self, limits: Option<&UpstreamLimits>) {
        let Some(limits) = limits else { return };
        self.not_negative("MaxConnections", limits.max_connections.unwrap_or(0));
        self.not_negative("MaxPendingRequests", limits.max_pending_requests.unwrap_or(0));
        self.not_negative("MaxConcurrentRequests", limits.max_concurrent_requests.unwrap_or(0));
        self.health_check(limits.passive_health_check.as_ref());
    }

    fn expose(&mut self, expose: &Expose) {
        for exposed in &expose.paths {
            self.path("Expose.Paths.Path", &exposed.path);
            if exposed.local_path_port != 0 {
                self.port("Expose.Paths.LocalPathPort", exposed.local_path_port);
            }
        }
    }

    fn jwt(&mut self, requirement: Option<&JwtRequirement>) {
        for provider in requirement.iter().flat_map(|it| &it.providers) {
            self.name("JWT provider", &provider.name);
        }
    }

    fn references(&mut self, field: &'static str, all: &[Reference]) {
        for reference in all {
            self.name(field, &reference.name);
            self.name("SectionName", &reference.section_name);
        }
    }

    fn backend(&mut self, name: &str, kind: BackendKind, weight: i64) {
        if kind != BackendKind::Invalid {
            self.service("service", name);
        }
        self.not_negative("Weight", weight);
    }

    fn filters(&mut self, filters: &RequestFilters) {
        self.jwt(filters.jwt.as_ref());
        filters.mirrors.iter().for_each(|it| self.backend(&it.name, it.kind, 0));
        filters.retry_filter.iter().for_each(|it| self.status_codes(&it.retry_on_status_codes));
    }

    fn tls(&mut self, tls: &GatewayTls) {
        if let (Some(lowest), Some(highest)) = (tls.tls_min_version, tls.tls_max_version) {
            let is_valid = highest == TlsVersion::Auto || highest >= lowest;
            self.require(is_valid, "TLSMaxVersion", highest, "it is less than TLSMinVersion");
        }
    }

    fn identities(
        &mut self,
        services: &[ServiceIdentity],
        nodes: &[NodeIdentity],
        templates: &[TemplatedPolicy],
    ) {
        self.datacenters("Datacenters", services.iter().flat_map(|it| &it.datacenters));
        self.datacenters("Datacenter", nodes.iter().map(|it| &it.datacenter));
        self.datacenters("Datacenters", templates.iter().flat_map(|it| &it.datacenters));
    }
}

impl Settings for ConfigEntry {
    fn check(&self, problems: &mut Problems<'_>) {
        match self.kind() {
            EntryKind::ServiceIntentions => problems.intention_end("destination", &self.name),
            EntryKind::ServiceDefaults
            | EntryKind::ServiceResolver
            | EntryKind::ServiceRouter
            | EntryKind::ServiceSplitter
            | EntryKind::IngressGateway
            | EntryKind::TerminatingGateway
            | EntryKind::ApiGateway => problems.service("Name", &self.name),
            _ => problems.name("Name", &self.name),
        }
        self.body.check(problems);
    }
}

impl Settings for EntryBody {
    fn check(&self, problems: &mut Problems<'_>) {
        match self {
            Self::ServiceIntentions(it) => it.check(problems),
            Self::ServiceDefaults(it) => it.check(problems),
            Self::ProxyDefaults(it) => problems.expose(&it.expose),
            Self::ServiceResolver(it) => it.check(problems),
            Self::ServiceRouter(it) => it.check(problems),
            Self::ServiceSplitter(splitter) => {
                for split in &splitter.splits {
                    let (weight, remedy) = (split.weight.0, "it must be between 0 and 100");
                    problems.require((0.0..=100.0).contains(&weight), "Weight", weight, remedy);
                    problems.service("Service", &split.service);
                }
            }
            Self::IngressGateway(it) => it.check(problems),
            Self::TerminatingGateway(gateway) => {
                gateway.services.iter().for_each(|it| problems.services("service", &it.name));
            }
            Self::ApiGateway(it) => it.check(problems),
            Self::HttpRoute(it) => it.check(problems),
            Self::TcpRoute(route) => {
                problems.references("parent", &route.parents);
                for service in &route.services {
                    problems.backend(&service.name, service.kind, service.weight);
                    problems.limits(service.limits.as_ref());
                }
            }
            Self::ExportedServices(exports) => {
                for service in &exports.services {
                    problems.services("service", &service.name);
                    for consumer in &service.consumers {
                        problems.name("Peer", &consumer.peer);
                        problems.name("SamenessGroup", &consumer.sameness_group);
                    }
                }
            }
            Self::SamenessGroup(group) => {
                group.members.iter().for_each(|it| problems.name("Peer", &it.peer));
            }
            Self::JwtProvider(it) => it.check(problems),
            // These refer to nothing by name, and the rules in `mesh` cover their settings.
            Self::Mesh(_)
            | Self::InlineCertificate(_)
            | Self::FileSystemCertificate(_)
            | Self::ControlPlaneRequestLimit(_)
            | Self::RateLimit(_)
            | Self::InferenceGateway(_) => {}
        }
    }
}

impl Settings for ServiceIntentions {
    fn check(&self, problems: &mut Problems<'_>) {
        for source in &self.sources {
            problems.intention_end("source", &source.name);
            problems.name("Peer", &source.peer);
            problems.require(source.peer != WILDCARD, "Peer", &source.peer, "name one peer");
            for http in source.permissions.iter().filter_map(|it| it.http.as_ref()) {
                problems.methods(&http.methods);
                http.header.iter().for_each(|it| problems.header(&it.name));
            }
        }
    }
}

impl Settings for ServiceDefaults {
    fn check(&self, problems: &mut Problems<'_>) {
        problems.name("Protocol", self.protocol.as_str());
        problems.expose(&self.expose);
        let upstreams = self.upstream_config.iter();
        for upstream in upstreams.flat_map(|it| it.overrides.iter().chain(&it.defaults)) {
            problems.service("upstream", &upstream.name);
            problems.name("Peer", &upstream.peer);
            problems.name("Protocol", upstream.protocol.as_str());
            problems.limits(upstream.limits.as_ref());
            problems.health_check(upstream.passive_health_check.as_ref());
        }
        if let Some(destination) = &self.destination {
            problems.port("Destination.Port", destination.port);
            for address in &destination.addresses {
                let (is_host, remedy) =
                    (Host::parse(address).is_some(), "use an IP address or a host name");
                problems.require(is_host, "Destination.Addresses", address, remedy);
            }
        }
        for route in self.rate_limits.iter().flat_map(|it| &it.instance_level.routes) {
            problems.path("PathExact", &route.path_exact);
            problems.path("PathPrefix", &route.path_prefix);
        }
    }
}

impl Settings for ServiceResolver {
    fn check(&self, problems: &mut Problems<'_>) {
        if let Some(redirect) = &self.redirect {
            problems.service("Service", &redirect.service);
            problems.name("Peer", &redirect.peer);
            problems.datacenters("Datacenter", [&redirect.datacenter]);
        }
        for failover in self.failover.values() {
            problems.service("Service", &failover.service);
            problems.name("SamenessGroup", &failover.sameness_group);
            problems.datacenters("Datacenters", &failover.datacenters);
            for target in &failover.targets {
                problems.service("Service", &target.service);
                problems.name("Peer", &target.peer);
                problems.datacenters("Datacenter", [&target.datacenter]);
            }
        }
        let Some(balancer) = &self.load_balancer else { return };
        if let Some(ring) = &balancer.ring_hash_config {
            let (min, max) = (ring.minimum_ring_size, ring.maximum_ring_size);
            let remedy = "it is less than MinimumRingSize";
            problems.require(max == 0 || max >= min, "MaximumRingSize", max, remedy);
        }
    }
}

impl Settings for ServiceRouter {
    fn check(&self, problems: &mut Problems<'_>) {
        for route in &self.routes {
            if let Some(http) = route.http() {
                problems.methods(&http.methods);
                http.header.iter().for_each(|it| problems.header(&it.name));
                let (path, remedy) = (&http.path_exact, "a path ends before ? or #");
                problems.require(!path.contains(['?', '#']), "PathExact", path, remedy);
            }
            if let Some(destination) = &route.destination {
                problems.service("Service", &destination.service);
                problems.status_codes(&destination.retry_on_status_codes);
            }
        }
    }
}

impl Settings for IngressGateway {
    fn check(&self, problems: &mut Problems<'_>) {
        problems.tls(&self.tls);
        let defaults = self.defaults.as_ref();
        problems.health_check(defaults.and_then(|it| it.passive_health_check.as_ref()));
        for listener in &self.listeners {
            problems.port("Port", listener.port);
            listener.tls.iter().for_each(|it| problems.tls(it));
            for service in &listener.services {
                problems.services("service", &service.name);
                problems.health_check(service.passive_health_check.as_ref());
            }
        }
    }
}

impl Settings for ApiGateway {
    fn check(&self, problems: &mut Problems<'_>) {
        problems.tls(&self.tls);
        problems.limits(self.defaults.as_ref());
        for listener in &self.listeners {
            problems.references("certificate", &listener.tls.certificates);
            for policy in listener.enforced.iter().chain(&listener.default) {
                problems.jwt(policy.jwt.as_ref());
            }
        }
    }
}

impl Settings for HttpRoute {
    fn check(&self, problems: &mut Problems<'_>) {
        problems.references("parent", &self.parents);
        for rule in &self.rules {
            problems.filters(&rule.filters);
            for header in rule.matches.iter().flat_map(|it| &it.headers) {
                problems.header(&header.name);
            }
            for service in &rule.services {
                problems.backend(&service.name, service.kind, service.weight);
                problems.filters(&service.filters);
                problems.limits(service.limits.as_ref());
            }
        }
    }
}

impl Settings for JwtProvider {
    fn check(&self, problems: &mut Problems<'_>) {
        problems.not_negative("ClockSkewSeconds", self.clock_skew_seconds);
        let Some(remote) = self.json_web_key_set.as_ref().and_then(|it| it.remote.as_ref()) else {
            return;
        };
        problems.not_negative("RequestTimeoutMs", remote.request_timeout_ms);
        // The rest of the URI can contain a password.
        let start = remote.uri.split([':', '/', '@']).next().unwrap_or_default();
        let is_url = remote.uri[start.len()..].starts_with("://")
            && ["http", "https"].iter().any(|it| it.eq_ignore_ascii_case(start));
        problems.require(is_url, "start of the URI", start, "use https:// or http://");
    }
}

impl Settings for PreparedQuery {
    fn check(&self, problems: &mut Problems<'_>) {
        let is_literal = |text: &&String| !(self.is_template() && text.contains("${"));
        let query = &self.service;
        problems.name("Name", &self.name);
        if is_literal(&&query.service) {
            problems.service("Service", &query.service);
        } else {
            problems.name("Service", &query.service);
        }
        problems.name("Peer", &query.peer);
        problems.name("SamenessGroup", &query.sameness_group);
        let datacenters = query.failover.datacenters.iter().flatten();
        problems.datacenters("Datacenters", datacenters.filter(is_literal));
        for target in query.failover.targets.iter().flatten() {
            problems.name("Peer", &target.peer);
            problems.datacenters("Datacenter", Some(&target.datacenter).filter(is_literal));
        }
    }
}

impl Settings for AclToken {
    fn check(&self, problems: &mut Problems<'_>) {
        let Self { service_identities, node_identities, templated_policies, .. } = self;
        problems.identities(service_identities, node_identities, templated_policies);
    }
}

impl Settings for AclRole {
    fn check(&self, problems: &mut Problems<'_>) {
        let Self { service_identities, node_identities, templated_policies, .. } = self;
        problems.identities(service_identities, node_identities, templated_policies);
    }
}

impl Settings for AclPolicy {
    fn check(&self, problems: &mut Problems<'_>) {
        problems.datacenters("Datacenters", &self.datacenters);
    }
}
