//! Handler for Raft requests from other servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use openraft::Raft;
use openraft::error::Fatal;
use openraft::raft::{AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse};
use rpc::message::{self, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::get_append;
use super::network::SnapshotPiece;
use super::snapshot::{IncomingSnapshot, SnapshotStore};
use super::state_machine::{Snapshot, StateMachine};
use super::types::TypeConfig;
use super::{blocking, metrics};

/// Time of the last contact with a leader.
#[derive(Debug)]
pub struct LastContact {
    started: Instant,
    /// Milliseconds since `started`, plus one; 0 means never.
    last_contact: AtomicU64,
}

impl Default for LastContact {
    fn default() -> Self {
        Self { started: Instant::now(), last_contact: AtomicU64::new(0) }
    }
}

impl LastContact {
    fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX - 1)
    }

    fn note(&self) {
        self.last_contact.store(self.now() + 1, Ordering::Relaxed);
    }

    /// Returns the milliseconds since the last contact; `None` if there was none.
    #[must_use]
    pub fn millis(&self) -> Option<u64> {
        let last_contact = self.last_contact.load(Ordering::Relaxed);
        (last_contact > 0).then(|| self.now().saturating_sub(last_contact - 1))
    }
}

/// Handler for Raft requests from other servers. Clones share it.
#[derive(Clone)]
pub struct Inbound {
    raft: Raft<TypeConfig, StateMachine>,
    snapshots: SnapshotStore,
    receiving: Arc<tokio::sync::Mutex<Option<(u64, IncomingSnapshot)>>>,
    last_contact: Arc<LastContact>,
}

impl Inbound {
    pub(super) fn new(
        raft: Raft<TypeConfig, StateMachine>,
        snapshots: SnapshotStore,
        last_contact: Arc<LastContact>,
    ) -> Self {
        Self { raft, snapshots, receiving: Arc::default(), last_contact }
    }

    /// Handles a request. The argument and the response are encoded.
    pub async fn handle(&self, method: Method, payload: Bytes) -> Bytes {
        match method {
            Method::Append => {
                let request = match get_append(payload) {
                    Ok(request) => request,
                    Err(error) => return refuse(&error),
                };
                let (started, is_heartbeat) = (Instant::now(), request.entries.is_empty());
                let response = self.raft.append_entries(request).await;
                (if is_heartbeat { &metrics::HEARTBEAT } else { &metrics::APPENDED }).since(started);
                if matches!(&response, Ok(response) if !matches!(response, AppendEntriesResponse::HigherVote(_))) {
                    self.last_contact.note();
                }
                reply(response)
            }
            Method::Vote => match read(&payload) {
                Ok(request) => {
                    let started = Instant::now();
                    let response = self.raft.vote(request).await;
                    metrics::VOTED.since(started);
                    reply(response)
                }
                Err(refusal) => refusal,
            },
            Method::PreVote => match read(&payload) {
                Ok(request) => reply(self.raft.pre_vote(request).await),
                Err(refusal) => refusal,
            },
            Method::TransferLeader => match read(&payload) {
                Ok(request) => reply(self.take_over(request).await),
                Err(refusal) => refusal,
            },
            Method::SnapshotPiece => match read(&payload) {
                Ok(piece) => reply(self.snapshot_piece(piece).await),
                Err(refusal) => refusal,
            },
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

    /// Starts an election when the leader transfers its leadership. A server that was removed in the meantime does not
    /// do so: as leader, it could not change the configuration, and openraft panics if it tries.
    async fn take_over(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
        let id = *self.raft.node_id();
        let is_voter = self
            .raft
            .with_raft_state(move |state| state.membership_state.effective().voter_ids().any(|voter| voter == id))
            .await?;
        if !is_voter {
            tracing::info!(target: "agent::server", "leadership transfer ignored: this server is no longer a voter");
            return Ok(Ok(()));
        }
        self.raft.handle_transfer_leader(request).await
    }

    /// Stores a chunk of a snapshot. The response to the last chunk is the result of the installation.
    async fn snapshot_piece(&self, piece: SnapshotPiece) -> Result<Option<SnapshotResponse<TypeConfig>>, String> {
        let mut receiving = self.receiving.lock().await;
        if piece.offset == 0 {
            *receiving = Some((piece.transfer, self.snapshots.receive().map_err(|error| error.to_string())?));
        }
        let Some((_, target)) = receiving.as_mut().filter(|(transfer, _)| *transfer == piece.transfer) else {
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
            let (meta, _) = data.open()?;
            Ok::<_, std::io::Error>(Snapshot { meta, snapshot: data })
        });
        let snapshot = finished.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let response =
            self.raft.install_full_snapshot(piece.vote, snapshot).await.map_err(|error| error.to_string())?;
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
