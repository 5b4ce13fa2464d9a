//! Collects the reports and metrics of the node proxies, and writes `status.mesh`.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use client::fetch::{Credential, Sent, text};
use futures::{Stream, StreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube_support::diagnosis::is_ready;
use kubernetes_catalog::cached_pod::CachedPod;
use mesh_node::NodeReport;
use model::{MeshTraffic, mesh_pod};
use operator_api::names::Names;
use operator_api::status::MeshStatus;
use operator_api::{AclPolicy, ConsulCluster};
use operator_runtime::caches::NoList;
use operator_runtime::{Feature, Next, Outcome, ResourceContext, StatusPart as _};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::blocked::Findings;
use super::controller::has_mesh;
use super::inputs;
use super::outside_callers;
use super::protection::{self, Expected, ObservedNode};

/// Timeout for a response of a node proxy.
const RESPONSE_MAX: Duration = Duration::from_secs(5);
/// Requests to node proxies at the same time.
const REQUESTS_MAX: usize = 32;

/// The cluster with the mesh, and what Kubernetes has at one time.
pub(super) struct MeshView {
    pub cluster: Arc<ConsulCluster>,
    /// Pods of all namespaces.
    pub pods: Vec<Arc<CachedPod>>,
    /// Namespaces that take part in the mesh.
    pub namespaces: BTreeSet<String>,
}

/// Returns a pod if it is a node proxy of a cluster.
pub(super) fn as_proxy(names: &Names, pod: &CachedPod) -> Option<Arc<Pod>> {
    let pod = (pod.namespace == names.namespace && !pod.takes_part).then(|| pod.decode())?;
    let has = |(key, value): (&String, &String)| pod.labels().get(key) == Some(value);
    names.component_selector("mesh").iter().all(has).then(|| Arc::new(pod))
}

/// Returns the node of a pod, once it is scheduled.
pub(super) fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

impl MeshView {
    pub(super) async fn of(
        resources: &ResourceContext,
        cluster: &ConsulCluster,
    ) -> Result<Self, NoList> {
        let namespaces = inputs::namespaces(resources).await?;
        let pods = resources.caches.pods();
        pods.ready().await?;
        Ok(Self { cluster: Arc::new(cluster.clone()), pods: pods.all(), namespaces })
    }

    /// Returns the node proxies.
    pub(super) fn proxies(&self) -> Vec<Arc<Pod>> {
        let names = Names::of(&self.cluster);
        self.pods.iter().filter_map(|pod| as_proxy(&names, pod)).collect()
    }

    /// Returns whether the nodes must have the CNI plugin.
    pub(super) fn needs_plugin(&self) -> bool {
        self.cluster.spec.mesh.cni.enabled
    }

    pub(super) fn is_running_member(&self, pod: &CachedPod) -> bool {
        pod.takes_part && pod.is_running && self.namespaces.contains(&pod.namespace)
    }

    /// Asks all proxies. `current` returns the pods again, because those that end in the meantime
    /// are rightly missing from the reports.
    pub(super) async fn status(&self, current: impl FnOnce() -> Vec<Arc<CachedPod>>) -> MeshStatus {
        let mut proxies = self.proxies();
        let mut nodes = collect(proxies.clone()).await;
        let remaining: HashSet<_> = current()
            .iter()
            .filter(|it| self.is_running_member(it))
            .map(|it| Arc::clone(&it.uid))
            .collect();
        for pod in self.pods.iter().filter(|pod| self.is_running_member(pod)) {
            if let Some(node) = pod.node.as_deref().filter(|_| remaining.contains(&pod.uid)) {
                nodes.entry(node.to_owned()).or_default().pods.push(Arc::clone(pod));
            }
        }
        proxies.retain(|proxy| is_ready(proxy));
        let mut traffic = MeshTraffic::default();
        let mut responses = fetch_all(proxies, "/metrics");
        while let Some((_, metrics)) = responses.next().await {
            traffic.add_metrics(&metrics.unwrap_or_default());
            // The status does not need the many pairs of services.
            traffic.calls.clear();
        }
        let acl = &self.cluster.spec.acl;
        let denial = acl.enabled && acl.default_policy == AclPolicy::Deny;
        let expected = Expected { plugin: self.needs_plugin(), denial };
        MeshStatus {
            protection: Some(protection::summarize(&nodes, expected)),
            ..outside_callers::summarize(&traffic, &self.pods)
        }
    }
}

/// Returns the reports of proxies by their nodes.
pub(super) async fn collect(proxies: Vec<Arc<Pod>>) -> BTreeMap<String, ObservedNode> {
    let mut nodes = BTreeMap::<_, ObservedNode>::new();
    let mut responses: Vec<_> = fetch_all(proxies, NodeReport::PATH).collect().await;
    responses.sort_by_key(|(proxy, _)| std::cmp::Reverse(proxy.creation_timestamp()));
    for (proxy, body) in responses {
        let Some(node) = node_of(&proxy) else { continue };
        let report = body.and_then(|body| serde_json::from_str(&body).ok());
        nodes.entry(node.to_owned()).or_default().reports.push(report);
    }
    nodes
}

/// Returns each proxy with its response, in any order: a silent one must not delay the others.
fn fetch_all(
    proxies: Vec<Arc<Pod>>,
    path: &'static str,
) -> impl Stream<Item = (Arc<Pod>, Option<String>)> + Unpin {
    let request = move |proxy: Arc<Pod>| async move {
        let body = fetch(&proxy, path).await;
        (proxy, body)
    };
    futures::stream::iter(proxies).map(request).buffer_unordered(REQUESTS_MAX)
}

async fn fetch(proxy: &Pod, path: &str) -> Option<String> {
    let address = proxy.status.as_ref()?.pod_ip.as_ref()?;
    let url = format!("http://{}{path}", model::host_and_port(address, mesh_pod::METRICS_PORT));
    let body = timeout(RESPONSE_MAX, text(&url, "", Credential::None, Sent::Nothing)).await.ok()?;
    body.inspect_err(|error| tracing::debug!("cannot ask a node proxy: {error}")).ok()
}

/// The field `status.mesh` of one cluster.
pub struct NodeReports {
    findings: Findings,
}

impl Feature for NodeReports {
    const NAME: &'static str = "mesh-reports";
    /// Each pass asks all node proxies.
    const PAUSE: Duration = Duration::from_secs(15);

    fn is_wanted(_: &ResourceContext, cluster: &ConsulCluster) -> bool {
        cluster.spec.mesh.enabled || MeshStatus::of(cluster).is_some()
    }

    fn start(_: &Arc<ResourceContext>, _: &mpsc::Sender<()>) -> Self {
        Self { findings: Findings::default() }
    }

    async fn reconcile(
        &mut self,
        resources: &Arc<ResourceContext>,
        cluster: &ConsulCluster,
    ) -> Outcome {
        // The status names pods of all namespaces, so only the cluster with the mesh gets it.
        let mut status = None;
        if has_mesh(resources, cluster)
            && let Ok(mesh) = MeshView::of(resources, cluster).await
        {
            let mut new = mesh.status(|| resources.caches.pods().all()).await;
            // An error here must not keep the reports of the nodes out of the status.
            let found = Box::pin(self.findings.update(resources, &mesh)).await;
            new.blocked = found.unwrap_or_else(|error| {
                tracing::warn!("cannot check the network policies and exports: {error}");
                MeshStatus::of(cluster).map(|old| old.blocked.clone()).unwrap_or_default()
            });
            status =
                Some(new.observed(MeshStatus::of(cluster), k8s_openapi::jiff::Timestamp::now()));
        }
        resources.report(cluster, status).await?;
        Ok(Next::After(Self::PAUSE))
    }
}
