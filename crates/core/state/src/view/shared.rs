//! Shared registrations.

use std::sync::Arc;

use model::agentless::{is_shared_node, node_for};
use model::{HealthCheck, NodeName};

use super::View;
use crate::key::key;
use crate::{Instance, Share};

/// Returns the shared node with this name or for this address.
fn node_of(address: &str) -> Option<NodeName> {
    let is_name = is_shared_node(address);
    (!address.is_empty()).then(|| if is_name { address.into() } else { node_for(address) })
}

impl View {
    /// Returns the shared instances with a service ID, ignoring case. Each is on another node.
    pub fn shared_instances_with(&self, id: &str) -> impl Iterator<Item = &Arc<Instance>> {
        self.tables.shared_instances.prefix(&key([id]))
    }

    /// Returns the shared checks with a check ID, ignoring case. Each is on another node.
    pub fn shared_checks_with(&self, id: &str) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.tables.shared_checks.prefix(&key([id]))
    }

    /// Returns the checks of an instance, or the checks of the node itself for an empty ID.
    pub fn checks_at(
        &self,
        node: &str,
        service_id: &str,
    ) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.tables.attached_checks.prefix(&key([node, service_id]))
    }

    /// Returns the shared instances that have an address, or that were registered from it. The
    /// address can also be the name of a shared node.
    pub fn shared_instances_of_address(
        &self,
        address: &str,
    ) -> impl Iterator<Item = &Arc<Instance>> {
        let own = node_of(address)
            .into_iter()
            .flat_map(|node| self.tables.services.prefix(&key([&node])));
        own.chain(self.forwarded_by(address))
    }

    /// Like [`Self::shared_instances_of_address`], for checks.
    pub fn shared_checks_of_address(
        &self,
        address: &str,
    ) -> impl Iterator<Item = &Arc<HealthCheck>> {
        let own =
            node_of(address).into_iter().flat_map(|node| self.tables.checks.prefix(&key([&node])));
        let forwarded = self.forwarded_by(address).flat_map(|it| it.checks.iter());
        own.chain(forwarded.filter(|check| !check.service_id.is_empty()))
    }

    /// Returns all shared checks.
    pub fn shared_checks(&self) -> impl Iterator<Item = &Arc<HealthCheck>> {
        self.tables.shared_checks.iter()
    }

    /// Returns the number of shared checks.
    #[must_use]
    pub fn shared_check_count(&self) -> usize {
        self.tables.shared_checks.len()
    }

    /// Returns whether a shared registration would change nothing.
    #[must_use]
    pub fn has_shared(&self, share: &Share) -> bool {
        self.tables.has_shared(share)
    }
}
