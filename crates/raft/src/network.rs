//! Raft requests to other servers. Servers are addressed by ID, at their current address, and each type of request uses
//! its own connection.

use std::future::Future;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, TransferLeaderRequest,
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
use super::snapshot::SnapshotData;
use super::state_machine::Snapshot;
use super::types::{LogId, Peer, PeerId, TypeConfig, Vote};
use super::{blocking, metrics};

/// Maximum number of concurrent append requests to one server. More than one only helps if there is network latency.
const APPENDS_IN_FLIGHT: usize = 8;

/// Timeout for a follower to store a batch. It is long, because disks can be slow: heartbeats detect failed followers,
/// and connections to old addresses are closed immediately.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Size of a snapshot chunk, in bytes, and the timeout for sending one.
const PIECE_BYTES: usize = 1024 * 1024;
const PIECE_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for the last chunk. The follower verifies and installs the snapshot before it responds.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;
type StreamResult = Result<Option<LogId>, StreamAppendError<TypeConfig>>;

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
    cluster: OwnCluster,
}

impl Network {
    /// Creates a network that uses the connections of a pool and the addresses from a directory.
    pub(crate) fn new(pool: ConnectionPool, directory: Directory, cluster: OwnCluster) -> Self {
        Self { pool, directory, cluster }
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
        let payload = self.network.cluster.wait().await.attach(payload);
        let address = self.network.directory.address(&self.target.to_server_id()).unwrap_or(self.configured);
        let target = Target { address, server: Some(self.target.0), connection_kind };
        let response =
            self.network.pool.call(target, method as u8, payload, limit).await.map_err(|error| match error {
                CallError::NotSent(_) | CallError::Refused => RPCError::Unreachable(Unreachable::new(&error)),
                CallError::Lost(_) => RPCError::Network(NetworkError::new(&error)),
            })?;
        match message::decode::<Result<T, String>>(&response) {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(cause)) => Err(RPCError::Unreachable(Unreachable::from_string(cause))),
            Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        }
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        limit: Duration,
    ) -> (AppendRange, RpcResult<AppendResponse>) {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let ends = AppendRange { prev: request.prev_log_id, last };
        let started = Instant::now();
        let response = self.call_on(self.connection_kind, Method::Append, put_append(&request), limit).await;
        if response.is_ok() {
            metrics::replicated(self.target, request.entries.len(), started);
        }
        (ends, response)
    }
}

type AppendResponse = AppendEntriesResponse<TypeConfig>;

/// Log range of an append request.
struct AppendRange {
    prev: Option<LogId>,
    last: Option<LogId>,
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResponse> {
        self.append(request, option.hard_ttl()).await.1
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<StreamResult>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let client = self.clone();
        let responses = input
            .map(move |request| {
                let client = client.clone();
                async move { client.append(request, APPEND_TIMEOUT).await }
            })
            .buffered(APPENDS_IN_FLIGHT);
        // The stream ends with its input, or after the first response that is not a full success.
        let results = responses.scan(false, |ended, (ends, response)| {
            if *ended {
                return std::future::ready(None);
            }
            let result = response.map(|response| {
                let is_partial = matches!(&response, AppendResponse::PartialSuccess(upto) if *upto != ends.last);
                let result = match (response, ends.prev) {
                    // A conflict cannot occur at the start of the log, because there is no previous entry.
                    (AppendResponse::Conflict, None) => Ok(None),
                    (response, prev) => response.into_stream_result(prev, ends.last),
                };
                *ended = is_partial || result.is_err();
                result
            });
            *ended |= result.is_err();
            std::future::ready(Some(result))
        });
        let results: BoxStream<'s, _> = results.boxed();
        Box::pin(std::future::ready(Ok(results)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.call_on(ConnectionKind::Heartbeats, Method::Vote, message::encode(&request), option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.call_on(ConnectionKind::Heartbeats, Method::PreVote, message::encode(&request), option.hard_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        self.call_on(ConnectionKind::Heartbeats, Method::TransferLeader, message::encode(&request), option.hard_ttl())
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            sent = self.send_snapshot(vote, snapshot.snapshot) => sent,
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

impl Client {
    async fn send_snapshot(
        &self,
        vote: Vote,
        data: SnapshotData,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreadable = |error: std::io::Error| StreamingError::Unreachable(Unreachable::new(&error));
        let length = data.length().map_err(unreadable)?;
        let transfer = rand::random();
        let mut offset = 0;
        loop {
            let source = data.clone();
            let bytes = blocking::run_blocking(move || source.read_at(offset, PIECE_BYTES)).await;
            let bytes = bytes.and_then(|read| read).map_err(unreadable)?;
            let next = offset + bytes.len() as u64;
            let is_last = next >= length || bytes.is_empty();
            let piece = message::encode(&SnapshotPiece { vote, transfer, offset, is_last, bytes });
            let limit = if is_last { INSTALL_TIMEOUT } else { PIECE_TIMEOUT };
            let response: Option<SnapshotResponse<TypeConfig>> =
                self.call_on(ConnectionKind::Snapshots, Method::SnapshotPiece, piece, limit).await?;
            if let Some(response) = response {
                return Ok(response);
            }
            if is_last {
                let cause = "the follower failed to install the snapshot";
                return Err(StreamingError::Unreachable(Unreachable::from_string(cause)));
            }
            offset = next;
        }
    }
}
