//! Shared registrations, which are rows of the catalog on nodes without an agent.

use std::collections::BTreeSet;

use model::agentless::{NODE_META_KEY, SESSION_NODE, is_shared_node};
use model::{CheckId, HealthCheck, Registration};

use super::{Draft, Tables};
use crate::key::key;
use crate::level::Level;
use crate::shared_command::Share;

impl Tables {
    /// Returns the registration that a command stands for in this state, and the checks that it
    /// removes. Its cost, its write set and its application all start from these.
    pub(crate) fn expand(&self, share: &Share) -> (Registration, Vec<CheckId>) {
        let node = &share.node;
        let mut checks: Vec<HealthCheck> = share.checks.iter().cloned().map(Into::into).collect();
        for check in &mut checks {
            check.node = node.clone();
            if let Some(stored) = self.check(node, &check.check_id)
                && stored.service_id == check.service_id
            {
                (check.status, check.output) = (stored.status.clone(), stored.output.clone());
            }
        }
        let mut dropped = Vec::new();
        if let Some(service) = &share.service {
            let given: BTreeSet<_> = checks.iter().map(|check| key([&check.check_id])).collect();
            let attached = self.attached_checks.prefix(&key([node, &service.id]));
            for other in attached.filter(|check| !given.contains(&key([&check.check_id]))) {
                if share.replaces_checks {
                    dropped.push(other.check_id.clone());
                } else if other.service_name != service.service
                    || other.service_tags != service.tags
                {
                    // No agent writes it again with the new name and tags.
                    checks.push(HealthCheck::clone(other));
                }
            }
        }
        let registration = Registration {
            node: node.clone(),
            address: share.address.clone(),
            datacenter: share.datacenter.clone(),
            node_meta: Some([(NODE_META_KEY.to_owned(), "true".to_owned())].into()),
            service: share.service.clone(),
            checks,
            skip_node_update: true,
            ..Registration::default()
        };
        (registration, dropped)
    }

    /// Returns whether a command would change nothing.
    pub(crate) fn has_shared(&self, share: &Share) -> bool {
        let (Registration { node, service, checks, .. }, dropped) = self.expand(share);
        let has_check = |mut check: HealthCheck| {
            if let Some(instance) = self.instance(&node, &check.service_id) {
                check.service_name = instance.service.service.clone();
                check.service_tags = instance.service.tags.clone();
            }
            self.check(&node, &check.check_id).is_some_and(|it| it.is_same_definition(&check))
        };
        dropped.is_empty()
            && self.node(&node).is_some()
            && service.is_none_or(|service| {
                let stored = self.instance(&node, &service.id);
                stored.is_some_and(|it| it.service.is_same_definition(&service))
            })
            && checks.into_iter().all(has_check)
    }
}

impl Draft {
    /// Removes a shared node whose last registration has ended.
    pub(crate) fn prune_shared_node(&mut self, index: u64, node: &str) {
        let (tables, prefix) = (&self.tables, key([node]));
        if tables.level >= Level::BASELINE
            && is_shared_node(node)
            && !node.eq_ignore_ascii_case(SESSION_NODE)
            && tables.services.prefix(&prefix).next().is_none()
            && tables.checks.prefix(&prefix).next().is_none()
        {
            self.delete_node(index, node);
        }
    }
}
