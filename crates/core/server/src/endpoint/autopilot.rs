//! Autopilot configuration, and the number of registered objects.

use std::collections::{BTreeMap, BTreeSet};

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
    let mut usage = ServiceUsage {
        nodes: view.nodes().count() as u64,
        connect_service_instances: KINDS
            .iter()
            .map(|kind| ((*kind).to_owned(), 0))
            .collect::<BTreeMap<_, _>>(),
        ..ServiceUsage::default()
    };
    let mut names = BTreeSet::new();
    for instance in view.instances() {
        let service = &instance.service;
        usage.service_instances += 1;
        names.insert(service.service.to_lowercase());
        let is_native = service.is_native();
        if is_native {
            *usage.connect_service_instances.entry("connect-native".to_owned()).or_default() += 1;
        }
        if !service.kind.is_empty() {
            *usage.connect_service_instances.entry(service.kind.to_string()).or_default() += 1;
        } else if service.service != SERVERS.into() {
            usage.billable_service_instances += 1;
        }
    }
    usage.services = names.len() as u64;
    usage
}
