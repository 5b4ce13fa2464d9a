//! Inputs that a proxy needs, and the resources that depend on each of them.

use std::collections::BTreeSet;

use model::EntryKind;

use crate::construction::mesh_entry;
use crate::inputs::{InputKey, Inputs};
use crate::resource::Kind;
use crate::snapshot::{Proxy, Role, Snapshot};
use crate::{clusters, edge, jwt, mesh_gateway, peers, terminating_gateway, transparent};

/// Returns the inputs that a proxy needs, based on the known ones. Call it again whenever an input
/// changes.
#[must_use]
pub fn required_inputs(proxy: &Proxy, inputs: &Inputs) -> BTreeSet<InputKey> {
    // The others follow from these.
    let mut first = vec![InputKey::ServiceDefaults, InputKey::ProxyDefaults];
    let mut wanted = BTreeSet::from([InputKey::Roots, mesh_entry(), peers::input(proxy.role())]);
    let entry = |kind| InputKey::ConfigEntry { kind, name: proxy.identity() };
    match proxy.role() {
        Role::Sidecar => {
            wanted.extend([InputKey::Intentions, InputKey::Leaf { host_names: Vec::new() }]);
        }
        Role::IngressGateway => {
            first.extend([entry(EntryKind::IngressGateway), InputKey::GatewayServices]);
        }
        Role::TerminatingGateway => {
            first.extend([entry(EntryKind::TerminatingGateway), InputKey::GatewayServices]);
        }
        Role::ApiGateway => {
            first.push(entry(EntryKind::ApiGateway));
            first.extend(
                [EntryKind::HttpRoute, EntryKind::TcpRoute]
                    .map(|kind| InputKey::ConfigEntries { kind }),
            );
        }
        Role::MeshGateway => first.extend(mesh_gateway::FIRST_INPUTS),
    }
    let are_known = first.iter().all(|key| inputs.has(key));
    wanted.extend(first);
    if !are_known {
        return wanted;
    }
    let snapshot = Snapshot::new(proxy, inputs);
    match snapshot.role {
        Role::MeshGateway => wanted.extend(mesh_gateway::inputs(&snapshot)),
        Role::Sidecar if !snapshot.config.is_http() => wanted.extend([snapshot.leaf()]),
        Role::IngressGateway => wanted.extend([snapshot.leaf()]),
        Role::Sidecar | Role::ApiGateway | Role::TerminatingGateway => {
            wanted.extend([snapshot.leaf(), jwt::PROVIDERS]);
        }
    }
    wanted.extend(edge::certificates(&snapshot).into_iter().map(|(_, key)| key));
    wanted.extend(terminating_gateway::inputs(&snapshot));
    if snapshot.dialed.is_some() {
        wanted.extend(transparent::inputs(&snapshot));
    }
    for upstream in &snapshot.upstreams {
        wanted.insert(upstream.input.clone());
        wanted.extend(clusters::inputs(&snapshot, upstream));
    }
    wanted
}

/// Returns whether the result of [`required_inputs`] depends on an input.
#[must_use]
pub fn leads_to_others(key: &InputKey) -> bool {
    match key {
        InputKey::ServiceDefaults
        | InputKey::ProxyDefaults
        | InputKey::ConfigEntry { .. }
        | InputKey::ConfigEntries { .. }
        | InputKey::GatewayServices
        | InputKey::ServiceNames
        | InputKey::Datacenters
        | InputKey::IntentionsFrom
        | InputKey::Addresses { .. }
        | InputKey::PreparedQuery { .. }
        | InputKey::Peers { .. }
        | InputKey::Imported { .. }
        | InputKey::Chain(_) => true,
        InputKey::Roots
        | InputKey::Leaf { .. }
        | InputKey::LeafOf { .. }
        | InputKey::Intentions
        | InputKey::IntentionsOf { .. }
        | InputKey::Instances { .. }
        | InputKey::InstancesOutside { .. }
        | InputKey::Gateways { .. } => false,
    }
}

/// Returns the kinds of resources that depend on an input.
#[must_use]
pub fn affected(key: &InputKey) -> &'static [Kind] {
    match key {
        InputKey::Roots
        | InputKey::ServiceDefaults
        | InputKey::ProxyDefaults
        | InputKey::ConfigEntry { .. }
        | InputKey::ConfigEntries { .. }
        | InputKey::Peers { .. }
        | InputKey::GatewayServices => &Kind::ALL,
        InputKey::Leaf { .. } | InputKey::LeafOf { .. } => &[Kind::Secret],
        // Listeners of TCP services close connections that are no longer allowed.
        InputKey::Intentions | InputKey::IntentionsOf { .. } => &[Kind::Filter, Kind::Listener],
        InputKey::Chain(_)
        | InputKey::ServiceNames
        | InputKey::Datacenters
        | InputKey::IntentionsFrom
        | InputKey::Imported { .. }
        | InputKey::Addresses { .. } => {
            &[Kind::Cluster, Kind::Endpoints, Kind::Listener, Kind::Routes]
        }
        // Instances with a host name are part of their cluster.
        InputKey::Instances { .. }
        | InputKey::InstancesOutside { .. }
        | InputKey::Gateways { .. }
        | InputKey::PreparedQuery { .. } => &[Kind::Cluster, Kind::Endpoints],
    }
}
