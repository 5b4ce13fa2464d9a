//! `ConsulKV`: a key of the key-value store, with its value in the spec, in a Secret or in a
//! ConfigMap.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::rules;
use crate::{DeclaredStatus, SharedClusterRef, SyncOptions, ValueFrom};

/// Key in the key-value store.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulKV",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "A key of Consul's key-value store.",
    printcolumn = r#"{"name": "Key", "type": "string", "jsonPath": ".spec.key"}"#,
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.value) != has(self.valueFrom)", "the spec needs one of value and valueFrom"),
    ("self.key == oldSelf.key", "spec.key cannot be changed; make another ConsulKV"),
])))]
pub struct ConsulKVSpec {
    /// Cluster.
    pub cluster: SharedClusterRef,
    /// Key, without a slash at the start. The key of a team is relative to its prefix.
    #[schemars(regex(pattern = r"^[^/]"), length(max = 512))]
    pub key: String,
    /// Value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Secret or ConfigMap with the value. Changes reach Consul with the next check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<ValueFrom>,
    /// Flags of the entry.
    #[serde(default)]
    #[schemars(range(min = 0))]
    pub flags: i64,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}
