//! Services exported to a peer: those in the `exported-services` config entry, with their instances.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{CheckId, CheckServiceNode, ExportVersion, HealthCheck, ImportedService, ServiceName};
use state::{Instance, Source, Table, View, Watches};

use crate::limits::{EXPORTED_INSTANCES_MAX, EXPORTED_ROWS_PER_MESSAGE, EXPORTED_SERVICES_MAX};
use crate::mesh;
use crate::request::peering::{Exports, ImportedVersions};

impl Exports {
    /// Returns whether no service has changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.removed.is_empty()
    }

    /// Updates the versions that the peer has after it has received these changes.
    pub fn add_to(&self, known: &mut ImportedVersions) {
        known.extend(self.services.iter().map(|service| (service.service.clone(), service.version)));
        known.retain(|name, _| !self.removed.contains(name));
    }
}

/// Returns the names of the services that are exported to a peer and have instances.
#[must_use]
pub fn exported_services(view: &View, peer: &str) -> Vec<ServiceName> {
    let exported = mesh::exports::exported_services(view).into_iter();
    let exported = exported.filter(|exported| exported.consumers.peers.iter().any(|name| name == peer));
    // The spelling in the catalog is used, which removes duplicates.
    let named = |name: &str| view.instances_of(name).next().map(|instance| instance.service.service.clone());
    let names: BTreeSet<ServiceName> = exported.filter_map(|exported| named(&exported.service)).collect();
    names.into_iter().take(EXPORTED_SERVICES_MAX).collect()
}

fn version(view: &View, service: &ServiceName) -> ExportVersion {
    let has_mesh = view.mesh_instances_of(service).next().is_some();
    let mesh = if has_mesh { view.index_of(Source::Mesh(service)) } else { 0 };
    ExportVersion(view.index_of(Source::Service(service)), mesh)
}

fn rows_of<'a>(instances: impl Iterator<Item = &'a Arc<Instance>>) -> Vec<CheckServiceNode> {
    let exported = |instance: &Arc<Instance>| {
        let (node, service) = (Arc::clone(&instance.node), Arc::clone(&instance.service));
        let checks = overall_check(instance).into_iter().map(Arc::new).collect();
        CheckServiceNode { node, service, checks }
    };
    instances.take(EXPORTED_INSTANCES_MAX).map(exported).collect()
}

/// Combines the checks of an instance into one with the worst status. As in Consul, peers do not see the single checks.
fn overall_check(instance: &Instance) -> Option<HealthCheck> {
    let rank = |status: &str| match status {
        "passing" => 0,
        "critical" => 2,
        _ => 1,
    };
    let worst = instance.checks.iter().max_by_key(|check| rank(&check.status))?;
    let service = &instance.service;
    Some(HealthCheck {
        node: instance.node.node.clone(),
        check_id: CheckId::new(format!("{}:overall-check", service.id)),
        name: "overall-check".to_owned(),
        status: worst.status.clone(),
        service_id: service.id.clone(),
        service_name: service.service.clone(),
        service_tags: service.tags.clone(),
        ..HealthCheck::default()
    })
}

/// Returns the changes for a peer that has `known`. Large changes are split.
#[must_use]
pub fn changes(view: &View, peer: &str, known: &ImportedVersions) -> Exports {
    let exported = exported_services(view, peer);
    let removed = known.keys().filter(|name| exported.binary_search(name).is_err()).cloned().collect();
    let roots = view.mesh_ca().map(|ca| ca.roots.iter().map(|root| root.root_cert.clone()).collect());
    let mut exports = Exports { removed, roots: roots.unwrap_or_default(), ..Exports::default() };
    let mut rows = 0;
    for service in exported {
        let version = version(view, &service);
        if known.get(&service) == Some(&version) {
            continue;
        }
        if rows >= EXPORTED_ROWS_PER_MESSAGE {
            exports.has_more = true;
            break;
        }
        let instances = rows_of(view.instances_of(&service));
        let mesh_instances = rows_of(view.mesh_instances_of(&service));
        rows += instances.len() + mesh_instances.len();
        exports.services.push(ImportedService {
            service,
            version,
            instances,
            mesh_instances,
            ..ImportedService::default()
        });
    }
    exports
}

/// Returns watches that fire when the result of [`changes`] may differ.
#[must_use]
pub fn watches(view: &View, peer: &str) -> Watches {
    let mut watches =
        view.watches(Source::Tables(&[Table::ConfigEntries, Table::ServiceNames, Table::MeshCa, Table::Peerings]));
    for service in exported_services(view, peer) {
        watches.extend(view.watches(Source::Service(&service)));
        watches.extend(view.watches(Source::Mesh(&service)));
    }
    watches
}
