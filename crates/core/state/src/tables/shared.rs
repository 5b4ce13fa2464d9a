//! Shared registrations, which are rows of the catalog on nodes without an agent.
//!
//! After a restore, each agent writes its registrations again. Nobody does that for the shared
//! ones, so a restore takes them from the state that it replaces.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::agentless::{NODE_META_KEY, is_shared_node};
use model::{CheckId, HealthCheck, Node, NodeName, NodeService, Registration};

use super::{Draft, Tables};
use crate::key::key;
use crate::level::Level;
use crate::shared_command::Share;

impl Tables {
    /// Returns the shared nodes for addresses. The shared nodes for sessions have no address.
    fn address_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.iter().filter(|it| is_shared_node(&it.node) && !it.address.is_empty())
    }

    /// Returns the shared nodes of this snapshot if it is an earlier state of the cluster that has
    /// the state `live`. That cluster knows which of their registrations have ended since. A new
    /// cluster does not.
    pub(crate) fn shared_nodes_before(&self, live: &Self) -> Vec<NodeName> {
        let is_earlier = |node: &&Arc<Node>| {
            if live.level >= Level::LINEAGE {
                return live.descends_from(self, &node.datacenter);
            }
            let id = self.data_ids.get(&node.datacenter);
            id.is_some() && id == live.data_ids.get(&node.datacenter) && self.index <= live.index
        };
        self.address_nodes().filter(is_earlier).map(|it| it.node.clone()).collect()
    }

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
        dropped.is_empty()
            && self.node(&node).is_some()
            && service.is_none_or(|service| self.has_service(&node, &service))
            && checks.into_iter().all(|check| self.has_check(check))
    }
}

impl Draft {
    /// Copies the shared registrations of the state `live` into a restored state, and removes all
    /// other registrations from the `outdated` nodes. Sessions end if their checks are gone or
    /// critical.
    pub(crate) fn keep_shared(&mut self, index: u64, live: &Tables, outdated: &[NodeName]) {
        let restored = self.tables.clone();
        for node in live.address_nodes() {
            self.joining_once(index, |draft| draft.copy_node(index, live, node));
        }
        for node in outdated {
            let prefix = key([node]);
            for instance in restored.services.prefix(&prefix) {
                if live.instance(node, &instance.service.id).is_none() {
                    self.delete_service(index, node, &instance.service.id);
                }
            }
            for check in restored.checks.prefix(&prefix) {
                if live.check(node, &check.check_id).is_none() {
                    self.delete_check(index, node, &check.check_id);
                }
            }
            self.prune_shared_node(index, node);
        }
    }

    /// Copies a node with its instances and checks. The rows keep their indexes, so that timers of
    /// checks continue and conditional writes still match.
    fn copy_node(&mut self, index: u64, live: &Tables, node: &Arc<Node>) {
        let name = &node.node;
        let prefix = key([name]);
        self.insert_node(Arc::clone(node));
        for instance in live.services.prefix(&prefix) {
            let service = &instance.service;
            for check in self.checks_attached_to(name, &service.id) {
                if live.check(name, &check.check_id).is_none() {
                    self.delete_check(index, name, &check.check_id);
                }
            }
            self.put_service(index, name, NodeService::clone(service));
            // The instance differs if the snapshot has another virtual address for its service.
            let stored = self.tables.instance(name, &service.id);
            if stored.is_some_and(|it| it.service.is_same_definition(service)) {
                self.insert_service(name, Arc::clone(service));
            }
        }
        for check in live.checks.prefix(&prefix) {
            // A restored instance that loses its check to a live instance would count as healthy.
            let owner = self.tables.check(name, &check.check_id).map(|it| it.service_id.clone());
            if let Some(owner) = owner.filter(|id| live.instance(name, id).is_none()) {
                self.delete_service(index, name, &owner);
            }
            self.store_check(index, HealthCheck::clone(check));
            self.insert_check(check);
        }
        self.join_node(name);
    }

    /// Removes a shared node whose last registration has ended.
    pub(crate) fn prune_shared_node(&mut self, index: u64, node: &str) {
        let tables = &self.tables;
        let prefix = key([node]);
        if tables.level >= Level::BASELINE
            && is_shared_node(node)
            && tables.node(node).is_some_and(|it| !it.address.is_empty())
            && tables.services.prefix(&prefix).next().is_none()
            && tables.checks.prefix(&prefix).next().is_none()
        {
            self.delete_node(index, node);
        }
    }
}
