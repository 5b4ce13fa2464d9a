//! Raft requests to other servers. Servers are addressed by ID, at their current address, and each
//! type of request uses its own connection.

use std::future::{Future, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use rpc::connection::CallError;
use rpc::directory::Directory;
use rpc::frame::ConnectionKind;
use rpc::message::{self, Method};
use rpc::pool::{ConnectionPool, Target};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::cluster_id::OwnCluster;
use super::codec::put_append;
use super::contact::Contact;
use super::followers::Followers;
use super::snapshot::SnapshotData;
use super::state_machine::Snapshot;
use super::types::{Peer, PeerId, TypeConfig, Vote};
use super::{blocking, metrics};

/// Maximum number of concurrent append requests to one server. More than one only helps if there is
/// network latency.
const APPENDS_IN_FLIGHT: usize = 8;

/// Timeout for a follower to store a batch. It is long, because disks can be slow: heartbeats
/// detect failed followers, and connections to old addresses are closed immediately.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a vote, which a slow disk must store first. A candidate ignores late ones.
const VOTE_TIMEOUT: Duration = Duration::from_secs(15);

/// Size of a snapshot chunk, in bytes, and the timeout for sending one.
const PIECE_BYTES: usize = 1024 * 1024;
const PIECE_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for the last chunk. The follower verifies and installs the snapshot before it responds.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// Chunk of a snapshot.
#[derive(Serialize, Deserialize)]
pub struct SnapshotPiece {
    /// Vote of the leader that sends the snapshot.
    pub vote: Vote,
    /// Transfer number. A new transfer replaces an unfinished one.
    pub transfer: u64,
    /// Offset of the chunk in the snapshot.
    pub offset: u64,
    /// True if this is the last chunk.
    pub is_last: bool,
    /// Data of the chunk.
    pub bytes: Bytes,
}

/// Factory for Raft clients.
#[derive(Clone)]
pub struct Network {
    pool: ConnectionPool,
    directory: Directory,
    pub(crate) cluster: OwnCluster,
    pub(crate) contact: Arc<Contact>,
    pub(crate) followers: Arc<Followers>,
    /// Has a receiver for each transfer of a snapshot of which a chunk has arrived.
    transfers: tokio::sync::watch::Sender<()>,
}

impl Network {
    /// Creates a network that uses the connections of a pool and the addresses from a directory.
    pub(crate) fn new(
        pool: ConnectionPool,
        directory: Directory,
        cluster: OwnCluster,
        contact: Arc<Contact>,
    ) -> Self {
        Self {
            pool,
            directory,
            cluster,
            contact,
            followers: Arc::default(),
            transfers: tokio::sync::watch::Sender::new(()),
        }
    }

    /// Returns whether this server is sending a snapshot, and a chunk of it has arrived.
    pub(crate) fn is_sending_snapshot(&self) -> bool {
        self.transfers.receiver_count() > 0
    }

    fn client(&self, target: PeerId, peer: &Peer, connection_kind: ConnectionKind) -> Client {
        Client { network: self.clone(), target, configured: peer.address, connection_kind }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: PeerId, node: &Peer) -> Client {
        self.client(target, node, ConnectionKind::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: PeerId, node: &Peer) -> Client {
        self.client(target, node, ConnectionKind::Heartbeats)
    }

    async fn new_snapshot_client(&mut self, target: PeerId, node: &Peer) -> Client {
        self.client(target, node, ConnectionKind::Snapshots)
    }
}

/// Raft client for one server.
#[derive(Clone)]
pub struct Client {
    network: Network,
    target: PeerId,
    configured: SocketAddr,
    connection_kind: ConnectionKind,
}

impl Client {
    async fn call_on<T: DeserializeOwned>(
        &self,
        connection_kind: ConnectionKind,
        method: Method,
        payload: Bytes,
        limit: Duration,
    ) -> RpcResult<T> {
        let payload = self.network.cluster.wait().await.attach(&payload);
        let address =
            self.network.directory.address(&self.target.to_server_id()).unwrap_or(self.configured);
        let target = Target { address, server: Some(self.target.0), connection_kind };
        let response = self.network.pool.call(target, method as u8, payload, limit).await;
        if let Err(error) = &response {
            tracing::error!(target: "agent::server::raft", peer = %address, ?method, %error, "failed to contact a server");
        }
        let response = response.map_err(|error| match error {
            CallError::NotSent(_) | CallError::Refused | CallError::Stopping => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
            CallError::Lost(_) | CallError::Unread(_) => {
                RPCError::Network(NetworkError::new(&error))
            }
        })?;
        match message::decode::<Result<T, String>>(&response) {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(cause)) => Err(RPCError::Unreachable(Unreachable::from_string(cause))),
            Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        }
    }

    async fn append(
        &self,
        mut request: AppendEntriesRequest<TypeConfig>,
        limit: Duration,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let started = Instant::now();
        request.leader_commit =
            self.network.contact.newest_commit(request.vote, request.leader_commit);
        let payload = put_append(&request, self.network.contact.overdue_for_request(request.vote));
        let response = self.call_on(self.connection_kind, Method::Append, payload, limit).await;
        match (&response, request.entries.last()) {
            (Ok(AppendResponse::Success), Some(last)) => {
                self.network.followers.advance(self.target, last.log_id.index);
            }
            (Err(RPCError::Unreachable(_)), Some(_)) => self.network.followers.forget(self.target),
            _ => {}
        }
        let response = response?;
        metrics::replicated(self.target, request.entries.len(), started);
        let previous = request.prev_log_id;
        Ok(match response {
            AppendResponse::Success => Ok(request.entries.last().map(|it| it.log_id).or(previous)),
            // A conflict cannot occur at the start of the log, because there is no previous entry.
            AppendResponse::Conflict => previous
                .map_or(Ok(None), |log_id| Err(AppendError::Conflict { log_id, hint: None })),
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// Response to an append request.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// The log is durable up to the end of the request.
    Success,
    /// The log lacks the entry before the request.
    Conflict,
    /// The follower has seen a later election.
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        self.append(request, option.hard_ttl()).await
    }

    /// Sends requests without waiting for earlier responses, and returns the results in order. The
    /// stream ends with its input, or after the first failure.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let client = self.clone();
        let responses = input.map(move |request| {
            let client = client.clone();
            async move { client.append(request, APPEND_TIMEOUT).await }
        });
        let results = responses.buffered(APPENDS_IN_FLIGHT).scan(false, |has_failed, result| {
            let has_ended = std::mem::replace(has_failed, !matches!(result, Ok(Ok(_))));
            ready((!has_ended).then_some(result))
        });
        let results: BoxStream<'s, _> = results.boxed();
        Box::pin(ready(Ok(results)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let is_fixed = fault_injection::has(fault_injection::InjectedBug::FixedTimeouts);
        let limit = if is_fixed { option.hard_ttl() } else { VOTE_TIMEOUT };
        self.call_on(ConnectionKind::Heartbeats, Method::Vote, message::encode(&request), limit)
            .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.call_on(
            ConnectionKind::Heartbeats,
            Method::PreVote,
            message::encode(&request),
            option.hard_ttl(),
        )
        .await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        self.call_on(
            ConnectionKind::Heartbeats,
            Method::TransferLeader,
            message::encode(&request),
            option.hard_ttl(),
        )
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let started = Instant::now();
        tokio::select! {
            sent = self.send_snapshot(vote, snapshot) => {
                sent.inspect(|_| metrics::sent_snapshot(self.target, started))
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

impl Client {
    async fn send_snapshot(
        &self,
        vote: Vote,
        Snapshot { meta, snapshot: data }: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreadable =
            |error: std::io::Error| StreamingError::Unreachable(Unreachable::new(&error));
        let length = data.length().map_err(unreadable)?;
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let mut report = self.network.followers.start_transfer(self.target, index, length);
        let transfer = rand::random();
        let mut offset = 0;
        let mut progress = None;
        loop {
            let source = data.clone();
            let bytes = blocking::run_blocking(move || source.read_at(offset, PIECE_BYTES)).await;
            let bytes = bytes.and_then(|read| read).map_err(unreadable)?;
            let next = offset + bytes.len() as u64;
            let is_last = next >= length || bytes.is_empty();
            let piece = message::encode(&SnapshotPiece { vote, transfer, offset, is_last, bytes });
            let limit = if is_last { INSTALL_TIMEOUT } else { PIECE_TIMEOUT };
            let response: Option<SnapshotResponse<TypeConfig>> = self
                .call_on(ConnectionKind::Snapshots, Method::SnapshotPiece, piece, limit)
                .await?;
            report.advance(next);
            if let Some(response) = response {
                if response.vote == vote {
                    report.finish();
                }
                return Ok(response);
            }
            progress.get_or_insert_with(|| self.network.transfers.subscribe());
            if is_last {
                let cause = "the follower failed to install the snapshot";
                return Err(StreamingError::Unreachable(Unreachable::from_string(cause)));
            }
            offset = next;
        }
    }
}
