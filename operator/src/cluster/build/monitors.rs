//! Objects of the Prometheus operator: monitors and alerts.

use operator_api::ConsulClusterSpec;
use operator_api::names::Names;
use serde_json::{Value, json};

/// API version of the Prometheus operator's kinds.
pub const API_VERSION: &str = "monitoring.coreos.com/v1";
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
        endpoint["authorization"] =
            json!({"type": "Bearer", "credentials": {"name": names.agent_token(), "key": crate::connect::TOKEN_KEY}});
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

/// Returns the alerting rules of the cluster.
pub fn rules(names: &Names) -> Value {
    let selector = format!("namespace=\"{}\",service=\"{}\"", names.namespace, names.server());
    let rule = |alert: &str, expression: String, wait: &str, severity: &str, summary: &str| {
        json!({
            "alert": alert,
            "expr": expression,
            "for": wait,
            "labels": {"severity": severity, "cluster": names.cluster},
            "annotations": {"summary": summary},
        })
    };
    json!({
        "apiVersion": API_VERSION,
        "kind": "PrometheusRule",
        "metadata": {"name": names.server(), "labels": names.labels("server")},
        "spec": {"groups": [{"name": format!("{}.{}", names.namespace, names.cluster), "rules": [
            rule(
                "ConsulNoLeader",
                format!("absent(consul_autopilot_healthy{{{selector}}})"),
                "1m", "critical", "No server leads: nothing can be written.",
            ),
            rule(
                "ConsulServerDown",
                format!("up{{{selector}}} == 0"),
                "5m", "warning", "A server does not answer.",
            ),
            rule(
                "ConsulServersUnhealthy",
                format!("min(consul_autopilot_healthy{{{selector}}}) == 0"),
                "10m", "warning", "A server is not healthy: one more failure may stop the cluster.",
            ),
            rule(
                "ConsulStateDiverged",
                format!("max(consul_raft_state_diverged{{{selector}}}) > 0"),
                "1m", "critical", "The states of the servers differ. The log of the leader names the server to replace.",
            ),
            rule(
                "ConsulCertificateExpires",
                format!("min(consul_agent_tls_cert_expiry{{{selector}}}) < 7 * 24 * 3600"),
                "1h", "warning", "A certificate ends within a week and was not renewed.",
            ),
        ]}]},
    })
}
