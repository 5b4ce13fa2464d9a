//! Listeners of `api-gateway` entries. The entries `http-route` and `tcp-route` name the listeners they belong to.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use model::protection::{is_set, limit};
use model::{API_GATEWAY, EntryKind, Json, common_host, merge_header_changes};
use serde_json::json;

use crate::clusters::duration;
use crate::envoy::{all_of, any, extension, list, secret, text, tls_parameters};
use crate::gateway::{self, Destination, GatewayListener, ServerTls, Traffic};
use crate::inputs::InputKey;
use crate::intentions::HTTP_FILTER;
use crate::paths::PathRule;
use crate::snapshot::{Snapshot, is_http};
use crate::{jwt, routes};

/// Name of the filter that checks the tokens which a route requires.
const CLAIMS_FILTER: &str = "jwt_claims";

/// Returns the routes of a kind that belong to a listener, or to any listener of the gateway.
fn bound(snapshot: &Snapshot<'_>, kind: EntryKind, listener: Option<&str>) -> Vec<Json> {
    let is_parent = |parent: &Json| {
        matches!(text(parent, "Kind"), "" | API_GATEWAY)
            && text(parent, "Name") == snapshot.service
            && listener.is_none_or(|listener| ["", listener].contains(&text(parent, "SectionName")))
    };
    let routes = snapshot.inputs.json(&InputKey::ConfigEntries { kind });
    let routes = routes.as_array().into_iter().flatten();
    routes.filter(|route| list(route, "Parents").iter().any(is_parent)).cloned().collect()
}

pub(crate) fn destinations(snapshot: &Snapshot<'_>) -> Vec<Destination> {
    let defaults = gateway::entry(snapshot, EntryKind::ApiGateway)["Defaults"].take();
    let http = bound(snapshot, EntryKind::HttpRoute, None);
    let of_rules = http.iter().flat_map(|route| list(route, "Rules")).flat_map(|rule| list(rule, "Services"));
    let tcp = bound(snapshot, EntryKind::TcpRoute, None);
    let services = of_rules.chain(tcp.iter().flat_map(|route| list(route, "Services")));
    services.map(|service| Destination::new(text(service, "Name"), &service["Limits"], &defaults)).collect()
}

/// Returns the certificates that the listeners use.
pub(crate) fn certificates(gateway: &Json) -> Vec<(EntryKind, String)> {
    let listeners = list(gateway, "Listeners").iter();
    listeners.flat_map(|listener| list(&listener["TLS"], "Certificates")).filter_map(certificate).collect()
}

fn certificate(reference: &Json) -> Option<(EntryKind, String)> {
    let kind = match text(reference, "Kind") {
        "" => EntryKind::InlineCertificate,
        kind => kind.parse().ok()?,
    };
    Some((kind, text(reference, "Name").to_owned()))
}

pub(crate) fn listeners(snapshot: &Snapshot<'_>) -> Vec<GatewayListener> {
    let gateway = gateway::entry(snapshot, EntryKind::ApiGateway);
    let mut listeners = Vec::new();
    // Listeners without TLS share their port: only the host name in a request tells them apart.
    let mut plain: BTreeMap<i64, Vec<&Json>> = BTreeMap::new();
    for listener in list(&gateway, "Listeners") {
        let (Some(port), name) = (listener["Port"].as_i64(), text(listener, "Name")) else { continue };
        let tls = tls(listener, &gateway);
        let (blocked_by, tls) = (tls.as_ref().err().copied(), tls.unwrap_or_default());
        let headers_kb_max = limit(listener, "MaxRequestHeadersKB");
        let (host_names, traffic, blocked_by) = if !is_http(text(listener, "Protocol")) {
            let routes = bound(snapshot, EntryKind::TcpRoute, Some(name));
            let service = routes.first().and_then(|route| list(route, "Services").first());
            let Some(service) = service else { continue };
            let needs_token = ["Override", "Default"].iter().any(|policy| is_set(&listener[policy]["JWT"]));
            let refused = refusal(&[&gateway, service]).or(needs_token.then_some("JWT of a TCP listener"));
            (Vec::new(), Traffic::Connections(text(service, "Name").to_owned()), blocked_by.or(refused))
        } else if tls.is_none() && blocked_by.is_none() {
            plain.entry(port).or_default().push(listener);
            continue;
        } else {
            let host_names = Some(text(listener, "Hostname")).filter(|name| !matches!(*name, "" | "*"));
            (host_names.map(str::to_owned).into_iter().collect(), requests(snapshot, &gateway, &[listener]), blocked_by)
        };
        let name = name.to_owned();
        listeners.push(GatewayListener { name, port, host_names, tls, traffic, headers_kb_max, blocked_by });
    }
    listeners.extend(plain.into_iter().map(|(port, group)| {
        let name = group.first().map(|listener| text(listener, "Name").to_owned()).unwrap_or_default();
        let traffic = requests(snapshot, &gateway, &group);
        let headers_kb_max = group.iter().filter_map(|listener| limit(listener, "MaxRequestHeadersKB")).min();
        GatewayListener { name, port, host_names: Vec::new(), tls: None, traffic, headers_kb_max, blocked_by: None }
    }));
    listeners
}

/// Returns the TLS settings of a listener, or the setting that it cannot serve.
fn tls(listener: &Json, gateway: &Json) -> Result<Option<ServerTls>, &'static str> {
    let blocks @ [own, common] = [&listener["TLS"], &gateway["TLS"]];
    let entries = list(own, "Certificates").iter().filter_map(certificate);
    let mut certificates: Vec<Json> = entries.map(|(kind, name)| secret(&gateway::secret_name(kind, &name))).collect();
    if certificates.is_empty() || !own["SDS"].is_null() {
        certificates = Vec::from_iter(gateway::external_certificate(&blocks)?);
    }
    if certificates.is_empty() {
        return if is_set(own) || common["Enabled"] == true { Err("TLS without Certificates") } else { Ok(None) };
    }
    Ok(Some(ServerTls { certificates, parameters: tls_parameters(&blocks) }))
}

/// Returns the filters and virtual hosts of listeners with one port.
fn requests(snapshot: &Snapshot<'_>, gateway: &Json, listeners: &[&Json]) -> Traffic {
    let (mut hosts, mut providers) = (BTreeMap::<String, Vec<Rule>>::new(), BTreeSet::new());
    for listener in listeners {
        for route in bound(snapshot, EntryKind::HttpRoute, Some(text(listener, "Name"))) {
            let mut rules = Vec::new();
            for rule in list(&route, "Rules") {
                let tokens = required_tokens(listener, rule);
                providers.extend(tokens.iter().flat_map(|requirement| jwt::provider_names(requirement)));
                rules.extend(envoy_routes(snapshot, rule, refusal(&[gateway]), &tokens));
            }
            for host in host_names(text(listener, "Hostname"), list(&route, "Hostnames")) {
                hosts.entry(host).or_default().extend(rules.iter().cloned());
            }
        }
    }
    // Every listener has the filter for claims, because routes that need it may arrive before a new listener.
    let claims = extension(CLAIMS_FILTER, HTTP_FILTER, json!({}));
    let guards = jwt::filter(snapshot.inputs, &providers).into_iter().chain([claims]).collect();
    let virtual_host = |(host, mut rules): (String, Vec<Rule>)| {
        rules.sort_by_key(|rule| rule.rank);
        let routes: Vec<Json> = rules.into_iter().map(|rule| rule.route).collect();
        json!({"name": host, "domains": [host], "routes": routes})
    };
    Traffic::Requests { guards, hosts: hosts.into_iter().map(virtual_host).collect() }
}

/// Returns the requirements that all requests of a rule must meet. Those of the rule replace the listener's `Default`.
fn required_tokens<'j>(listener: &'j Json, rule: &'j Json) -> Vec<&'j Json> {
    let own = Some(&rule["Filters"]["JWT"]).filter(|own| is_set(own)).unwrap_or(&listener["Default"]["JWT"]);
    let of_services = list(rule, "Services").iter().map(|service| &service["Filters"]["JWT"]);
    of_services.chain([own, &listener["Override"]["JWT"]]).filter(|requirement| is_set(requirement)).collect()
}

/// Returns the host names that both the listener and the route have.
fn host_names(listener: &str, route: &[Json]) -> Vec<String> {
    let any = [Json::from("*")];
    let route = if route.is_empty() { &any } else { route };
    route.iter().filter_map(Json::as_str).filter_map(|route| common_host(listener, route)).collect()
}

type Rank = (u8, Reverse<usize>, bool, Reverse<usize>, Reverse<usize>, bool);

/// A route of Envoy. The lowest rank comes first: exact paths, patterns, the longest prefix, and then the route with more
/// conditions, as in the Gateway API of Kubernetes.
#[derive(Clone)]
struct Rule {
    rank: Rank,
    route: Json,
}

/// Returns the routes of a rule: one for each way to match it and for each group of its services.
fn envoy_routes(snapshot: &Snapshot<'_>, rule: &Json, refused: Option<&'static str>, tokens: &[&Json]) -> Vec<Rule> {
    let services = list(rule, "Services");
    let filters = services.iter().flat_map(|service| [service, &service["Filters"]]).chain([&rule["Filters"]]);
    let refused = refused.or_else(|| refusal(&filters.collect::<Vec<_>>()));
    let (claims, everything) = (claims(tokens), [json!({})]);
    let mut all = Vec::new();
    for condition in Some(list(rule, "Matches")).filter(|matches| !matches.is_empty()).unwrap_or(&everything) {
        for Group { services, filters, bound } in groups(services) {
            let (destination, action) = (destination(rule, filters), action(snapshot, services));
            let whole = conditions(condition, "").remove(0);
            for http in conditions(condition, text(&destination, "PrefixRewrite")) {
                // The groups of a rule must stay in their order.
                let rank = rank(if bound.is_some() { &whole } else { &http });
                let definition = json!({"Match": {"HTTP": http}, "Destination": destination});
                let mut route = match (refused, &action) {
                    (Some(cause), _) => routes::response(&definition, 501, cause),
                    (None, None) => routes::response(&definition, 503, "this route has no service"),
                    (None, Some(action)) => routes::route(&definition, action.clone()),
                };
                let fraction = |bound| json!({"default_value": {"numerator": bound, "denominator": "MILLION"}});
                route["match"]["runtime_fraction"] = bound.map(fraction).into();
                route["typed_per_filter_config"] = claims.clone().into();
                all.push(Rule { rank, route });
            }
        }
        if refused.is_some() || claims.is_some() {
            all.extend(other_spellings(conditions(condition, "").remove(0)));
        }
    }
    all
}

/// Returns the route that keeps other spellings of a protected path away from more general routes.
fn other_spellings(mut http: Json) -> Option<Rule> {
    let (mut rank, pattern) = (rank(&http), PathRule::of(&http).other_spellings()?);
    // It follows the routes of its rule.
    rank.5 = true;
    (http["PathExact"], http["PathPrefix"], http["PathRegex"]) = (Json::Null, Json::Null, pattern.into());
    Some(Rule { rank, route: routes::ambiguous(routes::matcher(&http)) })
}

/// Returns the settings of a route for the filter that checks tokens; `None` if it needs none.
fn claims(tokens: &[&Json]) -> Option<Json> {
    let conditions: Vec<Json> = tokens.iter().filter_map(|requirement| jwt::permission(requirement)).collect();
    let policy = (!conditions.is_empty())
        .then(|| json!({"permissions": [all_of(conditions)], "principals": [{"any": true}]}))?;
    let rules = json!({"rbac": {"rules": {"action": "ALLOW", "policies": {"jwt": policy}}}});
    Some(json!({ CLAIMS_FILTER: any("envoy.extensions.filters.http.rbac.v3.RBACPerRoute", rules) }))
}

/// Services of a rule that share a route of Envoy.
struct Group<'j> {
    services: &'j [Json],
    /// Filters that replace those of the rule.
    filters: &'j Json,
    /// Millionths of the requests that go to this group or an earlier one; `None` for the only group.
    bound: Option<u32>,
}

/// Returns one group with all services, unless some have filters that only a route can have.
fn groups(services: &[Json]) -> Vec<Group<'_>> {
    let needs_route =
        |it: &Json| ["URLRewrite", "RetryFilter", "TimeoutFilter"].iter().any(|name| is_set(&it["Filters"][name]));
    if !services.iter().any(needs_route) {
        return vec![Group { services, filters: &Json::Null, bound: None }];
    }
    let (total, mut sum) = (services.iter().map(weight).sum::<f64>(), 0.0);
    let group = |service| {
        sum += weight(service);
        let bound = Some((sum / total * 1e6).round() as u32);
        Group { services: std::slice::from_ref(service), filters: &service["Filters"], bound }
    };
    services.iter().map(group).collect()
}

fn weight(service: &Json) -> f64 {
    service["Weight"].as_f64().filter(|weight| *weight > 0.0).unwrap_or(1.0)
}

/// Returns why requests are refused: they would need a check that is not done.
fn refusal(settings: &[&Json]) -> Option<&'static str> {
    let has = |name: &str| {
        settings.iter().any(|settings| !matches!(&settings[name], Json::Null) && settings[name] != json!([]))
    };
    let has_authorization = settings.iter().any(|settings| settings["ExtAuthz"]["Enabled"] == true);
    // The gateway's own block is the default of its listeners.
    let has_certificate_service = settings.iter().any(|it| it["Listeners"].is_null() && !it["TLS"]["SDS"].is_null());
    let causes = [
        (has_authorization, "this route needs external authorization, which is not supported"),
        (has("ExtProc"), "this route needs external processing, which is not supported"),
        (has_certificate_service, "this route needs TLS.SDS, which is not supported"),
    ];
    causes.into_iter().find(|(applies, _)| *applies).map(|(_, cause)| cause)
}

/// Returns a match in the form of `service-router` entries. A replaced prefix needs two: `/api/x` must become `/x`, not `//x`.
fn conditions(condition: &Json, rewrite: &str) -> Vec<Json> {
    let way = |match_: &Json, prefix: &str| match text(match_, "Match") {
        "exact" => format!("{prefix}Exact"),
        "prefix" => format!("{prefix}Prefix"),
        "suffix" => format!("{prefix}Suffix"),
        "regex" => format!("{prefix}Regex"),
        _ => format!("{prefix}Present"),
    };
    let value = |match_: &Json| {
        let value = if text(match_, "Match") == "present" { true.into() } else { match_["Value"].clone() };
        json!({"Name": match_["Name"], way(match_, ""): value, "Invert": match_["Invert"]})
    };
    let values = |field: &str| list(condition, field).iter().map(value).collect::<Vec<_>>();
    let method = Some(text(condition, "Method")).filter(|method| !method.is_empty());
    let mut http =
        json!({"Header": values("Headers"), "QueryParam": values("Query"), "Methods": Vec::from_iter(method)});
    let path = text(&condition["Path"], "Value");
    if path.is_empty() {
        return vec![http];
    }
    if text(&condition["Path"], "Match") == "prefix" && rewrite.ends_with('/') && !path.ends_with('/') {
        let mut below = http.clone();
        below["PathPrefix"] = format!("{path}/").into();
        http["PathExact"] = path.into();
        return vec![http, below];
    }
    http[way(&condition["Path"], "Path")] = path.into();
    vec![http]
}

fn rank(http: &Json) -> Rank {
    let paths = ["PathExact", "PathRegex", "PathPrefix"].map(|field| text(http, field).len());
    let (kind, length) = match paths {
        [0, 0, prefix] => (2, prefix),
        [0, pattern, _] => (1, pattern),
        [exact, ..] => (0, exact),
    };
    let count = |field: &str| Reverse(list(http, field).len());
    (kind, Reverse(length), list(http, "Methods").is_empty(), count("Header"), count("QueryParam"), false)
}

/// Returns the changes of a rule in the form of `service-router` entries.
fn destination(rule: &Json, of_service: &Json) -> Json {
    let filters = &rule["Filters"];
    let filter = |name: &str| Some(&of_service[name]).filter(|own| is_set(own)).unwrap_or(&filters[name]);
    let mut destination = filter("RetryFilter").clone();
    if !destination.is_object() {
        destination = json!({});
    }
    destination["PrefixRewrite"] = filter("URLRewrite")["Path"].clone();
    for field in ["RequestTimeout", "IdleTimeout"] {
        destination[field] = duration(&filter("TimeoutFilter")[field]);
    }
    destination["RequestHeaders"] = header_changes(filters);
    destination["ResponseHeaders"] = header_changes(&rule["ResponseFilters"]);
    destination
}

/// Joins the header filters of a rule or service.
fn header_changes(filters: &Json) -> Json {
    let all = list(filters, "Headers");
    let maps = |field: &str| -> Json {
        let entries = all.iter().filter_map(|filter| filter[field].as_object()).flatten();
        entries.map(|(name, value)| (name.clone(), value.clone())).collect::<serde_json::Map<_, _>>().into()
    };
    let removed: Vec<&Json> = all.iter().flat_map(|filter| list(filter, "Remove")).collect();
    json!({"Add": maps("Add"), "Set": maps("Set"), "Remove": removed})
}

/// Returns where requests go; `None` without a service.
fn action(snapshot: &Snapshot<'_>, services: &[Json]) -> Option<Json> {
    let mut clusters = Vec::new();
    // The shares of a service are hundredths of a percent.
    let scale = (crate::limits::WEIGHTS_MAX / (services.iter().map(weight).sum::<f64>() * 10_000.0)).min(1.0);
    for service in services {
        let Some(chain) = snapshot.chain_of(text(service, "Name")) else { continue };
        let weight = weight(service) * scale;
        for (name, share, of_split) in routes::shares(chain) {
            let mut cluster = json!({"name": name, "weight": (weight * share * 100.0).round()});
            let changes = json!({
                "RequestHeaders": header_changes(&service["Filters"]),
                "ResponseHeaders": header_changes(&service["ResponseFilters"]),
            });
            routes::add_header_changes(&mut cluster, &merge_header_changes(&changes, &of_split));
            clusters.push(cluster);
        }
    }
    (!clusters.is_empty()).then(|| json!({"weighted_clusters": {"clusters": clusters}}))
}

#[cfg(test)]
mod tests {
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
            let path = |http: Json| format!("{}{}", text(&http, "PathExact"), text(&http, "PathPrefix"));
            conditions(&condition, rewrite).into_iter().map(path).collect()
        };
        assert_eq!(paths("/"), ["/api", "/api/"]);
        assert_eq!(paths("/v2"), ["/api"]);
    }

    #[test]
    fn the_most_specific_route_comes_first() {
        let exact = json!({"PathExact": "/a"});
        let long = json!({"PathPrefix": "/abc"});
        let short = json!({"PathPrefix": "/"});
        let with_method = json!({"PathPrefix": "/", "Methods": ["GET"]});
        let mut all = [&short, &long, &with_method, &exact];
        all.sort_by_key(|http| rank(http));
        assert_eq!(all, [&exact, &long, &with_method, &short]);
    }
}
