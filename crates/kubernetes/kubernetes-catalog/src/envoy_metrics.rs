//! Metrics of Envoy in a pod.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::envoy::runs_envoy;

/// Label of the pods whose Envoy serves metrics. The operator adds it together with the containers.
pub const LABEL: (&str, &str) = ("concord.dev/envoy-metrics", "true");
/// Port of the metrics, as with consul-k8s. It stays outside of the mesh.
pub const PORT: u16 = 20_200;
/// Name of that port.
pub const PORT_NAME: &str = "envoy-metrics";
/// Metadata of a proxy that makes Envoy count calls by caller and destination.
pub const CALL_METRICS: (&str, &str) = ("concord-call-metrics", "true");

/// Returns whether Envoy serves metrics in the pod.
pub(crate) fn is_served(pod: &Pod) -> bool {
    runs_envoy(pod) && pod.labels().get(LABEL.0).is_some_and(|value| value == LABEL.1)
}

/// Returns the annotations by which Prometheus finds the metrics on a port.
#[must_use]
pub fn scrape_annotations(port: u16) -> [(String, String); 3] {
    [("scrape", "true".to_owned()), ("port", port.to_string()), ("path", "/metrics".to_owned())]
        .map(|(name, value)| (format!("prometheus.io/{name}"), value))
}
