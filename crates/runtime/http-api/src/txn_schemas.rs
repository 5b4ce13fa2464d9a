//! Schema for the body of `/v1/txn`. Its objects are those of Consul's client library, not those of the catalog
//! endpoints: missing lists are `null`.

use model::{HealthCheck, Key, Node, NodeName, NodeService, SessionId};
use serde::Deserialize;

use super::catalog_schemas::{
    CONNECT, DEFINITION, LOCALITY, PORTS, PROXY, TAGGED_ADDRESSES, WEIGHTS, fill_check_kind, fill_port,
};
use super::decode::{Field, Shape, Struct, field, object};

/// Operation of a transaction. Only the first of these fields that is set is used.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Operation {
    /// Operation on a key.
    #[serde(rename = "KV")]
    pub kv: Option<KvOperation>,
    /// Operation on a node.
    pub node: Option<NodeOperation>,
    /// Operation on a service instance.
    pub service: Option<ServiceOperation>,
    /// Operation on a check.
    pub check: Option<CheckOperation>,
}

/// Operation on a key.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KvOperation {
    /// Operation.
    pub verb: String,
    /// Key or prefix.
    pub key: Key,
    /// Base64-encoded value.
    pub value: String,
    /// New flags.
    pub flags: u64,
    /// Index for compare-and-set operations.
    pub index: u64,
    /// Lifetime of the entry, for `set` and `cas`; empty for no expiration. Not in Consul.
    #[serde(rename = "TTL")]
    pub ttl: String,
    /// Session that acquires or releases the lock, or is compared with its holder.
    pub session: SessionId,
}

/// Operation on a node.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeOperation {
    /// Operation.
    pub verb: String,
    /// Node.
    pub node: Node,
}

/// Operation on a service instance.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceOperation {
    /// Operation.
    pub verb: String,
    /// Node of the instance.
    pub node: NodeName,
    /// Service instance.
    pub service: NodeService,
}

/// Operation on a check.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckOperation {
    /// Operation.
    pub verb: String,
    /// Check.
    pub check: HealthCheck,
}

/// `/v1/txn`
pub static OPERATIONS: Shape = Shape::List(&Shape::Struct(&OPERATION));

static OPERATION: Struct = object(&[
    field("KV", Shape::Struct(&KV)),
    field("Node", Shape::Struct(&NODE_OPERATION)),
    field("Service", Shape::Struct(&SERVICE_OPERATION)),
    field("Check", Shape::Struct(&CHECK_OPERATION)),
]);

static KV: Struct = object(&[
    field("Verb", Shape::Text),
    field("Key", Shape::Text),
    field("Value", Shape::Text),
    field("Flags", Shape::Uint),
    field("Index", Shape::Uint),
    field("Session", Shape::Text),
    field("TTL", Shape::Text),
]);

static NODE_OPERATION: Struct = object(&[field("Verb", Shape::Text), field("Node", Shape::Struct(&NODE))]);

static NODE: Struct = object(&[
    field("ID", Shape::Text),
    field("Node", Shape::Text),
    field("Address", Shape::Text),
    field("Datacenter", Shape::Text),
    field("TaggedAddresses", Shape::TEXT_MAP),
    field("Meta", Shape::TEXT_MAP),
    field("Locality", Shape::Struct(&LOCALITY)),
    field("CreateIndex", Shape::Uint),
    field("ModifyIndex", Shape::Uint),
]);

static SERVICE_OPERATION: Struct =
    object(&[field("Verb", Shape::Text), field("Node", Shape::Text), field("Service", Shape::Struct(&SERVICE))]);

static SERVICE: Struct = Struct { finish: Some(fill_port), ..object(SERVICE_FIELDS) };

const SERVICE_FIELDS: &[Field] = &[
    field("Kind", Shape::Text),
    field("ID", Shape::Text),
    field("Service", Shape::Text),
    field("Tags", Shape::TEXTS),
    field("Meta", Shape::TEXT_MAP),
    field("Port", Shape::Int),
    field("Ports", PORTS),
    field("SocketPath", Shape::Text),
    field("Datacenter", Shape::Text),
    field("Locality", Shape::Struct(&LOCALITY)),
    field("Address", Shape::Text),
    field("TaggedAddresses", TAGGED_ADDRESSES),
    field("Weights", Shape::Struct(&WEIGHTS)),
    field("EnableTagOverride", Shape::Bool),
    field("CreateIndex", Shape::Uint),
    field("ModifyIndex", Shape::Uint),
    field("ContentHash", Shape::Text),
    field("Proxy", Shape::Struct(&PROXY)),
    field("Connect", Shape::Struct(&CONNECT)),
];

static CHECK_OPERATION: Struct = object(&[field("Verb", Shape::Text), field("Check", Shape::Struct(&CHECK))]);

static CHECK: Struct = Struct {
    finish: Some(fill_check_kind),
    ..object(&[
        field("Node", Shape::Text),
        field("CheckID", Shape::Text),
        field("Name", Shape::Text),
        field("Status", Shape::Text),
        field("Notes", Shape::Text),
        field("Output", Shape::Text),
        field("ServiceID", Shape::Text),
        field("ServiceName", Shape::Text),
        field("ServiceTags", Shape::TEXTS),
        field("Type", Shape::Text),
        field("ExposedPort", Shape::Int),
        field("Definition", Shape::Struct(&DEFINITION)),
        field("CreateIndex", Shape::Uint),
        field("ModifyIndex", Shape::Uint),
    ])
};
