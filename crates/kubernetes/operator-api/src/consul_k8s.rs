//! Support for the resources of consul-k8s, such as `ServiceDefaults`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// API group of the resources of consul-k8s.
pub const GROUP: &str = "consul.hashicorp.com";

/// Settings for the resources of consul-k8s.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ConsulK8s {
    /// Applies these resources from all namespaces to this cluster, with the permissions of a
    /// `ConsulConfigEntry` in their namespace. Turning it off deletes no config entry. Needs a
    /// trusted namespace.
    pub enabled: bool,
    /// Other namespaces whose resources can declare any config entry, like those in the namespace
    /// of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(inner(regex(pattern = r"^[a-z0-9-]{1,63}$")))]
    pub admin_namespaces: Vec<String>,
}

/// State of the support for the resources of consul-k8s.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct ConsulK8sStatus {
    /// Summary.
    pub phase: ConsulK8sPhase,
    /// Cause and remedy, unless the phase is `Active`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Summary of the support for the resources of consul-k8s.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Eq, Serialize)]
pub enum ConsulK8sPhase {
    /// The operator applies the resources to this cluster.
    Active,
    /// The controller of consul-k8s is installed, so the operator leaves the resources alone.
    Standby,
    /// Another cluster gets the resources.
    Conflict,
    /// A request to the Kubernetes API fails.
    Failed,
}
