//! Clusters and their endpoints: the local service, and one cluster for each target of the upstreams.

use std::collections::BTreeSet;
use std::net::IpAddr;

use connect_ca::Identity;
use model::protection::limit;
use model::{ChainResolver, ChainTarget, CheckServiceNode, DiscoveryChain, ExposedPath, Json, Status};
use serde::Deserialize as _;
use serde_json::json;

use crate::envoy::{address, any, extension, list, outbound_tls, text, this_stream};
use crate::inputs::InputKey;
use crate::snapshot::{Snapshot, Upstream, setting};

/// Name of the cluster of the local service, also in metrics.
pub(crate) const LOCAL_SERVICE: &str = "local_app";
/// Default timeout for connecting to the local service.
const LOCAL_CONNECT_TIMEOUT: &str = "5s";

/// Instances that are called for an upstream.
struct TargetCluster<'s> {
    name: String,
    upstream: &'s Upstream,
    protocol: &'s str,
    connect_timeout: &'s str,
    load_balancer: &'s Json,
    /// Server name for TLS.
    server_name: String,
    /// URIs that the certificates of the instances may have.
    uris: Vec<String>,
    endpoints: Vec<Endpoint>,
}

struct Endpoint {
    host: String,
    port: i64,
    weight: i64,
}

/// Returns all clusters.
pub(crate) fn clusters(snapshot: &Snapshot<'_>) -> Vec<(String, Json)> {
    let mut clusters: Vec<Json> = snapshot.is_sidecar().then(|| local_service(snapshot)).into_iter().collect();
    let mut exposed = BTreeSet::new();
    for path in snapshot.exposed_paths().iter().filter(|path| exposed.insert(path.local_path_port)) {
        let cluster = static_cluster(&exposed_cluster(path), &address("127.0.0.1", path.local_path_port));
        clusters.push(with_protocol(cluster, &path.protocol));
    }
    clusters.extend(target_clusters(snapshot).iter().map(|target| target_cluster(snapshot, target)));
    let mut names = BTreeSet::new();
    for chain in snapshot.upstreams.iter().filter_map(|upstream| upstream.chain.as_ref()) {
        for resolver in chain.nodes.values().filter_map(|node| node.resolver.as_ref()) {
            clusters.extend(failover_cluster(chain, resolver));
        }
    }
    let named = clusters.into_iter().map(|cluster| (text(&cluster, "name").to_owned(), cluster));
    named.filter(|(name, _)| names.insert(name.clone())).collect()
}

/// Returns the endpoints of all clusters that get them separately.
pub(crate) fn endpoints(snapshot: &Snapshot<'_>) -> Vec<(String, Json)> {
    let clusters = target_clusters(snapshot);
    let separate = clusters.iter().filter(|cluster| !cluster.has_host_names());
    separate.map(|cluster| (cluster.name.clone(), load_assignment(cluster))).collect()
}

fn local_service(snapshot: &Snapshot<'_>) -> Json {
    let settings = &snapshot.settings;
    let host = [text(settings, "LocalServiceSocketPath"), text(settings, "LocalServiceAddress"), "127.0.0.1"];
    let host = host.into_iter().find(|host| !host.is_empty()).unwrap_or_default();
    let port = settings["LocalServicePort"].as_i64().unwrap_or_default();
    let mut cluster = static_cluster(LOCAL_SERVICE, &address(host, port));
    if let Some(timeout) = snapshot.config("local_connect_timeout_ms").as_u64() {
        cluster["connect_timeout"] = format!("{timeout}ms").into();
    }
    if let Some(connections) = limit(&settings["Config"], "max_inbound_connections") {
        cluster["circuit_breakers"] = json!({"thresholds": [{"max_connections": connections}]});
    }
    with_protocol(cluster, snapshot.config("protocol").as_str().unwrap_or_default())
}

fn static_cluster(name: &str, address: &Json) -> Json {
    let endpoints = json!([{"lb_endpoints": [{"endpoint": {"address": address}}]}]);
    json!({
        "name": name,
        "type": "STATIC",
        "connect_timeout": LOCAL_CONNECT_TIMEOUT,
        "load_assignment": {"cluster_name": name, "endpoints": endpoints},
    })
}

/// Returns the name of the cluster behind an exposed path.
pub(crate) fn exposed_cluster(path: &ExposedPath) -> String {
    format!("exposed_cluster_{}", path.local_path_port)
}

/// Adds that a service speaks HTTP/2, if it does.
fn with_protocol(mut cluster: Json, protocol: &str) -> Json {
    if matches!(protocol, "http2" | "grpc") {
        let message = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
        let options = any(message, json!({"explicit_http_config": {"http2_protocol_options": {}}}));
        cluster["typed_extension_protocol_options"] = json!({ message: options });
    }
    cluster
}

/// Returns the name of the cluster for a target. Overrides of the caller make another cluster.
fn target_name(chain: &DiscoveryChain, target: &ChainTarget) -> String {
    match chain.customization_hash.as_str() {
        // It has neither a name nor a cluster, but Envoy rejects all routes if one names no cluster.
        _ if !target.peer.is_empty() => format!("peer~{}~{}", target.peer, target.service),
        "" => target.name.clone(),
        hash => format!("{hash}~{}", target.name),
    }
}

/// Returns the name of the cluster for a resolver; `None` for a target that the chain does not have.
pub(crate) fn cluster_of(chain: &DiscoveryChain, resolver: &ChainResolver) -> Option<String> {
    Some(target_name(chain, chain.targets.get(&resolver.target)?))
}

/// Returns the cluster for connections, which no route or split applies to.
pub(crate) fn first_cluster(chain: &DiscoveryChain) -> Option<String> {
    cluster_of(chain, chain.nodes.get(&chain.start_node)?.resolver.as_ref()?)
}

/// Returns the name of the cluster for a prepared query; `None` for other upstreams.
pub(crate) fn query_cluster(upstream: &Upstream) -> Option<String> {
    let InputKey::PreparedQuery { name } = &upstream.input else { return None };
    upstream.blocked_by.is_none().then(|| format!("{name}.query"))
}

/// Returns the clusters of all targets. A target in several positions of a failover has a cluster for each.
fn target_clusters<'s>(snapshot: &'s Snapshot<'_>) -> Vec<TargetCluster<'s>> {
    let mut clusters = Vec::new();
    for upstream in &snapshot.upstreams {
        let Some(chain) = &upstream.chain else {
            clusters.extend(query_target(snapshot, upstream));
            continue;
        };
        for node in chain.nodes.values() {
            let Some(resolver) = &node.resolver else { continue };
            let has_failover = resolver.targets().nth(1).is_some();
            for (at, target) in resolver.targets().enumerate() {
                // Services of peered clusters are reached through their gateways only.
                let Some(target) = chain.targets.get(target).filter(|target| target.peer.is_empty()) else { continue };
                let name = match (has_failover, cluster_of(chain, resolver)) {
                    (true, Some(name)) => failover_name(at, &name),
                    _ => target_name(chain, target),
                };
                clusters.push(TargetCluster {
                    name,
                    upstream,
                    protocol: &chain.protocol,
                    connect_timeout: &resolver.connect_timeout,
                    load_balancer: &node.load_balancer,
                    server_name: target.sni.clone(),
                    uris: vec![uri(snapshot, &target.service, &target.datacenter)],
                    endpoints: instances(snapshot, target),
                });
            }
        }
    }
    clusters
}

fn failover_name(position: usize, name: &str) -> String {
    format!("failover-target~{position}~{name}")
}

/// Returns a cluster that uses the first of several others with a healthy instance; `None` without failover.
fn failover_cluster(chain: &DiscoveryChain, resolver: &ChainResolver) -> Option<Json> {
    // Without a second target there is no failover.
    resolver.targets().nth(1)?;
    let name = cluster_of(chain, resolver)?;
    let is_reachable = |(_, id): &(usize, &str)| chain.targets.get(*id).is_some_and(|target| target.peer.is_empty());
    let targets = resolver.targets().enumerate().filter(is_reachable);
    let names: Vec<String> = targets.map(|(at, _)| failover_name(at, &name)).collect();
    let message = "envoy.extensions.clusters.aggregate.v3.ClusterConfig";
    let cluster_type = extension("envoy.clusters.aggregate", message, json!({"clusters": names}));
    let connect_timeout = &resolver.connect_timeout;
    let policy = "CLUSTER_PROVIDED";
    Some(json!({"name": name, "cluster_type": cluster_type, "connect_timeout": connect_timeout, "lb_policy": policy}))
}

fn uri(snapshot: &Snapshot<'_>, service: &str, datacenter: &str) -> String {
    let (trust_domain, datacenter) = (snapshot.trust_domain.clone(), datacenter.to_owned());
    Identity::Service { trust_domain, datacenter, name: service.to_owned() }.uri()
}

/// Returns the endpoints of a target: its healthy instances, or the mesh gateways in front of them.
fn instances(snapshot: &Snapshot<'_>, target: &ChainTarget) -> Vec<Endpoint> {
    let rows = snapshot.inputs.json(&snapshot.instances(target));
    let is_remote = target.datacenter != snapshot.proxy.datacenter;
    let rows = rows.as_array().into_iter().flatten().filter_map(|row| CheckServiceNode::deserialize(row).ok());
    rows.filter_map(|row| endpoint(&row, is_remote, target.subset.only_passing)).collect()
}

fn endpoint(row: &CheckServiceNode, is_remote: bool, only_passing: bool) -> Option<Endpoint> {
    let service = &row.service;
    let has = |status: Status| row.checks.iter().any(|check| check.status == status.as_str());
    let weight = match (has(Status::Critical), has(Status::Warning)) {
        (true, _) => return None,
        (_, true) if only_passing => return None,
        (_, true) => service.weights.warning,
        _ => service.weights.passing,
    };
    let (host, port) = row.address(is_remote)?;
    Some(Endpoint { host: host.to_owned(), port, weight: weight.max(1) })
}

/// Returns the instances that a prepared query has found.
fn query_target<'s>(snapshot: &Snapshot<'_>, upstream: &'s Upstream) -> Option<TargetCluster<'s>> {
    let name = query_cluster(upstream)?;
    let result = snapshot.inputs.json(&upstream.input);
    let datacenter = match text(&result, "Datacenter") {
        "" => &snapshot.proxy.datacenter,
        datacenter => datacenter,
    };
    let rows = list(&result, "Nodes").iter().filter_map(|row| CheckServiceNode::deserialize(row).ok());
    let rows: Vec<CheckServiceNode> = rows.collect();
    let mut services: BTreeSet<String> =
        rows.iter().filter_map(|row| row.service.mesh_destination()).map(|service| service.to_string()).collect();
    // Envoy accepts any certificate if the list is empty, as it would be for a service behind a terminating gateway.
    services.insert(text(&result, "Service").to_owned());
    let is_remote = datacenter != snapshot.proxy.datacenter;
    Some(TargetCluster {
        server_name: name.clone(),
        name,
        upstream,
        protocol: "tcp",
        connect_timeout: LOCAL_CONNECT_TIMEOUT,
        load_balancer: &Json::Null,
        uris: services.iter().map(|service| uri(snapshot, service, datacenter)).collect(),
        endpoints: rows.iter().filter_map(|row| endpoint(row, is_remote, false)).collect(),
    })
}

impl TargetCluster<'_> {
    /// Returns whether an instance has a host name, which Envoy resolves itself. Such endpoints cannot be sent separately.
    fn has_host_names(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.host.parse::<IpAddr>().is_err())
    }
}

fn load_assignment(cluster: &TargetCluster<'_>) -> Json {
    let endpoint = |endpoint: &Endpoint| {
        let address = address(&endpoint.host, endpoint.port);
        json!({"endpoint": {"address": address}, "health_status": "HEALTHY", "load_balancing_weight": endpoint.weight})
    };
    let endpoints: Vec<Json> = cluster.endpoints.iter().map(endpoint).collect();
    json!({"cluster_name": cluster.name, "endpoints": [{"lb_endpoints": endpoints}]})
}

fn target_cluster(snapshot: &Snapshot<'_>, target: &TargetCluster<'_>) -> Json {
    let mut cluster = json!({
        "name": target.name,
        "connect_timeout": target.connect_timeout,
        // Without a healthy instance, requests fail or go to the next target; unhealthy instances are never tried.
        "common_lb_config": {"healthy_panic_threshold": {"value": 0.0}},
        "circuit_breakers": limits(&setting(&target.upstream.config, "limits")),
        "outlier_detection": outlier_detection(&setting(&target.upstream.config, "passive_health_check")),
        "transport_socket": outbound_tls(&snapshot.mesh, &target.server_name, &target.uris),
    });
    if target.has_host_names() {
        cluster["type"] = "STRICT_DNS".into();
        cluster["load_assignment"] = load_assignment(target);
    } else {
        cluster["type"] = "EDS".into();
        cluster["eds_cluster_config"] = json!({"eds_config": this_stream()});
    }
    add_load_balancer(&mut cluster, target.load_balancer);
    with_protocol(cluster, target.protocol)
}

fn add_load_balancer(cluster: &mut Json, settings: &Json) {
    let (policy, details) = match text(settings, "Policy") {
        "round_robin" => ("ROUND_ROBIN", None),
        "random" => ("RANDOM", None),
        "maglev" => ("MAGLEV", None),
        "least_request" => {
            let choices = settings["LeastRequestConfig"]["ChoiceCount"].as_u64().filter(|choices| *choices > 0);
            ("LEAST_REQUEST", Some(("least_request_lb_config", json!({"choice_count": choices}))))
        }
        "ring_hash" => {
            let size = |name: &str| settings["RingHashConfig"][name].as_u64().filter(|size| *size > 0);
            let sizes =
                json!({"minimum_ring_size": size("MinimumRingSize"), "maximum_ring_size": size("MaximumRingSize")});
            ("RING_HASH", Some(("ring_hash_lb_config", sizes)))
        }
        _ => return,
    };
    cluster["lb_policy"] = policy.into();
    if let Some((field, details)) = details {
        cluster[field] = details;
    }
}

fn limits(limits: &Json) -> Json {
    if limits.is_null() {
        return Json::Null;
    }
    let given = |name: &str| limit(limits, name).or_else(|| setting(limits, name).as_u64());
    json!({"thresholds": [{
        "max_connections": given("max_connections"),
        "max_pending_requests": given("max_pending_requests"),
        "max_requests": given("max_concurrent_requests"),
    }]})
}

/// Returns when an instance that causes errors is left out. It is on without settings.
fn outlier_detection(settings: &Json) -> Json {
    json!({
        "interval": duration(&setting(settings, "interval")),
        "consecutive_5xx": setting(settings, "max_failures"),
        "enforcing_consecutive_5xx": setting(settings, "enforcing_consecutive_5xx"),
        "max_ejection_percent": setting(settings, "max_ejection_percent"),
        "base_ejection_time": duration(&setting(settings, "base_ejection_time")),
    })
}

/// Returns a duration as text. Go writes durations in JSON as nanoseconds.
pub(crate) fn duration(value: &Json) -> Json {
    value.as_u64().map_or_else(|| value.clone(), |nanoseconds| format!("{nanoseconds}ns").into())
}
