//! Service instances, joined with their nodes and checks.

use std::sync::Arc;

use model::agentless::is_shared_node;
use model::{
    CheckList, HealthCheck, InstanceChecks, NodeService, ServiceAddress, VIRTUAL_ADDRESS_TAG,
};

use super::{Draft, Tables};
use crate::instance::Instance;
use crate::key::key;
use crate::level::Level;
use crate::source::Table;

impl Tables {
    pub(crate) fn instance(&self, node: &str, service_id: &str) -> Option<&Arc<Instance>> {
        self.services.get(&key([node, service_id]))
    }
}

impl Draft {
    /// Adds the virtual address of its service to a mesh endpoint.
    fn add_virtual_address(&mut self, index: u64, service: &mut NodeService) {
        if let Some(destination) = service.mesh_destination() {
            let address = self.allocate_virtual_ip(index, &destination).to_string();
            let address = ServiceAddress { address, port: service.port };
            service.tagged_addresses.insert(VIRTUAL_ADDRESS_TAG.to_owned(), address);
        }
    }

    /// Adds virtual addresses to the instances of a snapshot that has none, such as a snapshot of
    /// Consul.
    pub(crate) fn add_missing_virtual_addresses(&mut self) {
        let is_untagged = |instance: &&Arc<Instance>| {
            !instance.service.tagged_addresses.contains_key(VIRTUAL_ADDRESS_TAG)
        };
        let untagged: Vec<_> =
            self.tables.mesh_instances.iter().filter(is_untagged).cloned().collect();
        for instance in untagged {
            let mut service = NodeService::clone(&instance.service);
            self.add_virtual_address(self.tables.index, &mut service);
            self.insert_service(&instance.node.node, Arc::new(service));
        }
    }

    /// Adds or updates an instance on an existing node. An equal definition changes nothing.
    pub(crate) fn put_service(&mut self, index: u64, node: &str, mut service: NodeService) {
        self.add_virtual_address(index, &mut service);
        let existing =
            self.tables.instance(node, &service.id).map(|instance| Arc::clone(&instance.service));
        if existing.as_ref().is_some_and(|existing| existing.is_same_definition(&service)) {
            return;
        }
        service.create_index = existing.as_ref().map_or(index, |existing| existing.create_index);
        service.modify_index = index;
        let name = service.service.clone();
        if let Some(existing) = &existing
            && !existing.service.eq_ignore_ascii_case(&name)
        {
            self.tables
                .instances
                .remove(&key([&existing.service, node, &existing.id]), &mut self.changes);
            self.update_service_index(&existing.service, index);
        }
        let destination = service.mesh_destination();
        if let Some(existing) = &existing
            && let Some(before) = existing.mesh_destination()
            && destination
                .as_ref()
                .is_none_or(|destination| !destination.eq_ignore_ascii_case(&before))
        {
            self.tables
                .mesh_instances
                .remove(&key([&before, node, &existing.id]), &mut self.changes);
            self.update_mesh_index(&before, index);
        }
        let service = Arc::new(service);
        let keeps_name = |existing: &NodeService| {
            self.tables.level < Level::BASELINE || existing.service.eq_ignore_ascii_case(&name)
        };
        let is_known_name =
            existing.as_ref().is_some_and(|it| it.kind == service.kind && keeps_name(it))
                || self
                    .tables
                    .instances
                    .prefix(&key([&name]))
                    .any(|instance| instance.service.kind == service.kind);
        self.insert_service(node, Arc::clone(&service));
        if !is_known_name {
            self.bump(Table::ServiceNames, index);
        }
        self.bump(Table::Services, index);
        self.bump_instance(&service, index);
    }

    /// Adds an instance to its trees and joins it with its node and checks. Indexes do not change.
    /// If the node does not exist, nothing happens.
    pub(crate) fn insert_service(&mut self, node: &str, service: Arc<NodeService>) {
        let Some(node) = self.tables.node(node).cloned() else { return };
        let checks = self.checks_of(&node.node, &service.id);
        let instance = Arc::new(Instance::new(node, service, checks));
        let node = &instance.node.node;
        let service = &instance.service;
        let by_node = key([node, &service.id]);
        let by_name = key([&service.service, node, &service.id]);
        let old = self.tables.services.insert(&by_node, Arc::clone(&instance), &mut self.changes);
        let versions = [old.as_ref().map(|it| &*it.service), Some(&**service)];
        self.tables.lookups.replace_service(node, versions, &mut self.changes);
        if is_shared_node(node) {
            let by_id = key([&service.id, node]);
            self.tables.shared_instances.insert(&by_id, Arc::clone(&instance), &mut self.changes);
        }
        if let Some(destination) = service.mesh_destination() {
            let by_destination = key([&destination, node, &service.id]);
            self.tables.mesh_instances.insert(
                &by_destination,
                Arc::clone(&instance),
                &mut self.changes,
            );
        }
        self.tables.instances.insert(&by_name, instance, &mut self.changes);
    }

    /// Removes an instance with its checks. Unknown instances are ignored.
    pub(crate) fn delete_service(&mut self, index: u64, node: &str, service_id: &str) {
        // Removed first, so that it is not updated for each of its checks.
        let Some(instance) =
            self.tables.services.remove(&key([node, service_id]), &mut self.changes)
        else {
            return;
        };
        self.joining_once(index, |draft| {
            for check in draft.checks_attached_to(node, service_id) {
                draft.delete_check(index, node, &check.check_id);
            }
        });
        let service = &instance.service;
        let versions = [Some(&**service), None];
        self.tables.lookups.replace_service(&instance.node.node, versions, &mut self.changes);
        if is_shared_node(node) {
            self.tables.shared_instances.remove(&key([service_id, node]), &mut self.changes);
        }
        self.tables.instances.remove(&key([&service.service, node, service_id]), &mut self.changes);
        self.bump(Table::Checks, index);
        self.bump(Table::Services, index);
        self.update_service_index(&service.service, index);
        if let Some(destination) = service.mesh_destination() {
            self.tables
                .mesh_instances
                .remove(&key([&destination, node, service_id]), &mut self.changes);
            self.update_mesh_index(&destination, index);
        }
    }

    /// Updates all instances of a node, after the node or a node check has changed.
    pub(crate) fn join_node(&mut self, node: &str) {
        let services: Vec<_> = self
            .tables
            .services
            .prefix(&key([node]))
            .map(|instance| Arc::clone(&instance.service))
            .collect();
        for service in services {
            self.insert_service(node, service);
        }
    }

    /// Joins all instances with their checks, after these were read from a snapshot.
    pub(crate) fn join_all(&mut self) {
        let nodes = self.tables.nodes.clone();
        nodes.iter().for_each(|node| self.join_node(&node.node));
    }

    /// Updates an instance after one of its checks has changed.
    pub(crate) fn join_instance(&mut self, node: &str, service_id: &str) {
        if let Some(service) =
            self.tables.instance(node, service_id).map(|instance| Arc::clone(&instance.service))
        {
            self.insert_service(node, service);
        }
    }

    pub(crate) fn checks_attached_to(&self, node: &str, service_id: &str) -> Vec<Arc<HealthCheck>> {
        self.tables.attached_checks.prefix(&key([node, service_id])).cloned().collect()
    }

    /// Returns the checks of an instance. It shares the checks of the node with the first instance
    /// there, which [`Self::join_node`] updates first.
    fn checks_of(&self, node: &str, service_id: &str) -> InstanceChecks {
        let list = |id: &str| match self.checks_attached_to(node, id) {
            checks if checks.is_empty() => CheckList::default(),
            checks => checks.into(),
        };
        let own = if service_id.is_empty() { CheckList::default() } else { list(service_id) };
        let current = || self.tables.attached_checks.prefix(&key([node, ""])).map(Arc::as_ptr);
        let known = self.tables.services.prefix(&key([node])).next().map(|it| it.checks.shared());
        let known = known.filter(|known| known.iter().map(Arc::as_ptr).eq(current()));
        InstanceChecks::new(known.map_or_else(|| list(""), Arc::clone), own)
    }
}
