//! Objects of the Prometheus operator: monitors and alerts.

use operator_api::ConsulClusterSpec;
use operator_api::names::Names;
use serde_json::{Value, json};

/// API version of the Prometheus operator's kinds.
pub const API_VERSION: &str = "monitoring.coreos.com/v1";
/// Alerting rules for plain machines.
const ALERTS: &str = include_str!("../../../../packaging/prometheus/alerts.yaml");
/// Selector of the servers in [`ALERTS`].
const ALERTS_SELECTOR: &str = "job=\"consul-servers\"";
/// Scrape interval.
const INTERVAL: &str = "30s";

/// Returns the ServiceMonitor of the servers. With ACLs enabled, it uses the agents' token.
pub fn service_monitor(names: &Names, spec: &ConsulClusterSpec) -> Value {
    let mut endpoint = json!({
        "port": "http",
        "path": "/v1/agent/metrics",
        "params": {"format": ["prometheus"]},
        "interval": INTERVAL,
    });
    if spec.acl.enabled {
        endpoint["authorization"] = json!({"type": "Bearer", "credentials": {"name": names.agent_token(), "key": crate::connect::TOKEN_KEY}});
    }
    json!({
        "apiVersion": API_VERSION,
        "kind": "ServiceMonitor",
        "metadata": {"name": names.server(), "labels": names.labels("server")},
        "spec": {
            // Selects only the headless Service; the other Services have the same pods.
            "selector": {"matchLabels": names.component_selector("server")},
            "endpoints": [endpoint],
        },
    })
}

/// Returns the alerting rules of the cluster: those for plain machines, with a selector for its
/// servers.
pub fn rules(names: &Names) -> Value {
    let selector = format!("namespace=\"{}\",service=\"{}\"", names.namespace, names.server());
    let file: Value = serde_yaml::from_str(&ALERTS.replace(ALERTS_SELECTOR, &selector))
        .expect("the tests read this file");
    let mut rules = file["groups"][0]["rules"].clone();
    for rule in rules.as_array_mut().into_iter().flatten() {
        rule["labels"]["cluster"] = json!(names.cluster);
    }
    json!({
        "apiVersion": API_VERSION,
        "kind": "PrometheusRule",
        "metadata": {"name": names.server(), "labels": names.labels("server")},
        "spec": {"groups": [{"name": format!("{}.{}", names.namespace, names.cluster), "rules": rules}]},
    })
}
