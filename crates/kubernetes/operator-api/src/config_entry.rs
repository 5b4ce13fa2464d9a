//! `ConsulConfigEntry`: a config entry of any kind, one resource for all of them.

use std::borrow::Cow;

use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::validation::rules;
use crate::{DeclaredStatus, SharedClusterRef, SyncOptions};

/// Config entry.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulConfigEntry",
    plural = "consulconfigentries",
    namespaced,
    status = "DeclaredStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "A config entry of Consul.",
    printcolumn = r#"{"name": "Kind", "type": "string", "jsonPath": ".spec.kind"}"#,
    printcolumn = r#"{"name": "Entry", "type": "string", "jsonPath": ".spec.name"}"#,
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Ready')].reason"}"#,
    printcolumn = r#"{"name": "Effective", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Effective')].status"}"#,
    printcolumn = r#"{"name": "Effect", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Effective')].reason"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self.kind == oldSelf.kind && self.name == oldSelf.name", "spec.kind and spec.name cannot be changed; make another ConsulConfigEntry"),
    ("self.kind != 'proxy-defaults' || self.name == 'global'", "the only entry of the kind proxy-defaults is named global"),
])))]
pub struct ConsulConfigEntrySpec {
    /// Cluster.
    pub cluster: SharedClusterRef,
    /// Kind of the entry, such as `service-defaults`.
    #[schemars(regex(pattern = r"^[a-z]+(-[a-z]+)*$"))]
    pub kind: String,
    /// Name of the entry; `global` for `proxy-defaults`.
    #[schemars(length(min = 1))]
    pub name: String,
    /// Other fields of the entry, as in the documentation of Consul.
    #[serde(default)]
    pub entry: Fields,
    /// Options for the synchronization.
    #[serde(default, rename = "management")]
    pub sync_options: SyncOptions,
}

/// Fields that only Consul knows.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Fields(pub Map<String, Value>);

impl JsonSchema for Fields {
    fn schema_name() -> Cow<'static, str> {
        "Fields".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
    }
}
