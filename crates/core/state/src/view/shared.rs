//! Shared registrations.

use std::sync::Arc;

use model::HealthCheck;

use super::View;
use crate::key::key;
use crate::{Instance, Share};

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

    /// Returns all shared instances.
    pub fn shared_instances(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.tables.shared_instances.iter()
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
