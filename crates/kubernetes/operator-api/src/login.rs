//! `ConsulACLAuthMethod` and `ConsulACLBindingRule`: logins with the credentials of other systems,
//! and the permissions that they get.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::acl::SAME_NAME;
use crate::config_entry::Fields;
use crate::validation::rules;
use crate::{ClusterRef, DeclaredStatus, SyncOptions, ValueFrom};

/// Auth method.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulACLAuthMethod",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "An auth method: exchanges credentials of another system for tokens.",
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    (SAME_NAME, "spec.name cannot be changed; make another ConsulACLAuthMethod"),
    ("self.type == oldSelf.type", "spec.type cannot be changed; make another ConsulACLAuthMethod"),
])))]
pub struct ConsulACLAuthMethodSpec {
    /// Cluster.
    pub cluster: ClusterRef,
    /// Name in Consul. Defaults to the name of this object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_-]{1,128}$"))]
    pub name: Option<String>,
    /// Type.
    #[serde(rename = "type")]
    pub kind: AuthMethodType,
    /// Name in the web UI.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub display_name: String,
    /// Description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Lifetime of its tokens, such as `1h`. Unlimited by default.
    #[serde(default, rename = "maxTokenTTL", skip_serializing_if = "Option::is_none")]
    pub max_token_ttl: Option<String>,
    /// Datacenters in which its tokens are valid. Defaults to `local`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(local|global)$"))]
    pub token_locality: Option<String>,
    /// Settings of the type, as in the documentation of Consul.
    pub config: Fields,
    /// Source of the credential in the settings: `ServiceAccountJWT` for `kubernetes`,
    /// `OIDCClientSecret` for `oidc`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<ValueFrom>,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}

/// Type of an auth method.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum AuthMethodType {
    /// Tokens of ServiceAccounts, which an API server checks.
    Kubernetes,
    /// JSON Web Tokens.
    Jwt,
    /// Logins in a browser.
    Oidc,
}

impl AuthMethodType {
    /// Settings that contain a credential.
    pub const CREDENTIALS: [&str; 2] = ["ServiceAccountJWT", "OIDCClientSecret"];

    /// Returns the setting of this type that contains a credential.
    pub fn credential(self) -> Option<&'static str> {
        match self {
            Self::Kubernetes => Some(Self::CREDENTIALS[0]),
            Self::Oidc => Some(Self::CREDENTIALS[1]),
            Self::Jwt => None,
        }
    }
}

/// Binding rule.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulACLBindingRule",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "A binding rule: gives permissions to the logins of an auth method.",
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self.authMethod == oldSelf.authMethod", "spec.authMethod cannot be changed; make another ConsulACLBindingRule"),
])))]
pub struct ConsulACLBindingRuleSpec {
    /// Cluster.
    pub cluster: ClusterRef,
    /// Name of the auth method in Consul.
    #[schemars(regex(pattern = r"^[A-Za-z0-9_-]{1,128}$"))]
    pub auth_method: String,
    /// Description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Expression that selects logins, such as `serviceaccount.namespace == shop`. An empty one
    /// selects all.
    pub selector: String,
    /// Kind of what the logins get.
    pub bind_type: BindType,
    /// Name of what the logins get. It can contain their values, such as `${serviceaccount.name}`.
    #[schemars(length(min = 1))]
    pub bind_name: String,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}

/// Kind of what a binding rule gives to logins.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BindType {
    /// A service identity.
    Service,
    /// A node identity.
    Node,
    /// A role.
    Role,
    /// A policy.
    Policy,
}
