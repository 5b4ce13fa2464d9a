//! Permissions of the operator, as RBAC rules.

use kube::ResourceExt;
use operator_api::crds;
use serde_json::{Value, json};

/// Name of the Lease for the leader election.
pub const LEASE: &str = "concord-operator";
/// Name of the configuration of the webhook that adds Envoy to pods.
pub const WEBHOOK: &str = "concord-sidecar-injector";

/// Returns the operator's permissions on objects of clusters, in all namespaces or in the only one
/// it watches.
pub fn rules() -> Value {
    let write = json!(["get", "list", "watch", "create", "patch", "delete"]);
    // Objects that are only accessed by name.
    let keep = json!(["get", "create", "patch", "delete"]);
    let mut rules = json!([
        {"apiGroups": ["concord.dev"], "resources": ["consulclusters"], "verbs": ["get", "list", "watch", "patch"]},
        {"apiGroups": ["concord.dev"], "resources": ["consulclusters/status"], "verbs": ["patch"]},
        {"apiGroups": ["concord.dev"], "resources": ["consulclusters/finalizers"], "verbs": ["update"]},
        {"apiGroups": ["apps"], "resources": ["statefulsets", "daemonsets"], "verbs": write},
        {"apiGroups": [""], "resources": ["services", "configmaps", "serviceaccounts"], "verbs": write},
        // Keys, certificates and tokens. They are never listed.
        {"apiGroups": [""], "resources": ["secrets"], "verbs": keep},
        {"apiGroups": ["policy"], "resources": ["poddisruptionbudgets"], "verbs": write},
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list", "watch", "delete"]},
        // Volumes are resized, and those of removed or lost servers are deleted.
        {"apiGroups": [""], "resources": ["persistentvolumeclaims"], "verbs": ["get", "list", "patch", "delete"]},
        {"apiGroups": ["events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch"]},
        // Events explain why a pod is missing.
        {"apiGroups": [""], "resources": ["events"], "verbs": ["list"]},
        // Only used if these kinds are installed.
        {"apiGroups": ["monitoring.coreos.com"], "resources": ["servicemonitors", "prometheusrules"], "verbs": keep},
        {"apiGroups": ["cert-manager.io"], "resources": ["certificates"], "verbs": keep},
    ]);
    if let Some(rules) = rules.as_array_mut() {
        rules.extend(other_resources());
    }
    rules
}

/// Returns the operator's permissions on cluster-scoped objects. They are optional if it only
/// watches one namespace.
pub fn cluster_rules() -> Value {
    let names: Vec<String> = crds::all().iter().map(ResourceExt::name_any).collect();
    json!([
        // To find out whether the node of a lost volume still exists.
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]},
        // To update the operator's own definitions. RBAC cannot restrict `create` to names.
        {"apiGroups": ["apiextensions.k8s.io"], "resources": ["customresourcedefinitions"], "verbs": ["create"]},
        {
            "apiGroups": ["apiextensions.k8s.io"],
            "resources": ["customresourcedefinitions"],
            "resourceNames": names,
            "verbs": ["get", "list", "watch", "patch"],
        },
        // To keep the CA of the webhook that adds Envoy to pods.
        {
            "apiGroups": ["admissionregistration.k8s.io"],
            "resources": ["mutatingwebhookconfigurations"],
            "resourceNames": [WEBHOOK],
            "verbs": ["get", "patch"],
        },
    ])
}

/// Returns the operator's permissions in its own namespace, for the Lease of the leader election.
pub fn lease_rules() -> Value {
    json!([
        {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create"]},
        {
            "apiGroups": ["coordination.k8s.io"],
            "resources": ["leases"],
            "resourceNames": [LEASE],
            "verbs": ["get", "update"],
        },
    ])
}

/// Returns the permissions to remove finalizers after the operator was uninstalled.
pub fn release_rules() -> Value {
    let names: Vec<String> =
        crds::all().into_iter().map(|definition| definition.spec.names.plural).collect();
    json!([{"apiGroups": ["concord.dev"], "resources": names, "verbs": ["list", "patch"]}])
}

/// Returns the operator's permissions on CoreDNS's ConfigMap in `kube-system`.
pub fn core_dns_rules() -> Value {
    json!([{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["coredns"], "verbs": ["get", "update"]}])
}

/// Returns the permissions that the controllers of the other resources need in addition to those
/// for clusters.
fn other_resources() -> Vec<Value> {
    let names: Vec<String> =
        crds::other_definitions().into_iter().map(|crd| crd.spec.names.plural).collect();
    let with = |part: &str| names.iter().map(|name| format!("{name}/{part}")).collect::<Vec<_>>();
    vec![
        json!({"apiGroups": ["concord.dev"], "resources": names, "verbs": ["get", "list", "watch", "patch"]}),
        json!({"apiGroups": ["concord.dev"], "resources": with("status"), "verbs": ["patch"]}),
        json!({"apiGroups": ["concord.dev"], "resources": with("finalizers"), "verbs": ["update"]}),
        // A schedule creates and deletes backups; an operation can delete itself when it expires.
        json!({"apiGroups": ["concord.dev"], "resources": ["consulbackups"], "verbs": ["create", "delete"]}),
        json!({"apiGroups": ["concord.dev"], "resources": ["consuloperations"], "verbs": ["delete"]}),
        // Pods that save and restore.
        json!({"apiGroups": [""], "resources": ["pods"], "verbs": ["create"]}),
        json!({
            "apiGroups": ["discovery.k8s.io"],
            "resources": ["endpointslices"],
            "verbs": ["get", "list", "watch", "create", "patch", "delete"],
        }),
        // The UID of the namespace identifies this Kubernetes cluster in Consul's catalog, and
        // labels say which namespaces take part in the mesh.
        json!({"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get", "list", "watch"]}),
    ]
}
