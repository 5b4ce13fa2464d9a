//! State machine: applies committed entries to the state store, publishes the new state once per
//! batch, and then responds to the waiting callers.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use state::{Level, Outcome, Retired, Store};
use telemetry::Timer;

use super::log_store::{CommandReader, LogStore};
use super::snapshot::{SnapshotData, SnapshotStore};
use super::staging::Staging;
use super::status_poll_state::PeerStatusPoll;
use super::types::{Applied, Command, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use super::{blocking, metrics};

/// Snapshot type of openraft.
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// Number of entries in the last applied batch.
pub static LAST_BATCH: AtomicU64 = AtomicU64::new(0);

static APPLIED: Timer = Timer::new("raft.fsm.apply");

/// Maximum number of entries before the state is published. During a long catch-up, progress is
/// visible and responses do not wait for its end.
const BATCH_ENTRIES: usize = 4096;

/// Delay before a snapshot that did not fit on the disk is written again.
const FULL_DISK_RETRY_DELAY: Duration = Duration::from_secs(10);

/// State store with the metadata that Raft needs.
pub struct StateMachine {
    /// `None` only while another thread restores a snapshot.
    store: Option<Store>,
    applied: Option<LogId>,
    membership: StoredMembership,
    log: LogStore,
    snapshots: SnapshotStore,
    pub(crate) staging: Arc<Staging>,
    status_poll: Arc<PeerStatusPoll>,
    /// Time of the slow commands since the last snapshot, in milliseconds.
    pub(crate) replay_ms: Arc<AtomicU64>,
}

impl StateMachine {
    /// Creates a state machine for an empty store.
    pub(crate) fn new(
        store: Store,
        log: LogStore,
        snapshots: SnapshotStore,
        status_poll: Arc<PeerStatusPoll>,
    ) -> Self {
        // Simulated disks have no files without a name.
        let dir = snapshots.dir().filter(|_| !fault_injection::is_simulated());
        Self {
            staging: Staging::new(dir.map(Path::to_owned)),
            store: Some(store),
            applied: None,
            membership: StoredMembership::default(),
            log,
            snapshots,
            status_poll,
            replay_ms: Arc::default(),
        }
    }

    /// Applies a command. Long-running commands are applied on another thread, so that heartbeats
    /// and other requests are not delayed.
    async fn apply_command(&mut self, index: u64, bytes: Bytes) -> io::Result<Outcome> {
        self.status_poll.level().admit(Level::of(&bytes)).map_err(io::Error::other)?;
        let takes_long = state::Command::takes_long(&bytes);
        if !takes_long && !state::Command::is_restore(&bytes) {
            let outcome = self.store()?.apply(index, &bytes);
            if state::Command::is_checkpoint(&bytes) && self.membership.nodes().count() > 1 {
                let state = self.store()?.snapshot();
                self.status_poll.checkpoint(state);
            }
            return Ok(outcome);
        }
        self.store()?;
        let Some(mut store) = self.store.take() else {
            return Err(io::Error::other("the state is in use"));
        };
        let staging = Arc::clone(&self.staging);
        self.note_replacement(takes_long && state::Command::is_restore(&bytes));
        let apply = move || {
            if takes_long {
                // The new state cannot reuse the memory that the allocator keeps for other threads.
                platform::release_freed_memory();
            }
            let outcome = store.apply(index, &bytes);
            store.store_chunks(|bytes| staging.put(bytes));
            (store, outcome)
        };
        let (store, outcome) = match self.staging.thread().filter(|_| takes_long) {
            Some(thread) => thread.run(apply).await?,
            None => blocking::run_blocking(apply).await?,
        };
        self.note_replacement(false);
        self.staging.check()?;
        self.store = Some(store);
        Ok(outcome)
    }

    fn note_replacement(&self, is_running: bool) {
        self.status_poll.is_replacing_state.store(is_running, Ordering::Relaxed);
    }

    fn store(&mut self) -> io::Result<&mut Store> {
        self.store.as_mut().ok_or_else(|| {
            io::Error::other("the state is unavailable because restoring a snapshot failed")
        })
    }
}

/// Frees an old version of the state, and returns its memory to the system. This can take a second.
fn free(retired: Retired) {
    drop(retired);
    platform::release_freed_memory();
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut responses = Vec::new();
        let mut commands = CommandReader::new(self.log.clone());
        let mut more = true;
        while more {
            let mut count = 0;
            let mut has_restored = false;
            more = false;
            while let Some(item) = entries.next().await {
                let (entry, responder) = item?;
                let index = entry.log_id.index;
                let outcome = match entry.payload {
                    EntryPayload::Normal(Command(mut bytes)) => {
                        // The log's `entries_stream` leaves the commands out; a replay has them.
                        if bytes.is_empty() {
                            bytes = commands.read(entry.log_id, entries.size_hint().1).await?;
                        }
                        let started = Instant::now();
                        let noun = state::Command::noun(&bytes);
                        has_restored = state::Command::is_restore(&bytes)
                            && state::Command::takes_long(&bytes);
                        let outcome = self.apply_command(index, bytes).await?;
                        let took = started.elapsed();
                        APPLIED.took(took);
                        self.replay_ms.fetch_add(took.as_millis() as u64, Ordering::Relaxed);
                        metrics::applied(index, took);
                        telemetry::measure(&["fsm.", noun].concat(), &[], took);
                        Some(outcome)
                    }
                    EntryPayload::Blank => {
                        self.store()?.advance(index);
                        None
                    }
                    EntryPayload::Membership(membership) => {
                        self.store()?.advance(index);
                        self.membership = StoredMembership::new(Some(entry.log_id), membership);
                        None
                    }
                };
                self.applied = Some(entry.log_id);
                if let Some(responder) = responder {
                    responses.push((responder, Applied(outcome)));
                }
                count += 1;
                if count == BATCH_ENTRIES || has_restored {
                    more = true;
                    break;
                }
            }
            LAST_BATCH.store(count as u64, Ordering::Relaxed);
            let retired = self.store()?.publish();
            if has_restored {
                // The next restore needs this memory, also during a replay of the log.
                blocking::run_blocking(move || free(retired)).await?;
            } else if retired.is_big() {
                // This must not delay other commands. Later writes reuse the memory.
                tokio::task::spawn_blocking(move || drop(retired));
            }
            for (responder, applied) in responses.drain(..) {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.replay_ms.store(0, Ordering::Relaxed);
        let meta =
            SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        let state = self.store.as_ref().map(Store::snapshot);
        Builder { meta, state, snapshots: self.snapshots.clone() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> Result<(), io::Error> {
        let mut store = self
            .store
            .take()
            .ok_or_else(|| io::Error::other("another snapshot is already being restored"))?;
        let source = data.clone();
        self.note_replacement(true);
        let started = Instant::now();
        let restored = blocking::run_blocking(move || {
            let result =
                source.open().and_then(|(_, state)| store.restore(state).map_err(io::Error::other));
            // Dropping a large old state can take long. This thread may block.
            (store, result.map(free))
        });
        let (store, result) = restored.await?;
        self.note_replacement(false);
        self.store = Some(store);
        result?;
        metrics::restored(started);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.snapshots.adopt(meta, data)?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.snapshots.current().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Builder that writes a snapshot on a separate thread, while the state machine continues.
pub struct Builder {
    meta: SnapshotMeta,
    state: Option<state::Snapshot>,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let Some(state) = self.state.take() else {
            return Err(io::Error::other("there is no state to snapshot"));
        };
        let started = Instant::now();
        let (meta, snapshot) = loop {
            let meta = self.meta.clone();
            let state = state.clone();
            let snapshots = self.snapshots.clone();
            let built = blocking::run_blocking(move || {
                let written = Instant::now();
                let built = snapshots.build(&meta, &state);
                metrics::PERSISTED.since(written);
                built
            });
            match built.await? {
                // Each attempt starts with a new file, so it does not depend on an earlier sync.
                Err(error) if crate::wal::space::is_full(&error) => {
                    tracing::error!(target: "agent::server", %error, "failed to write a snapshot, will retry");
                    tokio::time::sleep(FULL_DISK_RETRY_DELAY).await;
                }
                built => break built?,
            }
        };
        // Freeing the last reference to an old state can take long.
        blocking::run_blocking(move || drop(state)).await?;
        metrics::TAKEN.since(started);
        Ok(Snapshot { meta, snapshot })
    }
}
