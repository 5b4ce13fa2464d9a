//! Controller for clusters: the watches that trigger a reconciliation. `reconcile` contains the
//! steps.

use std::sync::Arc;
use std::time::Instant;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::runtime::controller::Action as Requeue;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::{Controller, watcher};
use kube::{Client, Resource, ResourceExt};
use operator_api::ConsulCluster;
use operator_api::names::MANAGER;

use crate::cluster::context::{Context, FAILURE_GRACE, ReconcileError};
use crate::cluster::reconcile::{fail, reconcile};
use crate::cluster::{ca_copies, dns};
use crate::process::metrics::Metrics;
use crate::process::scope::Scope;
use crate::resources::context::run_controller;

/// Runs the controller until the program is stopped. Reconciliations in progress are completed
/// first.
pub async fn run(client: Client, scope: Scope, metrics: Arc<Metrics>) {
    let namespace = scope.namespace.as_deref();
    let ours =
        watcher::Config::default().labels(&format!("app.kubernetes.io/managed-by={MANAGER}"));
    let pods = ours.clone().labels(&format!(
        "app.kubernetes.io/managed-by={MANAGER},app.kubernetes.io/component=server"
    ));
    let controller =
        Controller::new(api::<ConsulCluster>(&client, namespace), watcher::Config::default())
            .watches(api::<Pod>(&client, namespace), pods, |pod| cluster_of(&pod));
    // Dynamic types, because the watcher is compiled again for each Rust type.
    let controller = owned_kinds().into_iter().fold(controller, |controller, kind| {
        let api: Api<DynamicObject> = match namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, &kind),
            None => Api::all_with(client.clone(), &kind),
        };
        controller.owns_with(api, kind, ours.clone())
    });
    let clusters = controller.store();
    let context = Context::new(
        client.clone(),
        scope.clone(),
        clusters.clone(),
        metrics,
        has_monitors(&client).await,
    );
    let context = Arc::new(context);
    tokio::select! {
        () = run_controller(controller, run_once, Arc::clone(&context)) => {}
        () = Box::pin(ca_copies::maintain(&context, &clusters)), if namespace.is_none() => {}
        () = dns::clean(&client, &clusters, &scope) => {}
    }
}

/// Returns the kinds of owned objects whose changes trigger a reconciliation.
fn owned_kinds() -> [ApiResource; 6] {
    [
        ApiResource::erase::<StatefulSet>(&()),
        ApiResource::erase::<DaemonSet>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<ConfigMap>(&()),
        ApiResource::erase::<ServiceAccount>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
    ]
}

/// Returns the API for objects of one namespace, or of all.
fn api<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<Scope = NamespaceResourceScope>,
    K::DynamicType: Default,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// Reports whether the Prometheus operator is installed. Checked once at startup; restart the
/// operator after installing it.
async fn has_monitors(client: &Client) -> bool {
    let resources =
        client.list_api_group_resources(crate::cluster::build::monitors::API_VERSION).await;
    resources
        .is_ok_and(|list| list.resources.iter().any(|resource| resource.kind == "ServiceMonitor"))
}

/// Returns the cluster of a server pod.
fn cluster_of(pod: &Pod) -> Option<ObjectRef<ConsulCluster>> {
    let name = pod.labels().get("app.kubernetes.io/instance")?;
    Some(ObjectRef::new(name).within(&pod.namespace()?))
}

async fn run_once(
    cluster: Arc<ConsulCluster>,
    context: Arc<Context>,
) -> Result<Requeue, ReconcileError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    let _guard = context.locks.lock(&namespace, &name).await;
    let start = Instant::now();
    let result = match cluster.metadata.deletion_timestamp {
        Some(_) => Ok(Requeue::await_change()),
        None => Box::pin(reconcile(&context, &cluster)).await.map(Requeue::requeue),
    };
    context.metrics.record_reconciliation(result.is_ok(), start.elapsed());
    let lasts = context.has_lasted("failure", &cluster, result.is_err(), FAILURE_GRACE);
    if let Err(error) = &result
        && (lasts || error.is_final())
    {
        fail(&context, &cluster, &error.error_message()).await;
    }
    result
}
