//! `ConsulACLPolicy`, `ConsulACLRole` and `ConsulACLToken`: access rights, and tokens whose secrets
//! stay in Kubernetes.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::rules;
use crate::{ClusterRef, DeclaredStatus, SharedClusterRef, SyncOptions};

/// The rule that keeps a name as it was.
pub(crate) const SAME_NAME: &str =
    "has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)";

/// ACL policy.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulACLPolicy",
    plural = "consulaclpolicies",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "A policy: rules that tokens and roles refer to by its name.",
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    (SAME_NAME, "spec.name cannot be changed; make another ConsulACLPolicy"),
])))]
pub struct ConsulACLPolicySpec {
    /// Cluster.
    pub cluster: ClusterRef,
    /// Name in Consul. Defaults to the name of this object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_-]{1,128}$"))]
    pub name: Option<String>,
    /// Description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Rules, in the syntax of Consul.
    pub rules: String,
    /// Datacenters in which the policy is valid. Defaults to all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}

/// ACL role.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulACLRole",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "A role: policies and identities under one name.",
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    (SAME_NAME, "spec.name cannot be changed; make another ConsulACLRole"),
    ("size(self.policies) + size(self.serviceIdentities) + size(self.nodeIdentities) > 0", "a role needs a policy, a service identity or a node identity"),
])))]
pub struct ConsulACLRoleSpec {
    /// Cluster.
    pub cluster: ClusterRef,
    /// Name in Consul. Defaults to the name of this object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_-]{1,256}$"))]
    pub name: Option<String>,
    /// Description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Names of policies.
    #[serde(default)]
    pub policies: Vec<String>,
    /// Service identities.
    #[serde(default)]
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities.
    #[serde(default)]
    pub node_identities: Vec<NodeIdentity>,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}

/// ACL token. The operator generates its secret ID and stores it in a Secret.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulACLToken",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "An access token; its secret is made here and kept in a Secret.",
    printcolumn = r#"{"name": "Accessor", "type": "string", "jsonPath": ".status.id"}"#,
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.secretName) == has(oldSelf.secretName) && (!has(self.secretName) || self.secretName == oldSelf.secretName)", "spec.secretName cannot be changed; make another ConsulACLToken"),
    ("self.local == oldSelf.local", "spec.local cannot be changed; make another ConsulACLToken"),
])))]
pub struct ConsulACLTokenSpec {
    /// Cluster.
    pub cluster: SharedClusterRef,
    /// Name of the Secret for the token, with the keys `token` and `accessor`. Defaults to the name
    /// of this object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub secret_name: Option<String>,
    /// Description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Names of policies. A team has `discovery`, `read-keys`, `write-keys` and `services`.
    #[serde(default)]
    pub policies: Vec<String>,
    /// Names of roles.
    #[serde(default)]
    pub roles: Vec<String>,
    /// Service identities.
    #[serde(default)]
    pub service_identities: Vec<ServiceIdentity>,
    /// Node identities.
    #[serde(default)]
    pub node_identities: Vec<NodeIdentity>,
    /// Limits the token to its own datacenter.
    #[serde(default)]
    pub local: bool,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}

/// Service identity: the permissions that a service needs.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ServiceIdentity {
    /// Name of the service.
    #[schemars(length(min = 1))]
    pub service_name: String,
    /// Datacenters in which the identity is valid. Defaults to all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<String>,
}

/// Node identity: the permissions that the agent of a node needs.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeIdentity {
    /// Name of the node.
    #[schemars(length(min = 1))]
    pub node_name: String,
    /// Datacenter of the node.
    #[schemars(length(min = 1))]
    pub datacenter: String,
}
