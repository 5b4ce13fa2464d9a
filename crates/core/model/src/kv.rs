//! Key-value entries and their changes.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

use crate::field::is_default;
use crate::{Blob, Key, SessionId, Timestamp};

/// Key with its value. As in Consul, JSON omits the times, unless a request asks for `?times`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct KvEntry {
    /// Number of times that the lock was acquired.
    pub lock_index: u64,
    /// Full name of the key.
    pub key: Key,
    /// 64-bit value for use by clients.
    pub flags: u64,
    /// Stored data. In JSON, it is encoded in base64, or `null` if it is empty.
    pub value: Blob,
    /// Session that holds the lock; omitted if there is none.
    pub session: SessionId,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
    /// Creation time by the leader's clock: RFC 3339 in JSON, and stored in milliseconds, with 0
    /// for unknown.
    pub create_time: Timestamp,
    /// Time of the last write, on the same clock.
    pub modify_time: Timestamp,
    /// Time at which the key is deleted, on the same clock; unset if it does not expire.
    pub expire_time: Timestamp,
}

impl Serialize for KvEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_json = serializer.is_human_readable();
        let times = [
            ("CreateTime", self.create_time),
            ("ModifyTime", self.modify_time),
            ("ExpireTime", self.expire_time),
        ];
        let times = times.into_iter().filter(|(_, time)| !is_json && !is_never(time));
        let length = 6 + usize::from(!no_session(&self.session)) + times.clone().count();
        let mut row = serializer.serialize_struct("KvEntry", length)?;
        row.serialize_field("LockIndex", &self.lock_index)?;
        row.serialize_field("Key", &self.key)?;
        row.serialize_field("Flags", &self.flags)?;
        row.serialize_field("Value", &self.value)?;
        if !no_session(&self.session) {
            row.serialize_field("Session", &self.session)?;
        }
        row.serialize_field("CreateIndex", &self.create_index)?;
        row.serialize_field("ModifyIndex", &self.modify_index)?;
        for (name, time) in times {
            row.serialize_field(name, &time)?;
        }
        row.end()
    }
}

/// Key-value entry with its times, in the format of `/v1/kv/:key?times`. Unknown times are omitted.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TimedKvEntry<'a> {
    #[serde(flatten)]
    entry: &'a KvEntry,
    #[serde(skip_serializing_if = "is_never")]
    create_time: Timestamp,
    #[serde(skip_serializing_if = "is_never")]
    modify_time: Timestamp,
    #[serde(skip_serializing_if = "is_never")]
    expire_time: Timestamp,
}

impl<'a> From<&'a KvEntry> for TimedKvEntry<'a> {
    fn from(entry: &'a KvEntry) -> Self {
        let KvEntry { create_time, modify_time, expire_time, .. } = *entry;
        Self { entry, create_time, modify_time, expire_time }
    }
}

fn is_never(time: &Timestamp) -> bool {
    *time == Timestamp::default()
}

fn no_session(session: &SessionId) -> bool {
    session.is_empty()
}

/// Change of one key, or of all keys with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KvChange {
    /// Operation.
    pub verb: KvVerb,
    /// Key or prefix.
    pub key: Key,
    /// New value.
    #[serde(default)]
    pub value: Blob,
    /// New flags.
    #[serde(default)]
    pub flags: u64,
    /// For compare-and-set operations, the expected `ModifyIndex` of the entry; 0 means that it
    /// must not exist (set only).
    ///
    /// For [`KvVerb::Lock`], set by the leader: lock delays that started at this index or earlier
    /// have expired.
    #[serde(default)]
    pub index: u64,
    /// For [`KvVerb::Lock`] and [`KvVerb::Unlock`]: the session that acquires or releases the lock.
    #[serde(default, skip_serializing_if = "no_session")]
    pub session: SessionId,
    /// For [`KvVerb::Set`] and [`KvVerb::Cas`]: time to live of the entry in nanoseconds; 0
    /// disables expiration.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub ttl: u64,
    /// Time of the change in whole milliseconds, set by the leader.
    #[serde(default, skip_serializing_if = "is_never")]
    pub time: Timestamp,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Operation on keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum KvVerb {
    /// Write.
    #[default]
    Set,
    /// Write if `ModifyIndex` matches.
    Cas,
    /// Delete one key.
    Delete,
    /// Delete if `ModifyIndex` matches. Also succeeds if the key does not exist.
    DeleteCas,
    /// Delete all keys with the prefix.
    DeleteTree,
    /// Write and acquire the lock, unless another session holds it.
    Lock,
    /// Write and release the lock if the session holds it.
    Unlock,
}

/// Changes of the keys with a prefix since an index.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KvSince {
    /// Entries written since, in key order; the entries of a page are in the order of their
    /// positions.
    pub entries: Vec<Arc<KvEntry>>,
    /// Keys deleted since, with the index. After a recursive delete, one key represents all keys
    /// with that prefix.
    pub deleted: Vec<(Key, u64)>,
    /// True if the list is complete. It is incomplete if tombstones may have been removed, if a
    /// recursive delete included the prefix, or if the caller's permissions have changed.
    pub is_complete: bool,
    /// Index up to which changes are included.
    pub index: u64,
    /// Start of the last restore; zero if there was none. Servers that were emptied before it use
    /// the indexes after the snapshot a second time.
    #[serde(default, skip_serializing_if = "is_never")]
    pub restored_at: Timestamp,
    /// Start of the next page; `None` if the result is not a page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<KvPosition>,
}

/// Position among entries that are sorted by their last change, and then by key. A write moves its
/// entry to the end, so a reader of pages misses none.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub struct KvPosition {
    /// Index of the change.
    pub index: u64,
    /// Key.
    pub key: Key,
}

impl KvPosition {
    /// Returns the position of an entry.
    #[must_use]
    pub fn of(entry: &KvEntry) -> Self {
        Self { index: entry.modify_index, key: entry.key.clone() }
    }

    /// Returns the first position after all changes up to an index.
    #[must_use]
    pub fn after(index: u64) -> Self {
        Self { index: index.saturating_add(1), key: Key::default() }
    }
}

/// Atomic copy of a key and the keys in its folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KvCopy {
    /// Key or folder to copy.
    pub from: Key,
    /// New name of the key or folder.
    pub to: Key,
    /// Delete the original keys, which moves them.
    pub is_move: bool,
    /// Time of the change in whole milliseconds, set by the leader.
    #[serde(skip_serializing_if = "is_never")]
    pub time: Timestamp,
    /// Replace keys that have other values, instead of failing.
    #[serde(skip_serializing_if = "is_default")]
    pub overwrites: bool,
    /// Match whole path segments; set by the leader. In older log entries, which lack it, `from`
    /// and `to` are plain prefixes, and existing keys are replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub is_by_segment: bool,
}

/// Move of a tree of keys into itself.
#[derive(Debug, thiserror::Error)]
#[error("cannot move \"{from}\" to \"{to}\", which is a part of it")]
pub struct MoveIntoItself {
    from: Key,
    to: Key,
}

impl KvCopy {
    /// Returns the copy with the meaning that each request has.
    #[must_use]
    pub fn by_segment(&self) -> Self {
        Self { is_by_segment: true, ..self.clone() }
    }

    /// Returns the prefix of the keys in the source folder, and its replacement: for a copy from
    /// `app` to `shop`, `app/` and `shop/`.
    #[must_use]
    pub fn prefixes(&self) -> (Key, Key) {
        let prefix = |name: &Key| {
            if self.names_a_key(name) {
                Key::new([name.as_bytes(), b"/"].concat())
            } else {
                name.clone()
            }
        };
        (prefix(&self.from), prefix(&self.to))
    }

    /// Returns whether `from` or `to` also names a key outside its folder, as `app` does and `app/`
    /// does not.
    #[must_use]
    pub fn names_a_key(&self, name: &Key) -> bool {
        self.is_by_segment && !name.is_empty() && !name.ends_with(b"/")
    }

    /// Checks the conditions that do not depend on the stored keys.
    ///
    /// # Errors
    /// Returns an error if a tree would be moved into itself.
    pub fn validate(&self) -> Result<(), MoveIntoItself> {
        let (Self { from, to, is_move, .. }, (from_prefix, to_prefix)) = (self, self.prefixes());
        if *is_move && to_prefix.starts_with(&from_prefix) {
            return Err(MoveIntoItself { from: from.clone(), to: to.clone() });
        }
        Ok(())
    }
}
