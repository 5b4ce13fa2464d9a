//! Requests and responses of servers, shared by the HTTP API, DNS and RPC.
//!
//! All requests pass through `Backend::call` in the agent. RPC encodes them as MessagePack maps.
//! Existing variants are never changed or removed. [`Action::describe`] has the properties of each
//! request, and [`crate::operation`] pairs it with its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_ca::CaError;

pub use connect_ca::CaChange;

use bytes::Bytes;
use model::{
    AutopilotChange, AutopilotConfig, AutopilotHealth, AutopilotState, CheckServiceNode,
    DatacenterCoordinates, Deregistration, ErrorReason, HealthCheck, Key, KvEntry, KvPosition,
    KvSince, KvVersion, MissingPermission, Node, NodeCoordinate, NodeName, NodeServices,
    PreparedQuery, QueryExecution, RaftConfiguration, Registration, Replication, ServerId,
    ServiceInstance, ServiceName, ServiceQuery, ServiceUsage, Session, SessionId, TextMap, Token,
    TxnOp, TxnRead, TxnResponse,
};
pub use model::{KvChange, KvCopy, KvVerb};
use serde::{Deserialize, Serialize};

pub mod acl;
mod description;
pub mod mesh;
pub mod migration;
pub mod peering;
pub mod replication;
mod targets;
pub mod views;

pub use description::{Description, Expense, Priority};
pub use mesh::{EntryScope, IntentionCheck, MeshQuery, MeshWrite, Overrides};
pub use targets::TargetQuery;

use acl::{AclQuery, AclResponse, AclWrite};
use migration::{MigrationReply, MigrationRequest};
use peering::{PeerReply, PeeringQuery, PeeringRequest};
use replication::{Changes, SourceChanges};

/// Request of a client, an agent or another server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// Destination datacenter; empty for the datacenter of the receiving server.
    pub datacenter: String,
    /// Secret ID of the caller's token.
    pub token: Token,
    /// Requested action.
    pub action: Action,
}

/// Type of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Action {
    /// Query of the replicated state.
    Read(ReadOptions, Query),
    /// Change of the replicated state, executed by the leader.
    Write(Write),
    /// Query or change of the cluster itself.
    Cluster(Cluster),
}

/// Consistency mode of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Consistency {
    /// Read from the leader while its lease is valid.
    #[default]
    Default,
    /// Read from any server.
    Stale,
    /// Read from the leader after a majority has confirmed its leadership (ReadIndex).
    Consistent,
}

/// Format of a result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Form {
    /// [`Rows`]: typed rows, for internal use, DNS and `?raw`.
    #[default]
    Rows,
    /// JSON body of the HTTP API. The server encodes it once, and all others forward it unchanged.
    Json,
}

/// Options common to all reads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadOptions {
    /// Consistency mode.
    pub consistency: Consistency,
    /// `?max_stale`, in milliseconds. If the last contact with the leader is older, a stale read
    /// goes to the leader.
    pub max_stale_ms: Option<u64>,
    /// `?index`: waits until the index of the result is greater; 0 does not wait.
    pub min_index: u64,
    /// True if the read only waits for the index, and so also returns an unchanged result.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_index: bool,
    /// `?wait`, in milliseconds; 0 selects the default of five minutes. The maximum is ten minutes.
    pub wait_ms: u64,
    /// `?filter`: filter expression; empty for all rows.
    pub filter: String,
    /// Format of the result.
    pub form: Form,
    /// Page of a list. The default is the complete list.
    pub page: Page,
    /// True if Consul must answer during a migration, because the copy may be too old.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_source: bool,
    /// View of the client agent, which lets the server answer with [`Rows::Delta`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub view: Option<Box<views::HeldView>>,
    /// [`ReadMeta::permissions`] of the result that the caller keeps; 0 if it has none. A read does
    /// not wait if they differ now. Other defaults of a restarted server raise no index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permissions: Option<u64>,
    /// True if a client agent that reaches no server may answer a stale read from its view.
    #[serde(skip)]
    pub survives_outage: bool,
    /// For [`Query::NodeServices`]: the caller ignores the services, so that a client agent without
    /// servers can take the node from any view.
    #[serde(skip)]
    pub needs_only_node: bool,
}

/// Part of a list, and additions to its rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Page {
    /// `?limit`: maximum number of rows.
    pub limit: Option<u64>,
    /// `?after`: only returns rows whose names follow this one; empty for all.
    pub after: String,
    /// `?depth`: maximum number of folder levels below the prefix in a list of keys; 0 for all.
    pub depth: Option<u32>,
    /// `?merge-central-config`: merges config entries into proxies and gateways.
    pub merges_config: bool,
}

impl Page {
    /// Returns whether the page is the complete list.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.limit.is_none() && self.after.is_empty() && self.depth.is_none()
    }
}

/// Queries of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the documentation of each variant describes its fields")]
pub enum Query {
    /// KV entry. The JSON includes its `times` if requested.
    KvGet {
        key: Key,
        #[serde(default)]
        times: bool,
    },
    /// KV entries whose keys start with the prefix, in key order. The JSON includes their `times`
    /// if requested.
    KvList {
        prefix: Key,
        #[serde(default)]
        times: bool,
    },
    /// Keys under a prefix, truncated after the first separator that follows it. An empty separator
    /// returns complete keys.
    KvKeys { prefix: Key, separator: Vec<u8> },
    /// Nodes with the given metadata, sorted by name, or by distance from `near`.
    Nodes { near: NodeName, meta: TextMap },
    /// Names of all services, each with the tags of all its instances.
    Services { meta: TextMap },
    /// Instances of a service with all given tags, ignoring case.
    ServiceNodes { service: ServiceName, tags: Vec<String>, near: NodeName, meta: TextMap },
    /// Node with its instances (`/v1/catalog/node`).
    NodeServices { node: NodeName },
    /// Instances of a service with their checks. `passing` excludes instances with a check that is
    /// not passing.
    ServiceHealth {
        service: ServiceName,
        tags: Vec<String>,
        passing: bool,
        near: NodeName,
        meta: TextMap,
    },
    /// Mesh endpoints of a service: its proxies, and its own instances if they support the mesh
    /// natively.
    MeshNodes {
        service: ServiceName,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
        near: NodeName,
        meta: TextMap,
    },
    /// Like [`Self::MeshNodes`], with checks.
    MeshHealth {
        service: ServiceName,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
        passing: bool,
        near: NodeName,
        meta: TextMap,
    },
    /// Checks of a node and its services.
    NodeChecks { node: NodeName },
    /// Checks of all instances of a service.
    ServiceChecks { service: ServiceName, near: NodeName, meta: TextMap },
    /// Checks with the given status, or all with `any`.
    ChecksInState { state: String, near: NodeName, meta: TextMap },
    /// All services and checks of a node, for anti-entropy. Never blocks.
    NodeDump { node: NodeName },
    /// Shared instances or checks that belong to an address or have one of the IDs, for the agent
    /// API of the same server.
    Shared {
        list: model::agentless::List,
        address: String,
        ids: std::collections::BTreeSet<String>,
    },
    /// Nodes with this address, for reverse DNS. Never blocks.
    NodesByAddress { address: String },
    /// Instances with this service address, for reverse DNS. Never blocks.
    ServicesByAddress { address: String },
    /// Session by ID.
    Session { id: SessionId },
    /// All sessions.
    Sessions,
    /// Sessions of a node.
    NodeSessions { node: NodeName },
    /// Read-only transaction. Never blocks.
    Txn { operations: Vec<TxnRead> },
    /// Instances of all services with their checks. `passing` is as in [`Query::ServiceHealth`].
    AllHealth { tags: Vec<String>, passing: bool, meta: TextMap },
    /// Changes of the keys under a prefix since an index. Blocks like [`Query::KvList`].
    KvSince {
        prefix: Key,
        since: u64,
        /// Start of a page of entries. With it, `since` only applies to the deletions.
        #[serde(default)]
        from: Option<KvPosition>,
    },
    /// All stored versions of a key, newest first.
    KvHistory { key: Key },
    /// State of a key, or of everything under a prefix, at an index; optionally with `times`. Never
    /// blocks. With a `time`, the index is `u64::MAX`, which servers that ignore the time refuse.
    KvAt {
        key: Key,
        index: u64,
        is_recurse: bool,
        times: bool,
        #[serde(default)]
        time: Option<model::Timestamp>,
    },
    /// ACL query. Results are never shared between callers.
    Acl(AclQuery),
    /// Instances, with their checks, of the ingress gateways for a service.
    IngressHealth {
        service: ServiceName,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
        passing: bool,
        near: NodeName,
        meta: TextMap,
    },
    /// Mesh query.
    Mesh(MeshQuery),
    /// Coordinates of all nodes, optionally only those in a network segment.
    Coordinates { segment: Option<String> },
    /// Coordinates of a node, optionally only those in a network segment.
    NodeCoordinates { node: NodeName, segment: Option<String> },
    /// All prepared queries, by ID.
    PreparedQueries,
    /// Prepared query by ID.
    PreparedQuery { id: String },
    /// Rendered prepared query for a name. Never blocks.
    ExplainQuery { id_or_name: String },
    /// Result of a prepared query. Never blocks.
    ExecuteQuery(ExecuteQuery),
    /// Query of the web UI.
    Ui(UiQuery),
    /// Failover of a prepared query from another datacenter. Never blocks.
    ServeQuery(Box<ServeQuery>),
    /// Changes of data that another datacenter replicates.
    Changes(Changes),
    /// Peering query.
    Peering(PeeringQuery),
    /// Catalog or health query for services that were imported over a peering.
    Imported { peer: String, query: Box<Query> },
    /// History of changes, which each server keeps beside the state. The result is always JSON.
    History(Box<model::history::HistoryQuery>),
    /// KV entries under a prefix that a session has locked, in key order.
    KvLocked { prefix: Key },
    /// Instances as targets for Prometheus. The result is always JSON.
    Targets(Box<TargetQuery>),
}

/// Queries of the web UI (`/v1/internal/ui`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UiQuery {
    /// Services with the totals of their instances.
    Services,
    /// Nodes with their services and checks.
    Nodes,
    /// Node with its services and checks.
    Node {
        /// Node name.
        node: NodeName,
    },
    /// Services behind a gateway, with the totals of their instances.
    GatewayServices {
        /// Gateway name.
        gateway: ServiceName,
        /// DNS domain of the gateways, without a trailing dot.
        domain: String,
    },
    /// Health of the service with this name, or of all services.
    ServiceHealth(Option<ServiceName>),
    /// Health of the node with this name, or of all nodes.
    NodeHealth(Option<NodeName>),
    /// Callers and upstreams of a service.
    Topology {
        /// Service name.
        service: ServiceName,
        /// The agent's `default_intention_policy`, if it is set.
        default_allows: Option<bool>,
    },
    /// Access from one service to another.
    Access {
        /// Calling service.
        source: ServiceName,
        /// Called service.
        destination: ServiceName,
        /// The agent's `default_intention_policy`, if it is set.
        default_allows: Option<bool>,
    },
    /// Numbers of services and nodes by health, and the worst of them.
    Overview,
    /// Services, nodes and keys whose names contain all words of this text.
    Search(String),
}

/// Execution of a prepared query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecuteQuery {
    /// Name or ID of the query.
    pub id_or_name: String,
    /// Maximum number of instances; 0 for all.
    pub limit: usize,
    /// Only return mesh endpoints, regardless of the query's setting.
    pub connect: bool,
    /// Origin of the request.
    #[serde(rename = "asker")]
    pub query_source: QuerySource,
    /// Random number that determines the order of instances that are not sorted by distance.
    pub seed: u64,
}

/// Failover of a prepared query to a datacenter or cluster peer, after the local result was empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ServeQuery {
    /// Service lookup.
    pub service: ServiceQuery,
    /// See [`ExecuteQuery`].
    pub limit: usize,
    /// See [`ExecuteQuery`].
    pub seed: u64,
}

/// Origin of a prepared query execution.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct QuerySource {
    /// Node from which distances are measured, instead of the one in the query. Supports `_agent`
    /// and `_ip`, like the query.
    pub near: String,
    /// Node of the agent that received the request.
    pub agent: NodeName,
    /// Client address of the request.
    pub ip: String,
}

/// Change of a prepared query.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum QueryChange {
    /// Create a query with the given ID.
    Create(PreparedQuery),
    /// Update the query with this ID.
    Update(PreparedQuery),
    /// Delete a query.
    Delete {
        /// ID of the query.
        id: String,
    },
}

/// Changes of the replicated state. Large variants are boxed, because each pending request reserves
/// memory for the largest one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Write {
    /// Register a node, service and checks in the catalog.
    Register(Box<Registration>),
    /// Deregister a node, service or check.
    Deregister(Deregistration),
    /// Change a key.
    Kv(KvChange),
    /// Apply several registrations in order, as a single change. See [`Write::Register`].
    RegisterAll(Vec<Registration>),
    /// Create a session. Its ID was generated by the agent that received the request.
    SessionCreate(Session),
    /// Destroy a session.
    SessionDestroy(SessionId),
    /// Copy or move the keys under a prefix.
    KvCopy(KvCopy),
    /// Execute a transaction: either all operations or none.
    Txn(Vec<TxnOp>),
    /// Change an ACL object. The response contains the new object.
    Acl(Box<AclWrite>),
    /// Change the autopilot configuration.
    Autopilot(AutopilotChange),
    /// Change mesh data.
    Mesh(Box<MeshWrite>),
    /// Network coordinate of a node. The response precedes the write, because the leader writes
    /// coordinates in batches.
    Coordinate(NodeCoordinate),
    /// Change a prepared query.
    PreparedQuery(Box<QueryChange>),
}

impl From<Registration> for Write {
    fn from(registration: Registration) -> Self {
        Self::Register(Box::new(registration))
    }
}

impl From<MeshWrite> for Write {
    fn from(write: MeshWrite) -> Self {
        Self::Mesh(Box::new(write))
    }
}

/// Keyring operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyOperation {
    /// Install a key, which can then decrypt messages.
    Install,
    /// Use a key for encryption.
    Use,
    /// Remove a key.
    Remove,
    /// List all keys.
    List,
}

/// Queries and changes of the cluster itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the documentation of each variant describes its fields")]
pub enum Cluster {
    /// RPC address of the leader; empty if unknown. Any server can respond.
    Leader,
    /// Requests that the responding server can handle now. Any server can respond.
    Availability,
    /// Observations of the receiving server for a diagnosis, as JSON. Never forwarded.
    Report,
    /// Recent callers of the receiving server, as JSON. Never forwarded.
    Callers,
    /// Waits for changes of the views of a client agent. Any server can respond.
    Subscribe(Box<views::SubscriptionPoll>),
    /// RPC addresses of the voters. Any server can respond.
    Peers,
    /// Raft configuration. With `stale`, any server can respond.
    RaftConfiguration { stale: bool },
    /// Remove a server by ID or address, exactly one of which is given. Executed by the leader.
    RemovePeer { id: ServerId, address: String },
    /// Transfer leadership to a server, or to the most suitable one if the ID is empty. Executed by
    /// the leader.
    TransferLeader { id: ServerId },
    /// Names of the known datacenters, sorted by distance.
    Datacenters,
    /// Renew a session for its full TTL. Executed by the leader, which tracks the TTLs.
    RenewSession {
        /// ID of the session.
        id: SessionId,
    },
    /// Autopilot configuration. With `stale`, any server can respond.
    AutopilotConfig { stale: bool },
    /// Health of the servers, from the leader.
    AutopilotHealth,
    /// Like [`Self::AutopilotHealth`], with more details, from the leader.
    AutopilotState,
    /// Number of registered objects. With `stale`, any server can respond.
    Usage { stale: bool },
    /// Start saving a snapshot. With `stale`, any server can do so.
    SaveSnapshot { stale: bool },
    /// Start restoring a snapshot that is sent afterwards. Executed by the leader.
    RestoreSnapshot,
    /// Servers of the known datacenters with their coordinates. Any server can respond.
    DatacenterCoordinates,
    /// Replication status, optionally only for ACLs, from the leader.
    Replication { is_of_acls: bool },
    /// Continue to replicate from a datacenter that was rebuilt, which replaces the replicated
    /// data.
    AcceptSource { source: String },
    /// Replace the secret that the servers of this datacenter share.
    RotateServerSecret,
    /// Fire a user event in the datacenter. Any server can do so.
    FireEvent {
        /// Event name, for which the caller needs permission.
        name: String,
        /// Encoded event in the format of the gossip protocol.
        event: Bytes,
    },
    /// Manage the gossip keys of the agents in the datacenter. Any server can do so.
    Keys {
        /// Operation.
        operation: KeyOperation,
        /// Key in base64; empty for a list.
        key: String,
        /// Number of members that relay a copy of each response.
        relay_factor: u8,
        /// Use the WAN pool instead of the LAN pool. A server without one responds with
        /// [`Response::Done`].
        #[serde(default)]
        is_wan: bool,
    },
    /// Sign a certificate for a service or an agent with the Connect CA. Executed by the leader.
    SignCertificate {
        /// Certificate signing request, in PEM format.
        request: String,
    },
    /// Sign the certificate of another datacenter's Connect CA. Executed by the leader of the
    /// primary datacenter.
    SignIntermediate {
        /// Certificate signing request, in PEM format.
        request: String,
    },
    /// Peering change, or message of a peer. Executed by the leader.
    Peering(Box<PeeringRequest>),
    /// Request about a migration from Consul. Executed by the leader.
    Migration(Box<MigrationRequest>),
    /// Request about shared registrations or the checks that the cluster runs. Executed by the
    /// leader.
    Agentless(Box<model::agentless::Request>),
    /// Request about a restore. Executed by the leader.
    Restore(RestoreRequest),
    /// Ask whether the deletion of the request's own token is recorded. Executed by the leader.
    IsTokenDeleted,
    /// Ask whether the request's own token lacks a permission for another reason than a restore or
    /// replication lag. Executed by the leader.
    HasLostPermission(acl::ProxyPermission),
}

/// Requests about a restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RestoreRequest {
    /// Like [`Cluster::RestoreSnapshot`], with options.
    Begin(model::restore::RestoreOptions),
    /// Report of a completed restore.
    Report {
        /// Number of the transfer of the snapshot.
        transfer: u64,
    },
    /// End the standby after the restore of a snapshot of other servers.
    TakeOver,
    /// Like [`Self::Begin`], for single objects or a dry run.
    BeginWith(model::restore::RestoreOptions, Box<model::restore::RestoreSelection>),
    /// Report the tokens that an agent holds.
    HoldTokens(Box<model::restore::HeldTokens>),
    /// Tokens that the agents of this datacenter hold, for a restore in the primary datacenter.
    UsedTokens,
}

/// Requests that a server can handle, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Availability {
    /// None: it has no data, and finds no leader.
    Empty,
    /// Stale reads: it has data, and finds no leader.
    Stale,
    /// All, but its own state falls behind, or it only reaches the leader through another server.
    CutOff,
    /// All.
    Full,
}

/// Response of a server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// Response to [`Action::Read`].
    Read(ReadMeta, Body),
    /// Response to [`Action::Write`]: `true`, or `false` if a compare-and-set operation did not
    /// match.
    Written(bool),
    /// Response to [`Write::Txn`].
    Txn(TxnResponse),
    /// Response to [`Cluster::Leader`].
    Leader(String),
    /// Response to [`Cluster::Availability`].
    Availability(Availability),
    /// Response to [`Cluster::Subscribe`].
    Invalidations(views::Invalidations),
    /// Response to [`Cluster::Peers`] and [`Cluster::Datacenters`].
    Names(Vec<String>),
    /// Response to [`Cluster::RaftConfiguration`].
    RaftConfiguration(RaftConfiguration),
    /// Response to other changes of the cluster.
    Done,
    /// Response to a key change that acquired or kept a lock.
    Locked {
        /// Number that increases with each new holder of the lock.
        fencing_token: u64,
    },
    /// Response to [`Cluster::RenewSession`]; `None` if the session does not exist.
    Renewed(Option<Arc<Session>>),
    /// Response to [`Cluster::AutopilotConfig`].
    AutopilotConfig(AutopilotConfig),
    /// Response to [`Cluster::AutopilotHealth`].
    AutopilotHealth(AutopilotHealth),
    /// Response to [`Cluster::AutopilotState`].
    AutopilotState(AutopilotState),
    /// Response to [`Cluster::Usage`].
    Usage(ReadMeta, ServiceUsage),
    /// Response to [`Cluster::SaveSnapshot`] and [`Cluster::RestoreSnapshot`], which identifies the
    /// transfer.
    Transfer {
        /// Server that sends or receives the chunks.
        server: ServerId,
        /// Transfer number on that server.
        transfer: u64,
        /// Metadata of the saved state.
        meta: ReadMeta,
    },
    /// Minified JSON, in response to writes that return an object, [`Cluster::SignCertificate`],
    /// [`Cluster::SignIntermediate`], [`Cluster::Keys`] and the generation of a peering token.
    Json(Bytes),
    /// Response to [`Cluster::DatacenterCoordinates`].
    DatacenterCoordinates(Vec<DatacenterCoordinates>),
    /// Response to [`Cluster::Replication`].
    Replication(Replication),
    /// Response to a message of a peer.
    Peer(Box<PeerReply>),
    /// Response to [`Cluster::Migration`].
    Migration(Box<MigrationReply>),
    /// Response to [`Cluster::Agentless`].
    Agentless(Box<model::agentless::Reply>),
    /// Response to [`RestoreRequest::Report`]; `None` if another server has executed the restore.
    RestoreReport(Option<Box<model::restore::RestoreReport>>),
    /// Response to [`Cluster::IsTokenDeleted`].
    IsTokenDeleted(bool),
    /// Response to [`RestoreRequest::UsedTokens`].
    UsedTokens(Box<model::restore::UsedTokens>),
    /// Response to [`Cluster::HasLostPermission`].
    HasLostPermission(bool),
}

/// Metadata of a read, which is returned in the `X-Consul-*` headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadMeta {
    /// Index of the result, for blocking queries; at least 1.
    pub index: u64,
    /// True if the server knows a leader.
    pub known_leader: bool,
    /// Milliseconds since the server's last contact with the leader; 0 on the leader.
    pub last_contact_ms: u64,
    /// Actual consistency mode.
    pub consistency: Consistency,
    /// For [`Query::KvGet`]: Raft index at which the current holder acquired the lock; 0 if the key
    /// is not locked.
    #[serde(default)]
    pub fencing_token: u64,
    /// For [`Query::Session`], from the leader: minimum remaining lifetime of the session without a
    /// renewal, in milliseconds.
    #[serde(default)]
    pub session_ttl_ms: Option<u64>,
    /// True if ACLs removed at least one row of the result.
    #[serde(default)]
    pub is_filtered: bool,
    /// For a read with a view or with [`ReadOptions::permissions`]: time at which its token
    /// expires, or the latest possible time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<model::Timestamp>,
    /// For the same reads, and for one of the caller's permissions: hash of the caller's policies
    /// and of the server's [`acl::Defaults`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<u64>,
    /// For a read of the caller's permissions, and for a check of intentions. Servers of earlier
    /// versions omit them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defaults: Option<acl::Defaults>,
    /// For [`Query::ExecuteQuery`]: no instance was found, but a failover target did not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
}

/// Body of a read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Body {
    /// Result for [`Form::Rows`].
    Rows(Rows),
    /// Result for [`Form::Json`]: minified JSON without a trailing line feed. If `found` is false,
    /// the HTTP status is 404 (no such key, or no key under the prefix).
    Json {
        /// True if the object exists.
        found: bool,
        /// The JSON text.
        json: Bytes,
    },
}

/// Rows of a result. They share memory with the stored objects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Rows {
    /// KV entries; at most one for [`Query::KvGet`].
    Kv(Vec<Arc<KvEntry>>),
    /// Keys.
    Keys(Vec<Key>),
    /// Nodes.
    Nodes(Vec<Arc<Node>>),
    /// Service names with their tags.
    Services(BTreeMap<String, Vec<String>>),
    /// Instances with the data of their nodes.
    ServiceNodes(Vec<ServiceInstance>),
    /// Node with its instances; `None` if it does not exist.
    NodeServices(Option<NodeServices>),
    /// Instances with checks.
    Health(Arc<Vec<CheckServiceNode>>),
    /// Checks.
    Checks(Vec<Arc<HealthCheck>>),
    /// Sessions.
    Sessions(Vec<Arc<Session>>),
    /// Node with its instances and checks; `None` if it does not exist.
    NodeDump(Option<(NodeServices, Vec<Arc<HealthCheck>>)>),
    /// Result of a read-only transaction.
    Txn(TxnResponse),
    /// Changes of keys.
    KvSince(KvSince),
    /// Versions of a key, newest first.
    KvHistory(Key, Vec<KvVersion>),
    /// Result of an ACL query.
    Acl(AclResponse),
    /// JSON document; `None` if the object does not exist.
    Document(Option<model::Json>),
    /// Coordinates of nodes.
    Coordinates(Vec<Arc<NodeCoordinate>>),
    /// Prepared queries; one for [`Query::PreparedQuery`] and [`Query::ExplainQuery`].
    PreparedQueries(Vec<Arc<PreparedQuery>>),
    /// Result of a prepared query.
    Execution(QueryExecution),
    /// Result of [`Query::Changes`].
    SourceChanges(SourceChanges),
    /// Update of the view in [`ReadOptions::view`], in either format.
    #[serde(rename = "Difference")]
    Delta(Box<views::Delta>),
}

/// Error of a request. `Display` returns the exact text that the client receives.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(from = "WireError", into = "WireError")]
#[error("{message}")]
pub struct RequestError {
    /// Kind of error, which determines the HTTP status and retries.
    pub kind: ErrorKind,
    /// Cause, for decisions that need more than the kind.
    pub reason: ErrorReason,
    /// Error message, with Consul's text. No decision may depend on it.
    pub message: String,
    /// Permission that the caller lacks, if a single one has caused a denial.
    pub missing_permission: Option<Box<MissingPermission>>,
    /// True if the service or check to deregister is not in the catalog.
    pub is_not_registered: bool,
    /// True if the request must be forwarded to Consul, which owns the data during a migration.
    /// Nothing was changed.
    pub is_for_source: bool,
}

/// [`RequestError`] in RPC. Agents ignore the fields that they do not know.
#[derive(Serialize, Deserialize)]
struct WireError {
    kind: ErrorKind,
    message: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_not_registered: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_for_source: bool,
    /// Name of the reason.
    reason: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    missing_permission: Option<Box<MissingPermission>>,
}

impl From<RequestError> for WireError {
    fn from(error: RequestError) -> Self {
        let RequestError {
            kind,
            reason,
            message,
            missing_permission,
            is_not_registered,
            is_for_source,
        } = error;
        let reason = reason.name().to_owned();
        Self { kind, message, is_not_registered, is_for_source, reason, missing_permission }
    }
}

impl From<WireError> for RequestError {
    fn from(error: WireError) -> Self {
        let WireError {
            kind,
            message,
            is_not_registered,
            is_for_source,
            reason,
            missing_permission,
        } = error;
        let reason = ErrorReason::from_name(&reason);
        Self { kind, reason, message, missing_permission, is_not_registered, is_for_source }
    }
}

/// Kinds of failure. Older agents cannot decode a new kind, so add an [`ErrorReason`] instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// Invalid request; HTTP 400.
    BadRequest,
    /// Valid request that failed; HTTP 500 with the message, as in Consul.
    Failed,
    /// Missing permission; HTTP 403.
    Denied,
    /// ACLs are disabled; HTTP 401.
    Unauthorized,
    /// Object not found; HTTP 404.
    NotFound,
    /// No leader was available within the hold timeout. Nothing was changed; HTTP 500.
    NoLeader,
    /// The response was lost, because a connection broke or the leader changed. A write may or may
    /// not have been executed; HTTP 500.
    Unknown,
    /// Too many requests; HTTP 429.
    Busy,
    /// No server can reach the requested datacenter; HTTP 500.
    NoPath,
}

impl ErrorKind {
    /// Returns the HTTP status.
    #[must_use]
    pub fn status(self) -> u16 {
        match self {
            Self::BadRequest => 400,
            Self::Unauthorized => 401,
            Self::Denied => 403,
            Self::NotFound => 404,
            Self::Busy => 429,
            Self::Failed | Self::NoLeader | Self::NoPath | Self::Unknown => 500,
        }
    }

    /// Returns the reason of an error that names no other one.
    fn reason(self) -> ErrorReason {
        match self {
            Self::Denied => ErrorReason::PermissionDenied,
            Self::NoLeader => ErrorReason::NoLeader,
            Self::NoPath => ErrorReason::NoPath,
            Self::BadRequest
            | Self::Failed
            | Self::Unauthorized
            | Self::NotFound
            | Self::Unknown
            | Self::Busy => ErrorReason::Other,
        }
    }
}

impl From<state::Excess> for RequestError {
    fn from(excess: state::Excess) -> Self {
        Self::new(ErrorKind::BadRequest, excess.to_string())
    }
}

impl From<CaError> for RequestError {
    fn from(error: CaError) -> Self {
        let kind = if matches!(error, CaError::ReadOnly) {
            ErrorKind::BadRequest
        } else {
            ErrorKind::Failed
        };
        Self::new(kind, error.to_string())
    }
}

/// Formats a [`RequestError`] of the kind [`ErrorKind::Failed`], which Consul uses for invalid
/// requests.
macro_rules! failure {
    ($($message:tt)+) => {
        $crate::request::RequestError::new($crate::request::ErrorKind::Failed, format!($($message)+))
    };
}
pub(crate) use failure;

impl RequestError {
    /// Creates the error for a write whose response cannot be sent.
    #[must_use]
    pub fn lost_response() -> Self {
        let text = "the request was handled, but there is no memory for its response: read the data in smaller parts";
        Self::new(ErrorKind::Unknown, text)
    }

    /// Creates an error.
    #[must_use]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let mut message = message.into();
        if message.len() > crate::limits::ERROR_BYTES_MAX {
            message = format!(
                "{}...",
                &message[..message.floor_char_boundary(crate::limits::ERROR_BYTES_MAX)]
            );
        }
        Self {
            kind,
            reason: kind.reason(),
            message,
            missing_permission: None,
            is_not_registered: false,
            is_for_source: false,
        }
    }

    /// Sets the reason.
    #[must_use]
    pub fn with_reason(self, reason: ErrorReason) -> Self {
        Self { reason, ..self }
    }

    /// Classifies an error of Consul.
    #[must_use]
    pub fn foreign(kind: ErrorKind, message: String) -> Self {
        Self {
            reason: ErrorReason::of_foreign_error(kind.status(), &message),
            missing_permission: MissingPermission::of_foreign_error(&message).map(Box::new),
            ..Self::new(kind, message)
        }
    }

    /// Creates the error for a response above [`crate::limits::RESPONSE`].
    #[must_use]
    pub fn response_too_large(cause: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::BadRequest, cause.to_string())
            .with_reason(ErrorReason::ResponseTooLarge)
    }

    /// Returns whether the request has reached no server, found no leader, or lost its response.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        matches!(self.kind, ErrorKind::NoLeader | ErrorKind::Unknown)
            || self.reason == ErrorReason::Unreachable
    }

    /// Creates an error of the kind [`ErrorKind::Failed`].
    #[must_use]
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, message)
    }

    /// Returns Consul's error for deregistering a missing object; `object` is `service` or `check`.
    #[must_use]
    pub fn not_registered(object: &str, id: &str) -> Self {
        Self { is_not_registered: true, ..Self::failed(format!("Unknown {object} '{id}'")) }
    }

    /// Returns Consul's `No cluster leader`.
    #[must_use]
    pub fn no_leader() -> Self {
        Self::new(ErrorKind::NoLeader, "No cluster leader")
    }

    /// Returns Consul's `No path to datacenter`.
    #[must_use]
    pub fn no_path() -> Self {
        Self::new(ErrorKind::NoPath, "No path to datacenter")
    }

    /// Returns the error with the prefix that Consul adds at each RPC hop.
    #[must_use]
    pub fn over_rpc(mut self) -> Self {
        self.message.insert_str(0, model::RPC_HOP_PREFIX);
        self
    }
}
