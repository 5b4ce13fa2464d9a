//! Data types of Concord, shared by the store, the RPC protocol and the HTTP API.
//!
//! JSON (`is_human_readable`) uses Consul's HTTP field names and casing. The binary format
//! (MessagePack maps) uses the same names, with bytes instead of base64. Missing fields get default
//! values, so that fields can be added later. This crate has no access to the store, the network or
//! the clock.

mod acl;
mod address_choice;
pub mod agentless;
mod autopilot;
pub mod backup;
mod base64;
mod central_config;
mod check;

mod coordinate;
pub mod digest;
mod discovery_chain;
mod documents;
mod duration;
pub mod entry;
mod error_reason;
mod field;
mod gateway;
pub mod gateway_endpoints;
mod hex;
pub mod history;
pub mod history_folding;
mod ids;
mod instance_checks;
mod intention;
mod intention_policy;
mod json;
mod kv;
mod kv_history;
mod locality;
mod member;
mod mesh_ca;
pub mod mesh_pod;
mod mesh_traffic;
mod meta;
mod migration;
mod multi_error;
mod node;
mod opaque;
mod operator;
pub mod owner;
mod peering;
mod port;
mod prepared_query;
pub mod printable;
pub mod prometheus;
pub mod protection;
mod proxy;
mod quote;
mod register;
mod replication;
pub mod reserved;
pub mod restore;
mod service;

mod service_kind;
mod session;
mod sockets;
pub mod teams;
mod time;
mod txn;
mod url;
pub mod valid;
pub mod version;
mod views;
mod virtual_ip;

pub use acl::{
    ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, AclAuthMethod, AclBindingRule, AclLink, AclPolicy,
    AclRole, AclToken, MANAGEMENT_POLICY_ID, MANAGEMENT_POLICY_NAME, NodeIdentity,
    READ_ONLY_POLICY_ID, READ_ONLY_POLICY_NAME, ServiceIdentity, TemplateVariables,
    TemplatedPolicy,
};
pub use address_choice::{AddressChoice, Family, WAN_ADDRESS_TAG};
pub use autopilot::{
    AutopilotChange, AutopilotConfig, AutopilotHealth, AutopilotState, ServerHealth, ServerState,
    ServiceUsage,
};
pub use base64::{InvalidBase64, decode_base64, encode_base64};
pub use central_config::{MergedProxy, merge_central_config, upstream_config};
pub use check::{
    CheckDefinition, HealthCheck, SERF_CHECK_ID, SERF_CHECK_NAME, Status, UnknownStatus,
};
pub use coordinate::{Coordinate, DatacenterCoordinates, NodeCoordinate};
pub use discovery_chain::{
    ChainFailover, ChainNode, ChainResolver, ChainResponse, ChainRoute, ChainSplit, ChainTarget,
    DiscoveryChain,
};
pub use documents::{
    AccessChange, AccessChanges, AclExplanation, AffectedToken, LegacyAclToken, ListedPolicy,
    PeeringDocument, PeeringLink, PeeringRemote, PeeringStreams, PolicyTemplate,
};
pub use duration::{InvalidDuration, Nanos, format_duration, parse_duration, parse_nanos};
pub use entry::{ConfigEntry, EntryKind, IntentionSource, UnknownEntryKind};
pub use error_reason::{ERROR_REASON_HEADER, ErrorReason, MissingPermission, RPC_HOP_PREFIX};
pub use field::{Decimal, FreeForm, Keyword, List, Open, Sparse, is_default, null_as_default};
pub use gateway::{GatewayLink, Named, canonical_host, common_host, host_includes};
pub use hex::hex;
pub use ids::{CheckId, Key, NodeId, NodeName, ServerId, ServiceId, ServiceName, SessionId, Token};
pub use instance_checks::{CheckList, InstanceChecks};
pub use intention::{
    ConnectVerdict, DEFAULT_NAMESPACE, Intention, IntentionAction, IntentionRule, IntentionSide,
    InvalidName, WILDCARD, qualified_name, same_name, split_name,
};
pub use intention_policy::{IntentionDecision, IntentionPolicy, MatchingIntentions};
pub use json::{Blob, Json, json_items, to_json, to_value};
pub use json_encoder::write as write_json;
pub use kv::{
    KvChange, KvCopy, KvEntry, KvPosition, KvSince, KvVerb, MoveIntoItself, TimedKvEntry,
};
pub use kv_history::{KvHistoryLimits, KvVersion};
pub use locality::{Locality, LocalityPolicy, Proximity};
pub use member::{AgentMember, MemberStatus};
pub use mesh_ca::{CaConfiguration, CaProvider, CaRoot, CaRoots, MeshCa};
pub use mesh_traffic::{Calls, MeshTraffic};
pub use meta::{InvalidMeta, META_PAIRS_MAX, META_VALUE_MAX, validate_meta};
pub use migration::{MigrationPhase, MigrationStatus};
pub use multi_error::multi_error;
pub use node::Node;
pub use operator::{PendingSetting, RaftConfiguration, RaftServer, Reloaded};
pub use peering::{
    ExportRouting, ExportTarget, ExportVersion, ImportedService, MeshPeer, Peering, PeeringState,
    is_peering_server_name, peering_server_name,
};
pub use port::{InvalidPorts, ServicePort, default_port, validate_ports};
pub use prepared_query::{
    NAME_PREFIX_MATCH, PreparedQuery, QueryDns, QueryExecution, QueryFailover, QueryTarget,
    QueryTemplate, ServiceQuery,
};
pub use proxy::{
    ACCESS_LOG_FIELDS, AccessLogKind, AccessLogs, ConnectSettings, ENVOY_VERSION, EnvoyExtension,
    Expose, ExposedPath, MeshGatewayConfig, PeerMeta, ProxyMode, ProxySettings, TransparentProxy,
    Upstream,
};
pub use quote::quoted;
pub use register::{Deregistration, Registration};
pub use replication::{DataId, Replication, ReplicationProgress};
pub use service::{NodeService, ServiceAddress, Weights};

pub use service_kind::ServiceKind;
pub use session::{HeldLock, LockDelay, ServiceCheck, Session, SessionBehavior};
pub use sockets::{host_and_port, listen_candidates};
pub use time::Timestamp;
pub use txn::{ObjectVerb, TxnError, TxnOp, TxnRead, TxnResponse, TxnResult};
pub use url::{UrlParts, names_secret, program_of, shown_url, without_password};
pub use views::{AgentService, CheckServiceNode, NodeServices, ServiceInstance};
pub use virtual_ip::{VIRTUAL_ADDRESS_TAG, VirtualIpChange, VirtualIps};

/// Map of strings, sorted by key as in Consul's JSON.
pub type TextMap = std::collections::BTreeMap<String, String>;
