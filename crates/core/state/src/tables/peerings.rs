//! Peerings by name, and imported services by peering and name. Imported services are in a separate
//! table, so that they do not appear in queries about the local cluster.

use std::sync::Arc;

use model::{ImportedService, Peering};

use super::imported::Imported;
use super::{Draft, Tables};
use crate::command::ImportServices;
use crate::key::key;
use crate::radix::Stamp;
use crate::source::Table;

impl Stamp for Arc<Peering> {
    fn stamp(&self) -> u64 {
        self.modify_index
    }
}

impl Tables {
    pub(crate) fn peering(&self, name: &str) -> Option<&Arc<Peering>> {
        self.peerings.get(&key([name]))
    }
}

impl Draft {
    /// Writes a peering. Returns false if it was changed concurrently. If the peering has ended,
    /// its imported services are removed.
    pub(crate) fn put_peering(
        &mut self,
        index: u64,
        mut peering: Peering,
        expected_index: u64,
    ) -> bool {
        let existing = self.tables.peering(&peering.name);
        if existing.map_or(0, |existing| existing.modify_index) != expected_index {
            return false;
        }
        peering.create_index = existing.map_or(index, |existing| existing.create_index);
        peering.modify_index = index;
        if peering.state.is_over() {
            self.delete_imported(index, &peering.name);
        }
        self.insert_peering(Arc::new(peering));
        self.bump(Table::Peerings, index);
        true
    }

    /// Adds a peering to its tree. Indexes do not change.
    pub(crate) fn insert_peering(&mut self, peering: Arc<Peering>) {
        let key = key([&peering.name]);
        self.tables.peerings.insert(&key, peering, &mut self.changes);
    }

    /// Removes the peering with this name and ID, and all services that were imported over it.
    /// Unknown peerings are ignored.
    pub(crate) fn delete_peering(&mut self, index: u64, name: &str, id: &str) {
        if self.tables.peering(name).is_none_or(|peering| peering.id != id) {
            return;
        }
        self.delete_imported(index, name);
        self.tables.peerings.remove(&key([name]), &mut self.changes);
        self.bump(Table::Peerings, index);
    }

    /// Updates and removes imported services. Returns false if the peering does not exist or has
    /// ended.
    pub(crate) fn import_services(&mut self, index: u64, import: ImportServices) -> bool {
        let ImportServices { name, id, services, removed, deltas } = import;
        let name = name.as_str();
        if self
            .tables
            .peering(name)
            .is_none_or(|peering| peering.id != id || peering.state.is_over())
        {
            return false;
        }
        // Like their cost, all deltas refer to the state before the command.
        let changed = Vec::from_iter(deltas.into_iter().filter_map(|delta| {
            let key = key([name, &delta.added.service]);
            let changed = self.tables.imported_services.get(&key)?.after(delta, index)?;
            Some((key, changed))
        }));
        for (key, service) in changed {
            self.tables.imported_services.insert(&key, Arc::new(service), &mut self.changes);
        }
        for service in &removed {
            self.tables.imported_services.remove(&key([name, service]), &mut self.changes);
        }
        for mut service in services {
            let existing = self.tables.imported_services.get(&key([name, &service.service]));
            service.create_index = existing.map_or(index, |existing| existing.service.create_index);
            service.modify_index = index;
            name.clone_into(&mut service.peer);
            self.insert_imported(service);
        }
        self.bump(Table::ImportedServices, index);
        true
    }

    /// Adds an imported service to its tree. Indexes do not change.
    pub(crate) fn insert_imported(&mut self, service: ImportedService) {
        let key = key([&service.peer, &service.service]);
        self.tables.imported_services.insert(
            &key,
            Arc::new(Imported::new(service)),
            &mut self.changes,
        );
    }

    fn delete_imported(&mut self, index: u64, name: &str) {
        if self.tables.imported_services.remove_prefix(&key([name]), &mut self.changes) > 0 {
            self.bump(Table::ImportedServices, index);
        }
    }
}
