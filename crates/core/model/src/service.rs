//! Service instances.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::field::null_as_default;
use crate::{
    ConnectSettings, Locality, Open, ProxySettings, ServiceId, ServiceKind, ServiceName,
    ServicePort, Sparse, TextMap,
};

/// DNS SRV weights of an instance by health status; both default to 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Weights {
    /// Weight while passing, 1 to 65535.
    #[serde(default)]
    pub passing: i64,
    /// Weight while a check is warning, 0 to 65535.
    #[serde(default)]
    pub warning: i64,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

/// Tagged address of an instance, such as `lan` or `wan`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceAddress {
    /// IP address or hostname.
    pub address: String,
    /// Port; 0 for none.
    pub port: i64,
}

/// Service instance on a node, in the format of `/v1/catalog/node/:node`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeService {
    /// Kind such as `connect-proxy` or `mesh-gateway`; empty for ordinary services.
    #[serde(skip_serializing_if = "Open::is_empty")]
    pub kind: Open<ServiceKind>,
    /// Service ID, unique on the node.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// Service name.
    pub service: ServiceName,
    /// Labels such as `primary` or `v2`. Callers select instances by them, with `?tag` or the DNS
    /// name `TAG.NAME.service.consul`.
    #[serde(deserialize_with = "null_as_default")]
    pub tags: Vec<String>,
    /// Address of the instance; defaults to the node's address.
    pub address: String,
    /// Further addresses by network, such as `lan` and `wan`. With `translate_wan_addrs`, callers
    /// in other datacenters get the `wan` address.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_as_default")]
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// Metadata pairs; `null` if never provided.
    pub meta: Option<TextMap>,
    /// Port; 0 for none. If there are named ports, this is the default one.
    pub port: i64,
    /// Named ports, if there are several.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub ports: Vec<ServicePort>,
    /// Unix socket of the instance, as an alternative to a port.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub socket_path: String,
    /// Share of the traffic that this instance gets relative to the others, in SRV records and in
    /// the service mesh.
    pub weights: Weights,
    /// Lets another program change the tags through the catalog API, for example to mark a database
    /// as `primary`. The agent then adopts those tags. Otherwise it restores the tags of its own
    /// definition at the next synchronization.
    pub enable_tag_override: bool,
    /// Settings for an instance that is itself a proxy or gateway of the service mesh.
    pub proxy: Sparse<ProxySettings>,
    /// Way in which the service joins the mesh: with a sidecar proxy, or natively.
    pub connect: Sparse<ConnectSettings>,
    /// Region and zone of the instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Locality>,
    /// Name of the peering from which the instance was imported; empty for local instances.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer_name: String,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl NodeService {
    /// Completes a service that a client sent to the catalog, and removes what only peerings may
    /// set.
    pub fn accept_from_client(&mut self) {
        if self.port == 0 {
            self.port = crate::default_port(&self.ports);
        }
        if self.weights == (Weights { passing: 0, warning: 0 }) {
            self.weights = Weights::default();
        }
        self.clear_peer();
    }

    /// Removes what only peerings may set.
    pub fn clear_peer(&mut self) {
        self.peer_name.clear();
        if self.connect.peer_meta.is_some() {
            self.connect.peer_meta = None;
        }
    }

    /// Returns whether both are equal except for their indexes.
    #[must_use]
    pub fn is_same_definition(&self, other: &Self) -> bool {
        let with_indexes = Self {
            create_index: other.create_index,
            modify_index: other.modify_index,
            ..self.clone()
        };
        with_indexes == *other
    }
}
