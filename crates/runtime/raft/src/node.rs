//! Raft node: startup, proposals, reads, membership changes and shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::{NodeName, ServerId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, LinearizableReadError, RaftError};
use openraft::{ChangeMembers, LogIdOptionExt as _, Raft, RaftMetrics, ReadPolicy, ServerState};
use parking_lot::{Mutex, MutexGuard};
use rpc::directory::Directory;
use rpc::limits;
use rpc::pool::ConnectionPool;
use server::request::{Consistency, ErrorKind, RequestError};
use state::{Outcome, Reader, Store};
use telemetry::traces::{Kind, Span};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use uuid::Uuid;

use super::cluster_id::{ClusterId, OwnCluster};
use super::compaction::Compaction;
use super::contact::Contact;
use super::health::HealthHistory;
use super::inbound::Inbound;
use super::leadership::Leadership;
use super::lease::Lease;
use super::lock::DataDirLock;
use super::log_store::LogStore;
use super::metrics;
use super::network::Network;
use super::proposals::{Proposals, with_origin};
use super::settings::{READ_LEASE, RaftSettings};
use super::snapshot::SnapshotStore;
use super::state_machine::StateMachine;
use super::status_poll_state::PeerStatusPoll;
use super::storage::rejoin::Rejoin;
use super::storage::{RaftFiles, Storage, StorageError};
use super::types::{Peer, PeerId, TypeConfig};
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};

/// Timeout for membership changes.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for a requested leadership transfer, in multiples of the time for an election. It is
/// below the time for which writes wait for a leader.
const TRANSFER_ELECTIONS: u32 = 4;

/// Number of votes that an election stores one after the other: the candidate and the voters each
/// store one before the result, and one after it.
const VOTES_PER_ELECTION: u32 = 4;

/// Interval at which a pending write checks the disk and the contact with a majority.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Number of checks in a row without a leader after which a pending write fails. Checks are
/// counted instead of time, so that a pause of this process fails no write.
const CHECKS_WITHOUT_MAJORITY_MAX: u32 = 3;

/// Error while starting the node.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error("{0}")]
    DataDir(std::io::Error),
    /// The log or the snapshot cannot be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The recovery with `peers.json` failed.
    #[error(transparent)]
    Recover(#[from] super::recover::RecoverError),
    /// Raft could not start.
    #[error("cannot start Raft: {0}")]
    Raft(String),
}

/// Reason why this server could not execute a request.
#[derive(Clone, Debug)]
pub enum ProposeError {
    /// This server is not the leader, or cannot confirm that it is. Nothing was changed. Retry, or
    /// ask the leader.
    NotLeader,
    /// The request was executed and failed.
    Failed(RequestError),
}

impl ProposeError {
    /// Returns a general failure with this message for the client.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::Failed(RequestError::failed(message))
    }
}

/// Server to bootstrap a cluster with, or to add to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewServer {
    /// Server ID.
    pub id: Uuid,
    /// Node name.
    pub name: NodeName,
    /// RPC address.
    pub address: SocketAddr,
}

impl NewServer {
    pub(super) fn entry(&self, cluster: ClusterId) -> (PeerId, Peer) {
        (PeerId(self.id), Peer { name: self.name.to_string(), address: self.address, cluster })
    }
}

/// Servers that were removed from the configuration, with the time of the removal.
type Removals = Arc<Mutex<BTreeMap<Uuid, Instant>>>;

/// Raft node. Clones share it.
#[derive(Clone)]
pub struct RaftNode {
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    pub(super) settings: Arc<RaftSettings>,
    pub(super) compaction: watch::Sender<Compaction>,
    pub(super) contact: Arc<Contact>,
    pub(super) network: Network,
    pub(super) directory: Directory,
    pub(super) log: LogStore,
    pub(super) snapshots: SnapshotStore,
    proposals: Proposals,
    inbound: Inbound,
    reader: Reader,
    leadership: Leadership,
    removals: Removals,
    /// Held from the check of a membership change to its end.
    changing: Arc<tokio::sync::Mutex<()>>,
    pub(super) lease: Arc<Lease>,
    pub(super) rejoin: Rejoin,
    pub(super) status_poll: Arc<PeerStatusPoll>,
    pub(super) memory: HealthHistory,
    /// Allows one restore at a time.
    pub(super) restoring: Arc<tokio::sync::Mutex<()>>,
    pub(super) staging: Arc<super::staging::Staging>,
    pub(super) restored: Arc<tokio::sync::Notify>,
    /// Released when the log is closed, not when the last clone is dropped.
    lock: Arc<Mutex<Option<DataDirLock>>>,
}

impl RaftNode {
    /// Opens the log and the snapshot, restores the state, and joins the cluster if the server
    /// belongs to one.
    ///
    /// # Errors
    /// Returns an error if the data directory is in use, inaccessible or damaged.
    pub fn start(
        settings: RaftSettings,
        store: Store,
        directory: Directory,
        pool: ConnectionPool,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let lock = settings
                .data_dir
                .as_deref()
                .map(DataDirLock::take)
                .transpose()
                .map_err(StartError::DataDir)?;
            let (Storage { log, snapshots }, rejoin) = open_storage(&settings).await?;
            let config = settings
                .to_config()
                .validate()
                .map_err(|error| StartError::Raft(error.to_string()))?;
            let lease = Arc::new(Lease::new(READ_LEASE));
            let reader = store.reader();
            let status_poll = PeerStatusPoll::new(settings.level, pool.clone());
            let machine =
                StateMachine::new(store, log.clone(), snapshots.clone(), status_poll.clone());
            let staging = machine.staging.clone();
            let replay_ms = machine.replay_ms.clone();
            let cluster = OwnCluster::default();
            let contact = Arc::<Contact>::default();
            let network = Network::new(pool, directory.clone(), cluster.clone(), contact.clone());
            let id = PeerId(settings.id);
            let raft =
                Box::pin(Raft::new(id, Arc::new(config), network.clone(), log.clone(), machine))
                    .await
                    .map_err(|error| StartError::Raft(error.to_string()))?;
            let stored = raft.with_raft_state(|state| {
                ClusterId::of(state.membership_state.effective().membership())
            });
            if let Some(id) = stored.await.map_err(|error| StartError::Raft(error.to_string()))? {
                cluster.join(id).map_err(|error| StartError::Raft(error.to_string()))?;
                if rejoin.is_void_in(id) {
                    rejoin.end().await;
                }
            }
            let (publisher, leadership) = Leadership::channel();
            let inbound = Inbound::new(
                raft.clone(),
                Storage { log: log.clone(), snapshots: snapshots.clone() },
                rejoin.clone(),
                status_poll.clone(),
                &network,
                leadership.clone(),
            );
            let node = Self {
                compaction: super::compaction::start(
                    raft.clone(),
                    Storage { log: log.clone(), snapshots: snapshots.clone() },
                    replay_ms,
                    network.followers.clone(),
                    &settings,
                ),
                raft,
                settings: Arc::new(settings),
                contact,
                network,
                directory,
                log,
                snapshots,
                proposals: Proposals::default(),
                inbound,
                reader,
                leadership,
                removals: Removals::default(),
                changing: Arc::default(),
                lease,
                rejoin,
                status_poll,
                memory: Arc::default(),
                restoring: Arc::default(),
                staging,
                restored: Arc::default(),
                lock: Arc::new(Mutex::new(lock)),
            };
            if let Some(dir) = &node.settings.data_dir {
                node.start_upkeep(RaftFiles::new(dir));
            }
            node.start_supervisor(publisher);
            node.start_status_polls();
            Ok(node)
        })
    }

    /// Returns the ID of this server.
    #[must_use]
    pub fn id(&self) -> ServerId {
        PeerId(self.settings.id).to_server_id()
    }

    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> &RaftSettings {
        &self.settings
    }

    /// Returns a reader for the replicated state.
    #[must_use]
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Returns the handler for Raft requests from other servers.
    #[must_use]
    pub fn inbound(&self) -> &Inbound {
        &self.inbound
    }

    /// Returns a receiver for the current leader and its changes.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.leadership.clone()
    }

    /// Returns whether this server is the leader, and has recently heard from a majority.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leadership.is_local()
    }

    /// Returns whether this server knows a leader that a majority has recently confirmed.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.leadership.has_leader()
    }

    /// Changes when snapshots are taken and how many entries are kept.
    pub fn set_compaction(&self, compaction: Compaction) {
        self.compaction.send_replace(compaction);
    }

    /// Returns the index of the oldest entry in the log.
    #[must_use]
    pub fn first_log_index(&self) -> u64 {
        self.metrics().purged.next_index()
    }

    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Returns whether Raft is running. It stops if the log cannot be written, and the process
    /// should then exit.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_ok()
    }

    /// Returns whether this server has set damaged files aside and is still fetching the state from
    /// the leader.
    #[must_use]
    pub fn is_rejoining(&self) -> bool {
        self.rejoin.is_active()
    }

    /// Returns whether this server started without data and has not received the data of a cluster
    /// yet. It must not answer from its state, where everything would seem to be deleted.
    #[must_use]
    pub fn lacks_state(&self) -> bool {
        let applied = || self.raft.metrics().borrow_watched().last_applied.next_index();
        self.is_rejoining() || self.inbound.catch_up.is_behind(applied)
    }

    /// Returns whether this server is waiting for space on its disk.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.log.is_full()
    }

    /// Returns the error for a request that found no leader.
    #[must_use]
    pub fn no_leader(&self) -> RequestError {
        let error = RequestError::no_leader();
        if !self.is_disk_full() {
            return error;
        }
        RequestError::new(error.kind, format!("{error}: {}", self.disk_is_full()))
    }

    fn disk_is_full(&self) -> String {
        let name = &self.settings.name;
        if self.log.lacks_descriptors() {
            return format!("the server {name} cannot open files; raise its limit of open files");
        }
        format!("the disk of the server {name} is full; free space in its data directory")
    }

    /// Waits until Raft has stopped, and returns the reason.
    pub async fn stopped(&self) -> String {
        // This channel ends with the Raft task. Unlike the full metrics, it does not wake its
        // receivers for each write and heartbeat.
        let mut roles = self.raft.server_metrics();
        while roles.changed().await.is_ok() {}
        match &self.raft.metrics().borrow_watched().running_state {
            Err(error) => error.to_string(),
            Ok(()) => "the Raft task has ended".to_owned(),
        }
    }

    /// Proposes a command and waits until it is applied on this server.
    ///
    /// # Errors
    /// Returns [`ProposeError::NotLeader`] if the command was certainly not accepted.
    pub async fn propose(&self, command: Bytes) -> Result<Outcome, ProposeError> {
        self.propose_within(command, limits::CALL_TIMEOUT).await
    }

    /// Returns a future that waits until all earlier proposals are applied or have failed; `None` if
    /// there are none. A proposal can be pending after its request has timed out.
    #[must_use]
    pub fn pending_proposals(
        &self,
    ) -> Option<impl Future<Output = Result<(), ProposeError>> + use<>> {
        let pending = timeout(limits::CALL_TIMEOUT, self.proposals.pending()?);
        Some(async {
            pending.await.map_err(|_| ProposeError::failed("timed out waiting for earlier writes"))
        })
    }

    pub(super) async fn propose_within(
        &self,
        command: Bytes,
        limit: Duration,
    ) -> Result<Outcome, ProposeError> {
        self.append(self.for_all_servers(command).await?, limit).await
    }

    /// Proposes a command regardless of the feature level of the cluster.
    pub(super) async fn append(
        &self,
        command: Bytes,
        limit: Duration,
    ) -> Result<Outcome, ProposeError> {
        let mut span = Span::part("raft.propose", Kind::Internal);
        let is_alone = || self.raft.voter_ids().count() < 2;
        if self.is_disk_full() {
            // Another voter is about to take over.
            return Err(if is_alone() {
                ProposeError::failed(self.disk_is_full())
            } else {
                ProposeError::NotLeader
            });
        }
        let give_up = Instant::now() + limit;
        let mut write = std::pin::pin!(self.proposals.write(&self.raft, with_origin(command)));
        let mut without_majority = 0;
        let written = loop {
            match timeout_at(give_up.min(Instant::now() + CHECK_INTERVAL), &mut write).await {
                Err(_) if self.is_disk_full() => {
                    let text = format!(
                        "{}. This write may be applied when there is space",
                        self.disk_is_full()
                    );
                    return Err(ProposeError::Failed(RequestError::new(ErrorKind::Unknown, text)));
                }
                Err(_) if Instant::now() < give_up => {}
                written => break written,
            }
            without_majority = if self.has_leader() { 0 } else { without_majority + 1 };
            if without_majority == CHECKS_WITHOUT_MAJORITY_MAX {
                let text = "leadership lost while committing log: a majority of the servers does \
                            not respond. This write may be applied when they return";
                return Err(ProposeError::Failed(RequestError::new(ErrorKind::Unknown, text)));
            }
        };
        match written {
            Ok(Ok(response)) => {
                let index = response.log_id.index;
                span.note("raft.index", || index.cast_signed());
                span.run(async { metrics::trace_applied(index) }).await;
                Ok(response.response.0.unwrap_or(Outcome::Skipped))
            }
            Ok(Err(error)) => Err(to_propose_error(error)),
            Err(_) => {
                let text = "timed out waiting for a majority of the servers to accept the write";
                Err(ProposeError::Failed(RequestError::new(ErrorKind::Unknown, text)))
            }
        }
    }

    /// Returns whether the state of this server is fresh enough without waiting: always for stale
    /// reads, and during the leader lease for default reads.
    #[must_use]
    pub fn is_ready_to_read(&self, consistency: Consistency) -> bool {
        if fault_injection::has(fault_injection::InjectedBug::StaleRead) {
            return true;
        }
        consistency == Consistency::Stale
            || self.lease.holds(&self.raft.metrics().borrow_watched(), consistency)
    }

    /// Waits until the state of this server is fresh enough, by the leader lease or by contacting a
    /// majority (ReadIndex). Stale reads do not wait.
    ///
    /// # Errors
    /// Returns [`ProposeError::NotLeader`] if another server must be asked, or this one again
    /// shortly.
    pub async fn ready_to_read(&self, consistency: Consistency) -> Result<(), ProposeError> {
        if self.is_ready_to_read(consistency) {
            return Ok(());
        }
        let _span = (consistency == Consistency::Consistent).then(|| {
            metrics::VERIFIED.count();
            Span::part("raft.verify_leader", Kind::Internal)
        });
        match timeout(
            limits::HOLD_TIMEOUT,
            Box::pin(self.raft.ensure_linearizable(ReadPolicy::ReadIndex)),
        )
        .await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(
                LinearizableReadError::ForwardToLeader(_)
                | LinearizableReadError::QuorumNotEnough(_),
            )))
            | Err(_) => Err(ProposeError::NotLeader),
            Ok(Err(RaftError::Fatal(error))) => Err(ProposeError::failed(error.to_string())),
        }
    }

    /// Returns the milliseconds since the state of this server was last known to have all
    /// acknowledged writes: 0 during its lease as the leader, and one year if no leader has
    /// confirmed it since the server started.
    #[must_use]
    pub fn state_age_ms(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if self.lease.holds(&metrics, Consistency::Default) {
            return 0;
        }
        u64::try_from(self.contact.state_age(metrics.last_applied).as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns whether this server is a follower whose state is several seconds old.
    #[must_use]
    pub fn is_lagging(&self) -> bool {
        !self.is_leader() && Duration::from_millis(self.state_age_ms()) > limits::LAG_MAX
    }

    /// Completes an interrupted membership change, if any: one of an earlier leader, or one whose
    /// caller has given up. Until then, the cluster needs majorities of both the old and the new
    /// voters.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn complete_change(&self) -> Result<(), ProposeError> {
        let Ok(_changing) = self.changing.try_lock() else { return Ok(()) };
        let role = self.raft.server_metrics().borrow_watched().clone();
        if role.membership_config.get_joint_config().len() > 1 {
            let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
            self.change_exclusively(nothing, false).await?;
        }
        Ok(())
    }

    /// Executes a membership change after the current one, if any. A new leader often has to
    /// complete a change of its predecessor first.
    async fn change(&self, change: ChangeMembers<PeerId, Peer>) -> Result<(), ProposeError> {
        self.change_retaining(change, false).await
    }

    /// Like [`Self::change`]. With `retain`, removed voters stay in the cluster as learners.
    async fn change_retaining(
        &self,
        change: ChangeMembers<PeerId, Peer>,
        retain: bool,
    ) -> Result<(), ProposeError> {
        let _changing = timeout(CHANGE_TIMEOUT, self.changing.lock()).await.map_err(|_| {
            ProposeError::failed("timed out waiting for another Raft configuration change")
        })?;
        self.change_exclusively(change, retain).await
    }

    /// Executes a change while the caller holds `changing`.
    async fn change_exclusively(
        &self,
        change: ChangeMembers<PeerId, Peer>,
        retain: bool,
    ) -> Result<(), ProposeError> {
        let give_up = Instant::now() + CHANGE_TIMEOUT;
        let mut tries = 0;
        loop {
            if self.is_outside().await? {
                // Nobody else would complete the change that removes this server.
                self.handover().await;
                return Err(ProposeError::NotLeader);
            }
            self.require_majority_after(&change).await?;
            match timeout_at(give_up, self.raft.change_membership(change.clone(), retain)).await {
                Ok(Ok(changed)) => {
                    // All reports come from the metrics, which openraft updates after it responds.
                    let metrics = self.raft.wait(Some(CHANGE_TIMEOUT));
                    drop(metrics.applied_index_at_least(Some(changed.log_id.index), "").await);
                    return Ok(());
                }
                Ok(Err(error)) if is_in_progress(&error) && Instant::now() < give_up => {
                    back_off(tries).await;
                }
                Ok(Err(error)) => return Err(to_propose_error(error)),
                Err(_) => {
                    let text = "timed out waiting for the Raft configuration change";
                    return Err(ProposeError::Failed(RequestError::new(ErrorKind::Unknown, text)));
                }
            }
            tries += 1;
        }
    }

    /// Returns whether this server is no voter once the current change of the configuration is
    /// complete. It can still be the leader, if it took over while it was being removed. It must
    /// not start a change then: the first step would commit its own removal, and openraft panics if
    /// a removed leader takes the second one.
    async fn is_outside(&self) -> Result<bool, ProposeError> {
        let id = PeerId(self.settings.id);
        let state = self.raft.with_raft_state(move |state| {
            !state
                .membership_state
                .effective()
                .get_joint_config()
                .last()
                .is_some_and(|voters| voters.contains(&id))
        });
        state.await.map_err(|error| ProposeError::failed(error.to_string()))
    }

    /// Returns a server as a member of this cluster.
    fn entry_of(&self, server: &NewServer) -> (PeerId, Peer) {
        // A server without a cluster is no leader, and its changes are refused.
        server.entry(self.inbound.cluster.get().unwrap_or_default())
    }

    /// Adds a server as a learner, which receives the log but does not vote.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn add_learner(&self, server: &NewServer) -> Result<(), ProposeError> {
        self.change(ChangeMembers::AddNodes(BTreeMap::from([self.entry_of(server)]))).await
    }

    /// Promotes a learner to a voter, if it has applied its log.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn promote(&self, id: Uuid) -> Result<(), ProposeError> {
        self.require_applied(PeerId(id)).await?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([PeerId(id)]))).await
    }

    /// Adds a server and promotes it to a voter once it has caught up.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn add_voter(&self, server: &NewServer) -> Result<(), ProposeError> {
        self.add_learner(server).await?;
        let (id, peer) = self.entry_of(server);
        // Adding the learner again changes nothing, but waits until it has caught up.
        match timeout(CHANGE_TIMEOUT, self.raft.add_learner(id, peer, true)).await {
            Ok(Ok(_)) => self.promote(server.id).await,
            Ok(Err(error)) if is_in_progress(&error) => self.promote(server.id).await,
            Ok(Err(error)) => Err(to_propose_error(error)),
            Err(_) => Err(ProposeError::Failed(RequestError::new(
                ErrorKind::Failed,
                "timed out waiting for the new server to catch up",
            ))),
        }
    }

    /// Demotes a voter to a learner, which still receives the log.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn demote(&self, id: Uuid) -> Result<(), ProposeError> {
        let change = ChangeMembers::RemoveVoters(BTreeSet::from([PeerId(id)]));
        self.change_retaining(change, true).await
    }

    /// Updates the address and the name of a member in the configuration.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn set_member(&self, server: &NewServer) -> Result<(), ProposeError> {
        self.change(ChangeMembers::SetNodes(BTreeMap::from([self.entry_of(server)]))).await
    }

    /// Removes a server from the configuration, voter or not. A leader that should remove itself
    /// transfers its leadership instead.
    ///
    /// # Errors
    /// See [`ProposeError`]. After a leadership transfer, returns [`ProposeError::NotLeader`], and
    /// the next leader must be asked.
    pub async fn remove(&self, id: Uuid) -> Result<(), ProposeError> {
        let ids = BTreeSet::from([PeerId(id)]);
        let is_voter = self.raft.voter_ids().any(|voter| voter == PeerId(id));
        if id == self.settings.id && is_voter && self.raft.voter_ids().count() > 1 {
            self.require_majority_after(&ChangeMembers::RemoveVoters(ids)).await?;
            // The next leader removes this server, because a leader outside of the configuration
            // cannot change it any further.
            self.transfer_leader(None).await?;
            return Err(ProposeError::NotLeader);
        }
        let change = if is_voter {
            ChangeMembers::RemoveVoters(ids)
        } else {
            ChangeMembers::RemoveNodes(ids)
        };
        // Recorded before the removal. Otherwise, the membership manager could add the server again
        // in between.
        self.removals().insert(id, Instant::now());
        let done = self.change(change).await;
        if done.is_err() {
            self.removals().remove(&id);
        }
        done
    }

    /// Returns the servers that left the configuration, with the time of the removal. Followers
    /// record them as well, so that a new leader does not add a removed server again.
    pub fn removals(&self) -> MutexGuard<'_, BTreeMap<Uuid, Instant>> {
        self.removals.lock()
    }

    /// Transfers leadership to the given voter, or to the first that has applied its log, and waits
    /// until it is the leader.
    ///
    /// # Errors
    /// Returns [`ProposeError::NotLeader`], or an error if no such voter can serve or if it did not
    /// take over in time.
    pub async fn transfer_leader(&self, to: Option<Uuid>) -> Result<(), ProposeError> {
        self.transfer_within(to, self.settings.election_time() * TRANSFER_ELECTIONS).await
    }

    /// Returns the voters that can take over, the best first.
    async fn successors(&self, to: Option<Uuid>) -> Result<Vec<PeerId>, ProposeError> {
        let metrics = self.metrics();
        // During a change of the configuration, only the voters that remain can take over.
        let remaining =
            metrics.membership_config.get_joint_config().last().cloned().unwrap_or_default();
        let others = remaining.into_iter().filter(|id| id.0 != self.settings.id);
        let mut targets: Vec<PeerId> = others.filter(|id| to.is_none_or(|to| to == id.0)).collect();
        let unfit = self.status_poll.unfit.lock().clone();
        let has_fit = targets.iter().any(|id| !unfit.contains(id));
        let delay = if has_fit { self.settings.election_time() / 2 } else { Duration::ZERO };
        let delays = targets.iter().map(|id| (*id, delay * u32::from(unfit.contains(id))));
        let delays = Vec::from_iter(delays);
        let first = self.first_ready(delays).await;
        if self.metrics().state != ServerState::Leader {
            return Err(ProposeError::NotLeader);
        }
        let first = first?;
        targets.retain(|id| *id == first || self.status_poll.reports.can_serve(&id.to_server_id()));
        targets.sort_by_key(|id| (*id != first, unfit.contains(id)));
        Ok(targets)
    }

    /// Repeats the request for a transfer until another server leads or the time is over. A stalled
    /// server can miss the request, and one that lacks entries rejects it.
    async fn transfer_within(&self, to: Option<Uuid>, limit: Duration) -> Result<(), ProposeError> {
        if self.metrics().state != ServerState::Leader {
            return Err(ProposeError::NotLeader);
        }
        if to == Some(self.settings.id) {
            return Err(ProposeError::failed("the leader cannot transfer leadership to itself"));
        }
        let targets = self.successors(to).await?;
        // The target stores the last entries and its vote before this server hears of it. A second
        // target in that time would split the votes, whereas a repetition does no harm.
        // Writes wait during a transfer, so one stall of a fast disk must not extend it.
        let vote_time = self.log.vote_time().min(3 * self.log.typical_write());
        let attempt = self.settings.election_time() / 2;
        let attempts = 1 + (vote_time.as_millis() / attempt.as_millis()) as usize;
        let give_up = Instant::now() + limit + VOTES_PER_ELECTION * vote_time;
        let mut leadership = self.leadership();
        for target in targets.iter().flat_map(|it| repeat_n(it, attempts)).cycle() {
            let metrics = self.metrics();
            if metrics.state == ServerState::Leader {
                self.lease.give_up(metrics.current_term);
                self.raft
                    .trigger()
                    .transfer_leader(*target)
                    .await
                    .map_err(|it| ProposeError::failed(it.to_string()))?;
            }
            let taken = leadership.wait_for(|state| !state.is_local && state.leader.is_some());
            match timeout_at(give_up.min(Instant::now() + attempt), taken).await {
                Ok(Ok(())) => {
                    let leader = leadership.current().leader.map(|(id, _)| id);
                    return match leader
                        .filter(|leader| to.is_some() && *leader != target.to_server_id())
                    {
                        Some(other) => {
                            let text = format!(
                                "server {target} did not take over leadership; {other} is the leader now"
                            );
                            Err(ProposeError::failed(text))
                        }
                        None => Ok(()),
                    };
                }
                Err(_) if Instant::now() < give_up => {}
                Ok(Err(_)) | Err(_) => {
                    let text =
                        format!("timed out waiting for server {target} to take over leadership");
                    return Err(ProposeError::failed(text));
                }
            }
        }
        Err(ProposeError::failed("cannot find peer to transfer leadership to"))
    }

    /// Transfers leadership before this server stops, if it is the leader and another voter is
    /// available.
    pub async fn handover(&self) {
        if self.metrics().membership_config.voter_ids().count() < 2 {
            return;
        }
        match self.transfer_within(None, self.settings.election_time()).await {
            Ok(()) => tracing::info!("transferred leadership"),
            Err(ProposeError::NotLeader) => {}
            Err(ProposeError::Failed(error)) => {
                tracing::warn!(%error, "failed to transfer leadership");
            }
        }
    }

    /// Stops Raft, closes the log and releases the data directory.
    pub async fn shutdown(&self) {
        self.log.stop_waiting();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        self.log.close().await;
        drop(self.lock.lock().take());
    }
}

/// Opens the log and the snapshots, after a recovery if one is requested.
async fn open_storage(settings: &RaftSettings) -> Result<(Storage, Rejoin), StartError> {
    let Some(data_dir) = &settings.data_dir else {
        let snapshots = SnapshotStore::open(None).map_err(StartError::DataDir)?;
        return Ok((Storage { log: LogStore::in_memory(), snapshots }, Rejoin::default()));
    };
    super::recover::apply_peers_file(data_dir, settings.id).await?;
    if let Some(recovery) = &settings.recovery {
        super::recover::apply_setting(data_dir, settings.id, recovery).await?;
    }
    let files = RaftFiles::new(data_dir);
    let (mut storage, forgotten) = files.open(settings.id)?;
    if let Some(vote) = forgotten.as_ref().and_then(|forgotten| forgotten.vote_to_keep())
        && storage.log.read_vote().await.map_err(StartError::DataDir)?.is_none()
    {
        storage.log.save_vote(&vote).await.map_err(StartError::DataDir)?;
    }
    Ok((storage, Rejoin::new(files, forgotten)))
}

/// Returns whether a membership change was rejected because another one, or the first entry of the
/// leader, is not committed yet.
fn is_in_progress(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> bool {
    matches!(
        error,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_)
        ))
    )
}

fn to_propose_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    match error {
        // Rejected before anything was written: another server is or will soon be the leader, or
        // the lease of a new leader has not started yet.
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ProposeError::NotLeader,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ProposeError::Failed(
            RequestError::new(ErrorKind::Unknown, "leadership lost while committing log"),
        ),
        error => ProposeError::failed(error.to_string()),
    }
}

/// Waits before the next attempt. The first delays are short, because a new leader is available a
/// few milliseconds after its election.
pub async fn back_off(tries: u32) {
    sleep(budget::Backoff::new(Duration::from_millis(1), limits::HOLD_RETRY.first).delay(tries))
        .await;
}
