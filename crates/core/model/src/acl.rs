//! Tokens, policies, roles, binding rules and auth methods, in the format of `/v1/acl`.
//!
//! Stored tokens and roles refer to policies and roles by ID only; the names are added when they
//! are returned.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Blob, Json, Timestamp, Token};

/// Accessor ID of the anonymous token, which applies to requests without a token.
pub const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";
/// Secret ID of the anonymous token.
pub const ANONYMOUS_SECRET: &str = "anonymous";
/// ID of the built-in policy with read access to everything.
pub const READ_ONLY_POLICY_ID: &str = "00000000-0000-0000-0000-000000000002";
/// Name of the built-in policy with read access to everything.
pub const READ_ONLY_POLICY_NAME: &str = "builtin/global-read-only";
/// ID of the built-in policy with full access.
pub const MANAGEMENT_POLICY_ID: &str = "00000000-0000-0000-0000-000000000001";
/// Name of the built-in policy with full access.
pub const MANAGEMENT_POLICY_NAME: &str = "global-management";

/// Reference to a policy or role.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclLink {
    /// ID of the policy or role.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name of the policy or role; in requests it can replace the ID.
    pub name: String,
}

/// Service identity, which grants the permissions that a service needs.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceIdentity {
    /// Name of the service.
    pub service_name: String,
    /// Datacenters in which it is valid; all if empty.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub datacenters: Vec<String>,
}

/// Node identity, which grants the permissions that an agent needs.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeIdentity {
    /// Name of the node.
    pub node_name: String,
    /// Datacenter in which it is valid.
    pub datacenter: String,
}

/// Templated policy: built-in rules for a given name.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "PascalCase", default)]
pub struct TemplatedPolicy {
    /// Name of the template, such as `builtin/service`.
    pub template_name: String,
    /// Values for the template; unset for a template without variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_variables: Option<TemplateVariables>,
    /// Datacenters in which it is valid; all if empty.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub datacenters: Vec<String>,
}

impl TemplatedPolicy {
    /// Returns the name for the template, or an empty string if it needs none.
    #[must_use]
    pub fn variable(&self) -> &str {
        self.template_variables.as_ref().map_or("", |variables| &variables.name)
    }
}

/// Variables of a templated policy.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "PascalCase", default)]
pub struct TemplateVariables {
    /// Name of the service or node.
    pub name: String,
}

/// ACL token: a secret with the permissions that it grants.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclToken {
    /// Accessor ID: the public UUID of the token.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Secret that callers send with their requests. The servers generate it unless you provide
    /// one.
    #[serde(rename = "SecretID", skip_serializing_if = "is_no_token")]
    pub secret_id: Token,
    /// Name, either specified or generated from the auth method's `TokenNameFormat`; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Policies whose rules apply, each by ID or name.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub policies: Vec<AclLink>,
    /// Roles whose policies and identities apply, each by ID or name.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub roles: Vec<AclLink>,
    /// Services that the holder may register, with their sidecars. Also grants read access to all
    /// services and nodes.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub service_identities: Vec<ServiceIdentity>,
    /// Nodes whose agent the holder may run. Also grants read access to all services.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub node_identities: Vec<NodeIdentity>,
    /// Built-in sets of rules that apply, such as `builtin/dns`.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub templated_policies: Vec<TemplatedPolicy>,
    /// True if the token is only valid in its own datacenter.
    pub local: bool,
    /// Auth method that created the token; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub auth_method: String,
    /// Time at which the token stops working, in RFC 3339 format. A request can give a duration as
    /// `ExpirationTTL` instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<Timestamp>,
    /// Creation time.
    pub create_time: Timestamp,
    /// Hash of the permissions.
    pub hash: Blob,
    /// Rules of a legacy token; empty for others.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rules: String,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl AclToken {
    /// Returns whether the token has expired.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expiration_time.is_some_and(|time| time <= now)
    }
}

fn is_no_token(token: &Token) -> bool {
    token.secret().is_empty()
}

fn null_is_empty<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Deserialize<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// ACL policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclPolicy {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Unique name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Rules in HCL or JSON.
    pub rules: String,
    /// Datacenters in which it is valid; all if empty.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub datacenters: Vec<String>,
    /// Hash of the contents.
    pub hash: Blob,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// ACL role: policies and identities shared by several tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclRole {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Unique name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Policies whose rules apply, each by ID or name.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub policies: Vec<AclLink>,
    /// Services that the holder may register, with their sidecars. Also grants read access to all
    /// services and nodes.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub service_identities: Vec<ServiceIdentity>,
    /// Nodes whose agent the holder may run. Also grants read access to all services.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub node_identities: Vec<NodeIdentity>,
    /// Built-in sets of rules that apply, such as `builtin/dns`.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_is_empty")]
    pub templated_policies: Vec<TemplatedPolicy>,
    /// Hash of the contents.
    pub hash: Blob,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// Binding rule: permissions for logins with an auth method.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclBindingRule {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Human-readable description.
    pub description: String,
    /// Name of the auth method.
    pub auth_method: String,
    /// Expression that selects the logins by their verified attributes; all logins if empty.
    pub selector: String,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    pub bind_type: String,
    /// Name to bind, in which `${...}` is replaced with verified attributes.
    pub bind_name: String,
    /// Variables of a templated policy, which may also contain `${...}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_vars: Option<TemplateVariables>,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// Auth method: creates tokens for identities verified by an external system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclAuthMethod {
    /// Unique name.
    pub name: String,
    /// `kubernetes`, `jwt` or `oidc`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Human-readable name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub display_name: String,
    /// Human-readable description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Maximum lifetime of its tokens, in Go's format; empty for no limit.
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "String::is_empty")]
    pub max_token_ttl: String,
    /// `local` or `global`; empty means `local`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_locality: String,
    /// Template for token names, such as `${auth_method_name}-${value.user}`; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_name_format: String,
    /// Settings of this type of auth method.
    pub config: Json,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}
