//! Schemas of the rows of each endpoint, with the field names of the HTTP API. The schemas of the
//! catalog are derived from the types of the rows, so each new field is selectable.

use std::sync::LazyLock;

use model::entry::ServiceDefaults;
use model::{CheckServiceNode, ConnectSettings, HealthCheck, Node, NodeService, ProxySettings};

use crate::derive::{fields_of, leak, schema_of};
use crate::schema::Kind::{Int, List, Map, Struct, Text, Texts};
use crate::schema::Schema;

/// Rows of `/v1/catalog/nodes`.
pub static NODE: LazyLock<Schema> = LazyLock::new(schema_of::<Node>);

/// Rows of `/v1/internal/ui/nodes`: nodes with their services and checks.
pub static NODE_DUMP: LazyLock<Schema> = LazyLock::new(|| {
    let lists = [("Services".into(), List(&NODE_SERVICE)), ("Checks".into(), List(&CHECK))];
    leak(fields_of::<Node>().into_iter().chain(lists))
});

/// Rows of `/v1/catalog/node/:node` and `/v1/agent/services`.
pub static NODE_SERVICE: LazyLock<Schema> = LazyLock::new(schema_of::<NodeService>);

/// Rows of `/v1/catalog/service/:service`: the fields of the node, and the fields of the service
/// with a prefix.
pub static SERVICE_INSTANCE: LazyLock<Schema> = LazyLock::new(|| {
    let of_node = fields_of::<Node>().into_iter().filter(|(name, _)| name != "Locality");
    let of_node =
        of_node.map(|(name, kind)| (if name == "Meta" { "NodeMeta".into() } else { name }, kind));
    let of_service = fields_of::<NodeService>().into_iter().filter(|(name, _)| name != "PeerName");
    leak(of_node.chain(of_service.map(|(name, kind)| {
        (format!("Service{}", if name == "Service" { "Name" } else { &name }), kind)
    })))
});

/// Rows of `/v1/health/service/:service`.
pub static HEALTH: LazyLock<Schema> = LazyLock::new(schema_of::<CheckServiceNode>);

/// Rows of `/v1/health/node/:node`, `/v1/health/checks/:service`, `/v1/health/state/:state` and
/// `/v1/agent/checks`.
pub static CHECK: LazyLock<Schema> = LazyLock::new(schema_of::<HealthCheck>);

/// `Connect` field of a service.
pub static CONNECT: LazyLock<Schema> = LazyLock::new(schema_of::<ConnectSettings>);

/// `Proxy` field of a service.
pub static PROXY: LazyLock<Schema> = LazyLock::new(schema_of::<ProxySettings>);

/// Rows of `/v1/agent/members`.
pub static MEMBER: Schema =
    Schema(&[("Name", Text), ("Addr", Text), ("Port", Int), ("Status", Int), ("Tags", Map(&Text))]);

/// Rows of `/v1/config/KIND`: the fields of all kinds, and the fields of `service-defaults`.
pub static CONFIG_ENTRY: LazyLock<Schema> = LazyLock::new(|| {
    static EXTENSION: LazyLock<Schema> = LazyLock::new(schema_of::<model::EnvoyExtension>);
    let common = [
        ("Kind", Text),
        ("Name", Text),
        ("Meta", Map(&Text)),
        ("EnvoyExtensions", List(&EXTENSION)),
    ];
    let common = common.map(|(name, kind)| (name.to_owned(), kind));
    leak(common.into_iter().chain(fields_of::<ServiceDefaults>()))
});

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
