//! Replication on the leader: of the primary datacenter's global data, and of keys from other
//! datacenters if configured.
//!
//! Each kind of data has its own task, which waits for changes at the source, writes them, and
//! repeats. The server crate decides what to request and write.

use std::collections::BTreeSet;
use std::time::Duration;

use backend::tokens::now;
use futures::StreamExt as _;
use model::{DataId, Key};
use rpc::limits;
use server::operation;
use server::replication::{self, Changes, DeletionCursor, Progress, ReplicatedKind, SourceChanges};
use server::request::{Consistency, ErrorKind, ReadOptions, RequestError};
use state::{Command, Outcome};
use tokio::time::{Instant, sleep};

use super::context::LeaderContext;
use crate::replication::GLOBAL_DATA;

/// Ratio of the pause after a refused first start to the duration of its comparison, which reads
/// all keys of the source.
const COMPARISON_PAUSE: u32 = 10;

/// State of a replication task.
struct ReplicationState {
    progress: Progress,
    /// First missing key of the write after the progress; empty if none of them has arrived.
    next: Key,
    deletions: DeletionCursor,
    /// Stored progress.
    mark: Progress,
    /// Index of the last restore in this datacenter.
    restored: u64,
    /// Last seen index, used to wait for a later one.
    seen: u64,
    started: Instant,
}

impl ReplicationState {
    fn new(context: &LeaderContext, copy: &(ReplicatedKind, String)) -> Self {
        let restored = context.raft.reader().load().restore_index();
        let mark = mark(context, copy);
        // A restore can mix the progress of a replication with older data.
        let progress = if restored == 0 { mark } else { Progress::default() };
        Self {
            progress,
            next: Key::default(),
            deletions: DeletionCursor::default(),
            mark,
            restored,
            seen: 0,
            started: Instant::now(),
        }
    }

    /// Returns whether to start again: the stored progress changed, a snapshot was restored, or a
    /// full comparison is due.
    fn is_over(&self, context: &LeaderContext, copy: &(ReplicatedKind, String)) -> bool {
        self.is_replaced(context, copy)
            || !matches!(copy.0, ReplicatedKind::Keys(_))
                && self.started.elapsed() >= limits::COPY_COMPARE_INTERVAL
    }

    /// Returns whether the copy is no longer the one that the progress describes.
    fn is_replaced(&self, context: &LeaderContext, copy: &(ReplicatedKind, String)) -> bool {
        mark(context, copy) != self.mark
            || context.raft.reader().load().restore_index() != self.restored
    }
}

/// Runs all replication tasks. The caller must cancel this future when the server loses its
/// leadership.
pub(super) async fn copy_all(context: &LeaderContext) {
    let copies = context.local.replicator();
    let _guard = copies.begin();
    if copies.all.is_empty() {
        return std::future::pending().await;
    }
    // Wait for the writes of earlier leaders, so that their work is not repeated.
    while context.raft.ready_to_read(Consistency::Consistent).await.is_err() {
        sleep(limits::COPY_RETRY).await;
    }
    futures::future::join_all(copies.all.iter().map(|copy| run_replication(context, copy))).await;
}

async fn run_replication(context: &LeaderContext, copy: &(ReplicatedKind, String)) {
    let mut state = ReplicationState::new(context, copy);
    let mut logged = None;
    let mut started_after = None;
    loop {
        let began = Instant::now();
        let started = Box::pin(async {
            start_global_data(context, &copy.1).await?;
            start_keys(context, copy, &mut started_after).await
        })
        .await;
        let pause =
            if started.is_ok() { Duration::ZERO } else { began.elapsed() * COMPARISON_PAUSE };
        if state.is_over(context, copy) {
            state = ReplicationState::new(context, copy);
        }
        let advanced = match started {
            Ok(()) => advance(context, copy, &mut state).await,
            Err(error) => Err(error),
        };
        match advanced {
            Ok(()) => logged = None,
            Err(error) => {
                context.local.replicator().failed(copy, &error.message);
                if logged.as_ref() != Some(&error.kind) {
                    let name = copy.0.name();
                    let source = &copy.1;
                    tracing::warn!(
                        target: "agent::replication", name, source, %error,
                        "replication from another datacenter failed, will retry"
                    );
                }
                logged = Some(error.kind);
                // The source may have a lower index when it returns, so the next request must not
                // wait for changes.
                state.seen = 0;
                sleep(pause.clamp(limits::COPY_RETRY, limits::COPY_WAIT * 6)).await;
            }
        }
    }
}

/// Fails if the first replication from a primary datacenter would destroy the only copy of an ACL
/// object or config entry.
///
/// The recorded identity of the source shows that it has started. The replication of keys records
/// the identity too, so beside it, a mark like that of a prefix decides.
async fn start_global_data(context: &LeaderContext, source: &str) -> Result<(), RequestError> {
    let replicator = context.local.replicator();
    let prefix = Key::from(GLOBAL_DATA);
    let (is_known, has_keys) = {
        let view = context.raft.reader().load();
        if !replicator.is_primary(source) || replication::has_started(&view, source, &prefix) {
            return Ok(());
        }
        (view.data_id(source) != DataId::default(), replication::has_marks(&view, source))
    };
    let own =
        if is_known && !has_keys { BTreeSet::new() } else { own_objects(context, source).await? };
    if let Some(example) = own.first() {
        replicator.paused.lock().insert(prefix);
        let text = format!(
            "replication has not started, because {} local ACL objects and config entries are \
             missing or different in {source}, such as {example}: remove primary_datacenter to keep \
             them, or discard them with `consul operator replication -accept-source={source}`",
            own.len()
        );
        return Err(RequestError::new(ErrorKind::BadRequest, text));
    }
    replicator.paused.lock().remove(&prefix);
    let copies_keys =
        |(of, from): &(_, String)| matches!(of, ReplicatedKind::Keys(_)) && from == source;
    if has_keys || replicator.all.iter().any(copies_keys) {
        context.local.start_keys(source, &prefix).await.map_err(crate::proposal_error)?;
    }
    Ok(())
}

/// Returns the names of the ACL objects and config entries that a full synchronization would delete
/// or replace; none if they are an older copy, such as one that Consul has made.
async fn own_objects(
    context: &LeaderContext,
    source: &str,
) -> Result<BTreeSet<String>, RequestError> {
    let mut own = BTreeSet::new();
    for copy in context.local.replicator().all.iter().filter(|(_, from)| from == source) {
        let mut position = Default::default();
        while replication::has_own(&context.raft.reader().load(), &copy.0) {
            let (_, mut changes) = fetch(context, copy, position, 0).await?;
            let view = context.raft.reader().load();
            if changes.written.iter().any(|it| it.has_copy_in(&view)) {
                return Ok(BTreeSet::new());
            }
            // The ACL objects that both still have are built in.
            changes.written.retain(|_| copy.0 == ReplicatedKind::ConfigEntries);
            let found = replication::replaced(&view, &copy.0, &changes);
            own.extend(found.iter().map(|key| format!("{} {key}", copy.0.name())));
            if changes.is_all {
                break;
            }
            position = (changes.progress, changes.next, changes.deletions);
        }
    }
    Ok(own)
}

/// Starts the replication of a key prefix, unless that would destroy the only copy of a value.
///
/// `started_after` is the index of the last restore at which it was known to have started. If its
/// progress key is gone since then, somebody has deleted it to request a full synchronization.
async fn start_keys(
    context: &LeaderContext,
    copy: &(ReplicatedKind, String),
    started_after: &mut Option<u64>,
) -> Result<(), RequestError> {
    let (ReplicatedKind::Keys(prefix), source) = copy else { return Ok(()) };
    let (restored, has_started) = {
        let view = context.raft.reader().load();
        (view.restore_index(), replication::has_started(&view, source, prefix))
    };
    if has_started {
        context.local.replicator().paused.lock().remove(prefix);
    } else {
        let count = if *started_after == Some(restored) {
            0
        } else {
            count_own_keys(context, copy, prefix).await?
        };
        if count > 0 {
            context.local.replicator().paused.lock().insert(prefix.clone());
            let text = format!(
                "replication has not started, because {count} local keys under \"{prefix}\" are \
                 missing or different in {source}: move them, write them to {source}, or discard \
                 them with `consul operator replication -accept-source={source}`"
            );
            return Err(RequestError::new(ErrorKind::BadRequest, text));
        }
        context.local.start_keys(source, prefix).await.map_err(crate::proposal_error)?;
    }
    *started_after = Some(restored);
    Ok(())
}

/// Returns the number of local keys that a full synchronization would delete or replace.
async fn count_own_keys(
    context: &LeaderContext,
    copy: &(ReplicatedKind, String),
    prefix: &Key,
) -> Result<usize, RequestError> {
    let mut own = BTreeSet::new();
    let mut position = Default::default();
    loop {
        // Also without local keys, it asks once: they can appear while the source is unreachable.
        let (_, changes) = fetch(context, copy, position, 0).await?;
        let view = context.raft.reader().load();
        own.extend(replication::replaced(&view, &copy.0, &changes));
        if changes.is_all || view.kv_under(prefix).next().is_none() {
            return Ok(own.len());
        }
        position = (changes.progress, changes.next, changes.deletions);
    }
}

/// Returns the replication progress of an earlier leader. Only the replication of keys stores it.
fn mark(context: &LeaderContext, (of, source): &(ReplicatedKind, String)) -> Progress {
    match of {
        ReplicatedKind::Keys(prefix) => {
            replication::progress_of(&context.raft.reader().load(), source, prefix)
        }
        _ => Progress::default(),
    }
}

/// Fetches the next changes and writes them.
async fn advance(
    context: &LeaderContext,
    copy: &(ReplicatedKind, String),
    state: &mut ReplicationState,
) -> Result<(), RequestError> {
    let (seen, source_changes) = fetch(
        context,
        copy,
        (state.progress, state.next.clone(), state.deletions.clone()),
        state.seen,
    )
    .await?;
    // The request may have waited. Its changes would store new progress for keys that are gone.
    if state.is_replaced(context, copy) {
        return Ok(());
    }
    context
        .local
        .check_source(&copy.1, source_changes.progress.data)
        .await
        .map_err(crate::proposal_error)?;
    let steps = {
        let view = context.raft.reader().load();
        replication::steps(&view, &copy.0, &copy.1, &source_changes, now().whole_milliseconds())
    };
    let is_changed = !steps.is_empty();
    for step in steps {
        let writes = step.into_iter().map(|command| write(context, command));
        let mut written = futures::stream::iter(writes).buffer_unordered(limits::COPY_WRITES_MAX);
        while let Some(done) = written.next().await {
            if done.is_err() && !source_changes.is_all && matches!(copy.0, ReplicatedKind::Keys(_))
            {
                let rest = Progress { written: seen, ..source_changes.progress };
                Box::pin(delete_ahead(context, copy, state, rest)).await?;
            }
            done?;
        }
    }
    (state.progress, state.next) = (source_changes.progress, source_changes.next);
    state.deletions = source_changes.deletions;
    if is_changed && matches!(copy.0, ReplicatedKind::Keys(_)) {
        // Reading it from the state would hide a deletion since the write.
        state.mark = source_changes.progress;
    }
    if source_changes.is_all {
        // Deletions that took several responses are only complete up to the first one.
        state.seen = seen.min(state.progress.deleted);
        context.local.replicator().succeeded(copy, source_changes.progress.written);
        if is_changed {
            // Wait briefly, so that several changes are combined.
            sleep(limits::COPY_DELAY).await;
        }
    } else {
        state.seen = 0;
    }
    Ok(())
}

/// Applies the deletions of keys, which otherwise only arrive after all writes. They may make space
/// for those. The stored progress stays.
async fn delete_ahead(
    context: &LeaderContext,
    copy: &(ReplicatedKind, String),
    state: &ReplicationState,
    after: Progress,
) -> Result<(), RequestError> {
    let mut cursor = DeletionCursor::default();
    loop {
        let (_, mut changes) = fetch(context, copy, (after, Key::default(), cursor), 0).await?;
        if changes.progress.data != after.data || state.is_replaced(context, copy) {
            return Ok(());
        }
        cursor = std::mem::take(&mut changes.deletions);
        let is_last = cursor.key.is_empty() || changes.gone.is_empty();
        let deletions = SourceChanges { written: Vec::new(), progress: state.mark, ..changes };
        let steps = replication::steps(
            &context.raft.reader().load(),
            &copy.0,
            &copy.1,
            &deletions,
            now().whole_milliseconds(),
        );
        for command in steps.into_iter().flatten() {
            write(context, command).await?;
        }
        if is_last {
            return Ok(());
        }
    }
}

async fn fetch(
    context: &LeaderContext,
    (of, source): &(ReplicatedKind, String),
    (after, from, deletions): (Progress, Key, DeletionCursor),
    min_index: u64,
) -> Result<(u64, SourceChanges), RequestError> {
    let asked = Changes {
        of: of.clone(),
        after,
        bytes_max: limits::COPY_BYTES,
        from: Some(from),
        deletions: Some(deletions),
    };
    let wait_ms = u64::try_from(limits::COPY_WAIT.as_millis()).unwrap_or(u64::MAX);
    let options = ReadOptions { min_index, wait_ms, ..ReadOptions::default() };
    let read = operation::source_changes(asked).with(options);
    let (meta, changes) = context.local.send(source, context.tokens.replication(), read).await?;
    Ok((meta.index, changes))
}

/// Writes a command. Keys that exceed the quota are left out, and requested again after the error.
async fn write(context: &LeaderContext, command: Command) -> Result<(), RequestError> {
    let (command, space) =
        replication::within_quota(&context.raft.reader().load(), command, context.local.quota());
    if let Some(command) = command {
        propose(context, command).await?;
    }
    space.map_err(|error| RequestError::failed(error.to_string()))
}

async fn propose(context: &LeaderContext, command: Command) -> Result<(), RequestError> {
    match context.raft.propose(command.encode().into()).await.map_err(crate::proposal_error)? {
        Outcome::Error(text) | Outcome::Denied(text) => Err(RequestError::failed(text)),
        Outcome::Txn(response) if !response.errors.is_empty() => {
            Err(RequestError::failed(response.errors[0].what.clone()))
        }
        _ => Ok(()),
    }
}
