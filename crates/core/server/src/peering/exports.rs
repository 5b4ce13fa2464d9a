//! Services exported to a peer: those in the `exported-services` config entry, with their
//! instances.

use std::collections::BTreeSet;

use model::{CheckServiceNode, ImportedService, ServiceName};
use state::{Source, Table, View, Watches};

use crate::limits::{
    ENCODED, EXPORTED_INSTANCES_MAX, EXPORTED_PART_PER_MESSAGE, EXPORTED_REMOVALS_PER_MESSAGE,
    EXPORTED_ROWS_PER_MESSAGE, EXPORTED_SERVICE_PART_MAX, EXPORTED_SERVICE_PART_MIN,
    EXPORTED_SERVICES_MAX, WHOLE_MESSAGE,
};
use crate::mesh;
use crate::mesh::views::exports::{Exporter, mesh_gateways};
use crate::request::peering::{Exports, ImportedVersions};

impl Exports {
    /// Returns whether no service has changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.removed.is_empty()
    }

    /// Updates the versions that the peer has after it has received these changes.
    pub fn add_to(&self, known: &mut ImportedVersions) {
        known
            .extend(self.services.iter().map(|service| (service.service.clone(), service.version)));
        for name in &self.removed {
            known.remove(name);
        }
    }
}

/// Returns the names of the services that are exported to a peer and have instances.
#[must_use]
pub fn exported_services(view: &View, peer: &str) -> Vec<ServiceName> {
    let exported = mesh::exports::exported_to(view, peer).into_iter();
    // The spelling in the catalog is used, which removes duplicates.
    let named = |name: &str| {
        view.instances_of(name).next().map(|instance| instance.service.service.clone())
    };
    let names: BTreeSet<ServiceName> = exported.filter_map(|exported| named(&exported)).collect();
    let valid = names.into_iter().filter(|name| model::valid::name("", name).is_ok());
    valid.take(EXPORTED_SERVICES_MAX).collect()
}

/// Returns the changes for a peer that has `known`. Large changes are split. `share` returns
/// the part of the receiver's limits that an instance takes, in millionths.
#[must_use]
pub fn changes(
    view: &View,
    datacenter: &str,
    peer: &str,
    known: &ImportedVersions,
    share: fn(&CheckServiceNode) -> u64,
) -> Exports {
    let exported = exported_services(view, peer);
    let mut gone = known.keys().filter(|name| exported.binary_search(name).is_err());
    let removed = gone.by_ref().take(EXPORTED_REMOVALS_PER_MESSAGE).cloned().collect();
    let roots =
        view.mesh_ca().map(|ca| ca.roots.iter().map(|root| root.root_cert.clone()).collect());
    let mut exports = Exports { removed, roots: roots.unwrap_or_default(), ..Exports::default() };
    exports.has_more = gone.next().is_some();
    if exported.is_empty() {
        return exports;
    }
    let (exporter, mut rows) = (Exporter::new(view, peer, datacenter), 0);
    let mut used = 0;
    for service in exported {
        let protocol = mesh::protocol(view, &service);
        if known.get(&service) == Some(&exporter.version(&service, &protocol)) {
            continue;
        }
        if rows >= EXPORTED_ROWS_PER_MESSAGE || used >= EXPORTED_PART_PER_MESSAGE {
            exports.has_more = true;
            break;
        }
        let mut service = exporter.service(&service, &protocol, EXPORTED_INSTANCES_MAX);
        let of_name = service.service.len() as u64 * WHOLE_MESSAGE / ENCODED.max;
        used += EXPORTED_SERVICE_PART_MIN + of_name + retain_fitting(&mut service, share);
        rows += service.instances.len() + service.mesh_instances.len();
        exports.services.push(service);
    }
    exports
}

/// Removes the instances that fit in no message, because the peer would then get no other service
/// either. Returns the part of a message that the others take.
fn retain_fitting(service: &mut ImportedService, share: fn(&CheckServiceNode) -> u64) -> u64 {
    let mut total = 0;
    for rows in [&mut service.mesh_instances, &mut service.instances] {
        let fitting = rows
            .iter()
            .take_while(|row| {
                total += share(row);
                total <= EXPORTED_SERVICE_PART_MAX
            })
            .count();
        rows.truncate(fitting);
    }
    total.min(EXPORTED_SERVICE_PART_MAX)
}

/// Returns watches that fire when the result of [`changes`] may differ.
#[must_use]
pub fn watches(view: &View, peer: &str) -> Watches {
    let mut watches = view.watches(Source::Tables(&[
        Table::ConfigEntries,
        Table::ServiceNames,
        Table::MeshCa,
        Table::Peerings,
    ]));
    for service in exported_services(view, peer) {
        watches.extend(view.watches(Source::Service(&service)));
        watches.extend(view.watches(Source::Mesh(&service)));
    }
    for gateway in mesh_gateways(view) {
        watches.extend(view.watches(Source::Service(&gateway.service.service)));
    }
    watches
}
