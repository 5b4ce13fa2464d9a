//! Objects of the Prometheus operator: monitors and alerts.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kubernetes_catalog::envoy_metrics::{LABEL, PORT_NAME};
use operator_api::ConsulClusterSpec;
use operator_api::cluster_ref::TOKEN_KEY;
use operator_api::names::Names;
use operator_api::objects::{metadata, some};
use serde_json::{Value, json};

use super::input::Input;
use super::trust::CA_KEY;
use crate::secrets::acl::Purpose;

/// API version of the Prometheus operator's kinds.
pub const API_VERSION: &str = "monitoring.coreos.com/v1";
/// Alerting rules for plain machines.
const ALERTS: &str = include_str!("../../../../../../packaging/prometheus/alerts.yaml");
/// Selector of the servers in [`ALERTS`].
const ALERTS_SELECTOR: &str = "job=\"consul-servers\"";
/// Alerting rules for the node proxies.
const MESH_ALERTS: &str = include_str!("../../../../../../packaging/prometheus/mesh-alerts.yaml");
/// Selector of the node proxies in [`MESH_ALERTS`].
const MESH_SELECTOR: &str = "job=\"consul-mesh\"";
/// Scrape interval.
const INTERVAL: &str = "30s";

/// Returns the Secret with the token for Prometheus.
pub fn token(input: &Input<'_>) -> Secret {
    let token = Purpose::Metrics.secret(&input.secret_values.agent);
    Secret {
        metadata: metadata(input.names.metrics_token(), input.names.labels("server")),
        type_: some("Opaque"),
        data: some([(TOKEN_KEY.to_owned(), ByteString(token.secret().into()))]),
        ..Default::default()
    }
}

/// Returns the ServiceMonitor of the servers.
pub fn service_monitor(names: &Names, spec: &ConsulClusterSpec) -> Value {
    let (scheme, _) = spec.tls.http.safest();
    let mut endpoint = json!({
        "port": scheme,
        "scheme": scheme,
        "path": "/v1/agent/metrics",
        "params": {"format": ["prometheus"]},
        "interval": INTERVAL,
        // Only the headless Service; the other one has the same labels and pods.
        "relabelings": [{"action": "keep", "sourceLabels": ["__meta_kubernetes_service_name"], "regex": names.server()}],
    });
    if spec.tls.http.has_https() {
        let ca = json!({"name": names.certificate_secret("server"), "key": CA_KEY});
        endpoint["tlsConfig"] = json!({"ca": {"secret": ca}, "serverName": spec.server_name()});
    }
    if spec.acl.enabled {
        endpoint["authorization"] = json!({"type": "Bearer", "credentials": {"name": names.metrics_token(), "key": TOKEN_KEY}});
    }
    monitor(names, &names.server(), "server", &endpoint)
}

/// Returns the ServiceMonitor of the node proxies.
pub fn mesh_monitor(names: &Names) -> Value {
    let node = json!({"action": "replace", "sourceLabels": ["__meta_kubernetes_pod_node_name"], "targetLabel": "node"});
    let endpoint = json!({"port": "metrics", "interval": INTERVAL, "relabelings": [node]});
    monitor(names, &names.mesh(), "mesh", &endpoint)
}

/// Returns the `PodMonitor` of Envoy in the pods of all namespaces.
pub fn envoy_monitor(names: &Names) -> Value {
    // Envoy has hundreds of unused metrics for each service that it may call.
    let endpoint =
        json!({"port": PORT_NAME, "interval": INTERVAL, "params": {"usedonly": ["true"]}});
    json!({
        "apiVersion": API_VERSION,
        "kind": "PodMonitor",
        "metadata": {"name": format!("{}-envoy", names.cluster), "labels": names.labels("mesh")},
        "spec": {
            "namespaceSelector": {"any": true},
            "selector": {"matchLabels": {LABEL.0: LABEL.1}},
            "podMetricsEndpoints": [endpoint],
        },
    })
}

fn monitor(names: &Names, service: &str, component: &str, endpoint: &Value) -> Value {
    json!({
        "apiVersion": API_VERSION,
        "kind": "ServiceMonitor",
        "metadata": {"name": service, "labels": names.labels(component)},
        "spec": {
            "selector": {"matchLabels": names.component_selector(component)},
            "endpoints": [endpoint],
        },
    })
}

/// Returns the alerting rules of the cluster: those for plain machines, with a selector for its
/// servers.
pub fn rules(names: &Names) -> Value {
    rules_for(names, &names.server(), "server", ALERTS, ALERTS_SELECTOR)
}

/// Returns the alerting rules for the node proxies.
pub fn mesh_rules(names: &Names) -> Value {
    rules_for(names, &names.mesh(), "mesh", MESH_ALERTS, MESH_SELECTOR)
}

/// Returns the rules of a file, with a selector for a Service in place of `job`.
fn rules_for(names: &Names, service: &str, component: &str, file: &str, job: &str) -> Value {
    let selector = format!("namespace=\"{}\",service=\"{service}\"", names.namespace);
    let file: Value =
        serde_yaml::from_str(&file.replace(job, &selector)).expect("the tests read this file");
    let mut rules = file["groups"][0]["rules"].clone();
    for rule in rules.as_array_mut().into_iter().flatten() {
        rule["labels"]["cluster"] = json!(names.cluster);
    }
    json!({
        "apiVersion": API_VERSION,
        "kind": "PrometheusRule",
        "metadata": {"name": service, "labels": names.labels(component)},
        "spec": {"groups": [{"name": format!("{}.{}", names.namespace, names.cluster), "rules": rules}]},
    })
}
