//! Removal of catalog entries that pose as the operator's data for the node proxies.
//!
//! With ACLs, writing them needs `mesh:write`. They can still come from a cluster without ACLs, a
//! snapshot or a migration.

use std::collections::BTreeSet;

use client::{Client, Error, QueryOptions};
use kubernetes_catalog::deregistration;
use kubernetes_catalog::pods::NODE;
use model::valid::shown;
use model::{Deregistration, mesh_pod, same_name};

/// Removes lists of namespaces on other nodes, and whatever others have added to the node of the
/// mesh. `surplus` has the IDs of their instances there. Returns the names of the removed entries.
pub(super) async fn remove_forgeries(
    consul: &Client,
    surplus: &BTreeSet<String>,
) -> Result<Vec<String>, Error> {
    let mut removals = Vec::from_iter(surplus.iter().map(|id| deregistration(NODE, id)));
    let mut node_checks = BTreeSet::new();
    for list in [mesh_pod::NAMESPACES, mesh_pod::MEMBERS] {
        for row in consul.health_service(list, None, false, &QueryOptions::default()).await?.rows {
            if same_name(&row.node.node, NODE) {
                // A critical check of the node would make all pods unhealthy.
                let of_node = row.checks.iter().filter(|it| it.service_id.is_empty());
                node_checks.extend(of_node.map(|it| it.check_id.clone()));
            } else {
                removals.push(deregistration(&row.node.node, &row.service.id));
            }
        }
    }
    for check_id in node_checks {
        removals.push(Deregistration { check_id, ..deregistration(NODE, "") });
    }
    // A request without an ID would remove the whole node.
    removals.retain(|it| !it.service_id.is_empty() || !it.check_id.is_empty());
    for removal in &removals {
        consul.catalog_deregister(removal).await?;
    }
    let name =
        |it: &Deregistration| shown(&format!("{}/{}{}", it.node, it.service_id, it.check_id));
    Ok(removals.iter().map(name).collect())
}
