//! The resource: which services go where.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::rules;
use crate::{ClusterRef, Condition};

/// Synchronization of services between Kubernetes and Consul.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulCatalogSync",
    namespaced,
    status = "SyncStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "Keeps the services of Kubernetes and Consul known to each other.",
    validation = kube::core::Rule::new("size(self.metadata.name) <= 63").message("metadata.name must have at most 63 characters"),
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "In Consul", "type": "integer", "jsonPath": ".status.instances"}"#,
    printcolumn = r#"{"name": "In Kubernetes", "type": "integer", "jsonPath": ".status.services"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self.toConsul.enabled || self.toKubernetes.enabled", "one of spec.toConsul.enabled and spec.toKubernetes.enabled must be true"),
])))]
pub struct ConsulCatalogSyncSpec {
    /// Cluster.
    pub cluster: ClusterRef,
    /// Synchronization from Kubernetes to Consul.
    #[serde(default)]
    pub to_consul: ToConsul,
    /// Synchronization from Consul to Kubernetes.
    #[serde(default)]
    pub to_kubernetes: ToKubernetes,
}

/// Synchronization from Kubernetes to Consul.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ToConsul {
    /// Enables this direction.
    pub enabled: bool,
    /// Namespaces to synchronize. `*` selects all. Defaults to the namespace of this object.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// Namespaces that are not synchronized, even if `namespaces` selects them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded_namespaces: Vec<String>,
    /// Selection of the Services.
    pub services: Choice,
    /// Adds the namespace to the names in Consul, such as `web-prod` instead of `web`.
    pub namespace_suffix: bool,
    /// Tags to add to all instances.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

/// Selection of Services.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum Choice {
    /// All except those with the annotation `concord.dev/service-sync: "false"`.
    #[default]
    All,
    /// Only those with the annotation `concord.dev/service-sync: "true"`.
    Annotated,
}

/// Synchronization from Consul to Services in the namespace of this object.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ToKubernetes {
    /// Enables this direction.
    pub enabled: bool,
    /// Names of the services. Defaults to all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// Prefix of the Service names.
    #[schemars(regex(pattern = r"^([a-z][a-z0-9-]*)?$"), length(max = 30))]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
}

/// Status of the synchronization.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SyncStatus {
    /// Number of instances in Consul that come from Kubernetes.
    pub instances: u32,
    /// Number of Services in Kubernetes that come from Consul.
    pub services: u32,
    /// First skipped services, with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
    /// Condition Ready.
    pub conditions: Vec<Condition>,
}
