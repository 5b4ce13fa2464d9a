//! The Services in front of the agents.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Kubernetes Services for the agents.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Services {
    /// Service with the name of the cluster, for port 8500 of the servers.
    pub http: HttpService,
}

/// Service for the HTTP API of the servers.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct HttpService {
    /// Type of the Service.
    #[serde(rename = "type")]
    pub type_: ServiceType,
    /// Annotations of the Service, for example for a cloud load balancer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Type of a Service.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum ServiceType {
    /// Accessible inside the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Accessible on a port of each node.
    NodePort,
    /// Accessible through a cloud load balancer.
    LoadBalancer,
}

impl ServiceType {
    /// Returns the name that Kubernetes uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ClusterIP => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::LoadBalancer => "LoadBalancer",
        }
    }
}
