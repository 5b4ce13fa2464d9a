//! Common parts of the resources that stand for objects in Consul.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::rules;
use crate::{Condition, SecretKey};

/// Type of the condition that says whether a config entry or an intention reaches all its calls.
pub const EFFECTIVE: &str = "Effective";

/// Options for the synchronization of an object with Consul.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct SyncOptions {
    /// Handling of the object in Consul when this resource is deleted.
    pub deletion: Deletion,
    /// Takes over what Consul has under this name already, although it is different. Without it,
    /// such an object is left alone and the condition Ready says so.
    pub take_over: bool,
    /// Interval in seconds at which changes made directly in Consul are reverted.
    #[schemars(range(min = 1, max = 86400))]
    pub repair_seconds: u32,
}

impl Default for SyncOptions {
    fn default() -> Self {
        Self { deletion: Deletion::default(), take_over: false, repair_seconds: 30 }
    }
}

/// Handling of the object in Consul when the resource is deleted.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum Deletion {
    /// It is deleted too.
    #[default]
    Delete,
    /// It stays.
    Retain,
}

/// Status of an object in Consul.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeclaredStatus {
    /// The generation of the spec that Consul has.
    pub observed_generation: i64,
    /// Consul's id of the object, where it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Names in Consul of the key, config entry or intention of a team.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// Consul's index of the object at the last comparison; 0 if this resource does not own it.
    pub modify_index: u64,
    /// Digest that recognizes a config entry which Consul stores in another form than declared, for
    /// example with default values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_form: Option<String>,
    /// Condition Ready; for config entries and intentions also Effective.
    pub conditions: Vec<Condition>,
}

/// Source of a value: exactly one of the fields must be set.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.secret) != has(self.configMap)", "spec.valueFrom needs one of secret and configMap"),
])))]
pub struct ValueFrom {
    /// An entry of a Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretKey>,
    /// An entry of a ConfigMap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_map: Option<SecretKey>,
}
