//! Catalog registrations: the bodies of `/v1/catalog/register` and `/v1/catalog/deregister`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{CheckId, HealthCheck, Locality, NodeId, NodeName, NodeService, ServiceId, TextMap};

/// Registration of a node with an optional service and any number of checks, applied atomically.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Registration {
    /// UUID of the node, or empty.
    #[serde(rename = "ID")]
    pub id: NodeId,
    /// Node name.
    pub node: NodeName,
    /// Node address.
    pub address: String,
    /// Datacenter; defaults to the server's own.
    pub datacenter: String,
    /// Tagged addresses of the node.
    pub tagged_addresses: Option<TextMap>,
    /// Node metadata.
    pub node_meta: Option<TextMap>,
    /// Region and zone of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Locality>,
    /// Service to add to the node.
    pub service: Option<NodeService>,
    /// Single check to add, as a shorter form of `Checks`.
    pub check: Option<HealthCheck>,
    /// Checks to add to the node or its service.
    pub checks: Vec<HealthCheck>,
    /// Leaves the address and metadata of an existing node unchanged, so that only the service and
    /// checks are written.
    pub skip_node_update: bool,
}

/// Object to remove: a service instance, a check, or the node if neither is named.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Deregistration {
    /// Node name.
    pub node: NodeName,
    /// Service instance to remove.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// Check to remove.
    #[serde(rename = "CheckID")]
    pub check_id: CheckId,
    /// Datacenter; defaults to the server's own.
    pub datacenter: String,
}
