//! KV entries, tombstones and the indexes of tables.

use std::io;

use model::{Blob, HeldLock, Key, KvEntry};

use super::value::{Value, invalid};
use crate::key::key;
use crate::tables::{Draft, service_key};

pub(super) fn entry(draft: &mut Draft, record: &Value) -> io::Result<()> {
    let entry = KvEntry {
        lock_index: record.get("LockIndex").number(),
        key: Key::new(record.get("Key").bytes()),
        flags: record.get("Flags").number(),
        value: Blob::new(record.get("Value").bytes().to_vec()),
        session: record.get("Session").text().into(),
        create_index: record.get("CreateIndex").number(),
        modify_index: record.get("ModifyIndex").number(),
        // Consul does not store timestamps.
        ..KvEntry::default()
    };
    if draft.tables.kv.get(&entry.key).is_some() {
        return Err(invalid(format!(
            "the key {:?} exists twice, and one value would be lost",
            record.get("Key").text()
        )));
    }
    if !entry.session.is_empty() {
        // Consul does not store when the lock was acquired. The modify index is not earlier than
        // that.
        let session = entry.session.clone();
        let token = entry.modify_index;
        draft.hold(HeldLock { key: entry.key.clone(), session, token });
    }
    draft.insert_entry(entry);
    Ok(())
}

pub(super) fn tombstone(draft: &mut Draft, record: &Value) {
    let key = record.get("Key").bytes();
    let index = record.get("ModifyIndex").number();
    draft.tables.tombstones.insert(key, index, &mut draft.changes);
}

/// Converts an index. Consul calls the index of a service `service.NAME`. All other names are the
/// same. Since version 1.13, the index names of the local catalog can have a prefix.
pub(super) fn index(draft: &mut Draft, record: &Value) {
    let name = record.get("Key").text();
    let index = record.get("Value").number();
    let name = name.strip_prefix("peer.~:").unwrap_or(&name);
    let key = name.strip_prefix("service.").map_or_else(|| key([name]), service_key);
    let index = index.max(draft.tables.indexes.get(&key).copied().unwrap_or(0));
    draft.tables.indexes.insert(&key, index, &mut draft.changes);
}
