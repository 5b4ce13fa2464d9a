//! Services that a proxy asks for external authorization: upstreams for those in the mesh, and
//! clusters for the others.

use model::Json;
use model::protection::Extension;
use model::protection::authorization::AuthorizationTarget;

use crate::authorization::{cluster_name, of, protocol, upstream_id};
use crate::envoy::{address, fixed_cluster, with_protocol};
use crate::snapshot::Snapshot;
use crate::terminating_gateway;

/// Returns the locations of the services that the proxy asks, each with its protocol.
fn targets(snapshot: &Snapshot<'_>) -> Vec<(AuthorizationTarget, &'static str)> {
    let of_services = terminating_gateway::settings_of_services(snapshot);
    let all = of_services
        .iter()
        .chain([&snapshot.settings])
        .flat_map(|it| Extension::all(&it.proxy.envoy_extensions))
        .filter_map(|it| of(&it));
    all.filter_map(|it| Some((it.target()?.clone(), protocol(&it)))).collect()
}

/// Returns the services of the mesh that the proxy asks: the ID of the upstream, its name and its
/// protocol.
pub(crate) fn upstreams(snapshot: &Snapshot<'_>) -> Vec<(String, String, &'static str)> {
    let services = targets(snapshot)
        .into_iter()
        .filter_map(|(target, protocol)| Some((target.service?.name, protocol)));
    services.map(|(name, protocol)| (upstream_id(&name, protocol), name, protocol)).collect()
}

/// Returns the clusters of the services outside of the mesh that the proxy asks.
pub(crate) fn clusters(snapshot: &Snapshot<'_>) -> Vec<Json> {
    let cluster = |(target, protocol): (AuthorizationTarget, &str)| {
        let (host, port) = target.address()?;
        let name = cluster_name(snapshot, &target, protocol);
        Some(with_protocol(fixed_cluster(&name, &address(host, port.into())), protocol))
    };
    targets(snapshot).into_iter().filter_map(cluster).collect()
}
