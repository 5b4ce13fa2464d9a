//! Handler for Raft requests from other servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fault_injection::InjectedBug;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::raft::{
    SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
};
use openraft::{LogIdOptionExt as _, Raft};
use parking_lot::Mutex;
use rpc::message::{self, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cluster_id::{ClusterId, OtherCluster, OwnCluster};
use super::codec::get_append;
use super::contact::{Confirmation, Contact};
use super::leadership::{Leadership, Route};
use super::log_store::LogStore;
use super::network::{AppendResponse, Network, SnapshotPiece};
use super::readiness::Progress;
use super::settings::READ_LEASE;
use super::snapshot::{IncomingSnapshot, SnapshotStore};
use super::state_machine::{Snapshot, StateMachine};
use super::status_poll_state::{Link, PeerStatusPoll, Status};
use super::storage::Storage;
use super::storage::rejoin::Rejoin;
use super::types::{LogId, TypeConfig, Vote};
use super::{blocking, metrics};

/// Number of log entries that a server which started empty must apply before it has the state of
/// the cluster. The log stores it, so that a restart does not reveal an incomplete state.
pub(super) struct CatchUp {
    needed: AtomicU64,
    log: LogStore,
}

impl CatchUp {
    /// `applied` is the number of entries that the server has applied at its start, or `None` if it
    /// has no cluster.
    fn new(log: LogStore, applied: Option<u64>) -> Self {
        // A stored number that was never reached is outdated. With it, stale reads would go back
        // from the state of the leader to the state at the time when this server first joined.
        let stored = log.needed();
        let needed = if applied.is_some_and(|it| it >= stored) { stored } else { u64::MAX };
        Self { needed: AtomicU64::new(needed), log }
    }

    /// Lowers the number to the number of entries which a leader has committed.
    pub fn lower_to(&self, entries: u64) {
        self.log.set_needed(self.needed.fetch_min(entries, Ordering::Relaxed).min(entries));
    }

    /// Returns whether entries are missing. `applied` returns the number of applied ones.
    pub fn is_behind(&self, applied: impl FnOnce() -> u64) -> bool {
        let needed = self.needed.load(Ordering::Relaxed);
        let is_behind = needed > 0 && applied() < needed;
        if needed > 0 && !is_behind {
            self.lower_to(0);
        }
        is_behind
    }
}

/// Minimum time between two errors in the log about another cluster.
const OTHER_CLUSTER_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Response of a server that cannot store anything.
const DISK_FULL: &str = "the disk of this server is full";

/// Response of a server that must not vote.
const REJOINING: &str =
    "this server does not vote until it has fetched the state that it lost through damaged files";

/// Response of a server that may have forgotten the lease of its leader.
const JUST_STARTED: &str = "this server has just started, and does not vote yet";

/// Response of a server whose candidate may have won.
const JUST_VOTED: &str = "this server has just voted, and waits for the result";

/// Response of a server whose disk does not respond.
const DISK_STUCK: &str = "the disk of this server does not respond";

/// Duration of one write after which the disk counts as stuck, and heartbeats fail.
pub(crate) const WRITE_TIME_MAX: Duration = Duration::from_secs(3);

/// Handler for Raft requests from other servers. Clones share it.
#[derive(Clone)]
pub struct Inbound {
    raft: Raft<TypeConfig, StateMachine>,
    snapshots: SnapshotStore,
    receiving: Arc<tokio::sync::Mutex<Option<(u64, IncomingSnapshot)>>>,
    contact: Arc<Contact>,
    leadership: Leadership,
    started: Instant,
    /// Time at which this server last gave its vote to another one.
    voted: Arc<Mutex<Option<Instant>>>,
    rejoin: Rejoin,
    log: LogStore,
    status_poll: Arc<PeerStatusPoll>,
    pub(super) cluster: OwnCluster,
    /// Time of the last error in the log about another cluster.
    other_cluster_logged: Arc<Mutex<Option<Instant>>>,
    pub(super) catch_up: Arc<CatchUp>,
}

impl Inbound {
    pub(super) fn new(
        raft: Raft<TypeConfig, StateMachine>,
        Storage { log, snapshots }: Storage,
        rejoin: Rejoin,
        status_poll: Arc<PeerStatusPoll>,
        network: &Network,
        leadership: Leadership,
    ) -> Self {
        let cluster = network.cluster.clone();
        let contact = network.contact.clone();
        let applied = raft.metrics().borrow_watched().last_applied.next_index();
        let catch_up = Arc::new(CatchUp::new(log.clone(), cluster.get().map(|_| applied)));
        Self {
            raft,
            snapshots,
            receiving: Arc::default(),
            contact,
            leadership,
            started: Instant::now(),
            voted: Arc::default(),
            rejoin,
            log,
            status_poll,
            cluster,
            other_cluster_logged: Arc::default(),
            catch_up,
        }
    }

    /// Returns whether a leader may still rely on a heartbeat that this server acknowledged before
    /// it restarted. openraft only knows of that promise if the log was kept.
    pub(super) fn may_have_granted_lease(&self) -> bool {
        self.started.elapsed() < READ_LEASE && !fault_injection::has(InjectedBug::ForgottenLease)
    }

    /// Returns whether the candidate of this server may be storing its victory. It sends nothing in
    /// that time, and a new election would replace it before its first heartbeat.
    fn awaits_result(&self) -> bool {
        let voted = *self.voted.lock();
        voted.is_some_and(|at| at.elapsed() < self.log.vote_time())
    }

    /// Handles a request. The argument and the response are encoded.
    pub async fn handle(&self, method: Method, mut payload: Bytes) -> Bytes {
        let sender = ClusterId::detach(&mut payload);
        if let Err(error) = self.check_cluster(method, sender) {
            let mut logged = self.other_cluster_logged.lock();
            if logged.is_none_or(|at| at.elapsed() >= OTHER_CLUSTER_LOG_INTERVAL) {
                *logged = Some(Instant::now());
                tracing::error!(target: "agent::server", "{error}");
            }
            return refuse(&error);
        }
        match method {
            Method::Vote | Method::PreVote | Method::TransferLeader | Method::SnapshotPiece
                if self.log.is_full() =>
            {
                refuse(&DISK_FULL)
            }
            Method::Append => self.append(payload, sender).await,
            Method::Vote => match self.read_vote(&payload, sender) {
                Ok(request) => {
                    let started = Instant::now();
                    let response = self.raft.vote(request).await;
                    metrics::VOTED.since(started);
                    if response.as_ref().is_ok_and(|response| response.vote_granted) {
                        *self.voted.lock() = Some(Instant::now());
                        self.contact.note_message();
                    }
                    reply(response)
                }
                Err(refusal) => refusal,
            },
            Method::PreVote if self.awaits_result() => refuse(&JUST_VOTED),
            Method::PreVote => match self.read_vote(&payload, sender) {
                Ok(request) => {
                    let response = self.raft.pre_vote(request).await;
                    if response.as_ref().is_ok_and(|response| response.vote_granted) {
                        self.contact.note_pre_vote();
                    }
                    reply(response)
                }
                Err(refusal) => refusal,
            },
            Method::TransferLeader if self.rejoin.is_active() => refuse(&REJOINING),
            Method::TransferLeader => match read(&payload) {
                Ok(request) => reply(self.take_over(request).await),
                Err(refusal) => refusal,
            },
            Method::SnapshotPiece => match read(&payload) {
                Ok(piece) => reply(self.snapshot_piece(piece).await),
                Err(refusal) => refusal,
            },
            Method::Status => reply(Ok::<_, String>(self.status())),
            Method::Request
            | Method::Forwarded
            | Method::Relayed
            | Method::Across
            | Method::ToPrimary
            | Method::Ping
            | Method::Offer
            | Method::Pull
            | Method::Push
            | Method::AutoConfig => refuse(&"not a Raft method"),
        }
    }

    /// Checks the cluster of a request. A server without one joins the cluster of the first leader
    /// that sends it data.
    fn check_cluster(&self, method: Method, sender: ClusterId) -> Result<(), OtherCluster> {
        match method {
            Method::Append | Method::SnapshotPiece => self.cluster.join(sender),
            // It changes nothing.
            Method::Status => Ok(()),
            _ => self.cluster.check(sender),
        }
    }

    fn status(&self) -> Status {
        self.status_poll.was_asked.store(true, Ordering::Relaxed);
        let state = self.leadership.clone().current();
        let can_store = !self.log.is_full() && self.log.pending_write() < WRITE_TIME_MAX;
        // A follower with a bad disk can lose and find its leader before it has tested the route.
        let is_connected = state.is_connected() && (can_store || state.is_local);
        let link = match self.cluster.get() {
            Some(cluster) if is_connected => Link::Connected(cluster),
            _ if state.leader.is_some() && state.route == Route::Blocked => Link::ReceiveOnly,
            _ => Link::None,
        };
        let progress = Some(self.progress());
        Status { link, can_store, last: self.log.last(), progress, ..self.status_poll.status() }
    }

    fn progress(&self) -> Progress {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        let lacks_state = self.rejoin.is_active()
            || self.catch_up.is_behind(|| applied.next_index())
            || self.status_poll.is_replacing_state.load(Ordering::Relaxed);
        let age_ms = (!lacks_state).then(|| self.contact.state_age(applied).as_millis() as u64);
        Progress { applied: applied.next_index(), age_ms }
    }

    async fn append(&self, payload: Bytes, sender: ClusterId) -> Bytes {
        let (request, overdue) = match get_append(payload) {
            Ok(request) => request,
            Err(error) => return refuse(&error),
        };
        let started = Instant::now();
        let is_heartbeat = request.entries.is_empty();
        let arrived = self.contact.arrival(started.into());
        let vote = request.vote;
        let committed = request.leader_commit;
        if self.log.is_full() {
            let stored = self.raft.server_metrics().borrow_watched().vote;
            if vote >= stored {
                // Requests can be forwarded to this leader, although Raft cannot accept it.
                self.note_leader(vote, committed, arrived, overdue);
            }
            if vote > stored || !is_heartbeat {
                return refuse(&DISK_FULL);
            }
        }
        // The previous entry of a heartbeat is one that this server has acknowledged, so it is
        // durable as well.
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let completes =
            self.rejoin.is_completed_by(&vote, last, committed) || self.rejoin.is_void_in(sender);
        self.catch_up.lower_to(committed.map_or(u64::MAX, |it| it.index + 1));
        let response = self.raft.append_entries(request).await.map(AppendResponse::from);
        if is_heartbeat && self.log.pending_write() >= WRITE_TIME_MAX {
            // This server must not count toward the majority of a leader that cannot commit.
            return refuse(&DISK_STUCK);
        }
        (if is_heartbeat { &metrics::HEARTBEAT } else { &metrics::APPENDED }).since(started);
        if matches!(&response, Ok(response) if !matches!(response, AppendResponse::HigherVote(_))) {
            self.contact.note_message();
            self.note_leader(vote, committed, arrived, overdue);
        }
        if completes && matches!(response, Ok(AppendResponse::Success)) {
            let rejoin = self.rejoin.clone();
            // In its own task, because the leader can cancel this request.
            tokio::spawn(async move { rejoin.end().await });
        }
        reply(response)
    }

    /// Records what a request says about its leader, whose lease has been over for `overdue`.
    fn note_leader(
        &self,
        vote: Vote,
        committed: Option<LogId>,
        arrived: tokio::time::Instant,
        overdue: Duration,
    ) {
        let Some(until) = arrived.checked_sub(overdue) else { return };
        // Until a leader has committed an entry, it does not know what earlier ones have committed.
        let committed = committed.filter(|it| it.leader_id.term == vote.leader_id.term);
        let is_established = committed.is_some();
        if let Some(committed) = committed {
            let applied = self.raft.metrics().borrow_watched().last_applied;
            self.contact.note_progress(committed, until, applied);
        }
        if self.contact.confirm(Confirmation { vote, until, is_established })
            || !self.leadership.has_leader()
        {
            self.contact.news.notify_one();
        }
    }

    /// Decodes a request for a vote, and refuses it if it could break a promise that this server
    /// has forgotten.
    fn read_vote(
        &self,
        payload: &[u8],
        sender: ClusterId,
    ) -> Result<VoteRequest<TypeConfig>, Bytes> {
        let request: VoteRequest<TypeConfig> = read(payload)?;
        let is_first_election = self.cluster.get().is_none() && request.vote.leader_id.term == 1;
        if self.may_have_granted_lease()
            && request.leadership_transfer_from.is_none()
            && !is_first_election
        {
            return Err(refuse(&JUST_STARTED));
        }
        if !self.rejoin.may_vote_for(request.last_log_id) && !self.rejoin.is_void_in(sender) {
            return Err(refuse(&REJOINING));
        }
        Ok(request)
    }

    /// Starts an election when the leader transfers its leadership. A server that was removed in
    /// the meantime does not do so: as leader, it could not change the configuration, and openraft
    /// panics if it tries.
    async fn take_over(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
        let id = *self.raft.node_id();
        let is_voter = self
            .raft
            .with_raft_state(move |state| {
                state.membership_state.effective().voter_ids().any(|voter| voter == id)
            })
            .await?;
        if !is_voter {
            tracing::info!(target: "agent::server", "leadership transfer ignored: this server is no longer a voter");
            return Ok(Ok(()));
        }
        self.raft.handle_transfer_leader(request).await
    }

    /// Stores a chunk of a snapshot. The response to the last chunk is the result of the
    /// installation.
    async fn snapshot_piece(
        &self,
        piece: SnapshotPiece,
    ) -> Result<Option<SnapshotResponse<TypeConfig>>, String> {
        let mut receiving = self.receiving.lock().await;
        if piece.offset == 0 {
            tracing::info!(target: "agent::server::raft", "receiving a snapshot from the leader");
            *receiving = Some((
                piece.transfer,
                self.snapshots.receive().map_err(|error| error.to_string())?,
            ));
        }
        let Some((_, target)) =
            receiving.as_mut().filter(|(transfer, _)| *transfer == piece.transfer)
        else {
            return Err("another snapshot transfer has started".to_owned());
        };
        if target.length() != piece.offset {
            return Err(format!(
                "expected the snapshot chunk at offset {}, got the one at {}",
                target.length(),
                piece.offset
            ));
        }
        target.add(&piece.bytes).map_err(|error| error.to_string())?;
        if !piece.is_last {
            return Ok(None);
        }
        let Some((_, target)) = receiving.take() else { return Ok(None) };
        let bytes = target.length();
        let finished = blocking::run_blocking(move || {
            let data = target.finish()?;
            // A damaged snapshot would stop this server if it were installed.
            let meta = data.verify()?;
            Ok::<_, std::io::Error>(Snapshot { meta, snapshot: data })
        });
        let snapshot = finished
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())?;
        let index = snapshot.meta.last_log_id.map(|id| id.index);
        let started = Instant::now();
        let response = self
            .raft
            .install_full_snapshot(piece.vote, snapshot)
            .await
            .map_err(|error| error.to_string())?;
        if response.vote == piece.vote {
            metrics::INSTALLED.since(started);
            tracing::info!(target: "agent::server::raft", index, bytes, "installed a snapshot from the leader");
        }
        Ok(Some(response))
    }
}

fn read<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Bytes> {
    message::decode(payload).map_err(|error| refuse(&error))
}

fn refuse(cause: &dyn std::fmt::Display) -> Bytes {
    message::encode(&Err::<(), String>(cause.to_string()))
}

fn reply<T: Serialize, E: std::fmt::Display>(response: Result<T, E>) -> Bytes {
    message::encode(&response.map_err(|error| error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restarted(needed: u64, applied: u64) -> CatchUp {
        let log = LogStore::in_memory();
        CatchUp::new(log.clone(), None).lower_to(needed);
        CatchUp::new(log, Some(applied))
    }

    #[test]
    fn an_interrupted_catch_up_needs_the_current_entries() {
        let catch_up = restarted(2, 1);
        catch_up.lower_to(1000);
        assert!(catch_up.is_behind(|| 999));
        assert!(!catch_up.is_behind(|| 1000));
    }

    #[test]
    fn a_complete_state_needs_no_leader_after_a_restart() {
        assert!(!restarted(2, 2).is_behind(|| 2));
    }
}
