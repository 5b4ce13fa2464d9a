//! Replication from other datacenters: ACLs, config entries and intentions from the primary one,
//! and keys as configured. This module does no I/O.
//!
//! The source returns the changes since an index, starting with the oldest, up to a size limit. The
//! next request continues where the previous response ended, so an interrupted replication resumes
//! at the same position. The replica only creates commands for differences, so comparing equal data
//! writes nothing.

mod original;
mod ownership;
mod steps;

use ::acl::{Level, Resource};
use model::Key;
use state::{Source, Table, View};

pub use ownership::{Primary, belongs_to_primary};
use steps::MARKS;
pub use steps::{
    has_marks, has_own, has_started, progress_of, replaced, start, steps, within_quota,
};

use crate::acl::{self, Caller};
use crate::limits::{DELETED_NAME_BYTES, KEY_PAGE_BYTES};
use crate::request::RequestError;
pub use crate::request::replication::{
    Changes, DeletedNames, DeletionCursor, Progress, ReplicatedKind, ReplicatedObject,
    SourceChanges,
};

impl ReplicatedKind {
    /// Returns the name for logs and metrics.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Policies => "acl-policies".to_owned(),
            Self::Roles => "acl-roles".to_owned(),
            Self::Tokens => "acl-tokens".to_owned(),
            Self::ConfigEntries => "config-entries".to_owned(),
            Self::Keys(prefix) => format!("kv/{}", String::from_utf8_lossy(prefix)),
        }
    }

    /// Returns whether this kind of data belongs to the ACL system.
    #[must_use]
    pub fn is_of_acls(&self) -> bool {
        matches!(self, Self::Policies | Self::Roles | Self::Tokens)
    }

    /// Returns the source whose changes wake the replication.
    pub(crate) fn source(&self) -> Source<'_> {
        match self {
            Self::Policies => Source::Tables(&[Table::AclPolicies]),
            Self::Roles => Source::Tables(&[Table::AclRoles]),
            Self::Tokens => Source::Tables(&[Table::AclTokens]),
            Self::ConfigEntries => Source::Tables(&[Table::ConfigEntries]),
            Self::Keys(prefix) => Source::Prefix(prefix),
        }
    }

    /// Returns the objects written after an index.
    fn written(&self, view: &View, after: u64) -> Vec<ReplicatedObject> {
        let is_new = |row: &ReplicatedObject| row.modify_index() > after;
        match self {
            Self::Keys(prefix) => {
                let entries = view.kv_since(prefix, after).entries;
                entries
                    .into_iter()
                    .filter(|entry| !entry.key.starts_with(MARKS))
                    .map(ReplicatedObject::Entry)
                    .collect()
            }
            _ => original::under(view, self, &Key::default()).into_iter().filter(is_new).collect(),
        }
    }

    /// Returns the objects deleted after an index, as the names of those that remain. The caller
    /// must be able to read all of them. With `from`, it returns a page that begins with this key,
    /// and the first key of the next one, if there is any.
    fn gone(
        &self,
        view: &View,
        caller: &Caller,
        after: u64,
        from: Option<&Key>,
    ) -> Result<(Vec<DeletedNames>, Option<Key>), RequestError> {
        let first = from.cloned().unwrap_or_default();
        let mut pages = Vec::new();
        let mut bytes = 0;
        let mut is_full = |key: &Key| {
            let is_full = from.is_some() && bytes >= KEY_PAGE_BYTES;
            bytes += DELETED_NAME_BYTES + key.len();
            is_full
        };
        let prefixes = self.deleted_prefixes(view, after).into_iter();
        for under in prefixes.filter(|under| *under >= first || first.starts_with(under)) {
            if is_full(&under) {
                return Ok((pages, Some(under)));
            }
            let rows = original::under(view, self, &under);
            let is_hidden_key =
                matches!(self, Self::Keys(_)) && !caller.allows(Resource::Key, &under, Level::Read);
            if is_hidden_key || !rows.iter().all(|row| row.is_seen_by(caller)) {
                return Err(acl::denied());
            }
            let from = if first > under { first.clone() } else { Key::default() };
            let mut page = DeletedNames { under, from, ..DeletedNames::default() };
            for key in rows.iter().map(ReplicatedObject::key).filter(|key| *key >= first) {
                if is_full(&key) {
                    page.until = key.clone();
                    pages.push(page);
                    return Ok((pages, Some(key)));
                }
                page.left.insert(key);
            }
            pages.push(page);
        }
        Ok((pages, None))
    }

    /// Returns the prefixes under which objects were deleted after an index, in order.
    fn deleted_prefixes(&self, view: &View, after: u64) -> Vec<Key> {
        match self {
            Self::Keys(prefix) => match view.kv_since(prefix, after) {
                since if since.is_complete && after > 0 => {
                    // A prefix covers the longer ones, so that each remaining key is listed once.
                    let mut deleted = Vec::from_iter(since.deleted.into_iter().map(|(key, _)| key));
                    deleted.sort_unstable();
                    deleted.dedup_by(|key, prefix| key.starts_with(prefix));
                    deleted
                }
                _ => vec![prefix.clone()],
            },
            _ if after > 0 && view.index_of(self.source()) <= after => Vec::new(),
            _ => vec![Key::default()],
        }
    }
}

/// Returns the changes since the given progress.
///
/// # Errors
/// Returns an error if the caller cannot read all objects. Otherwise, the replica would delete
/// those that are missing.
pub(crate) fn answer(
    view: &View,
    caller: &Caller,
    asked: &Changes,
    datacenter: &str,
) -> Result<SourceChanges, RequestError> {
    let index = view.index();
    let start = Progress {
        written: 0,
        deleted: 0,
        data: view.data_id(datacenter),
        restored: view.restore_id().max(view.restore_index()),
    };
    let is_same_history = (asked.after.data, asked.after.restored) == (start.data, start.restored)
        && asked.after.written.max(asked.after.deleted) <= index;
    let after = if is_same_history { asked.after } else { start };
    let mut written = asked.of.written(view, after.written);
    if !written.iter().all(|row| row.is_seen_by(caller)) {
        return Err(acl::denied());
    }
    written.sort_by_key(ReplicatedObject::modify_index);
    let from = asked.from.as_ref().filter(|_| matches!(asked.of, ReplicatedKind::Keys(_)));
    if let Some(from) = from.filter(|_| is_same_history) {
        written.retain(|row| row.modify_index() - 1 > after.written || row.key() >= *from);
    }
    let fitting = fitting(&written, asked.bytes_max, from.is_some());
    let is_all = fitting == written.len();
    let next = written
        .get(fitting)
        .filter(|next| next.modify_index() == written[fitting - 1].modify_index())
        .map(ReplicatedObject::key);
    written.truncate(fitting);
    // The list of remaining keys can be large, so it is only sent with the last part. For other
    // kinds it is always sent, because a new object may reuse the name of a deleted one.
    let is_of_keys = matches!(asked.of, ReplicatedKind::Keys(_));
    let cursor = asked.deletions.as_ref().filter(|_| is_of_keys);
    let mut cursor = cursor.map(|it| if is_same_history { it.clone() } else { Default::default() });
    let (gone, rest) = if is_all || !is_of_keys {
        asked.of.gone(view, caller, after.deleted, cursor.as_ref().map(|it| &it.key))?
    } else {
        Default::default()
    };
    let started = cursor.as_ref().map(|it| it.index).filter(|it| (1..=index).contains(it));
    let started = started.unwrap_or(index);
    let progress = match written.last() {
        Some(last) if next.is_some() => Progress { written: last.modify_index() - 1, ..after },
        Some(last) if !is_all => Progress { written: last.modify_index(), ..after },
        _ => {
            cursor = rest.map(|key| DeletionCursor { index: started, key });
            let deleted = if cursor.is_some() { after.deleted } else { started };
            Progress { written: index, deleted, ..after }
        }
    };
    let is_all = is_all && cursor.is_none();
    let next = next.unwrap_or_default();
    let deletions = cursor.unwrap_or_default();
    Ok(SourceChanges { written, gone, progress, is_all, next, deletions })
}

/// Returns the number of rows that fit into a message. Rows with the same index stay together,
/// because progress is an index, unless they exceed a page and the replica can continue among them.
fn fitting(rows: &[ReplicatedObject], bytes_max: usize, may_divide: bool) -> usize {
    let mut bytes = 0;
    let is_last = |number: &usize| {
        bytes += rows[*number].weight();
        let next = rows.get(number + 1).map(ReplicatedObject::modify_index);
        bytes >= bytes_max && next != Some(rows[*number].modify_index())
            || may_divide && bytes >= bytes_max.max(KEY_PAGE_BYTES)
    };
    (0..rows.len()).find(is_last).map_or(rows.len(), |last| last + 1)
}
