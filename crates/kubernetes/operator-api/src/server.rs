//! The servers of a cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::validation::rules;
use super::{AgentNetwork, ExtraConfig, PodTemplate, Resources};

/// Servers.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self.replicas % 2 == 1 || self.allowEvenReplicas", "spec.server.replicas must be odd: an even number of servers survives no more failures than one less; set spec.server.allowEvenReplicas to have it anyway"),
])))]
pub struct Server {
    /// Number of servers: 1, 3, 5 or 7.
    #[schemars(range(min = 1, max = 7))]
    pub replicas: i32,
    /// Allows 2, 4 or 6 servers.
    pub allow_even_replicas: bool,
    /// Storage of each server.
    pub storage: Storage,
    /// Resource requests and limits of each server.
    pub resources: Resources,
    /// Distribution of the servers over nodes.
    pub spread: Spread,
    /// Addresses that all agents advertise. With `HostPort`, machines can join without routes to
    /// pods, and each server needs a separate node.
    pub network: AgentNetwork,
    /// Additional settings for the servers, in the format of the agent's configuration.
    pub extra_config: ExtraConfig,
    /// Changes to the pod template of the servers.
    pub pod_template: PodTemplate,
}

/// Storage of a server.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("isQuantity(self.size) && quantity(self.size).isGreaterThan(quantity('0'))", "spec.server.storage.size must be a quantity such as 10Gi"),
    ("self.ephemeral == oldSelf.ephemeral", "spec.server.storage.ephemeral cannot be changed"),
    ("has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className == oldSelf.className)", "spec.server.storage.className cannot be changed"),
])))]
pub struct Storage {
    /// Size of each server's volume. Existing volumes never shrink.
    pub size: String,
    /// Storage class of the volumes. Defaults to the default class of the Kubernetes cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    /// Stores data in the pod only. For tests: if the majority restarts, all data is lost.
    pub ephemeral: bool,
    /// Handling of the volume when a server is removed.
    pub on_scale_down: OnScaleDown,
}

/// Handling of the volume when a server is removed.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum OnScaleDown {
    /// Deletes the volume after the server has left.
    #[default]
    Delete,
    /// Keeps the volume for the next server with the same name.
    Retain,
}

/// Distribution of the servers over nodes.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum Spread {
    /// No restriction.
    None,
    /// Prefers different nodes.
    #[default]
    Preferred,
    /// Requires different nodes. Pods stay pending if there are not enough nodes.
    Required,
}

impl Server {
    /// Returns the default requests and limits of a server.
    pub fn default_resources() -> Resources {
        Resources::new("100m", "128Mi", "512Mi")
    }
}

impl Default for Server {
    fn default() -> Self {
        Self {
            replicas: 3,
            allow_even_replicas: false,
            storage: Storage::default(),
            resources: Self::default_resources(),
            spread: Spread::default(),
            network: AgentNetwork::default(),
            extra_config: ExtraConfig::default(),
            pod_template: PodTemplate::default(),
        }
    }
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: "10Gi".to_owned(),
            class_name: None,
            ephemeral: false,
            on_scale_down: OnScaleDown::default(),
        }
    }
}
