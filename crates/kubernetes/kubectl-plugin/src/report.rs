//! `kubectl consul report`: diagnostic data, with one file per topic. Secrets are not read.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, LogParams};
use operator_api::crds;

use crate::cluster::Cluster;

/// Maximum number of lines of each pod's log.
const LOG_LINES: i64 = 2000;
/// Paths of requests to the servers, with the files for the responses.
const QUESTIONS: &[(&str, &str)] = &[
    ("raft.json", "/v1/operator/raft/configuration"),
    ("autopilot.json", "/v1/operator/autopilot/health"),
    ("members.json", "/v1/agent/members"),
    ("nodes.json", "/v1/catalog/nodes"),
    ("metrics.json", "/v1/agent/metrics"),
];
/// Kinds of objects that a cluster consists of.
const KINDS: &[(&str, &str, &str)] = &[
    ("apps", "v1", "StatefulSet"),
    ("apps", "v1", "DaemonSet"),
    ("", "v1", "Pod"),
    ("", "v1", "Service"),
    ("", "v1", "ConfigMap"),
    ("", "v1", "PersistentVolumeClaim"),
    ("policy", "v1", "PodDisruptionBudget"),
];

/// Writes the report to a new directory. Files that cannot be collected contain the error instead.
pub(crate) async fn write(cluster: &Cluster, dir: &Path) -> Result<String> {
    std::fs::DirBuilder::new()
        .mode(0o700)
        .create(dir)
        .with_context(|| format!("cannot create the directory {}", dir.display()))?;
    let put = |name: &str, text: &str| {
        std::fs::write(dir.join(name), text)
            .with_context(|| format!("cannot write {name} in {}", dir.display()))
    };
    let mut files = 0;
    let mut missing = 0;
    let mut keep = |name: &str, found: Result<String>| {
        files += 1;
        missing += usize::from(found.is_err());
        put(name, &found.unwrap_or_else(|error| format!("not available: {error:#}\n")))
    };
    keep("cluster.yaml", Ok(serde_yaml::to_string(&cluster.resource)?))?;
    for (name, path) in QUESTIONS {
        keep(name, cluster.read(path).await)?;
    }
    let own = format!("app.kubernetes.io/instance={}", cluster.name);
    for (group, version, kind) in KINDS {
        let gvk = GroupVersionKind::gvk(group, version, kind);
        keep(
            &format!("{}s.yaml", kind.to_lowercase()),
            list(cluster, &ApiResource::from_gvk(&gvk), &own).await,
        )?;
    }
    for crd in crds::other_definitions() {
        let names = crd.spec.names;
        let gvk = GroupVersionKind::gvk(&crd.spec.group, "v1alpha1", &names.kind);
        let resource = ApiResource::from_gvk_with_plural(&gvk, &names.plural);
        keep(&format!("{}.yaml", names.plural), list(cluster, &resource, "").await)?;
    }
    let events = ApiResource::from_gvk(&GroupVersionKind::gvk("events.k8s.io", "v1", "Event"));
    keep("events.yaml", list(cluster, &events, "").await)?;
    let pods: Api<Pod> = Api::namespaced(cluster.kube.clone(), &cluster.namespace);
    let found = pods
        .list(&ListParams::default().labels(&own))
        .await
        .map(|list| list.items)
        .unwrap_or_default();
    for pod in found.iter().map(ResourceExt::name_any) {
        let params = LogParams { tail_lines: Some(LOG_LINES), ..LogParams::default() };
        keep(&format!("{pod}.log"), pods.logs(&pod, &params).await.map_err(Into::into))?;
    }
    Ok(format!(
        "Wrote {files} files to {}; {missing} of them contain an error instead of data\n",
        dir.display()
    ))
}

async fn list(cluster: &Cluster, resource: &ApiResource, labels: &str) -> Result<String> {
    let api: Api<DynamicObject> =
        Api::namespaced_with(cluster.kube.clone(), &cluster.namespace, resource);
    let mut found = api.list(&ListParams::default().labels(labels)).await?;
    for object in &mut found.items {
        object.metadata.managed_fields = None;
    }
    Ok(serde_yaml::to_string(&found.items)?)
}
