//! Autopilot configuration, and the number of registered objects.

use std::collections::BTreeMap;

use model::reserved::SERVERS;
use model::{AutopilotChange, AutopilotConfig, ServiceUsage};
use state::{Command, View};

/// Service kinds of the mesh. Each of them is reported, even if it has no instances.
const KINDS: [&str; 7] = [
    "api-gateway",
    "connect-native",
    "connect-proxy",
    "inference-gateway",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];

/// Returns the command for a change.
pub(super) fn prepare(change: &AutopilotChange) -> Command {
    Command::Autopilot(change.clone())
}

/// Returns the current configuration.
#[must_use]
pub fn config(view: &View) -> AutopilotConfig {
    view.autopilot().map_or_else(AutopilotConfig::initial, |config| AutopilotConfig::clone(config))
}

/// Returns the number of registered objects.
#[must_use]
pub fn usage(view: &View) -> ServiceUsage {
    let counts = view.catalog_counts();
    let mut by_kind = BTreeMap::from(KINDS.map(|kind| (kind.to_owned(), 0)));
    by_kind.extend(counts.instances_by_kind);
    *by_kind.entry("connect-native".to_owned()).or_default() += counts.native_instances;
    let ordinary = by_kind.remove("").unwrap_or(0);
    let servers = view.instances_of(SERVERS).filter(|it| it.service.kind.is_empty());
    let servers = servers.filter(|it| it.service.service == SERVERS.into());
    ServiceUsage {
        nodes: counts.nodes,
        services: counts.services,
        service_instances: counts.instances,
        connect_service_instances: by_kind,
        billable_service_instances: ordinary - servers.count() as u64,
    }
}
