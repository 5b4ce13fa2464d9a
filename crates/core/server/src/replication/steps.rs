//! Conversion of replicated changes to commands.

use std::collections::BTreeMap;

use model::{Blob, Key, KvChange, KvVerb, Timestamp, TxnOp};
use state::{Command, Quota, QuotaExceeded, View};

use super::{Progress, ReplicatedKind, ReplicatedObject, SourceChanges, original};

/// Prefix of the keys that store the replication progress. They are local to their datacenter and
/// never replicated.
pub(super) const MARKS: &[u8] = b"_replication/";

/// Approximate size of a batch of keys, in bytes.
const TXN_BYTES: usize = 1024 * 1024;
/// Size of an encoded operation without its key and value, in bytes.
const OPERATION_BYTES: usize = 64;

/// Returns the key that stores the replication progress of a prefix.
fn mark_of(source: &str, prefix: &Key) -> Key {
    Key::new([MARKS, source.as_bytes(), b"/", prefix].concat())
}

/// Returns the stored progress of a replicated key prefix.
#[must_use]
pub fn progress_of(view: &View, source: &str, prefix: &Key) -> Progress {
    let mark = view.kv(&mark_of(source, prefix));
    mark.and_then(|mark| serde_json::from_slice(&mark.value.0).ok()).unwrap_or_default()
}

/// Returns whether the replication of a key prefix has started. Until then, the keys under it are
/// not copies.
#[must_use]
pub fn has_started(view: &View, source: &str, prefix: &Key) -> bool {
    view.kv(&mark_of(source, prefix)).is_some()
}

/// Returns whether the replication of any key prefix from a source has started.
#[must_use]
pub fn has_marks(view: &View, source: &str) -> bool {
    view.kv_under(&mark_of(source, &Key::default())).next().is_some()
}

/// Returns whether a view has ACL objects or config entries of a kind that are not built in.
#[must_use]
pub fn has_own(view: &View, of: &ReplicatedKind) -> bool {
    !matches!(of, ReplicatedKind::Keys(_))
        && original::under(view, of, &Key::default()).iter().any(|it| !it.is_built_in())
}

/// Returns the command that starts the replication of a key prefix, unless it has started.
#[must_use]
pub fn start(source: &str, prefix: &Key, time: Timestamp) -> Command {
    let mark = marked(&mark_of(source, prefix), Progress::default(), time);
    Command::KvChange(KvChange { verb: KvVerb::Cas, index: 0, ..mark })
}

fn marked(mark: &Key, progress: Progress, time: Timestamp) -> KvChange {
    let value = Blob::new(serde_json::to_vec(&progress).expect("numbers are JSON"));
    KvChange { key: mark.clone(), value, time, ..KvChange::default() }
}

/// Returns the names of the local objects that the changes would delete or replace.
#[must_use]
pub fn replaced(view: &View, of: &ReplicatedKind, source_changes: &SourceChanges) -> Vec<Key> {
    let differs = |row: &&ReplicatedObject| {
        row.counterpart(view).is_some_and(|own| !own.has_same_content(row))
    };
    let gone = gone(view, of, source_changes);
    source_changes.written.iter().filter(differs).chain(&gone).map(ReplicatedObject::key).collect()
}

/// Returns the local objects that the source no longer has.
fn gone(view: &View, of: &ReplicatedKind, source_changes: &SourceChanges) -> Vec<ReplicatedObject> {
    let own = source_changes.gone.iter().flat_map(|gone| {
        let rows = original::under(view, of, &gone.under).into_iter();
        rows.filter(|row| gone.includes(&row.key()))
    });
    own.collect()
}

/// Returns the next steps of the replication. Commands of a step can be proposed together, but the
/// steps must run in order.
#[must_use]
pub fn steps(
    view: &View,
    of: &ReplicatedKind,
    source: &str,
    source_changes: &SourceChanges,
    time: Timestamp,
) -> Vec<Vec<Command>> {
    let gone = gone(view, of, source_changes);
    let differs = |row: &&ReplicatedObject| {
        row.counterpart(view).is_none_or(|own| !own.has_same_content(row))
    };
    let written: Vec<&ReplicatedObject> = source_changes.written.iter().filter(differs).collect();
    if let ReplicatedKind::Keys(prefix) = of {
        return key_steps(&gone, &written, &mark_of(source, prefix), source_changes.progress, time);
    }
    let conflicting = written.iter().filter_map(|row| row.conflicting(view));
    let mut first: BTreeMap<Key, Option<Command>> =
        conflicting.map(|row| (row.key(), row.free_name())).collect();
    first.extend(gone.into_iter().map(|row| (row.key(), row.delete())));
    let first: Vec<Command> = first.into_values().flatten().collect();
    let then: Vec<Command> = written.iter().filter_map(|row| row.put()).collect();
    [first, then].into_iter().filter(|step| !step.is_empty()).collect()
}

/// Returns transactions for the changed keys. The last one also stores the progress, so both are
/// written atomically.
fn key_steps(
    gone: &[ReplicatedObject],
    written: &[&ReplicatedObject],
    mark: &Key,
    progress: Progress,
    time: Timestamp,
) -> Vec<Vec<Command>> {
    if gone.is_empty() && written.is_empty() {
        return Vec::new();
    }
    let deleted = gone.iter().map(|row| KvChange {
        verb: KvVerb::Delete,
        key: row.key(),
        ..KvChange::default()
    });
    let set = written.iter().filter_map(|row| match row {
        ReplicatedObject::Entry(entry) => {
            let key = entry.key.clone();
            let value = entry.value.clone();
            let flags = entry.flags;
            Some(KvChange { key, value, flags, time, ..KvChange::default() })
        }
        _ => None,
    });
    let mut steps = Vec::new();
    let mut step = Vec::new();
    let mut bytes = 0;
    for change in deleted.chain(set).chain([marked(mark, progress, time)]) {
        bytes += OPERATION_BYTES + change.key.len() + change.value.0.len();
        step.push(TxnOp::Kv(change));
        if bytes >= TXN_BYTES {
            steps.push(vec![Command::Txn(std::mem::take(&mut step))]);
            bytes = 0;
        }
    }
    if !step.is_empty() {
        steps.push(vec![Command::Txn(step)]);
    }
    steps
}

/// Returns the part of a command for which the state has space: of keys that do not fit, only the
/// deletions. ACL objects and config entries always pass, because each can take access away.
pub fn within_quota(
    view: &View,
    command: Command,
    quota: Quota,
) -> (Option<Command>, Result<(), QuotaExceeded>) {
    let Command::Txn(mut operations) = command else { return (Some(command), Ok(())) };
    let space = view.check_replicated(&operations, quota);
    if space.is_err() {
        operations.retain(|it| matches!(it, TxnOp::Kv(change) if change.verb == KvVerb::Delete));
    }
    ((!operations.is_empty()).then_some(Command::Txn(operations)), space)
}
