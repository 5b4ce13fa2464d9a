//! Config entries by kind and name. Names are case-insensitive.

use std::sync::Arc;

use model::{ConfigEntry, EntryKind};

use super::{Draft, Grant, Tables};
use crate::key::key;
use crate::source::Table;

/// First part of the names of the indexes at which entries of a configuration were recorded.
const CONFIGURED: &str = "configured-entry";

impl Tables {
    pub(crate) fn was_entry_configured(&self, kind: EntryKind, name: &str) -> bool {
        self.indexes.get(&key([CONFIGURED, kind.as_str(), name])).is_some()
    }

    pub(crate) fn config_entry(&self, kind: EntryKind, name: &str) -> Option<&Arc<ConfigEntry>> {
        self.config_entries.get(&key([kind.as_str(), name]))
    }

    /// Returns the entries of a kind, sorted by name.
    pub(crate) fn config_entries_of(
        &self,
        kind: EntryKind,
    ) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        self.config_entries.prefix(&key([kind.as_str()]))
    }
}

impl Draft {
    pub(crate) fn note_configured_entry(&mut self, index: u64, kind: EntryKind, name: &str) {
        self.tables.indexes.insert(
            &key([CONFIGURED, kind.as_str(), name]),
            index,
            &mut self.changes,
        );
    }

    /// Writes an entry. Returns false if a compare-and-set operation did not match. Writing an
    /// equal entry is a change, as in Consul.
    pub(crate) fn put_config_entry(
        &mut self,
        index: u64,
        mut entry: ConfigEntry,
        cas: Option<u64>,
    ) -> bool {
        let existing = self.tables.config_entry(entry.kind(), &entry.name);
        let current = existing.map_or(0, |existing| existing.modify_index);
        if cas.is_some_and(|cas| cas != current) {
            return false;
        }
        entry.create_index = existing.map_or(index, |existing| existing.create_index);
        entry.modify_index = index;
        self.bump_intentions(entry.kind(), index);
        self.regrant(Grant::Entry(&entry));
        let entry = Arc::new(entry);
        self.insert_config_entry(Arc::clone(&entry));
        self.update_virtual_ip(index, entry.kind(), &entry.name);
        self.bump(Table::ConfigEntries, index);
        true
    }

    /// Adds an entry to its tree. Indexes do not change.
    #[expect(clippy::needless_pass_by_value, reason = "callers give up the entry")]
    pub(crate) fn insert_config_entry(&mut self, entry: Arc<ConfigEntry>) {
        let key = key([entry.kind().as_str(), &entry.name]);
        let old = self.tables.config_entries.insert(&key, Arc::clone(&entry), &mut self.changes);
        self.tables.lookups.replace_entry([old.as_deref(), Some(&entry)], &mut self.changes);
    }

    /// Removes an entry. Returns false if a compare-and-set operation did not match. An unknown
    /// entry counts as removed, so that a client can repeat a deletion whose response it has lost.
    pub(crate) fn delete_config_entry(
        &mut self,
        index: u64,
        kind: EntryKind,
        name: &str,
        cas: Option<u64>,
    ) -> bool {
        let current = self.tables.config_entry(kind, name).map(|existing| existing.modify_index);
        if cas.zip(current).is_some_and(|(cas, current)| cas != current) {
            return false;
        }
        let key = key([kind.as_str(), name]);
        if let Some(old) = self.tables.config_entries.remove(&key, &mut self.changes) {
            self.tables.lookups.replace_entry([Some(&old), None], &mut self.changes);
            self.bump_intentions(kind, index);
            self.update_virtual_ip(index, kind, name);
            self.bump(Table::ConfigEntries, index);
        }
        true
    }
}
