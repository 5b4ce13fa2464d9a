//! Listeners of `api-gateway` entries. The entries `http-route` and `tcp-route` name the listeners they belong to.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use model::protection::{is_set, limit};
use model::{API_GATEWAY, EntryKind, Json, merge_header_changes};
use serde_json::json;

use crate::clusters::duration;
use crate::envoy::{list, text, tls_parameters};
use crate::gateway::{self, Destination, GatewayListener, ServerTls, Traffic};
use crate::inputs::InputKey;
use crate::routes;
use crate::snapshot::{Snapshot, is_http};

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
        let (tls, blocked_by) = (tls(listener, &gateway), unsupported_tls(listener, &gateway));
        let headers_kb_max = limit(listener, "MaxRequestHeadersKB");
        let (host_names, traffic, blocked_by) = if !is_http(text(listener, "Protocol")) {
            let routes = bound(snapshot, EntryKind::TcpRoute, Some(name));
            let service = routes.first().and_then(|route| list(route, "Services").first());
            let Some(service) = service else { continue };
            let refused = refusal(&[&gateway, &listener["Override"], &listener["Default"], service]);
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

fn tls(listener: &Json, gateway: &Json) -> Option<ServerTls> {
    let own = &listener["TLS"];
    let certificates = list(own, "Certificates").iter().filter_map(certificate);
    let certificates: Vec<String> = certificates.map(|(kind, name)| gateway::secret_name(kind, &name)).collect();
    (!certificates.is_empty()).then(|| ServerTls { certificates, parameters: tls_parameters(&[own, &gateway["TLS"]]) })
}

/// Returns the TLS setting that a listener cannot serve.
fn unsupported_tls(listener: &Json, gateway: &Json) -> Option<&'static str> {
    let (own, common) = (&listener["TLS"], &gateway["TLS"]);
    let has_certificate = tls(listener, gateway).is_some();
    if !own["SDS"].is_null() || (!has_certificate && !common["SDS"].is_null()) {
        return Some("TLS.SDS");
    }
    (!has_certificate && (is_set(own) || common["Enabled"] == true)).then_some("TLS without Certificates")
}

/// Returns the virtual hosts of listeners with one port.
fn requests(snapshot: &Snapshot<'_>, gateway: &Json, listeners: &[&Json]) -> Traffic {
    let mut hosts: BTreeMap<String, Vec<Rule>> = BTreeMap::new();
    for listener in listeners {
        let refused = refusal(&[gateway, &listener["Override"], &listener["Default"]]);
        for route in bound(snapshot, EntryKind::HttpRoute, Some(text(listener, "Name"))) {
            let rules: Vec<Rule> =
                list(&route, "Rules").iter().flat_map(|rule| envoy_routes(snapshot, rule, refused)).collect();
            for host in host_names(text(listener, "Hostname"), list(&route, "Hostnames")) {
                hosts.entry(host).or_default().extend(rules.iter().cloned());
            }
        }
    }
    let virtual_host = |(host, mut rules): (String, Vec<Rule>)| {
        rules.sort_by_key(|rule| rule.rank);
        let routes: Vec<Json> = rules.into_iter().map(|rule| rule.route).collect();
        json!({"name": host, "domains": [host], "routes": routes})
    };
    Traffic::Requests(hosts.into_iter().map(virtual_host).collect())
}

/// Returns the host names that both the listener and the route have.
fn host_names(listener: &str, route: &[Json]) -> Vec<String> {
    let any = [Json::from("*")];
    let route = if route.is_empty() { &any } else { route };
    route.iter().filter_map(Json::as_str).filter_map(|route| common_host(listener, route)).collect()
}

fn common_host(listener: &str, route: &str) -> Option<String> {
    let includes = |wide: &str, name: &str| {
        matches!(wide, "" | "*") || wide == name || wide.strip_prefix('*').is_some_and(|suffix| name.ends_with(suffix))
    };
    let (listener, route) = (listener.to_ascii_lowercase(), route.to_ascii_lowercase());
    if includes(&listener, &route) { Some(route) } else { includes(&route, &listener).then_some(listener) }
}

/// A route of Envoy. The lowest rank comes first: exact paths, patterns, the longest prefix, and then the route with more
/// conditions, as in the Gateway API of Kubernetes.
#[derive(Clone)]
struct Rule {
    rank: (u8, Reverse<usize>, bool, Reverse<usize>, Reverse<usize>),
    route: Json,
}

/// Returns the routes of a rule, one for each way to match it.
fn envoy_routes(snapshot: &Snapshot<'_>, rule: &Json, refused: Option<&'static str>) -> Vec<Rule> {
    let services = list(rule, "Services");
    let filters = services.iter().flat_map(|service| [service, &service["Filters"]]).chain([&rule["Filters"]]);
    let refused = refused.or_else(|| refusal(&filters.collect::<Vec<_>>()));
    let (destination, action) = (destination(rule), action(snapshot, services));
    let any = [json!({})];
    let matches = if list(rule, "Matches").is_empty() { &any } else { list(rule, "Matches") };
    let conditions = matches.iter().flat_map(|condition| conditions(condition, text(&destination, "PrefixRewrite")));
    let route = |http: Json| {
        let rank = rank(&http);
        let definition = json!({"Match": {"HTTP": http}, "Destination": destination});
        let route = match (refused, &action) {
            (Some(cause), _) => routes::response(&definition, 501, cause),
            (None, None) => routes::response(&definition, 503, "this route has no service"),
            (None, Some(action)) => routes::route(&definition, action.clone()),
        };
        Rule { rank, route }
    };
    conditions.map(route).collect()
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
        (has("JWT"), "this route needs JWT authentication, which is not supported"),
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

fn rank(http: &Json) -> (u8, Reverse<usize>, bool, Reverse<usize>, Reverse<usize>) {
    let paths = ["PathExact", "PathRegex", "PathPrefix"].map(|field| text(http, field).len());
    let (kind, length) = match paths {
        [0, 0, prefix] => (2, prefix),
        [0, pattern, _] => (1, pattern),
        [exact, ..] => (0, exact),
    };
    let count = |field: &str| Reverse(list(http, field).len());
    (kind, Reverse(length), list(http, "Methods").is_empty(), count("Header"), count("QueryParam"))
}

/// Returns the changes of a rule in the form of `service-router` entries.
fn destination(rule: &Json) -> Json {
    let filters = &rule["Filters"];
    let mut destination = filters["RetryFilter"].clone();
    if !destination.is_object() {
        destination = json!({});
    }
    destination["PrefixRewrite"] = filters["URLRewrite"]["Path"].clone();
    for field in ["RequestTimeout", "IdleTimeout"] {
        destination[field] = duration(&filters["TimeoutFilter"][field]);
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
    for service in services {
        let upstream = snapshot.upstreams.iter().find(|upstream| upstream.id == text(service, "Name"));
        let Some(chain) = upstream.and_then(|upstream| upstream.chain.as_ref()) else { continue };
        let weight = service["Weight"].as_f64().filter(|weight| *weight > 0.0).unwrap_or(1.0);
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
