//! Listeners of `api-gateway` entries. The entries `http-route` and `tcp-route` name the listeners
//! they belong to.

use std::collections::{BTreeMap, BTreeSet};

use model::entry::{
    ApiGateway, ApiListener, EntryFields, HeaderChanges, HeaderComparison, HeaderCondition,
    HeaderFilter, HeaderMatch, HttpMatch, HttpRoute, HttpRule, HttpService, JwtRequirement,
    ListenerPolicy, ListenerTls, PathComparison, QueryComparison, QueryCondition, QueryMatch,
    Reference, RequestFilters, ResponseFilters, RetryFilter, RouteDestination, RuleMatch,
    ServiceTls, TcpRoute, TimeoutFilter, TlsParameters, TrafficChanges,
};
use model::{ConfigEntry, EntryKind, Json, canonical_host, common_host, host_includes, is_default};

use crate::document::{Entry, text_bytes, texts_bytes};
use crate::envoy::{
    ServerTls, all_of, any, extension, literal_pattern, parameters_of, secret, tls_parameters, with,
};
use crate::gateway::{self, Destination, GatewayListener, Traffic};

use crate::inputs::InputKey;
use crate::intentions::{HTTP_FILTER, is_host};
use crate::limits::{HOST_BYTES, RESULTS_PART};
use crate::paths::{PathRule, query_spellings};
use crate::precedence::{self, Rank, Restriction};
use crate::snapshot::Snapshot;
use crate::{jwt, meter, nested_routes, routes};

/// Name of the filter that checks the tokens which a route requires.
const CLAIMS_FILTER: &str = "jwt_claims";
/// Response to a request for the host of another listener.
const MISDIRECTED: &str = "this host needs a TLS connection with its own server name";

/// Returns whether a route belongs to a listener, or to any listener of the gateway.
fn is_bound(snapshot: &Snapshot<'_>, parents: &[Reference], listener: Option<&str>) -> bool {
    // Listeners, routes and parents multiply, and only memory limits the whole computation.
    meter::charge(parents.len());
    parents.iter().any(|parent| parent.names(&snapshot.service, listener))
}

/// A route of the gateway, without its rules or its services.
struct Route<'s> {
    entry: &'s Entry,
    parents: Vec<Reference>,
    hostnames: Vec<String>,
}

/// Returns the routes of a kind that belong to the gateway. `outline` returns the parents and host
/// names of one.
fn routes_of<'s, T: EntryFields>(
    snapshot: &'s Snapshot<'_>,
    outline: impl Fn(T) -> (Vec<Reference>, Vec<String>),
) -> Vec<Route<'s>> {
    let route = |entry: &'s Entry| {
        let (mut parents, hostnames) = outline(entry.decode()?);
        parents.retain(|parent| parent.names(&snapshot.service, None));
        (!parents.is_empty()).then_some(Route { entry, parents, hostnames })
    };
    let bytes = |route: &Option<Route<'_>>| {
        route
            .as_ref()
            .map_or(0, |it| meter::size(&model::to_value(&it.parents)) + texts_bytes(&it.hostnames))
    };
    let entries = snapshot.inputs.entries(T::KIND).iter();
    entries.filter_map(|entry| meter::scope(|| route(entry), bytes)).collect()
}

fn http_routes<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Route<'s>> {
    routes_of(snapshot, |it: HttpRoute| (it.parents.to_vec(), it.hostnames.to_vec()))
}

fn tcp_routes<'s>(snapshot: &'s Snapshot<'_>) -> Vec<Route<'s>> {
    routes_of(snapshot, |it: TcpRoute| (it.parents.to_vec(), Vec::new()))
}

pub(crate) fn destinations(snapshot: &Snapshot<'_>) -> Vec<Destination> {
    let defaults = gateway::entry::<ApiGateway>(snapshot).defaults;
    let of =
        |name: &str, limits: &Option<_>| Destination::new(name, limits.as_ref(), defaults.as_ref());
    let of_http = |entry: &Entry| {
        let route = entry.decode::<HttpRoute>().filter(|it| is_bound(snapshot, &it.parents, None));
        let services = route.iter().flat_map(|it| &it.rules).flat_map(|rule| &rule.services);
        services.map(|it| of(&it.name, &it.limits)).collect::<Vec<_>>()
    };
    let of_tcp = |entry: &Entry| {
        let route = entry.decode::<TcpRoute>().filter(|it| is_bound(snapshot, &it.parents, None));
        route
            .iter()
            .flat_map(|it| &it.services)
            .map(|it| of(&it.name, &it.limits))
            .collect::<Vec<_>>()
    };
    let bytes = |all: &Vec<Destination>| {
        all.len() * size_of::<Destination>() + texts_bytes(all.iter().map(|it| &it.service))
    };
    let http = snapshot.inputs.entries(EntryKind::HttpRoute);
    let tcp = snapshot.inputs.entries(EntryKind::TcpRoute);
    let http = http.iter().flat_map(|it| meter::scope(|| of_http(it), bytes));
    http.chain(tcp.iter().flat_map(|it| meter::scope(|| of_tcp(it), bytes))).collect()
}

/// Returns the certificates that the listeners use.
pub(crate) fn certificates(gateway: &ApiGateway) -> Vec<(EntryKind, String)> {
    gateway
        .listeners
        .iter()
        .flat_map(|listener| &listener.tls.certificates)
        .filter_map(certificate)
        .collect()
}

fn certificate(reference: &Reference) -> Option<(EntryKind, String)> {
    Some((reference.certificate_kind()?, reference.name.clone()))
}

fn headers_kb_max(listener: &ApiListener) -> Option<u64> {
    listener.max_request_headers_kb.filter(|limit| *limit > 0)
}

fn token_of(policy: Option<&ListenerPolicy>) -> Option<&JwtRequirement> {
    JwtRequirement::given(policy?.jwt.as_ref())
}

/// Returns the listeners for Envoy. Those that accept the same connections become one, in which the
/// host name of a request tells them apart.
pub(crate) fn listeners(snapshot: &Snapshot<'_>) -> Vec<GatewayListener> {
    let gateway: ApiGateway = gateway::entry(snapshot);
    let tcp = tcp_routes(snapshot);
    let hosts = ListenerHosts::new(&gateway);
    let mut groups: BTreeMap<usize, (Vec<&ApiListener>, Vec<Binding>)> = BTreeMap::new();
    let all = gateway.listeners.iter().zip(bindings(snapshot, &gateway));
    for ((listener, mut bindings), owner) in all.zip(gateway.connection_owners()) {
        let narrower = hosts.narrower(listener);
        for binding in &mut bindings {
            meter::compare(binding.hosts.len() * narrower.len());
            binding.hosts.retain(|(host, _)| !narrower.iter().any(|it| host_includes(it, host)));
        }
        let (members, all) = groups.entry(owner).or_default();
        members.push(listener);
        all.extend(bindings);
    }
    let merged = |(members, mut bindings): (Vec<&ApiListener>, Vec<Binding>)| {
        let first = *members.first()?;
        let ApiListener {
            name,
            hostname: _,
            port,
            protocol: _,
            tls,
            enforced,
            default,
            max_request_headers_kb: _,
        } = first;
        let tls = server_tls(snapshot, tls, &gateway);
        let (traffic, refused) = if first.is_http() {
            bindings.push(hosts.reserved(&members));
            (requests(snapshot, bindings), None)
        } else {
            let route = tcp.iter().find(|it| is_bound(snapshot, &it.parents, Some(name)))?;
            let route = route.entry.decode::<TcpRoute>()?;
            let service = route.services.first()?;
            let needs_token = token_of(enforced.as_ref()).or(token_of(default.as_ref())).is_some();
            let refused = refusal(&gateway, &[], &[&service.tls])
                .or(needs_token.then_some("JWT of a TCP listener"));
            (Traffic::Connections(service.name.clone()), refused)
        };
        Some(GatewayListener {
            name: name.clone(),
            port: *port,
            host_names: Vec::from_iter(gateway.server_name(first)),
            blocked_by: tls.as_ref().err().copied().or(refused),
            tls: tls.unwrap_or_default(),
            traffic,
            headers_kb_max: members.iter().copied().filter_map(headers_kb_max).min(),
        })
    };
    groups.into_values().filter_map(merged).collect()
}

/// Host names of the HTTP listeners on each port. A request belongs to the listener with the most
/// specific name, so that a wider listener cannot bypass its requirements.
struct ListenerHosts(BTreeMap<i64, BTreeSet<String>>);

impl ListenerHosts {
    fn new(gateway: &ApiGateway) -> Self {
        let mut ports = BTreeMap::<i64, BTreeSet<String>>::new();
        for listener in gateway.listeners.iter().filter(|it| it.is_http()) {
            ports.entry(listener.port).or_default().insert(canonical_host(&listener.hostname));
        }
        Self(ports)
    }

    /// Returns the names that other listeners take out of the wildcard of a listener.
    fn narrower(&self, listener: &ApiListener) -> Vec<&str> {
        let own = canonical_host(&listener.hostname);
        let Some(all) = self.0.get(&listener.port).filter(|_| own.starts_with('*')) else {
            return Vec::new();
        };
        meter::compare(all.len());
        all.iter().map(String::as_str).filter(|it| *it != own && host_includes(&own, it)).collect()
    }

    /// Returns the hosts that must not get the wildcard routes of listeners with the same
    /// connections. Status 421 tells a client to open a connection with the right server name.
    fn reserved(&self, members: &[&ApiListener]) -> Binding {
        let served = BTreeSet::from_iter(members.iter().map(|it| canonical_host(&it.hostname)));
        let mut names = BTreeSet::new();
        names.extend(members.iter().flat_map(|it| self.narrower(it)));
        let host = |name: &str| {
            meter::charge(HOST_BYTES + name.len());
            let misdirected = (!served.contains(name)).then(|| Rule {
                rank: Rank::FIRST,
                route: routes::response(&HttpMatch::default(), 421, MISDIRECTED),
            });
            (name.to_owned(), Vec::from_iter(misdirected))
        };
        Binding { providers: BTreeSet::new(), hosts: names.into_iter().map(host).collect() }
    }
}

/// Returns the TLS settings of a listener, or the setting that it cannot serve.
fn server_tls(
    snapshot: &Snapshot<'_>,
    own: &ListenerTls,
    gateway: &ApiGateway,
) -> Result<Option<ServerTls>, &'static str> {
    let ListenerTls { certificates: references, sds, max_version, min_version, cipher_suites } =
        own.clone();
    // Envoy would keep using a certificate whose entry was deleted.
    let exists = |(kind, name): &(EntryKind, String)| {
        let key = InputKey::ConfigEntry { kind: *kind, name: name.clone() };
        meter::scope(|| snapshot.inputs.read::<ConfigEntry>(&key).is_some(), |_| 0)
    };
    let entries = references.iter().filter_map(certificate).filter(exists);
    let mut certificates: Vec<Json> =
        entries.map(|(kind, name)| secret(&gateway::secret_name(kind, &name))).collect();
    if certificates.is_empty() || sds.is_some() {
        certificates = Vec::from_iter(gateway::external_certificate(&[
            sds.as_ref(),
            gateway.tls.sds.as_ref(),
        ])?);
    }
    let own = TlsParameters {
        tls_min_version: min_version,
        tls_max_version: max_version,
        cipher_suites,
        ecdh_curves: Vec::new(),
    };
    if certificates.is_empty() {
        let asks_for_tls = !references.is_empty() || !is_default(&own) || gateway.tls.enabled;
        return if asks_for_tls { Err("TLS without Certificates") } else { Ok(None) };
    }
    Ok(Some(ServerTls {
        certificates,
        parameters: tls_parameters(&[own, parameters_of(&gateway.tls)]),
    }))
}

/// Rules that a route adds to a listener.
struct Binding {
    /// Providers of the tokens that it requires.
    providers: BTreeSet<String>,
    hosts: Vec<(String, Vec<Rule>)>,
}

/// Returns the HTTP routes of each listener. One that needs too much memory closes its hosts, because
/// its requests could match other routes.
fn bindings(snapshot: &Snapshot<'_>, gateway: &ApiGateway) -> Vec<Vec<Binding>> {
    let routes = http_routes(snapshot);
    let mut pairs = Vec::new();
    for (at, listener) in gateway.listeners.iter().enumerate().filter(|(_, it)| it.is_http()) {
        for route in
            routes.iter().filter(|it| is_bound(snapshot, &it.parents, Some(&listener.name)))
        {
            meter::charge(size_of::<Binding>());
            pairs.push((at, listener, route));
        }
    }
    let conflicts = gateway.conflicts();
    let compute = |(at, listener, route): &(usize, &ApiListener, &Route<'_>)| {
        let mut rules = Vec::new();
        let mut providers = BTreeSet::new();
        let Some(decoded) = route.entry.decode::<HttpRoute>() else {
            return Binding::closed(listener, route);
        };
        for rule in &decoded.rules {
            let access = Access::new(gateway, listener, rule, conflicts[*at].is_some());
            let Some(access) = access else { continue };
            providers.extend(access.tokens.iter().copied().flat_map(jwt::provider_names));
            rules.extend(envoy_routes(snapshot, rule, &access));
        }
        for rule in &mut rules {
            rule.route["name"] = json!(route.entry.name);
        }
        Binding::new(listener, route, providers, &rules)
    };
    let results = meter::each(&pairs, RESULTS_PART, |it| &it.2.entry.name, compute, Binding::bytes);
    let mut all: Vec<Vec<Binding>> = gateway.listeners.iter().map(|_| Vec::new()).collect();
    for ((at, listener, route), binding) in pairs.iter().zip(results) {
        all[*at].push(binding.unwrap_or_else(|| Binding::closed(listener, route)));
    }
    all
}

impl Binding {
    fn new(
        listener: &ApiListener,
        route: &Route<'_>,
        providers: BTreeSet<String>,
        rules: &[Rule],
    ) -> Self {
        let of_host = |host: String| {
            meter::charge(text_bytes(&host));
            let copy =
                |Rule { rank, route }: &Rule| Rule { rank: *rank, route: meter::copy(route) };
            (host, rules.iter().map(copy).collect())
        };
        let hosts = host_names(&listener.hostname, &route.hostnames).into_iter().map(of_host);
        Self { providers, hosts: hosts.collect() }
    }

    /// Refuses all requests for the hosts of a route.
    fn closed(listener: &ApiListener, route: &Route<'_>) -> Self {
        let first = Rule { rank: Rank::FIRST, route: gateway::closed_route() };
        Self::new(listener, route, BTreeSet::new(), &[first])
    }

    fn bytes(&self) -> usize {
        let of_host = |(host, rules): &(String, Vec<Rule>)| {
            HOST_BYTES + host.len() + rules.iter().map(|it| meter::size(&it.route)).sum::<usize>()
        };
        texts_bytes(&self.providers) + self.hosts.iter().map(of_host).sum::<usize>()
    }
}

/// Returns the filters and virtual hosts of listeners with one port.
fn requests(snapshot: &Snapshot<'_>, bindings: Vec<Binding>) -> Traffic {
    let (mut hosts, mut providers) = (BTreeMap::<String, Vec<Rule>>::new(), BTreeSet::new());
    for binding in bindings {
        providers.extend(binding.providers);
        for (host, rules) in binding.hosts {
            hosts.entry(host).or_default().extend(rules);
        }
    }
    // Every listener has the filter for claims, because routes that need it may arrive before a new
    // listener.
    let claims = extension(CLAIMS_FILTER, HTTP_FILTER, json!({}));
    let guards = jwt::filter(snapshot.inputs, &providers).into_iter().chain([claims]).collect();
    let virtual_host = |(host, mut rules): (String, Vec<Rule>)| {
        precedence::sort(&mut rules, |rule| rule.rank);
        let routes: Vec<Json> = rules.into_iter().map(|rule| rule.route).collect();
        with(json!({"name": host, "domains": [host]}), "routes", routes)
    };
    Traffic::Requests { guards, hosts: hosts.into_iter().map(virtual_host).collect() }
}

/// Returns the requirements that all requests of a rule must meet. The requirements of the rule
/// replace the listener's `Default`.
fn required_tokens<'e>(listener: &'e ApiListener, rule: &'e HttpRule) -> Vec<&'e JwtRequirement> {
    let own =
        JwtRequirement::given(rule.filters.jwt.as_ref()).or(token_of(listener.default.as_ref()));
    let of_services =
        rule.services.iter().map(|service| JwtRequirement::given(service.filters.jwt.as_ref()));
    of_services.chain([own, token_of(listener.enforced.as_ref())]).flatten().collect()
}

/// Returns the host names that both the listener and the route have.
fn host_names(listener: &str, route: &[String]) -> Vec<String> {
    let any = ["*".to_owned()];
    let route = if route.is_empty() { &any } else { route };
    route.iter().filter_map(|route| common_host(listener, route)).collect()
}

/// A route of Envoy, with the rank of its rule.
struct Rule {
    rank: Rank,
    route: Json,
}

/// Requirements on the requests of a rule at one listener.
struct Access<'e> {
    tokens: Vec<&'e JwtRequirement>,
    /// Status and text with which all requests are refused.
    refused: Option<(u16, &'static str)>,
    restriction: Restriction,
}

impl<'e> Access<'e> {
    /// Returns `None` if the rule is left out. A listener with a conflict serves nothing, but its
    /// restricted requests must not get the open rules of the listener that has its connections.
    fn new(
        gateway: &ApiGateway,
        listener: &'e ApiListener,
        rule: &'e HttpRule,
        has_conflict: bool,
    ) -> Option<Self> {
        let filters = rule.services.iter().map(|it| &it.filters).chain([&rule.filters]);
        let filters: Vec<_> = filters.collect();
        let tls: Vec<_> = rule.services.iter().map(|it| &it.tls).collect();
        let unsupported = refusal(gateway, &filters, &tls).map(|cause| (501, cause));
        let tokens = required_tokens(listener, rule);
        let has_token = filters.iter().any(|it| JwtRequirement::given(it.jwt.as_ref()).is_some());
        let restriction = if has_token || unsupported.is_some() {
            Restriction::OfRule
        } else if tokens.is_empty() {
            Restriction::Open
        } else {
            Restriction::OfListener
        };
        let conflict = has_conflict.then_some((503, "the listener of this route has a conflict"));
        let access = Self { tokens, refused: conflict.or(unsupported), restriction };
        (!has_conflict || restriction != Restriction::Open).then_some(access)
    }
}

/// Returns the routes of a rule: the routes of each of its services, for each way to match it.
fn envoy_routes(snapshot: &Snapshot<'_>, rule: &HttpRule, access: &Access<'_>) -> Vec<Rule> {
    let claims = claims(&access.tokens);
    let everything = [RuleMatch::default()];
    let mut all = Vec::new();
    for condition in
        Some(&*rule.matches).filter(|matches| !matches.is_empty()).unwrap_or(&everything)
    {
        let rank = Rank::new(condition, access.restriction);
        let whole = conditions(condition, "").remove(0);
        let is_valid = whole.header.len() == condition.headers.len()
            && whole.query_param.len() == condition.query.len();
        let refused = access.refused.or((!is_valid).then_some((503, routes::INVALID)));
        for Share { service, bound } in shares(&rule.services) {
            let destination = destination(rule, service.map(|it| &it.filters));
            for http in conditions(condition, &destination.prefix_rewrite) {
                let compute = || match refused {
                    Some((status, cause)) => vec![routes::response(&http, status, cause)],
                    None => service
                        .and_then(|it| service_routes(snapshot, it, &http, &destination))
                        .unwrap_or_else(|| {
                            vec![routes::response(&http, 503, "this route has no service")]
                        }),
                };
                for mut route in meter::scope(compute, |found| meter::sizes(found.as_slice())) {
                    let fraction = |bound| json!({"default_value": {"numerator": bound, "denominator": "MILLION"}});
                    route["match"]["runtime_fraction"] = bound.map(fraction).into();
                    route["typed_per_filter_config"] = claims.as_ref().map(meter::copy).into();
                    all.push(Rule { rank, route });
                }
            }
        }
        if access.restriction != Restriction::Open {
            let rank = Rank::new(condition, Restriction::OtherSpellings);
            all.extend(other_spellings(&whole).map(|route| Rule { rank, route }));
        }
    }
    all
}

/// Returns the route that keeps other spellings of a protected request away from more general
/// routes.
fn other_spellings(http: &HttpMatch) -> Option<Json> {
    let path = PathRule::of(http);
    let path_regex = match (path, path.other_spellings()) {
        (PathRule::Pattern(own), Some(others)) => format!("(?:{own})|{others}"),
        (_, others) => others.unwrap_or_default(),
    };
    let of_query = http.query_param.iter().map(|parameter| HeaderMatch {
        name: ":path".to_owned(),
        regex: query_spellings(parameter),
        ..HeaderMatch::default()
    });
    let of_method = http.methods.iter().map(|method| HeaderMatch {
        name: ":method".to_owned(),
        regex: format!("(?i){}", literal_pattern(method)),
        ..HeaderMatch::default()
    });
    let header = http.header.iter().map(repeated_header).chain(of_query).chain(of_method).collect();
    let others = HttpMatch { path_regex, header, ..HttpMatch::default() };
    (!others.path_regex.is_empty() || others.header != http.header)
        .then(|| routes::ambiguous(routes::matcher(&others)))
}

/// Returns the condition that also matches one of several values, which Envoy joins with commas,
/// and a host in any case and with a port.
fn repeated_header(header: &HeaderMatch) -> HeaderMatch {
    let HeaderMatch { name, present: _, exact, prefix, suffix, regex, invert } = header;
    let value = match [exact, prefix, suffix].map(|text| literal_pattern(text)) {
        _ if *invert => return header.clone(),
        [exact, ..] if !exact.is_empty() => exact,
        [_, prefix, _] if !prefix.is_empty() => format!(r"{prefix}\C*"),
        [.., suffix] if !suffix.is_empty() => format!(r"\C*{suffix}"),
        _ if !regex.is_empty() => regex.clone(),
        _ => return header.clone(),
    };
    let regex = if is_host(name) {
        format!(r"(?i:{value})\.*(?::\C*)?")
    } else {
        format!(r"(?:\C*, *)?(?:{value})(?: *,\C*)?")
    };
    HeaderMatch { name: name.clone(), regex, ..HeaderMatch::default() }
}

/// Returns the settings of a route for the filter that checks tokens; `None` if it needs none.
fn claims(tokens: &[&JwtRequirement]) -> Option<Json> {
    let conditions: Vec<Json> =
        tokens.iter().filter_map(|requirement| jwt::permission(requirement)).collect();
    let policy = (!conditions.is_empty())
        .then(|| json!({"permissions": [all_of(conditions)], "principals": [{"any": true}]}))?;
    let rules = json!({"rbac": {"rules": {"action": "ALLOW", "policies": {"jwt": policy}}}});
    Some(json!({ CLAIMS_FILTER: any("envoy.extensions.filters.http.rbac.v3.RBACPerRoute", rules) }))
}

/// The part of a rule's requests that goes to one service.
struct Share<'e> {
    /// `None` if the rule has no service.
    service: Option<&'e HttpService>,
    /// Millionths of the requests that go to this service or an earlier one; `None` for the only
    /// share.
    bound: Option<u32>,
}

/// Divides the requests of a rule by the weights of its services. Without any weight, all have the
/// same share. As in Consul, a negative weight counts as 1.
fn shares<'e>(services: &'e [HttpService]) -> Vec<Share<'e>> {
    let has_weights = services.iter().any(|it| it.weight != 0);
    let services = Vec::from_iter(services.iter().filter(|it| it.weight != 0 || !has_weights));
    if services.len() <= 1 {
        return vec![Share { service: services.first().copied(), bound: None }];
    }
    let total = services.iter().copied().map(weight).sum::<f64>();
    let mut sum = 0.0;
    let share = |service: &'e HttpService| {
        sum += weight(service);
        let bound = Some((sum / total * 1e6).round() as u32);
        Share { service: Some(service), bound }
    };
    services.into_iter().map(share).collect()
}

fn set<T: Default + PartialEq>(filter: Option<&T>) -> Option<&T> {
    filter.filter(|filter| !is_default(*filter))
}

fn weight(service: &HttpService) -> f64 {
    service.weight.max(1) as f64
}

/// Returns why requests are refused: they would need a check that is not done.
fn refusal(
    gateway: &ApiGateway,
    filters: &[&RequestFilters],
    tls: &[&Option<ServiceTls>],
) -> Option<&'static str> {
    let mut authorizations =
        filters.iter().map(|it| &it.ext_authz).chain([&gateway.ext_authz]).flatten();
    let causes = [
        (
            authorizations.any(|it| it.enabled),
            "this route needs external authorization, which is not supported",
        ),
        (
            filters.iter().any(|it| !it.ext_proc.is_empty()),
            "this route needs external processing, which is not supported",
        ),
        (
            tls.iter().copied().flatten().any(|it| it.sds.is_some()),
            "this route needs TLS.SDS, which is not supported",
        ),
    ];
    causes.into_iter().find(|(applies, _)| *applies).map(|(_, cause)| cause)
}

fn header_match(
    HeaderCondition { comparison, name, value, invert }: HeaderCondition,
) -> HeaderMatch {
    let header = HeaderMatch { name, invert, ..HeaderMatch::default() };
    match comparison {
        HeaderComparison::Exact => HeaderMatch { exact: value, ..header },
        HeaderComparison::Prefix => HeaderMatch { prefix: value, ..header },
        HeaderComparison::Suffix => HeaderMatch { suffix: value, ..header },
        HeaderComparison::Regex => HeaderMatch { regex: value, ..header },
        HeaderComparison::Present | HeaderComparison::Unset => {
            HeaderMatch { present: true, ..header }
        }
    }
}

fn query_match(QueryCondition { comparison, name, value }: QueryCondition) -> QueryMatch {
    let parameter = QueryMatch { name, ..QueryMatch::default() };
    match comparison {
        QueryComparison::Exact => QueryMatch { exact: value, ..parameter },
        QueryComparison::Regex => QueryMatch { regex: value, ..parameter },
        QueryComparison::Present | QueryComparison::Unset => {
            QueryMatch { present: true, ..parameter }
        }
    }
}

/// Returns a match in the form of `service-router` entries. A replaced prefix needs two: `/api/x`
/// must become `/x`, not `//x`. Conditions whose names Envoy would reject are left out.
fn conditions(
    RuleMatch { headers, method, path, query }: &RuleMatch,
    rewrite: &str,
) -> Vec<HttpMatch> {
    let http = HttpMatch {
        header: headers
            .iter()
            .filter(|it| !it.name.is_empty())
            .cloned()
            .map(header_match)
            .collect(),
        query_param: query
            .iter()
            .filter(|it| it.has_valid_name())
            .cloned()
            .map(query_match)
            .collect(),
        methods: Vec::from_iter(
            Some(method.to_ascii_uppercase()).filter(|method| !method.is_empty()),
        ),
        ..HttpMatch::default()
    };
    let value = path.value.clone();
    match path.comparison {
        PathComparison::Prefix
            if !value.is_empty() && rewrite.ends_with('/') && !value.ends_with('/') =>
        {
            let below = HttpMatch { path_prefix: format!("{value}/"), ..http.clone() };
            vec![HttpMatch { path_exact: value, ..http }, below]
        }
        PathComparison::Prefix => vec![HttpMatch { path_prefix: value, ..http }],
        PathComparison::Exact => vec![HttpMatch { path_exact: value, ..http }],
        PathComparison::Regex => vec![HttpMatch { path_regex: value, ..http }],
        PathComparison::Unset => vec![http],
    }
}

/// Returns the changes of a rule in the form of `service-router` entries.
fn destination(rule: &HttpRule, of_service: Option<&RequestFilters>) -> RouteDestination {
    let levels = || of_service.into_iter().chain([&rule.filters]);
    let RetryFilter { num_retries, retry_on, retry_on_status_codes, retry_on_connect_failure } =
        levels().find_map(|it| set(it.retry_filter.as_ref())).cloned().unwrap_or_default();
    let TimeoutFilter { request_timeout, idle_timeout } =
        levels().find_map(|it| set(it.timeout_filter.as_ref())).cloned().unwrap_or_default();
    let TrafficChanges { request_headers, response_headers } =
        header_changes(&rule.filters, &rule.response_filters);
    RouteDestination {
        request_timeout,
        idle_timeout,
        prefix_rewrite: levels()
            .find_map(|it| set(it.url_rewrite.as_ref()))
            .cloned()
            .unwrap_or_default()
            .path,
        num_retries,
        retry_on_connect_failure,
        retry_on_status_codes: retry_on_status_codes.to_vec(),
        retry_on: retry_on.to_vec(),
        request_headers,
        response_headers,
        ..RouteDestination::default()
    }
}

/// Joins the header filters of a rule or service.
fn header_changes(request: &RequestFilters, response: &ResponseFilters) -> TrafficChanges {
    let joined = |filters: &[HeaderFilter]| {
        let mut all = HeaderChanges::default();
        for HeaderFilter { add, remove, set } in filters.iter().cloned() {
            all.add.extend(add.unwrap_or_default());
            all.set.extend(set.unwrap_or_default());
            all.remove.extend_from_slice(&remove);
        }
        Some(all)
    };
    TrafficChanges {
        request_headers: joined(&request.headers),
        response_headers: joined(&response.headers),
    }
}

/// Returns the routes that a sidecar has for a service, with the conditions and changes of a rule;
/// `None` if it has none.
fn service_routes(
    snapshot: &Snapshot<'_>,
    service: &HttpService,
    http: &HttpMatch,
    destination: &RouteDestination,
) -> Option<Vec<Json>> {
    let mut all = routes::routes_of(snapshot.chain_of(&service.name)?)?;
    let of_rule = routes::route(http, destination, json!({}));
    let mut of_service = json!({});
    let changes = header_changes(&service.filters, &service.response_filters);
    routes::add_header_changes(&mut of_service, &changes);
    for route in &mut all {
        nested_routes::append_header_changes(route, &of_service);
        nested_routes::nest(route, &of_rule);
    }
    (!all.is_empty()).then_some(all)
}

#[cfg(test)]
mod tests {
    use model::protection::decode;

    use super::*;

    #[test]
    fn hosts_are_those_of_listener_and_route() {
        let common = |listener: &str, route: &str| common_host(listener, route).unwrap_or_default();
        assert_eq!(common("", "a.example.com"), "a.example.com");
        assert_eq!(common("*.example.com", "A.example.com"), "a.example.com");
        assert_eq!(common("a.example.com", "*"), "a.example.com");
        assert_eq!(common("a.example.com", "*.example.com"), "a.example.com");
        assert_eq!(common("a.example.com", "b.example.com"), "");
    }

    #[test]
    fn a_replaced_prefix_leaves_one_slash() {
        let condition = json!({"Path": {"Match": "prefix", "Value": "/api"}});
        let paths = |rewrite: &str| -> Vec<String> {
            let path = |http: HttpMatch| http.path_exact + &http.path_prefix;
            conditions(&decode(&condition).unwrap(), rewrite).into_iter().map(path).collect()
        };
        assert_eq!(paths("/"), ["/api", "/api/"]);
        assert_eq!(paths("/v2"), ["/api"]);
    }

    #[test]
    fn the_most_specific_route_comes_first() {
        let exact = json!({"Path": {"Match": "exact", "Value": "/a"}});
        let long = json!({"Path": {"Match": "prefix", "Value": "/abc"}});
        let short = json!({"Path": {"Match": "prefix", "Value": "/"}});
        let with_method = json!({"Method": "GET"});
        let mut all = [&short, &long, &with_method, &exact];
        all.sort_by_key(|it| Rank::new(&decode(it).unwrap(), Restriction::Open));
        assert_eq!(all, [&exact, &long, &with_method, &short]);
    }
}
