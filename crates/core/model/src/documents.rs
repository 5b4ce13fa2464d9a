//! Responses of the API that are derived from stored objects.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::field::is_default;
use crate::{Blob, TextMap, Timestamp, Token};

/// Peering without its secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringDocument {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Local name of the peer.
    pub name: String,
    /// State of the connection, such as `ACTIVE`.
    pub state: String,
    /// Shared services.
    pub stream_status: PeeringStreams,
    /// Location of the peer.
    pub remote: PeeringRemote,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
    /// Time of the deletion.
    #[serde(skip_serializing_if = "is_default")]
    pub deleted_at: Timestamp,
    /// UUID of the peering in the other cluster.
    #[serde(rename = "PeerID", skip_serializing_if = "is_default")]
    pub peer_id: String,
    /// Roots of the peer.
    #[serde(rename = "PeerCAPems", skip_serializing_if = "is_default")]
    pub peer_ca_pems: Vec<String>,
    /// Server name of its servers.
    #[serde(skip_serializing_if = "is_default")]
    pub peer_server_name: String,
    /// Addresses of its servers.
    #[serde(skip_serializing_if = "is_default")]
    pub peer_server_addresses: Vec<String>,
}

/// Connection of a peering, as the current leader has observed it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringLink {
    /// Milliseconds since the last message of the peer; absent if this leader has received none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence_millis: Option<u64>,
    /// Cause of the last failure to dial since that message.
    #[serde(skip_serializing_if = "is_default")]
    pub failure: String,
    /// The peer responds, but does not accept the peering or its secret.
    #[serde(skip_serializing_if = "is_default")]
    pub is_rejected: bool,
}

/// Services that two peers share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringStreams {
    /// Services of the peer.
    pub imported_services: Vec<String>,
    /// Services of this cluster.
    pub exported_services: Vec<String>,
}

/// Location of a peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringRemote {
    /// Partition; always empty.
    pub partition: String,
    /// Datacenter.
    pub datacenter: String,
}

/// ACL policy without its rules.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedPolicy {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Unique name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Datacenters in which it applies; `null` for all.
    pub datacenters: Option<Vec<String>>,
    /// Hash of the contents.
    pub hash: Blob,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// Token in the format of the legacy ACL system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct LegacyAclToken {
    /// Secret.
    #[serde(rename = "ID")]
    pub id: Token,
    /// Human-readable description.
    pub name: String,
    /// `management` or `client`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Rules in the legacy syntax.
    pub rules: String,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// Reason for an ACL decision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclExplanation {
    /// The token has the permission.
    pub allowed: bool,
    /// Rule that decided; `null` for the default policy.
    pub rule: Option<String>,
    /// Policy with that rule.
    pub policy: Option<String>,
    /// Smallest rule that would grant a missing permission.
    pub minimal_rule: Option<String>,
    /// Accessor ID of the token.
    #[serde(rename = "AccessorID")]
    pub accessor_id: Option<String>,
}

/// Template for templated policies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyTemplate {
    /// Name, such as `builtin/service`.
    pub template_name: String,
    /// JSON schema of its variables.
    pub schema: String,
    /// Rules with variables.
    pub template: String,
    /// Human-readable description.
    pub description: String,
}

/// Effect of an ACL change on tokens with the same permissions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AccessChanges {
    /// The tokens.
    pub tokens: Vec<AffectedToken>,
    /// Objects whose access changes.
    pub changes: Vec<AccessChange>,
    /// Number of further changes.
    pub more: usize,
}

/// Token that an ACL change affects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AffectedToken {
    /// Accessor ID.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Human-readable description.
    pub description: Option<String>,
}

/// Change of the access to an object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AccessChange {
    /// Type of the object.
    pub resource: String,
    /// Its name.
    pub name: String,
    /// Access without the change.
    pub before: String,
    /// Access with it.
    pub after: String,
}
