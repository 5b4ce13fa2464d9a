//! Listeners: of a sidecar one for callers, one for each upstream and one for each exposed path; of a gateway one for each port.

use std::collections::BTreeMap;

use model::protection::{Direction, limit};
use model::{DiscoveryChain, ExposedPath, Json};
use serde_json::json;

use crate::envoy::{LEAF, address, extension, inbound_tls, separate_filter, server_tls, text, this_stream};
use crate::extensions::http_filters;
use crate::gateway::{self, GatewayListener, Traffic};
use crate::intentions::{CONNECTIONS, HTTP_FILTER, NETWORK_FILTER, REQUESTS};
use crate::snapshot::{Snapshot, Upstream, is_http};
use crate::{clusters, routes};

const TCP_PROXY: &str = "envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy";
pub(crate) const HTTP_MANAGER: &str =
    "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
const ROUTER: &str = "envoy.extensions.filters.http.router.v3.Router";
/// Name of the listener for callers, also in metrics.
const PUBLIC: &str = "public_listener";

/// Returns all listeners.
pub(crate) fn listeners(snapshot: &Snapshot<'_>) -> Vec<(String, Json)> {
    let listeners = if snapshot.is_sidecar() { of_sidecar(snapshot) } else { of_gateway(snapshot) };
    listeners.into_iter().map(|listener| (listener["name"].as_str().unwrap_or_default().to_owned(), listener)).collect()
}

fn of_sidecar(snapshot: &Snapshot<'_>) -> Vec<Json> {
    let mut listeners = vec![public(snapshot)];
    listeners.extend(snapshot.upstreams.iter().filter_map(|upstream| outbound(snapshot, upstream)));
    let exposed = snapshot.exposed_paths();
    listeners.extend(exposed.iter().map(|path| exposed_path(snapshot, path)));
    listeners
}

/// Returns the listeners of a gateway. Those with one port are one for Envoy, which chooses by the server name of a connection.
fn of_gateway(snapshot: &Snapshot<'_>) -> Vec<Json> {
    let mut ports: BTreeMap<i64, Vec<GatewayListener>> = BTreeMap::new();
    for listener in gateway::listeners(snapshot).into_iter().filter(|listener| listener.blocked_by.is_none()) {
        ports.entry(listener.port).or_default().push(listener);
    }
    let listener = |(port, group): (i64, Vec<GatewayListener>)| {
        let name = group.first()?.name.clone();
        let chains: Vec<Json> = group.iter().filter_map(|listener| gateway_chain(snapshot, listener)).collect();
        if chains.is_empty() {
            return None;
        }
        let mut found = listener(&name, &snapshot.bind_host(), port, "OUTBOUND", &Json::Null);
        if chains.iter().any(|chain| chain.get("filter_chain_match").is_some()) {
            read_server_names(&mut found);
        }
        found["filter_chains"] = chains.into();
        Some(found)
    };
    ports.into_iter().filter_map(listener).collect()
}

fn gateway_chain(snapshot: &Snapshot<'_>, listener: &GatewayListener) -> Option<Json> {
    let filter = match &listener.traffic {
        Traffic::Requests(_) => {
            let mut manager = routed_requests(snapshot, &listener.name, &listener.name);
            // Callers are outside of the mesh: their headers about earlier proxies are not trusted.
            manager["use_remote_address"] = true.into();
            if let Some(limit) = listener.headers_kb_max {
                manager["max_request_headers_kb"] = limit.into();
            }
            restrict_requests(snapshot, &mut manager);
            extension("http", HTTP_MANAGER, manager)
        }
        Traffic::Connections(service) => {
            let upstream = snapshot.upstreams.iter().find(|upstream| upstream.id == *service)?;
            tcp_proxy(snapshot, &listener.name, &clusters::first_cluster(upstream.chain.as_ref()?)?)
        }
    };
    let mut chain = json!({"filters": with_connection_limit(&snapshot.settings, vec![filter])});
    if let Some(tls) = &listener.tls {
        chain["transport_socket"] = server_tls(tls, matches!(listener.traffic, Traffic::Requests(_)));
    }
    if !listener.host_names.is_empty() {
        chain["filter_chain_match"] = json!({"server_names": listener.host_names});
    }
    Some(chain)
}

/// Returns the listener for callers: mutual TLS, then the intentions, then the local service.
fn public(snapshot: &Snapshot<'_>) -> Json {
    let host = snapshot.bind_host();
    let port = snapshot.config("bind_port").as_i64().unwrap_or(snapshot.proxy.service.port);
    let mut chain = json!({"transport_socket": inbound_tls(&snapshot.mesh, LEAF)});
    let filters = if snapshot.is_http() {
        let mut manager = inbound_manager(snapshot, &snapshot.settings, PUBLIC, REQUESTS);
        manager["route_config"] = routes::to_local_service(snapshot);
        if snapshot.mesh["HTTP"]["SanitizeXForwardedClientCert"] != true {
            // Callers cannot claim another identity than that of their certificate.
            manager["forward_client_cert_details"] = "SANITIZE_SET".into();
            manager["set_current_client_cert_details"] =
                json!({"subject": true, "cert": true, "chain": true, "dns": true, "uri": true});
        }
        vec![extension("http", HTTP_MANAGER, manager)]
    } else {
        // Envoy closes the open connections of a filter chain that is gone. So a new denial gives the chain another name.
        chain["name"] = format!("denied: {}", snapshot.own_policies().0.denied().join(", ")).into();
        let mut proxy = tcp_proxy(snapshot, PUBLIC, clusters::LOCAL_SERVICE);
        if let Some(timeout) = limit(&snapshot.settings["Config"], "local_idle_timeout_ms") {
            proxy["typed_config"]["idle_timeout"] = format!("{timeout}ms").into();
        }
        vec![separate_filter(CONNECTIONS, NETWORK_FILTER), proxy]
    };
    chain["filters"] = with_connection_limit(&snapshot.settings, filters);
    let mut listener = listener(PUBLIC, &host, port, "INBOUND", &chain);
    if snapshot.config("balance_inbound_connections") == "exact_balance" {
        listener["connection_balance_config"] = json!({"exact_balance": {}});
    }
    listener
}

/// Returns the handling of requests of callers in the mesh to a service with these settings. The filters begin with the
/// intentions: the resource with this name.
pub(crate) fn inbound_manager(snapshot: &Snapshot<'_>, settings: &Json, statistics: &str, intentions: &str) -> Json {
    let mut filters = vec![separate_filter(intentions, HTTP_FILTER)];
    filters.extend(http_filters(&snapshot.enforcer(settings), Direction::Inbound));
    filters.push(extension("router", ROUTER, json!({})));
    let mut manager = http_manager(snapshot, statistics);
    manager["http_filters"] = filters.into();
    manager["max_request_headers_kb"] = limit(&settings["Config"], "max_request_headers_kb").into();
    restrict_requests(snapshot, &mut manager);
    manager
}

/// Adds the settings of the `mesh` entry for incoming requests. Those that would normalize less have no effect.
fn restrict_requests(snapshot: &Snapshot<'_>, manager: &mut Json) {
    let normalization = &snapshot.mesh["HTTP"]["Incoming"]["RequestNormalization"];
    let slashes = text(normalization, "PathWithEscapedSlashesAction");
    if !matches!(slashes, "" | "IMPLEMENTATION_SPECIFIC_DEFAULT" | "KEEP_UNCHANGED") {
        manager["path_with_escaped_slashes_action"] = slashes.into();
    }
    let underscores = text(normalization, "HeadersWithUnderscoresAction");
    if !underscores.is_empty() {
        manager["common_http_protocol_options"] = json!({"headers_with_underscores_action": underscores});
    }
}

/// Returns the filters for connections to a service with these settings. The last one ends the chain.
pub(crate) fn with_connection_limit(settings: &Json, mut filters: Vec<Json>) -> Json {
    if let Some(connections) = limit(&settings["Config"], "max_inbound_connections") {
        let message = "envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit";
        let limit = json!({"stat_prefix": "inbound_connection_limit", "max_connections": connections});
        filters.insert(0, extension("connection_limit", message, limit));
    }
    filters.into()
}

/// Lets a listener choose between its filter chains by the server name of a connection.
pub(crate) fn read_server_names(listener: &mut Json) {
    let message = "envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector";
    listener["listener_filters"] = json!([extension("tls_inspector", message, json!({}))]);
}

/// Returns the local listener of an upstream; `None` if its chain cannot be compiled.
fn outbound(snapshot: &Snapshot<'_>, upstream: &Upstream) -> Option<Json> {
    let Some(chain) = &upstream.chain else { return prepared_query(snapshot, upstream) };
    let DiscoveryChain { service_name, datacenter, protocol, .. } = chain;
    let statistics = format!("upstream.{service_name}.default.default.{datacenter}");
    let filter = if is_http(protocol) {
        extension("http", HTTP_MANAGER, routed_requests(snapshot, &statistics, &upstream.id))
    } else {
        tcp_proxy(snapshot, &statistics, &clusters::first_cluster(chain)?)
    };
    Some(upstream_listener(upstream, &filter))
}

fn upstream_listener(upstream: &Upstream, filter: &Json) -> Json {
    let mut found = listener(&upstream.id, &upstream.host, upstream.port, "OUTBOUND", &json!({"filters": [filter]}));
    if let Some(socket) = found["address"].get_mut("pipe") {
        socket["mode"] = upstream.socket_mode.into();
    }
    found
}

/// Returns the settings of a listener whose routes are a resource of their own.
fn routed_requests(snapshot: &Snapshot<'_>, statistics: &str, routes: &str) -> Json {
    let mut manager = http_manager(snapshot, statistics);
    manager["rds"] = json!({"config_source": this_stream(), "route_config_name": routes});
    let mut filters = http_filters(&snapshot.enforcer(&snapshot.settings), Direction::Outbound);
    filters.push(extension("router", ROUTER, json!({})));
    manager["http_filters"] = filters.into();
    manager
}

fn prepared_query(snapshot: &Snapshot<'_>, upstream: &Upstream) -> Option<Json> {
    let cluster = clusters::query_cluster(upstream)?;
    let filter = tcp_proxy(snapshot, &format!("upstream.{}", upstream.id.replace(':', "_")), &cluster);
    Some(upstream_listener(upstream, &filter))
}

/// Returns the listener for a path that can be requested without a certificate.
fn exposed_path(snapshot: &Snapshot<'_>, path: &ExposedPath) -> Json {
    let plain: String = path.path.chars().filter(char::is_ascii_alphanumeric).collect();
    let name = format!("exposed_path_{plain}");
    let mut manager = http_manager(snapshot, &name);
    manager["route_config"] = routes::to_exposed_path(path);
    manager["http_filters"] = json!([extension("router", ROUTER, json!({}))]);
    let chain = json!({"filters": [extension("http", HTTP_MANAGER, manager)]});
    listener(&name, &snapshot.bind_host(), path.listener_port, "INBOUND", &chain)
}

pub(crate) fn listener(name: &str, host: &str, port: i64, direction: &str, chain: &Json) -> Json {
    json!({
        "name": format!("{name}:{host}:{port}"),
        "address": address(host, port),
        "traffic_direction": direction,
        "filter_chains": [chain],
    })
}

pub(crate) fn tcp_proxy(snapshot: &Snapshot<'_>, statistics: &str, cluster: &str) -> Json {
    let settings = json!({"stat_prefix": statistics, "cluster": cluster, "access_log": snapshot.access_logs()});
    extension("tcp", TCP_PROXY, settings)
}

/// Returns the settings that every HTTP listener has: different spellings of a path must not get around a rule.
fn http_manager(snapshot: &Snapshot<'_>, statistics: &str) -> Json {
    json!({
        "stat_prefix": statistics,
        "access_log": snapshot.access_logs(),
        "max_request_headers_kb": limit(&snapshot.settings["Config"], "max_request_headers_kb"),
        "normalize_path": true,
        "merge_slashes": true,
        "path_with_escaped_slashes_action": "UNESCAPE_AND_FORWARD",
        "upgrade_configs": [{"upgrade_type": "websocket"}],
    })
}
