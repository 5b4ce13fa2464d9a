//! Nodes: machines or pods that run services.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Locality, NodeId, NodeName, TextMap};

/// Catalog node, in the format of `/v1/catalog/nodes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Node {
    /// UUID of the agent; empty for nodes registered without one.
    #[serde(rename = "ID")]
    pub id: NodeId,
    /// Name of the node.
    pub node: NodeName,
    /// Address as provided. As in Consul, it does not have to be an IP address.
    pub address: String,
    /// Datacenter of the node.
    pub datacenter: String,
    /// Tagged addresses such as `lan`, `wan` and `lan_ipv4`; absent until provided.
    pub tagged_addresses: Option<TextMap>,
    /// Metadata pairs; absent until provided.
    pub meta: Option<TextMap>,
    /// Region and zone of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Locality>,
    /// Name of the peering from which the node was imported; empty for local nodes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer_name: String,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl Node {
    /// Metadata key that every agent sets on its own node, as in Consul.
    pub const AGENT_META_KEY: &str = "consul-network-segment";
}
