//! Schema for the body of `/v1/txn`. Its objects are those of Consul's client library, not those of the catalog
//! endpoints: names are matched more strictly, and missing lists are `null`.

use model::{HealthCheck, Key, Node, NodeName, NodeService, SessionId};
use serde::Deserialize;

use super::catalog_schemas::{
    CONNECT, DEFINITION, LOCALITY, PORTS, PROXY, TAGGED_ADDRESSES, WEIGHTS, fill_check_kind, fill_port,
};
use super::decode::{Field, Shape, Struct, field};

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
pub static OPERATIONS: Shape = Shape::List("api.TxnOps", &Shape::Struct(&OPERATION));

static OPERATION: Struct = object(
    "api.TxnOp",
    &[
        field("KV", Shape::Struct(&KV)),
        field("Node", Shape::Struct(&NODE_OPERATION)),
        field("Service", Shape::Struct(&SERVICE_OPERATION)),
        field("Check", Shape::Struct(&CHECK_OPERATION)),
    ],
);

static KV: Struct = object(
    "api.KVTxnOp",
    &[
        field("Verb", Shape::Text("api.KVOp")),
        field("Key", Shape::TEXT),
        field("Value", Shape::Text("[]uint8")),
        field("Flags", Shape::Uint("uint64")),
        field("Index", Shape::Uint("uint64")),
        field("Session", Shape::TEXT),
        field("TTL", Shape::TEXT),
    ],
);

static NODE_OPERATION: Struct =
    object("api.NodeTxnOp", &[field("Verb", Shape::Text("api.NodeOp")), field("Node", Shape::Struct(&NODE))]);

static NODE: Struct = object(
    "api.Node",
    &[
        field("ID", Shape::TEXT),
        field("Node", Shape::TEXT),
        field("Address", Shape::TEXT),
        field("Datacenter", Shape::TEXT),
        field("TaggedAddresses", Shape::TEXT_MAP),
        field("Meta", Shape::TEXT_MAP),
        field("Locality", Shape::Struct(&LOCALITY)),
        field("CreateIndex", Shape::Uint("uint64")),
        field("ModifyIndex", Shape::Uint("uint64")),
    ],
);

static SERVICE_OPERATION: Struct = object(
    "api.ServiceTxnOp",
    &[
        field("Verb", Shape::Text("api.ServiceOp")),
        field("Node", Shape::TEXT),
        field("Service", Shape::Struct(&SERVICE)),
    ],
);

static SERVICE: Struct = Struct { finish: Some(fill_port), ..object("api.AgentService", SERVICE_FIELDS) };

const SERVICE_FIELDS: &[Field] = &[
    field("Kind", Shape::Text("api.ServiceKind")),
    field("ID", Shape::TEXT),
    field("Service", Shape::TEXT),
    field("Tags", Shape::TEXTS),
    field("Meta", Shape::TEXT_MAP),
    field("Port", Shape::INT),
    field("Ports", PORTS),
    field("SocketPath", Shape::TEXT),
    field("Datacenter", Shape::TEXT),
    field("Locality", Shape::Struct(&LOCALITY)),
    field("Address", Shape::TEXT),
    field("TaggedAddresses", TAGGED_ADDRESSES),
    field("Weights", Shape::Struct(&WEIGHTS)),
    field("EnableTagOverride", Shape::Bool),
    field("CreateIndex", Shape::Uint("uint64")),
    field("ModifyIndex", Shape::Uint("uint64")),
    field("ContentHash", Shape::TEXT),
    field("Proxy", Shape::Struct(&PROXY)),
    field("Connect", Shape::Struct(&CONNECT)),
];

static CHECK_OPERATION: Struct =
    object("api.CheckTxnOp", &[field("Verb", Shape::Text("api.CheckOp")), field("Check", Shape::Struct(&CHECK))]);

static CHECK: Struct = Struct {
    finish: Some(fill_check_kind),
    ..object(
        "api.HealthCheck",
        &[
            field("Node", Shape::TEXT),
            field("CheckID", Shape::TEXT),
            field("Name", Shape::TEXT),
            field("Status", Shape::TEXT),
            field("Notes", Shape::TEXT),
            field("Output", Shape::TEXT),
            field("ServiceID", Shape::TEXT),
            field("ServiceName", Shape::TEXT),
            field("ServiceTags", Shape::TEXTS),
            field("Type", Shape::TEXT),
            field("ExposedPort", Shape::INT),
            field("Definition", Shape::Struct(&DEFINITION)),
            field("CreateIndex", Shape::Uint("uint64")),
            field("ModifyIndex", Shape::Uint("uint64")),
        ],
    )
};

const fn object(type_name: &'static str, fields: &'static [Field]) -> Struct {
    Struct { type_name, fields, opaque: false, finish: None }
}
