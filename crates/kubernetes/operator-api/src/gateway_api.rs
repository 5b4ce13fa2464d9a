//! Support for the Kubernetes Gateway API.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{PodTemplate, Resources, ServiceType};

/// API group of the Gateway API.
pub const GROUP: &str = "gateway.networking.k8s.io";
/// Name by which a `GatewayClass` selects the operator.
pub const CONTROLLER_NAME: &str = "concord.dev/gateway-controller";

/// Settings for the Kubernetes Gateway API.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct GatewayApi {
    /// Runs Envoy for each Gateway whose class has the controller `concord.dev/gateway-controller`.
    /// Turning it off removes these gateways. Needs `spec.mesh.enabled`.
    pub enabled: bool,
    /// Name of the GatewayClass that the operator creates; empty for none.
    #[schemars(regex(pattern = r"^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)?$"))]
    pub class_name: String,
    /// Number of pods of each gateway, unless its Deployment is scaled by something else.
    #[schemars(range(min = 1))]
    pub replicas: i32,
    /// Type of the Service of each gateway.
    pub service_type: ServiceType,
    /// Annotations of the Service of each gateway, for example for a cloud load balancer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub service_annotations: BTreeMap<String, String>,
    /// Keys of the labels and annotations that a Gateway can set in `spec.infrastructure`. A `*` at
    /// the end matches any text. Annotations without a prefix are always allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_infrastructure_keys: Vec<String>,
    /// Number of proxies in front of the gateways whose `X-Forwarded-For` is trusted.
    pub trusted_hops: u8,
    /// Resource requests and limits of Envoy in each pod.
    pub resources: Resources,
    /// Changes to the pod template of all gateways.
    pub pod_template: PodTemplate,
}

impl Default for GatewayApi {
    fn default() -> Self {
        Self {
            enabled: false,
            class_name: "concord".to_owned(),
            replicas: 2,
            service_type: ServiceType::LoadBalancer,
            service_annotations: BTreeMap::new(),
            allowed_infrastructure_keys: Vec::new(),
            trusted_hops: 0,
            resources: Resources::default(),
            pod_template: PodTemplate::default(),
        }
    }
}

/// State of the support for the Gateway API.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct GatewayApiStatus {
    /// Summary.
    pub phase: GatewayApiPhase,
    /// Cause and remedy, unless the phase is `Active`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Installed kinds with the version that the operator reads, such as `HTTPRoute/v1`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<String>,
}

/// Summary of the support for the Gateway API.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Eq, Serialize)]
pub enum GatewayApiPhase {
    /// The operator applies Gateways and routes.
    Active,
    /// A precondition is missing. Running gateways keep their configuration.
    Waiting,
    /// A request to Kubernetes or to the servers fails. Running gateways keep their configuration.
    Failed,
}
