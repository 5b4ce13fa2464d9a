//! Handler for Raft requests from other servers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::Fatal;
use openraft::raft::{
    AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest,
};
use rpc::message::{self, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::cluster_id::{ClusterId, OtherCluster, OwnCluster};
use super::codec::get_append;
use super::log_store::LogStore;
use super::network::SnapshotPiece;
use super::snapshot::{IncomingSnapshot, SnapshotStore};
use super::state_machine::{Snapshot, StateMachine};
use super::storage::rejoin::Rejoin;
use super::survey_state::Survey;
use super::types::{TypeConfig, Vote};
use super::{blocking, metrics};

/// Time of the last contact with a leader.
#[derive(Debug, Default)]
pub struct LastContact(Mutex<Option<tokio::time::Instant>>);

impl LastContact {
    fn note(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(tokio::time::Instant::now());
    }

    /// Returns the time of the last contact; `None` if there was none.
    pub(super) fn at(&self) -> Option<tokio::time::Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the milliseconds since the last contact; `None` if there was none.
    #[must_use]
    pub fn millis(&self) -> Option<u64> {
        self.at().map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

/// Number of log entries that a server which started empty must apply before its state is that of
/// the cluster.
#[derive(Debug)]
pub(super) struct CatchUp(AtomicU64);

impl CatchUp {
    /// Lowers the number to that of the entries which a leader has committed.
    pub fn lower_to(&self, entries: u64) {
        self.0.fetch_min(entries, Ordering::Relaxed);
    }

    /// Returns whether entries are missing. `applied` returns the number of applied ones.
    pub fn is_behind(&self, applied: impl FnOnce() -> u64) -> bool {
        let needed = self.0.load(Ordering::Relaxed);
        let is_behind = needed > 0 && applied() < needed;
        if needed > 0 && !is_behind {
            self.lower_to(0);
        }
        is_behind
    }
}

/// Minimum time between two errors in the log about another cluster.
const OTHER_CLUSTER_PAUSE: Duration = Duration::from_secs(30);

/// Response of a server that cannot store anything.
const DISK_FULL: &str = "the disk of this server is full";

/// Response of a server that must not vote.
const REJOINING: &str =
    "this server does not vote until it has fetched the state that it lost through damaged files";

/// Handler for Raft requests from other servers. Clones share it.
#[derive(Clone)]
pub struct Inbound {
    raft: Raft<TypeConfig, StateMachine>,
    snapshots: SnapshotStore,
    receiving: Arc<tokio::sync::Mutex<Option<(u64, IncomingSnapshot)>>>,
    pub(super) last_contact: Arc<LastContact>,
    rejoin: Rejoin,
    log: LogStore,
    survey: Arc<Survey>,
    pub(super) cluster: OwnCluster,
    /// Time of the last error in the log about another cluster.
    other_cluster_logged: Arc<LastContact>,
    pub(super) catch_up: Arc<CatchUp>,
    /// Vote of the latest leader whose request was refused because the disk is full.
    unstored: watch::Sender<Option<Vote>>,
}

impl Inbound {
    pub(super) fn new(
        raft: Raft<TypeConfig, StateMachine>,
        snapshots: SnapshotStore,
        rejoin: Rejoin,
        log: LogStore,
        survey: Arc<Survey>,
        cluster: OwnCluster,
    ) -> Self {
        let catch_up =
            Arc::new(CatchUp(AtomicU64::new(if cluster.get().is_some() { 0 } else { u64::MAX })));
        Self {
            raft,
            snapshots,
            receiving: Arc::default(),
            last_contact: Arc::default(),
            rejoin,
            log,
            survey,
            cluster,
            other_cluster_logged: Arc::default(),
            catch_up,
            unstored: watch::Sender::new(None),
        }
    }

    /// Returns a receiver for the vote of a leader that Raft cannot accept until the disk has room.
    /// Requests can be forwarded to that leader anyway.
    pub(super) fn unstored_vote(&self) -> watch::Receiver<Option<Vote>> {
        self.unstored.subscribe()
    }

    /// Handles a request. The argument and the response are encoded.
    pub async fn handle(&self, method: Method, mut payload: Bytes) -> Bytes {
        if let Err(error) = self.check_cluster(method, ClusterId::detach(&mut payload)) {
            if self.other_cluster_logged.at().is_none_or(|at| at.elapsed() >= OTHER_CLUSTER_PAUSE) {
                self.other_cluster_logged.note();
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
            Method::Append => self.append(payload).await,
            Method::Vote => match self.read_vote(&payload) {
                Ok(request) => {
                    let started = Instant::now();
                    let response = self.raft.vote(request).await;
                    metrics::VOTED.since(started);
                    reply(response)
                }
                Err(refusal) => refusal,
            },
            Method::PreVote => match self.read_vote(&payload) {
                Ok(request) => reply(self.raft.pre_vote(request).await),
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
            Method::Status => reply(Ok::<_, String>(self.survey.status())),
            Method::Request
            | Method::Forwarded
            | Method::Across
            | Method::ToPrimary
            | Method::Ping
            | Method::Offer
            | Method::Pull
            | Method::Push
            | Method::AutoConfig => refuse(&"not a Raft method"),
        }
    }

    /// Checks the cluster of a request. A server without one joins that of the first leader that
    /// sends it data.
    fn check_cluster(&self, method: Method, sender: ClusterId) -> Result<(), OtherCluster> {
        match method {
            Method::Append | Method::SnapshotPiece => self.cluster.join(sender),
            // It changes nothing.
            Method::Status => Ok(()),
            _ => self.cluster.check(sender),
        }
    }

    async fn append(&self, payload: Bytes) -> Bytes {
        let request = match get_append(payload) {
            Ok(request) => request,
            Err(error) => return refuse(&error),
        };
        let (started, is_heartbeat) = (Instant::now(), request.entries.is_empty());
        if self.log.is_full() {
            let is_new_leader = request.vote > self.raft.server_metrics().borrow_watched().vote;
            if is_new_leader {
                let vote = Some(request.vote);
                self.unstored.send_if_modified(|known| {
                    vote > *known && std::mem::replace(known, vote) != vote
                });
            }
            if is_new_leader || !is_heartbeat {
                return refuse(&DISK_FULL);
            }
        }
        // The previous entry of a heartbeat is one that this server has acknowledged, so it is
        // durable as well.
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let completes = self.rejoin.is_completed_by(&request.vote, last, request.leader_commit);
        let committed = request.leader_commit;
        let response = self.raft.append_entries(request).await;
        (if is_heartbeat { &metrics::HEARTBEAT } else { &metrics::APPENDED }).since(started);
        if matches!(&response, Ok(response) if !matches!(response, AppendEntriesResponse::HigherVote(_)))
        {
            self.last_contact.note();
        }
        if let (Some(committed), Ok(AppendEntriesResponse::Success)) = (committed, &response) {
            self.catch_up.lower_to(committed.index + 1);
        }
        if completes && matches!(response, Ok(AppendEntriesResponse::Success)) {
            let rejoin = self.rejoin.clone();
            // In its own task, because the leader can cancel this request.
            tokio::spawn(async move { rejoin.end().await });
        }
        reply(response)
    }

    /// Decodes a request for a vote, and refuses it if the candidate may lack entries that this
    /// server has forgotten.
    fn read_vote(&self, payload: &[u8]) -> Result<VoteRequest<TypeConfig>, Bytes> {
        let request: VoteRequest<TypeConfig> = read(payload)?;
        if self.rejoin.may_vote_for(request.last_log_id) {
            Ok(request)
        } else {
            Err(refuse(&REJOINING))
        }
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
        let response = self
            .raft
            .install_full_snapshot(piece.vote, snapshot)
            .await
            .map_err(|error| error.to_string())?;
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
