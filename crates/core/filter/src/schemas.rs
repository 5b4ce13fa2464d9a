//! Schemas of the catalog and health endpoints, with the field names of the HTTP API.
//!
//! As in Consul, indexes, check definitions and free-form proxy configuration are not selectable.
//! A test in the `server` crate compares these schemas with the types of the rows.

use crate::schema::Kind::{Bool, Int, List, Map, Struct, Text, Texts};
use crate::schema::Schema;

/// Rows of `/v1/catalog/nodes`.
pub static NODE: Schema = Schema(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", Map(&Text)),
    ("Meta", Map(&Text)),
    ("Locality", Struct(&LOCALITY)),
    ("PeerName", Text),
    ("Partition", Text),
]);

/// Rows of `/v1/catalog/node/:node` and `/v1/agent/services`.
pub static NODE_SERVICE: Schema = Schema(&[
    ("Kind", Text),
    ("ID", Text),
    ("Service", Text),
    ("Tags", Texts),
    ("Address", Text),
    ("TaggedAddresses", Map(&Struct(&SERVICE_ADDRESS))),
    ("Meta", Map(&Text)),
    ("Port", Int),
    ("Ports", List(&PORT)),
    ("SocketPath", Text),
    ("Weights", Struct(&WEIGHTS)),
    ("EnableTagOverride", Bool),
    ("Proxy", Struct(&PROXY)),
    ("Connect", Struct(&CONNECT)),
    ("Locality", Struct(&LOCALITY)),
    ("PeerName", Text),
]);

/// Rows of `/v1/catalog/service/:service`.
pub static SERVICE_INSTANCE: Schema = Schema(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", Map(&Text)),
    ("NodeMeta", Map(&Text)),
    ("ServiceKind", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", Texts),
    ("ServiceAddress", Text),
    ("ServiceTaggedAddresses", Map(&Struct(&SERVICE_ADDRESS))),
    ("ServiceMeta", Map(&Text)),
    ("ServicePort", Int),
    ("ServicePorts", List(&PORT)),
    ("ServiceWeights", Struct(&WEIGHTS)),
    ("ServiceEnableTagOverride", Bool),
    ("ServiceProxy", Struct(&PROXY)),
    ("ServiceConnect", Struct(&CONNECT)),
    ("ServiceSocketPath", Text),
    ("ServiceLocality", Struct(&LOCALITY)),
    ("PeerName", Text),
]);

/// Rows of `/v1/health/service/:service`.
pub static HEALTH: Schema = Schema(&[
    ("Node", Struct(&NODE)),
    ("Service", Struct(&NODE_SERVICE)),
    ("Checks", List(&CHECK)),
]);

/// Rows of `/v1/health/node/:node`, `/v1/health/checks/:service`, `/v1/health/state/:state` and
/// `/v1/agent/checks`.
pub static CHECK: Schema = Schema(&[
    ("Node", Text),
    ("CheckID", Text),
    ("Name", Text),
    ("Status", Text),
    ("Notes", Text),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", Texts),
    ("Type", Text),
    ("ExposedPort", Int),
    ("PeerName", Text),
]);

static LOCALITY: Schema = Schema(&[("Region", Text), ("Zone", Text)]);

static SERVICE_ADDRESS: Schema = Schema(&[("Address", Text), ("Port", Int)]);

static PORT: Schema = Schema(&[("Name", Text), ("Port", Int), ("Default", Bool)]);

static WEIGHTS: Schema = Schema(&[("Passing", Int), ("Warning", Int)]);

/// `Connect` field of a service.
pub static CONNECT: Schema = Schema(&[("Native", Bool)]);

static MESH_GATEWAY: Schema = Schema(&[("Mode", Text)]);

/// `Proxy` field of a service.
pub static PROXY: Schema = Schema(&[
    ("DestinationServiceName", Text),
    ("DestinationServiceID", Text),
    ("LocalServiceAddress", Text),
    ("LocalServicePort", Int),
    ("LocalServicePorts", List(&PORT)),
    ("LocalServiceSocketPath", Text),
    ("Mode", Text),
    ("TransparentProxy", Struct(&TRANSPARENT_PROXY)),
    ("Upstreams", List(&UPSTREAM)),
    ("MeshGateway", Struct(&MESH_GATEWAY)),
    ("Expose", Struct(&EXPOSE)),
]);

static UPSTREAM: Schema = Schema(&[
    ("DestinationType", Text),
    ("DestinationNamespace", Text),
    ("DestinationName", Text),
    ("Datacenter", Text),
    ("LocalBindAddress", Text),
    ("LocalBindPort", Int),
    ("LocalBindSocketPath", Text),
    ("LocalBindSocketMode", Text),
    ("DestinationPeer", Text),
    ("DestinationPort", Text),
    ("MeshGateway", Struct(&MESH_GATEWAY)),
]);

static EXPOSE: Schema = Schema(&[("Checks", Bool), ("Paths", List(&EXPOSED_PATH))]);

static EXPOSED_PATH: Schema = Schema(&[
    ("ListenerPort", Int),
    ("Path", Text),
    ("LocalPathPort", Int),
    ("Protocol", Text),
    ("ParsedFromCheck", Bool),
]);

/// Rows of `/v1/agent/members`.
pub static MEMBER: Schema =
    Schema(&[("Name", Text), ("Addr", Text), ("Port", Int), ("Status", Int), ("Tags", Map(&Text))]);

/// Rows of `/v1/config/KIND`: the fields of all kinds, and the simple ones of defaults.
pub static CONFIG_ENTRY: Schema = Schema(&[
    ("Kind", Text),
    ("Name", Text),
    ("Meta", Map(&Text)),
    ("Protocol", Text),
    ("Mode", Text),
    ("TransparentProxy", Struct(&TRANSPARENT_PROXY)),
    ("MutualTLSMode", Text),
    ("MeshGateway", Struct(&MESH_GATEWAY)),
    ("Expose", Struct(&EXPOSE)),
    ("ExternalSNI", Text),
    ("MaxInboundConnections", Int),
    ("LocalConnectTimeoutMs", Int),
    ("LocalRequestTimeoutMs", Int),
    ("BalanceInboundConnections", Text),
]);

static TRANSPARENT_PROXY: Schema =
    Schema(&[("OutboundListenerPort", Int), ("DialedDirectly", Bool)]);

/// Rows of `/v1/exported-services`.
pub static EXPORTED_SERVICE: Schema =
    Schema(&[("Service", Text), ("Consumers", Struct(&CONSUMERS))]);

static CONSUMERS: Schema = Schema(&[("Peers", Texts)]);

/// Rows of `/v1/imported-services`.
pub static IMPORTED_SERVICE: Schema = Schema(&[("Service", Text), ("SourcePeer", Text)]);

/// Rows of `/v1/connect/intentions`.
pub static INTENTION: Schema = Schema(&[
    ("ID", Text),
    ("Description", Text),
    ("SourceNS", Text),
    ("SourceName", Text),
    ("DestinationNS", Text),
    ("DestinationName", Text),
    ("SourceType", Text),
    ("SourcePeer", Text),
    ("Action", Text),
    ("Precedence", Int),
    ("Meta", Map(&Text)),
]);
