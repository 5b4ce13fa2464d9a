//! KV entries and the tombstones of deleted ones.
//!
//! A tombstone prevents the index of a prefix from decreasing when a key under it is deleted. It is
//! removed after some minutes, and [`Reaped`] then keeps the index.
//!
//! Entries with a TTL are additionally sorted by expiration time. The leader decides when they
//! expire.

use std::sync::Arc;
use std::time::Duration;

use model::{Key, KvChange, KvEntry, Timestamp};

use super::reaped::Reaped;
use super::{Draft, FORGOTTEN, Tables};
use crate::effect::Effect;
use crate::key::Bytes;
use crate::level::Level;
use crate::radix::Branch;
use crate::size;
use crate::source::Table;

/// Returns a key that sorts entries by expiration time and then by key.
fn expiry_key(entry: &KvEntry) -> Bytes {
    let mut bytes = Bytes::from(&entry.expire_time.0.to_be_bytes()[..]);
    bytes.extend_from_slice_copy(&entry.key);
    bytes
}

fn expires(entry: &KvEntry) -> bool {
    entry.expire_time != Timestamp::default()
}

impl Tables {
    pub(crate) fn key_index(&self, key: &Key) -> u64 {
        self.kv.get(key).map_or_else(|| self.table_index(Table::Kv), |entry| entry.modify_index)
    }

    /// Returns whether an entry is unchanged since a caller has read it at an index. Libraries such
    /// as libkv pass the index of the read, which for a restored entry is that of the restore.
    pub(crate) fn is_at_index(&self, entry: &KvEntry, index: u64) -> bool {
        index == entry.modify_index
            || (self.level >= Level::FENCING_OFFSET
                && index == entry.modify_index.max(self.restored.index))
    }

    /// Returns the entries that expire up to a given time, sorted by expiration time and limited to
    /// `max`.
    pub(crate) fn due(&self, until: Timestamp, max: usize) -> impl Iterator<Item = &Arc<KvEntry>> {
        self.expiries.iter().take_while(move |entry| entry.expire_time <= until).take(max)
    }

    pub(crate) fn prefix_index(&self, prefix: &Key) -> u64 {
        let highest = || (self.kv.max_stamp(prefix), self.tombstones.max_stamp(prefix));
        self.prefix_index_from(prefix, |_| Branch::All, highest)
    }

    /// Returns the index up to which tombstones have been removed; 0 if none was.
    pub(crate) fn reaped_index(&self) -> u64 {
        self.indexes.get(&crate::key::key([FORGOTTEN])).copied().unwrap_or(0)
    }

    /// Forgets which keys the removed tombstones had.
    pub(crate) fn forget_reaped(&mut self) {
        self.reaped = Reaped::up_to(self.reaped_index());
    }

    /// Returns the index of a prefix, given the highest indexes of its entries and its tombstones.
    /// `keys` selects the same keys among the removed tombstones.
    pub(crate) fn prefix_index_from(
        &self,
        prefix: &Key,
        keys: impl Fn(&[u8]) -> Branch,
        highest: impl FnOnce() -> (u64, u64),
    ) -> u64 {
        if prefix.is_empty() {
            return self.table_index(Table::Kv);
        }
        match highest() {
            (0, 0) => self.table_index(Table::Kv),
            // The keys may have been deleted together with a higher tree. Its tombstone prevents
            // the index from decreasing.
            (0, tombstone_index) => tombstone_index.max(self.tombstones.max_stamp_above(prefix)),
            (live, 0) => live.max(self.reaped.index(prefix, keys)),
            // The removed tombstones are older.
            (live, tombstone_index) => live.max(tombstone_index),
        }
    }
}

impl Draft {
    /// Writes an entry. Writing an equal entry changes nothing.
    pub(crate) fn put_key(&mut self, index: u64, change: KvChange) {
        let entry = self.written(index, change);
        self.put_entry(index, entry);
    }

    /// Returns the changed entry. Its lock does not change.
    pub(crate) fn written(&self, index: u64, change: KvChange) -> KvEntry {
        let existing = self.tables.kv.get(&change.key);
        KvEntry {
            lock_index: existing.map_or(0, |entry| entry.lock_index),
            flags: change.flags,
            value: change.value,
            session: existing.map(|entry| entry.session.clone()).unwrap_or_default(),
            create_index: existing.map_or(index, |entry| entry.create_index),
            modify_index: index,
            key: change.key.clone(),
            create_time: existing.map_or(change.time, |entry| entry.create_time),
            modify_time: change.time,
            expire_time: match change.ttl {
                0 => Timestamp::default(),
                ttl => change.time.plus(Duration::from_nanos(ttl)),
            },
        }
    }

    /// Writes a complete entry, unless only its `modify_index` and `modify_time` differ.
    pub(crate) fn put_entry(&mut self, index: u64, entry: KvEntry) {
        let KvEntry { modify_index, modify_time, .. } = entry;
        if let Some(existing) = self.tables.kv.get(&entry.key).cloned() {
            if (KvEntry { modify_index, modify_time, ..KvEntry::clone(&existing) }) == entry {
                return;
            }
            self.remember(index, &existing);
        }
        self.insert_entry(entry);
        self.bump(Table::Kv, index);
    }

    /// Adds an entry to its trees. Indexes do not change.
    pub(crate) fn insert_entry(&mut self, entry: KvEntry) {
        let entry = Arc::new(entry);
        if expires(&entry) {
            self.tables.expiries.insert(&expiry_key(&entry), Arc::clone(&entry), &mut self.changes);
        }
        let key = entry.key.clone();
        let replaced = self.tables.kv.insert(&key, Arc::clone(&entry), &mut self.changes);
        if let Some(replaced) =
            replaced.filter(|replaced| replaced.expire_time != entry.expire_time)
        {
            self.forget_expiry(&replaced);
        }
    }

    fn forget_expiry(&mut self, entry: &KvEntry) {
        if expires(entry) {
            self.tables.expiries.remove(&expiry_key(entry), &mut self.changes);
        }
    }

    /// Deletes the entries that expire up to a given time, sorted by expiration time and limited to
    /// `max`. A locked entry starts its lock-delay, because the holder has not released the lock.
    pub(crate) fn expire_keys(&mut self, index: u64, until: Timestamp, max: usize) {
        let due: Vec<Arc<KvEntry>> = self.tables.due(until, max).cloned().collect();
        for entry in &due {
            self.delete_key(index, &entry.key);
            if self.tables.level >= Level::BASELINE
                && let Some(holder) = self.tables.session(&entry.session).cloned()
            {
                self.start_lock_delay(index, &entry.key, &holder);
            }
        }
    }

    pub(crate) fn delete_key(&mut self, index: u64, key: &Key) {
        if let Some(entry) = self.tables.kv.remove(key, &mut self.changes) {
            self.release_lock(&entry);
            self.forget_expiry(&entry);
            self.remember_deletion(index, &entry);
            self.insert_tombstone(index, key);
            self.bump(Table::Kv, index);
        }
    }

    /// Deletes all keys under a prefix. A single tombstone for the prefix replaces one for each
    /// key.
    pub(crate) fn delete_keys(&mut self, index: u64, prefix: &Key) {
        let has_history = self.tables.history.limits.is_on();
        let is_noted =
            |entry: &&Arc<KvEntry>| has_history || !entry.session.is_empty() || expires(entry);
        let noted: Vec<Arc<KvEntry>> =
            self.tables.kv.prefix(prefix).filter(is_noted).cloned().collect();
        for entry in noted {
            self.release_lock(&entry);
            self.forget_expiry(&entry);
            self.remember_deletion(index, &entry);
        }
        if self.tables.kv.remove_prefix(prefix, &mut self.changes) > 0 {
            self.changes.note(|| Some(Effect::KeyTree(prefix.clone())));
            if !prefix.is_empty() || self.tables.level >= Level::BASELINE {
                self.insert_tombstone(index, prefix);
            }
            self.bump(Table::Kv, index);
        }
    }

    pub(crate) fn insert_tombstone(&mut self, index: u64, key: &Key) {
        match self.tables.tombstones.insert(key, index, &mut self.changes) {
            Some(earlier) => drop(self.graveyard.remove(&(earlier, key.clone()))),
            None => self.tables.tombstones_size += size::of_tombstone(key.len()),
        }
        self.graveyard.insert((index, key.clone()));
    }

    /// Sorts the tombstones by index after they were read from a snapshot.
    pub(crate) fn sort_tombstones(&mut self) {
        self.graveyard =
            self.tables.tombstones.pairs().map(|(key, index)| (*index, Key::new(key))).collect();
        self.tables.tombstones_size =
            self.graveyard.iter().map(|(_, key)| size::of_tombstone(key.len())).sum();
        if self.tables.reaped.is_empty() {
            self.tables.forget_reaped();
        }
    }

    /// Removes the tombstones up to an index.
    pub(crate) fn reap_tombstones(&mut self, up_to: u64) {
        let mut is_any = false;
        while self.graveyard.first().is_some_and(|(index, _)| *index <= up_to)
            && let Some((index, key)) = self.graveyard.pop_first()
        {
            self.tables.tombstones.remove(&key, &mut self.changes);
            self.tables.tombstones_size -= size::of_tombstone(key.len());
            self.tables.reaped.insert(&key, index);
            is_any = true;
        }
        if is_any && self.tables.reaped_index() < up_to {
            self.tables.indexes.insert(&crate::key::key([FORGOTTEN]), up_to, &mut self.changes);
        }
    }
}
