//! All custom resources except `ConsulCluster`: their permissions and controllers.

use std::sync::Arc;

use operator_api::crds;
use serde_json::{Value, json};

use crate::resources::{self, ResourceContext};
use crate::{backup, mesh, operation, sync};

/// Returns the permissions that their controllers need in addition to those for clusters.
pub fn rules() -> Vec<Value> {
    let names: Vec<String> = crds::other_definitions().into_iter().map(|crd| crd.spec.names.plural).collect();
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
        // The UID of the namespace identifies this Kubernetes cluster in Consul's catalog, and labels say which namespaces
        // take part in the mesh.
        json!({"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get", "list", "watch"]}),
    ]
}

/// Runs all controllers until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    tokio::join!(
        resources::run(Arc::clone(&resources)),
        backup::run(Arc::clone(&resources)),
        operation::run(Arc::clone(&resources)),
        mesh::run(Arc::clone(&resources)),
        sync::run(resources),
    );
}
