//! Gateways into the mesh. The entries `ingress-gateway` and `api-gateway` describe the same in two
//! ways: listeners for callers outside of the mesh, and the services behind them.

use std::collections::BTreeMap;

use model::entry::{ServiceDefaults, UpstreamLimits};

use crate::gateway::{Destination, Detail, GatewayListener, entry, secret_name};
use crate::inputs::InputKey;
use crate::snapshot::{Role, Snapshot};
use crate::{api_gateway, ingress_gateway};

/// Returns the services behind a gateway into the mesh; none for other proxies. A service has one
/// cluster, with the lowest limits of its listeners, its routes and the gateway's `defaults`.
pub(crate) fn destinations(
    snapshot: &Snapshot<'_>,
    defaults: &ServiceDefaults,
) -> Vec<Destination> {
    let all = match snapshot.role {
        Role::ApiGateway => api_gateway::destinations(snapshot),
        Role::IngressGateway => ingress_gateway::destinations(snapshot),
        Role::Sidecar | Role::TerminatingGateway | Role::MeshGateway => Vec::new(),
    };
    let mut merged: BTreeMap<String, Destination> = BTreeMap::new();
    for destination in all {
        merged
            .entry(destination.id())
            .and_modify(|it| it.restrict(&destination.limits))
            .or_insert(destination);
    }
    for destination in merged.values_mut() {
        let name = &destination.service;
        let central = || defaults.upstream_config.iter().flat_map(|it| it.of_upstream(name, ""));
        let limits = central().filter_map(|it| it.limits.clone()).last().unwrap_or_default();
        let passive_health_check =
            central().filter_map(|it| it.passive_health_check.clone()).last();
        destination.restrict(&UpstreamLimits { passive_health_check, ..limits });
    }
    merged.into_values().collect()
}

/// Returns the listeners of a gateway into the mesh; none for other proxies.
pub(crate) fn listeners(snapshot: &Snapshot<'_>, detail: Detail) -> Vec<GatewayListener> {
    match snapshot.role {
        Role::ApiGateway => api_gateway::listeners(snapshot, detail),
        Role::IngressGateway => ingress_gateway::listeners(snapshot),
        Role::Sidecar | Role::TerminatingGateway | Role::MeshGateway => Vec::new(),
    }
}

/// Returns the host names that the certificate of the gateway's service must have.
pub(crate) fn host_names(snapshot: &Snapshot<'_>) -> Vec<String> {
    if snapshot.role == Role::IngressGateway {
        ingress_gateway::host_names(snapshot)
    } else {
        Vec::new()
    }
}

/// Returns the config entries with certificates that the listeners use, by the names of their
/// secrets.
pub(crate) fn certificates(snapshot: &Snapshot<'_>) -> Vec<(String, InputKey)> {
    let Role::ApiGateway = snapshot.role else { return Vec::new() };
    let names = api_gateway::certificates(&entry(snapshot));
    names
        .into_iter()
        .map(|(kind, name)| (secret_name(kind, &name), InputKey::ConfigEntry { kind, name }))
        .collect()
}

impl Snapshot<'_> {
    /// Returns the input with the certificate of the proxy's service.
    pub(crate) fn leaf(&self) -> InputKey {
        InputKey::Leaf { host_names: host_names(self) }
    }
}
