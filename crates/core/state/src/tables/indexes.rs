//! Indexes of tables and services, which blocking queries compare and wait for.

use std::sync::Arc;

use model::{NodeService, ServiceName};

use super::{Draft, Tables};
use crate::key::{Bytes, key};
use crate::source::Table;

/// Name of the index at which a service name last disappeared.
pub(crate) const EXTINCTION: &str = "service_last_extinction";

/// Name of the index at which the mesh endpoints of a service last disappeared.
pub(crate) const MESH_EXTINCTION: &str = "mesh_last_extinction";

/// Name of the index up to which tombstones have been removed.
pub(crate) const FORGOTTEN: &str = "kvs_forgotten";

/// Returns the key of a service's index.
pub(crate) fn service_key(service: &str) -> Bytes {
    key(["service", service])
}

/// Returns the key of the index of a service's mesh endpoints.
pub(crate) fn mesh_key(service: &str) -> Bytes {
    key(["mesh", service])
}

impl Tables {
    /// Returns the index of a table; 0 if it has never contained anything.
    pub(crate) fn table_index(&self, table: Table) -> u64 {
        self.indexes.get(&key([table.name()])).copied().unwrap_or(0)
    }

    /// Returns the highest index of the given tables.
    pub(crate) fn tables_index(&self, tables: &[Table]) -> u64 {
        tables.iter().map(|table| self.table_index(*table)).max().unwrap_or(0)
    }
}

impl Draft {
    pub(crate) fn bump(&mut self, table: Table, index: u64) {
        self.tables.indexes.insert(&key([table.name()]), index, &mut self.changes);
    }

    /// Updates the indexes of an instance's service and of the service that it is a mesh endpoint
    /// of.
    pub(crate) fn bump_instance(&mut self, service: &NodeService, index: u64) {
        self.tables.indexes.insert(&service_key(&service.service), index, &mut self.changes);
        if let Some(destination) = service.mesh_destination() {
            self.tables.indexes.insert(&mesh_key(&destination), index, &mut self.changes);
        }
    }

    /// Updates the indexes of all services on a node, after a change of the node or of a node
    /// check.
    pub(crate) fn bump_services_of_node(&mut self, node: &str, index: u64) {
        let prefix = key([node]);
        let services: Vec<_> = self
            .tables
            .services
            .prefix(&prefix)
            .map(|instance| Arc::clone(&instance.service))
            .collect();
        for service in services {
            self.bump_instance(&service, index);
        }
    }

    /// Updates the index of a service after the removal of an instance. If it was the last one, the
    /// index is removed and the extinction index is updated.
    pub(crate) fn update_service_index(&mut self, service: &ServiceName, index: u64) {
        if self.tables.instances.prefix(&key([service])).next().is_some() {
            self.tables.indexes.insert(&service_key(service), index, &mut self.changes);
        } else {
            self.bump(Table::ServiceNames, index);
            self.tables.indexes.remove(&service_key(service), &mut self.changes);
            self.tables.indexes.insert(&key([EXTINCTION]), index, &mut self.changes);
        }
    }

    /// Like [`Self::update_service_index`], for the mesh endpoints of a service.
    pub(crate) fn update_mesh_index(&mut self, destination: &ServiceName, index: u64) {
        if self.tables.mesh_instances.prefix(&key([destination])).next().is_some() {
            self.tables.indexes.insert(&mesh_key(destination), index, &mut self.changes);
        } else {
            self.tables.indexes.remove(&mesh_key(destination), &mut self.changes);
            self.tables.indexes.insert(&key([MESH_EXTINCTION]), index, &mut self.changes);
            self.release_virtual_ip(index, destination);
        }
    }
}
