//! Listeners: of a sidecar one for callers, one for each upstream and one for each exposed path; of
//! a gateway one for each port and address.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::identity;

use model::{ExposedPath, Json};

use crate::callers::{Callers, Entrance};
use crate::envoy::{
    HTTP_MANAGER, extension, list, listener, pipe, server_tls, tls_inspector, tolerant_http1, with,
};
use crate::filters::{self, Inbound, upstream_filters};
use crate::gateway::{self, Detail, GatewayListener, Traffic};
use crate::inputs::InputKey;
use crate::limits::{
    CONNECT_RETRIES, EDGE_HEAD_TIMEOUT, EDGE_STREAM_BYTES, RESULTS_PART, SUSPECT_GROUPS_MAX,
};
use crate::meter::{self, Part, Plan};
use crate::pod_ports::Port;
use crate::settings::{Balance, ProxyConfig};
use crate::snapshot::{Bind, Role, Snapshot, Upstream};
use crate::{
    cluster_names, edge, jwt, mesh_gateway, overrides, pod_calls, pod_ports, routes, secrets,
    terminating_gateway, transparent,
};

/// Name of the listener for callers, also in metrics.
pub(crate) const PUBLIC: &str = "public_listener";

/// Returns all listeners.
pub(crate) fn listeners<'s>(snapshot: &'s Snapshot<'_>) -> Plan<'s> {
    let of_chains = |name, direction, chains: Vec<Part<'_, Json>>| {
        // Each address has a copy of the chains.
        let part = RESULTS_PART.max(2 * gateway::bind_addresses(snapshot, None).len());
        of_gateway(
            snapshot,
            name,
            None,
            direction,
            Part::collect(&chains, part, identity, meter::sizes),
        )
    };
    let own = match snapshot.role {
        Role::Sidecar => return of_sidecar(snapshot),
        Role::IngressGateway | Role::ApiGateway => of_edge(snapshot),
        Role::TerminatingGateway => {
            of_chains("terminating_gateway", "INBOUND", terminating_gateway::chains(snapshot))
        }
        Role::MeshGateway => {
            of_chains("mesh_gateway", "UNSPECIFIED", mesh_gateway::chains(snapshot))
        }
    };
    Plan { own, parts: Vec::new() }
}

fn of_sidecar<'s>(snapshot: &'s Snapshot<'_>) -> Plan<'s> {
    let mut own =
        Vec::from_iter(meter::scope(|| public(snapshot), |it| it.as_ref().map_or(0, meter::size)));
    own.extend(transparent::listener(snapshot));
    let upstreams = snapshot.upstreams.iter().filter(|upstream| upstream.bind.is_some());
    let upstreams =
        upstreams.map(|it| Part::new(&it.id, move || Vec::from_iter(outbound(snapshot, it))));
    let paths = snapshot.exposed_paths().into_iter();
    let paths =
        paths.map(|it| Part::new(&it.path.clone(), move || vec![exposed_path(snapshot, &it)]));
    let of_pod = snapshot.upstreams.iter().filter(|it| snapshot.pod_calls.contains_key(&it.id));
    let of_pod = of_pod
        .map(|it| Part::new(&it.id, move || Vec::from_iter(pod_calls::listener(snapshot, it))));
    Plan { own, parts: upstreams.chain(paths).chain(of_pod).collect() }
}

/// Returns a listener with these chains for each address of a gateway, on `port` or else on the
/// port of that address.
fn of_gateway(
    snapshot: &Snapshot<'_>,
    name: &str,
    port: Option<i64>,
    direction: &str,
    mut chains: Vec<Json>,
) -> Vec<Json> {
    // Envoy rejects the whole listener for a server name with a misplaced `*` or in two chains, and
    // these come from the names of services.
    let mut taken = BTreeSet::new();
    let is_usable = |chain: &Json| {
        let mut names =
            list(&chain["filter_chain_match"], "server_names").iter().flat_map(Json::as_str);
        names.all(|name| {
            !name.strip_prefix("*.").unwrap_or(name).contains('*')
                && taken.insert(name.to_lowercase())
        })
    };
    chains.retain(is_usable);
    // The health check of its registration connects to it before it has any service.
    let always_listens = snapshot.role == Role::TerminatingGateway;
    let at = |(host, port): (String, i64)| {
        let mut found = listener(name, &host, port, direction, &chains);
        if always_listens {
            // Without filters, Envoy closes the connection.
            found["default_filter_chain"] = json!({});
        }
        if always_listens || chains.iter().any(|chain| chain.get("filter_chain_match").is_some()) {
            found["listener_filters"] = json!([tls_inspector()]);
        }
        balanced(found, snapshot.config.balance_inbound_connections)
    };
    gateway::bind_addresses(snapshot, port)
        .into_iter()
        .filter(|_| always_listens || !chains.is_empty())
        .map(at)
        .collect()
}

/// Returns the listeners of a gateway into the mesh. Those with one port are one for Envoy, which
/// chooses by the server name of a connection.
fn of_edge(snapshot: &Snapshot<'_>) -> Vec<Json> {
    let mut ports: BTreeMap<i64, Vec<GatewayListener>> = BTreeMap::new();
    for listener in edge::listeners(snapshot, Detail::WithoutRoutes)
        .into_iter()
        .filter(|listener| listener.blocked_by.is_none())
    {
        ports.entry(listener.port).or_default().push(listener);
    }
    let listeners = |(port, group): (i64, Vec<GatewayListener>)| {
        let chains: Vec<Json> =
            group.iter().filter_map(|listener| edge_chain(snapshot, listener)).collect();
        // Envoy keeps a listener until its new version has its certificate, which can take long.
        // With another name, the one without TLS closes at once.
        let has_tls = group.iter().all(|listener| listener.tls.is_some());
        let name = group.first().map_or("", |first| &first.name);
        let name = format!("{name}{}", if has_tls { ":tls" } else { "" });
        of_gateway(snapshot, &name, Some(port), "OUTBOUND", chains)
    };
    ports.into_iter().flat_map(listeners).collect()
}

/// Returns what an API gateway tries, in order, so that one mistake does not close a whole port.
///
/// First, a group of filter chains verifies no tokens, which denies the routes that need one. Then
/// a group is left out, and the other chains refuse its hosts.
pub(crate) fn replacements(listener: &Json) -> impl DoubleEndedIterator<Item = Json> {
    let chains = list(listener, "filter_chains");
    let groups = chains.len().min(SUSPECT_GROUPS_MAX);
    let without_tokens = move |selected: Option<usize>| {
        let mut changed = listener.clone();
        let chains = changed["filter_chains"].as_array_mut()?.iter_mut().enumerate();
        let suspects = chains.filter(|(at, _)| selected.is_none_or(|group| at % groups == group));
        let filters = suspects.filter_map(|(_, chain)| chain["filters"].as_array_mut()).flatten();
        for filters in filters.filter_map(|it| it.pointer_mut("/typed_config/http_filters")) {
            filters.as_array_mut()?.retain(|filter| filter["name"] != jwt::METADATA);
        }
        (changed != *listener).then_some(changed)
    };
    let without_chains = move |group| {
        let kept = chains.iter().enumerate().filter(|(at, _)| at % groups != group);
        with(listener.clone(), "filter_chains", Json::from_iter(kept.map(|(_, it)| it.clone())))
    };
    let each = 0..if groups > 1 { groups } else { 0 };
    // A route can bring its provider to all chains.
    let each_and_all = each.clone().map(Some).chain([None]);
    each_and_all.filter_map(without_tokens).chain(each.map(without_chains))
}

/// Headers in which a load balancer describes the original request. Envoy itself replaces
/// `x-forwarded-proto`.
const FORWARDING_HEADERS: [&str; 15] = [
    "forwarded",
    "true-client-ip",
    "x-client-ip",
    "x-envoy-external-address",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-protocol",
    "x-forwarded-scheme",
    "x-forwarded-server",
    "x-forwarded-ssl",
    "x-forwarded-uri",
    "x-original-url",
    "x-real-ip",
];

/// Sets how far a gateway believes the headers that load balancers add. Callers can never control
/// Envoy with its own headers.
fn trust_load_balancers(snapshot: &Snapshot<'_>, manager: &mut Json) {
    let hops = snapshot.config.envoy_gateway_trusted_hops.unwrap_or(0);
    manager["use_remote_address"] = true.into();
    manager["xff_num_trusted_hops"] = hops.into();
    manager["preserve_external_request_id"] = (hops > 0).into();
    if hops == 0 {
        // Envoy would append to the caller's addresses, and many services read the first one.
        let message =
            "envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation";
        let removal = json!({"mutations": FORWARDING_HEADERS.map(|name| json!({"remove": name}))});
        manager["early_header_mutation_extensions"] =
            vec![extension("untrusted_addresses", message, removal)].into();
    }
}

fn edge_chain(snapshot: &Snapshot<'_>, listener: &GatewayListener) -> Option<Json> {
    let mut filters = Vec::from_iter(filters::connection_limit(&snapshot.settings));
    let statistics = listener.metrics_name(snapshot);
    match &listener.traffic {
        Traffic::Requests { guards, hosts: _ } => {
            let mut manager = filters::outbound_requests(
                snapshot,
                &statistics,
                &listener.table_name(snapshot.role),
                guards.clone(),
            );
            trust_load_balancers(snapshot, &mut manager);
            if snapshot.role == Role::ApiGateway {
                manager["http_protocol_options"] = tolerant_http1(None);
            }
            manager["http2_protocol_options"] =
                json!({"initial_stream_window_size": EDGE_STREAM_BYTES});
            manager["request_headers_timeout"] = EDGE_HEAD_TIMEOUT.into();
            if let Some(limit) = listener.headers_kb_max {
                manager["max_request_headers_kb"] = limit.min(crate::limits::HEADERS_KB_MAX).into();
            }
            // Otherwise `admin.example.com.` would get the routes for all other hosts.
            manager["strip_trailing_host_dot"] = true.into();
            filters::normalize_requests(snapshot, &mut manager);
            filters.push(extension("http", HTTP_MANAGER, manager));
        }
        Traffic::Connections { clusters, .. } => {
            let (first, _) = clusters.first()?;
            filters.extend(filters::outbound_connections(snapshot, &statistics, first));
            let proxy = &mut filters.last_mut()?["typed_config"];
            if clusters.len() > 1 {
                let all =
                    clusters.iter().map(|(name, weight)| json!({"name": name, "weight": weight}));
                proxy["cluster"] = Json::Null;
                proxy["weighted_clusters"]["clusters"] = all.collect();
            }
            if snapshot.role == Role::ApiGateway {
                proxy["max_connect_attempts"] = (1 + CONNECT_RETRIES).into();
            }
        }
    }
    let mut chain = json!({"filters": filters});
    if let Some(tls) = &listener.tls {
        chain["transport_socket"] =
            server_tls(tls, matches!(listener.traffic, Traffic::Requests { .. }));
        chain["transport_socket_connect_timeout"] = EDGE_HEAD_TIMEOUT.into();
    }
    if !listener.host_names.is_empty() {
        chain["filter_chain_match"] = json!({"server_names": listener.host_names});
    } else if matches!(listener.traffic, Traffic::Connections { is_tls: true, .. }) {
        chain["filter_chain_match"] = json!({"transport_protocol": "tls"});
    }
    Some(chain)
}

/// Returns the listener for callers: mutual TLS, then the intentions, then the local service.
/// `None` if the user's listener cannot enforce the intentions.
pub(crate) fn public(snapshot: &Snapshot<'_>) -> Option<Json> {
    let Snapshot { settings, config, .. } = snapshot;
    let (inbound, mut chain) = public_chain(snapshot, config, Callers::Local);
    if let Some(own) = &config.envoy_public_listener_json {
        // Its routes are the user's.
        let loses_limits = settings.rate_limits.has_routes();
        return overrides::public_listener(&own.0, &inbound, &chain).filter(|_| !loses_limits);
    }
    let filters = |inbound: &Inbound<'_>| {
        inbound.filters(PUBLIC, json!({"cluster": cluster_names::local_name(snapshot)}))
    };
    chain["filters"] = filters(&inbound).into();
    let mut chains = vec![chain];
    for (name, Entrance { callers, subset: _ }) in snapshot.own_entrances() {
        let of_peer = || {
            let (inbound, chain) = public_chain(snapshot, config, callers);
            with(chain, "filters", filters(&inbound))
        };
        let mut chain = meter::scope(of_peer, meter::size);
        chain["filter_chain_match"] = json!({"server_names": [name]});
        chains.push(chain);
    }
    chains.extend(
        snapshot.ports.iter().map(|it| meter::scope(|| of_port(snapshot, it), meter::size)),
    );
    chains.extend(pod_calls::is_pod(snapshot).then(pod_ports::unknown_ports));
    let mut found =
        listener(PUBLIC, &snapshot.bind_host(), snapshot.bind_port(), "INBOUND", &chains);
    let plain_port = transparent::admit_plain_callers(snapshot, &mut found);
    // A single chain does not need it, but adding it with the first export of the service would
    // close all connections.
    let mut inspector = tls_inspector();
    // Callers without TLS may wait for the service to speak first.
    inspector["filter_disabled"] = plain_port
        .map(|port| json!({"destination_port_range": {"start": port, "end": port + 1}}))
        .into();
    found["listener_filters"] =
        list(&found, "listener_filters").iter().cloned().chain([inspector]).collect();
    Some(balanced(found, config.balance_inbound_connections))
}

/// Returns the filter chain for the callers that name a port of a pod.
fn of_port(snapshot: &Snapshot<'_>, port: &Port) -> Json {
    let (inbound, mut chain) = public_chain(snapshot, &port.config, Callers::Local);
    chain["filters"] =
        inbound.filters(PUBLIC, json!({"cluster": port.cluster_name(snapshot)})).into();
    with(chain, "filter_chain_match", json!({"application_protocols": port.names}))
}

/// Returns the guards for some callers of a port with this `Config`, and their filter chain without
/// filters.
fn public_chain<'s>(
    snapshot: &'s Snapshot<'s>,
    config: &'s ProxyConfig,
    callers: Callers<'_>,
) -> (Inbound<'s>, Json) {
    let Snapshot { service, settings, .. } = snapshot;
    let filter_name = callers.name(crate::intentions::filter_name(config.is_http()));
    let chain = json!({"transport_socket": callers.tls(snapshot, secrets::shown_leaf(snapshot))});
    (
        Inbound {
            snapshot,
            service,
            settings,
            config,
            intentions: InputKey::Intentions,
            filter_name,
            is_forwarded: callers.are_forwarded(),
        },
        chain,
    )
}

fn balanced(mut listener: Json, balance: Option<Balance>) -> Json {
    if let Some(Balance::ExactBalance) = balance {
        listener["connection_balance_config"] = json!({"exact_balance": {}});
    }
    listener
}

/// Returns the local listener of an upstream; `None` if it has no address or cannot be called.
fn outbound(snapshot: &Snapshot<'_>, upstream: &Upstream) -> Option<Json> {
    let bind = upstream.bind.as_ref()?;
    let filters = upstream_filters(snapshot, upstream)?;
    if let Some(own) = &upstream.config.envoy_listener_json {
        return Some(meter::copy(&own.0));
    }
    let chains = [json!({"filters": filters})];
    let found = match bind {
        Bind::Port { host, port } => listener(&upstream.id, host, *port, "OUTBOUND", &chains),
        Bind::Socket { path, mode } => {
            let mut found = listener(&upstream.id, path, 0, "OUTBOUND", &chains);
            found["address"] = pipe(path);
            found["address"]["pipe"]["mode"] = (*mode).into();
            found
        }
    };
    Some(balanced(found, upstream.config.balance_outbound_connections))
}

/// Returns the listener for a path that can be requested without a certificate.
fn exposed_path(snapshot: &Snapshot<'_>, path: &ExposedPath) -> Json {
    let plain: String = path.path.chars().filter(char::is_ascii_alphanumeric).collect();
    let name = format!("exposed_path_{plain}");
    let statistics = format!("exposed_path_filter_{plain}_{}", path.listener_port);
    let mut manager = filters::http_manager(snapshot, &statistics, Vec::new());
    manager["route_config"] = routes::to_exposed_path(path);
    let chain = json!({"filters": [extension("http", HTTP_MANAGER, manager)]});
    // As in Consul, only the agent and the proxy's own host may use the path of a check.
    let of_agent = snapshot.proxy.agent_address.map(|agent| {
        let length = if agent.is_ipv4() { 32 } else { 128 };
        json!({"source_prefix_ranges": [{"address_prefix": agent, "prefix_len": length}]})
    });
    let from = |source: Json| json!({"filters": chain["filters"], "filter_chain_match": source});
    let sources = [json!({"source_type": "SAME_IP_OR_LOOPBACK"})].into_iter().chain(of_agent);
    let chains = if path.parsed_from_check { sources.map(from).collect() } else { vec![chain] };
    listener(&name, &snapshot.bind_host(), path.listener_port, "INBOUND", &chains)
}
