//! Targets of a proxy: the healthy instances that it calls, and the settings of the connections to
//! them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::entry::{LoadBalancer, Protocol};
use model::valid::Port;
use model::{Json, Locality, Proximity};

use crate::document::Instance;
use crate::envoy::{address, with};
use crate::knowledge::Knowledge;
use crate::meter;
use crate::settings::{Limits, UpstreamConfig};

/// Key of the metadata with which an endpoint names its transport socket.
pub(crate) const SOCKET_KEY: &str = "socket";

/// Instances that a sidecar or gateway calls.
#[derive(Clone, Default)]
pub(crate) struct TargetCluster<'s> {
    pub name: String,
    /// Name in metrics, if it is another one.
    pub metrics_name: Option<String>,
    /// Settings of its upstream, if it has one.
    pub config: Option<&'s UpstreamConfig>,
    pub protocol: Option<Protocol>,
    pub connect_timeout: String,
    pub load_balancer: Option<&'s LoadBalancer>,
    /// Transport socket; null for none.
    pub tls: Json,
    /// Transport sockets that endpoints can name; null for none.
    pub sockets: Json,
    /// Options of its connections; null for none.
    pub options: Json,
    pub endpoints: Vec<Endpoint<'s>>,
    /// True if it has no endpoints because their servers have not answered yet.
    pub has_unknown_endpoints: bool,
    /// True if its endpoints can be mesh gateways, which choose an instance for each connection.
    pub is_behind_gateways: bool,
    /// Set for a target in another cluster that further failover targets follow.
    pub knowledge: Option<Knowledge>,
}

/// Returns the resource of a target, if it has one of the wanted kind.
pub(crate) type Render = fn(&crate::Snapshot<'_>, &TargetCluster<'_>) -> Option<Json>;

#[derive(Clone)]
pub(crate) struct Endpoint<'s> {
    host: &'s str,
    port: Port,
    weight: i64,
    /// Only endpoints at the same distance share traffic. The others are used if these fail.
    proximity: Proximity,
    socket: Option<&'s str>,
}

impl<'s> Endpoint<'s> {
    /// Selects one of [`TargetCluster::sockets`].
    pub(crate) fn with_socket(self, name: &'s str) -> Self {
        Self { socket: Some(name), ..self }
    }
}

/// Returns the healthy ones of some instances.
pub(crate) fn healthy<'s>(
    instances: impl IntoIterator<Item = &'s Instance>,
    is_remote: bool,
    only_passing: bool,
) -> Vec<Endpoint<'s>> {
    healthy_from(None, instances, is_remote, only_passing)
}

/// Like [`healthy`], with their distances from an origin.
pub(crate) fn healthy_from<'s>(
    origin: Option<&Locality>,
    instances: impl IntoIterator<Item = &'s Instance>,
    is_remote: bool,
    only_passing: bool,
) -> Vec<Endpoint<'s>> {
    let endpoint = |it: &'s Instance| {
        meter::charge(size_of::<Endpoint<'_>>());
        if it.is_critical || (it.is_warning && (only_passing || it.weight <= 0)) {
            return None;
        }
        let (host, port) = if is_remote { &it.remote } else { &it.local }.as_ref()?;
        let proximity =
            origin.map_or(Proximity::Elsewhere, |origin| origin.proximity(it.locality.as_ref()));
        // Envoy rejects endpoints whose weights add up to more than 32 bits.
        let weight = it.weight.clamp(1, u16::MAX.into());
        Some(Endpoint { host, port: *port, weight, proximity, socket: None })
    };
    instances.into_iter().filter_map(endpoint).collect()
}

impl TargetCluster<'_> {
    /// Returns whether an instance has a host name, which Envoy resolves itself. Such endpoints
    /// cannot be sent separately.
    pub(crate) fn has_host_names(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.host.parse::<IpAddr>().is_err())
    }
}

pub(crate) fn load_assignment(cluster: &TargetCluster<'_>) -> Json {
    let endpoint = |endpoint: &Endpoint<'_>| {
        let address = address(endpoint.host, endpoint.port.into());
        let mut found = json!({"endpoint": {"address": address}, "health_status": "HEALTHY", "load_balancing_weight": endpoint.weight});
        if let Some(name) = endpoint.socket {
            found["metadata"] =
                json!({"filter_metadata": {"envoy.transport_socket_match": {SOCKET_KEY: name}}});
        }
        found
    };
    let mut groups: BTreeMap<Proximity, Vec<Json>> = BTreeMap::new();
    for it in &cluster.endpoints {
        groups.entry(it.proximity).or_default().push(endpoint(it));
    }
    let mut groups = groups.into_values();
    let nearest = with(json!({}), "lb_endpoints", groups.next().unwrap_or_default());
    let others = groups.zip(1..).map(|(endpoints, priority)| {
        with(json!({"priority": priority}), "lb_endpoints", endpoints)
    });
    let groups: Vec<Json> = std::iter::once(nearest).chain(others).collect();
    with(json!({"cluster_name": cluster.name}), "endpoints", groups)
}

/// Returns the circuit breakers of a cluster; null without limits.
pub(crate) fn limits(limits: &Limits) -> Json {
    let Limits { max_connections, max_pending_requests, max_concurrent_requests } = limits;
    let given = |limit: &Option<i64>| {
        limit.filter(|limit| *limit >= 0).map(|limit| limit.min(u32::MAX.into()))
    };
    match [max_connections, max_pending_requests, max_concurrent_requests].map(given) {
        [None, None, None] => Json::Null,
        [connections, pending, requests] => json!({"thresholds": [
            {"max_connections": connections, "max_pending_requests": pending, "max_requests": requests},
        ]}),
    }
}
