//! Cluster peering: `spec.peering` of a cluster, and the resource for each link.

use std::collections::BTreeMap;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::rules;
use crate::{ClusterRef, Condition, Deletion, SecretKey, ServiceType};

/// Condition that is true while both clusters exchange their services.
pub const READY: &str = "Ready";
/// Condition that is true if the peering has issued or used the token in the Secret.
pub const TOKEN_READY: &str = "TokenReady";

/// Returns the text that identifies a token without disclosing it.
pub fn token_digest(token: &[u8]) -> String {
    model::hex(model::digest::sha256(token))
}

/// Name of this cluster among its peers, and the way in which they reach it.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Peering {
    /// Name of this cluster in a cluster set. `kubectl consul peer` also gives it to the
    /// `ConsulPeering` in the other cluster.
    #[schemars(regex(pattern = r"^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"))]
    pub cluster_name: String,
    /// Service `NAME-peering` for port 8503 of the servers. A cluster that only dials needs none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<PeeringService>,
    /// Addresses that peers dial, as `HOST:PORT`. Defaults to the addresses of the Service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(length(max = 260), regex(pattern = r"^[^/\s]+:[0-9]{1,5}$"))
    )]
    pub addresses: Vec<String>,
}

impl Peering {
    /// Reports whether other clusters can dial this one.
    pub fn accepts(&self) -> bool {
        self.service.is_some() || !self.addresses.is_empty()
    }
}

/// Service through which peers reach the servers.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("!has(self.nodePort) || self.type != 'ClusterIP'", "spec.peering.service.nodePort needs the type NodePort or LoadBalancer"),
])))]
pub struct PeeringService {
    /// Type of the Service. Peers dial its cluster IP, the nodes of the servers, or its load
    /// balancer.
    #[serde(rename = "type")]
    pub type_: ServiceType,
    /// Port on the nodes. By default, Kubernetes chooses one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,
    /// Annotations of the Service, for example for a cloud load balancer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Link to another cluster. The name of the resource is the name of the peer.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulPeering",
    namespaced,
    status = "PeeringStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "A link to another cluster. The name of the resource is the name of the peer.",
    validation = kube::core::Rule::new("size(self.metadata.name) <= 63 && !self.metadata.name.contains('.')").message("metadata.name must have at most 63 characters and no dot"),
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Role", "type": "string", "jsonPath": ".spec.role"}"#,
    printcolumn = r#"{"name": "Imported", "type": "integer", "jsonPath": ".status.importedServices"}"#,
    printcolumn = r#"{"name": "Exported", "type": "integer", "jsonPath": ".status.exportedServices"}"#,
    printcolumn = r#"{"name": "Contact", "type": "date", "jsonPath": ".status.lastContact"}"#,
    printcolumn = r#"{"name": "Observed", "type": "date", "jsonPath": ".status.observedAt", "priority": 1}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self.role == oldSelf.role", "spec.role cannot be changed"),
    ("has(self.meta) == has(oldSelf.meta) && (!has(self.meta) || self.meta == oldSelf.meta)", "spec.meta cannot be changed"),
    ("!has(self.clusterSet) || has(self.cluster.name)", "spec.clusterSet needs spec.cluster.name"),
])))]
pub struct ConsulPeeringSpec {
    /// Local cluster.
    pub cluster: ClusterRef,
    /// Side of the link. Services can be shared in both directions. Immutable.
    pub role: PeeringRole,
    /// Secret with the peering token. With `Accept`, the operator creates it; delete it to get a
    /// new token.
    pub token: SecretKey,
    /// Metadata of the peering, such as `allowed-host-names`. Immutable.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub meta: BTreeMap<String, String>,
    /// Shares Services with the peer through `ServiceExport` and `ServiceImport`. Needs a trusted
    /// namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_set: Option<ClusterSet>,
    /// Handling of the peering in Consul when this resource is deleted.
    #[serde(default)]
    pub deletion: Deletion,
}

/// Side of a link.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum PeeringRole {
    /// Writes the token and waits for the peer.
    Accept,
    /// Reads the token and connects to the peer.
    Dial,
}

/// Limits of the Services that are shared with a peer.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterSet {
    /// Namespaces whose Services are exported to the peer and imported from it. `*` selects all,
    /// and `team-*` those with this prefix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(regex(pattern = r"^[a-z0-9-]{0,62}[a-z0-9*]$")))]
    pub namespaces: Vec<String>,
    /// Ranges in which the endpoints of the peer must be, such as `10.245.0.0/16`.
    #[schemars(
        length(min = 1, max = 64),
        inner(regex(pattern = r"^[0-9a-fA-F:.]{2,45}/[0-9]{1,3}$"))
    )]
    pub endpoint_ranges: Vec<String>,
    /// Services in the catalog of the peer, such as services on machines, that become imports. The
    /// peer lists them in its `exported-services` entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["namespace", "name"]))]
    pub services: Vec<CatalogImport>,
}

/// Service in the catalog of a peer that becomes a `ServiceImport`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CatalogImport {
    /// Name of the import.
    #[schemars(regex(pattern = r"^[a-z]([a-z0-9-]{0,61}[a-z0-9])?$"))]
    pub name: String,
    /// Namespace of the import. It need not be in `namespaces`.
    #[schemars(regex(pattern = r"^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"))]
    pub namespace: String,
    /// Name of the service in the catalog. Defaults to `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub service: Option<String>,
    /// Port of the import. It leads to the port of each instance.
    #[schemars(range(min = 1, max = 65535))]
    pub port: i32,
    /// Protocol of the port.
    #[serde(default)]
    pub protocol: crate::multi_cluster::Protocol,
}

/// Status of a link. If the local servers do not respond, the last observation stays.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PeeringStatus {
    /// Time at which the local servers reported the other fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_at: Option<String>,
    /// ID of the peering in Consul. Unset if Consul has none that belongs to this resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// On the dialing side, the ID of the peering in the other cluster.
    #[serde(rename = "peerID", skip_serializing_if = "Option::is_none")]
    pub peer_id: Option<String>,
    /// SHA-256 digest of the token in the Secret, once it was issued or used. If the two sides
    /// differ, the dialing one lacks the newest token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_digest: Option<String>,
    /// State in Consul, such as `ACTIVE` or `FAILING`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Time of the last message from the peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<String>,
    /// Number of services from the peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported_services: Option<u32>,
    /// Number of services that the peer can see.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exported_services: Option<u32>,
    /// Addresses of the accepting cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// Conditions. Ready is true while both clusters exchange their services.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

impl PeeringStatus {
    /// Returns the condition of a type.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        self.conditions.iter().find(|it| it.type_ == type_)
    }
}
