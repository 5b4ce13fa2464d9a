//! StatefulSet of the servers, DaemonSet of the client agents, and the servers' disruption budget.

use operator_api::ConsulClusterSpec;
use operator_api::names::Names;
use serde_json::{Value, json};

use super::{Input, config, pods};

/// Returns the StatefulSet of the servers. All pods start at the same time, because none is ready
/// before a majority runs. Only the operator deletes pods to replace them, because the order
/// matters for the quorum.
pub fn servers(input: &Input<'_>) -> Value {
    let (names, spec) = (&input.names, input.spec());
    let replicas = if spec.hibernate { 0 } else { input.plan_state.size_or(spec.server.replicas) };
    let settings = config::server_settings(names, spec);
    let mut object = json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": names.server(), "labels": names.labels("server")},
        "spec": {
            "serviceName": names.server(),
            "replicas": replicas,
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "selector": {"matchLabels": names.component_selector("server")},
            "template": pods::server(input, &settings),
        },
    });
    let storage = &spec.server.storage;
    if !storage.ephemeral {
        let mut claim = json!({
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": storage.size}},
        });
        if let Some(class) = &storage.class_name {
            claim["storageClassName"] = class.clone().into();
        }
        object["spec"]["volumeClaimTemplates"] = json!([{
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data", "labels": names.component_selector("server")},
            "spec": claim,
        }]);
        // Only the operator deletes volumes, after their server has left. Scaling or deleting the
        // StatefulSet by mistake must not delete data.
        object["spec"]["persistentVolumeClaimRetentionPolicy"] =
            json!({"whenDeleted": "Retain", "whenScaled": "Retain"});
    }
    object
}

/// Returns the DaemonSet of the client agents.
pub fn clients(input: &Input<'_>) -> Value {
    let (names, spec) = (&input.names, input.spec());
    let settings = config::client_settings(names, spec);
    let few_at_a_time = json!({"maxUnavailable": spec.client.update_max_unavailable.plain()});
    json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": names.client(), "labels": names.labels("client")},
        "spec": {
            "selector": {"matchLabels": names.component_selector("client")},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": few_at_a_time},
            "template": pods::client(input, &settings),
        },
    })
}

/// Creates the disruption budget. Servers that are not ready do not count, so they never block
/// draining a node.
pub fn disruption_budget(names: &Names, spec: &ConsulClusterSpec) -> Value {
    json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": names.server(), "labels": names.labels("server")},
        "spec": {
            "maxUnavailable": spec.disruption.max_unavailable,
            "unhealthyPodEvictionPolicy": "AlwaysAllow",
            "selector": {"matchLabels": names.component_selector("server")},
        },
    })
}
