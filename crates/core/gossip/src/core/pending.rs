//! State of the operations that wait for a response: probes, streams, queries and key changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use crate::time::Time;
use crate::wire::serf::Query;
use crate::wire::swim::FailureReport;

/// Probe in progress.
#[derive(Debug)]
pub(super) struct Probe {
    pub seq: u32,
    pub name: Arc<str>,
    pub sent: Time,
    /// Time at which indirect probes are sent.
    pub timeout: Time,
    pub end: Time,
    pub nacks_expected: u32,
    pub nacks: u32,
    /// Indirect probes were sent, so the response time does not measure the direct route.
    pub indirect: bool,
    /// The TCP ping was acknowledged: datagrams are lost, but the member is alive.
    pub stream_answered: bool,
}

/// Suspicion or failure that this node checks with its own pings.
#[derive(Debug)]
pub(super) struct Verification {
    pub report: FailureReport,
    /// The member is more than a suspect: only the verification delays its failure.
    pub is_declared_dead: bool,
    pub unanswered: u32,
}

/// Ping of a node that is not a live member.
#[derive(Debug)]
pub(super) struct AbsentPing {
    pub name: Arc<str>,
    pub sent: Time,
}

/// Ping on behalf of another member.
#[derive(Debug)]
pub(super) struct Relay {
    pub requester: SocketAddr,
    pub requester_seq: u32,
    pub nack: bool,
}

/// Purpose of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamPurpose {
    /// Join requested by a user; the result is reported.
    Join,
    /// Request for the state of this node, before a join through it.
    Preflight(SocketAddr),
    /// Ping of the address at which the pool knows this node, before a join through `to`.
    PingTwin { to: Option<SocketAddr>, twin: SocketAddr, seq: u32 },
    /// Periodic state exchange.
    PushPull,
    /// TCP ping of a probe.
    Ping(u32),
}

/// Identifier of a query sent by this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryId(pub(super) u64);

/// Result of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryResponses {
    /// Number of nodes that were alive when the query was sent.
    pub asked: usize,
    /// Nodes that acknowledged the query.
    pub acks: BTreeSet<String>,
    /// Responses by node.
    pub responses: BTreeMap<String, Vec<u8>>,
}

/// Query in progress.
#[derive(Debug)]
pub(super) struct PendingQuery {
    pub query: Query,
    pub wanted: usize,
    /// Number of started rounds of retries. Each adds one to the ID of the query.
    pub retries: u32,
    /// Members that the current round has yet to ask.
    pub retry_queue: Vec<SocketAddr>,
    pub end: Time,
    pub responses: QueryResponses,
}

/// Identifier of a key change that has to be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyChange(pub(super) u64);
