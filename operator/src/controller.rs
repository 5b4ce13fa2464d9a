//! Controller for clusters: its triggers and the context shared by reconciliations. `reconcile` contains the steps.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::runtime::controller::Action as Requeue;
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::{Controller, watcher};
use kube::{Client, Resource, ResourceExt};
use operator_api::ConsulCluster;
use operator_api::names::{MANAGER, Names};
use thiserror::Error;

use crate::api_error::{error_message, is_final};
use crate::applied::Applied;
use crate::cluster::build::Defaults;
use crate::cluster::fetch::{KnownIds, Observed};
use crate::diagnosis::explain_cluster;
use crate::dns;
use crate::events::{Reason, publish};
use crate::metrics::Metrics;
use crate::ownership::release;
use crate::reconcile::{fail, reconcile};
use crate::resources::context::run_controller;
use crate::secrets::SecretError;
use crate::secrets::copies::SecretCopies;

/// Maximum number of clusters with remembered times.
const TIMES_MAX: usize = 10_000;
/// Interval for finding the reasons of missing pods.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(5);
/// Interval for checking the owners of a cluster's Secrets.
pub const OWNERSHIP_INTERVAL: Duration = Duration::from_secs(60);
/// Time for which temporary failures are not reported in the status.
pub const FAILURE_GRACE: Duration = Duration::from_secs(15);

/// Shared context of all reconciliations.
pub struct Context {
    /// The API server.
    pub client: Client,
    /// The operator's own image and version.
    pub defaults: Defaults,
    /// Server IDs by pod.
    pub ids: KnownIds,
    /// Contents of the clusters' Secrets.
    pub copies: SecretCopies,
    /// Metrics of the operator.
    pub metrics: Arc<Metrics>,
    /// The Prometheus operator is installed.
    pub has_monitors: bool,
    /// Objects that were applied.
    pub applied: Applied,
    recorder: Recorder,
    times: Mutex<HashMap<String, Instant>>,
    messages: Mutex<HashMap<String, Vec<String>>>,
}

impl Context {
    /// Publishes an event.
    pub async fn publish(&self, cluster: &ConsulCluster, reason: Reason, note: &str) {
        publish(&self.recorder, cluster, reason, note).await;
    }

    /// Returns the reasons why pods of a cluster are missing. The result is cached for [`DIAGNOSIS_INTERVAL`].
    pub async fn diagnose(&self, cluster: &ConsulCluster, observed: &Observed, size: i32) -> kube::Result<Vec<String>> {
        if self.is_due("diagnosis", cluster, DIAGNOSIS_INTERVAL) {
            let found = explain_cluster(&self.client, &Names::of(cluster), observed, size).await?;
            self.remember("diagnosis", cluster, found);
        }
        Ok(self.stored_messages("diagnosis", cluster))
    }

    /// Stores messages for the next status of a cluster.
    pub fn remember(&self, what: &str, cluster: &ConsulCluster, messages: Vec<String>) {
        let key = format!("{what} {}", cluster.uid().unwrap_or_default());
        let mut all = self.messages.lock().unwrap_or_else(PoisonError::into_inner);
        if messages.is_empty() {
            all.remove(&key);
            return;
        }
        if all.len() >= TIMES_MAX {
            all.clear();
        }
        all.insert(key, messages);
    }

    /// Returns the stored messages of a cluster.
    pub fn stored_messages(&self, what: &str, cluster: &ConsulCluster) -> Vec<String> {
        let key = format!("{what} {}", cluster.uid().unwrap_or_default());
        self.messages.lock().unwrap_or_else(PoisonError::into_inner).get(&key).cloned().unwrap_or_default()
    }

    /// Reports whether a condition of a cluster has lasted for `span`. Each call passes its current state.
    pub fn has_lasted(&self, what: &str, cluster: &ConsulCluster, is_so: bool, span: Duration) -> bool {
        let key = format!("{what} {}", cluster.uid().unwrap_or_default());
        let mut times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        if !is_so {
            times.remove(&key);
            return false;
        }
        if times.len() >= TIMES_MAX {
            times.clear();
        }
        times.entry(key).or_insert_with(Instant::now).elapsed() >= span
    }

    /// Returns whether a periodic task is due for a cluster, and restarts its interval.
    pub fn is_due(&self, what: &str, cluster: &ConsulCluster, interval: Duration) -> bool {
        let key = format!("{what} {}", cluster.uid().unwrap_or_default());
        let mut times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        if times.get(&key).is_some_and(|last| last.elapsed() < interval) {
            return false;
        }
        if times.len() >= TIMES_MAX {
            times.clear();
        }
        times.insert(key, Instant::now());
        true
    }
}

/// Error of a reconciliation, which is then retried.
#[derive(Debug, Error)]
pub enum ReconcileError {
    /// A request to the Kubernetes API failed.
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
    /// Keys, tokens or certificates are not available.
    #[error(transparent)]
    Secret(#[from] SecretError),
}

impl ReconcileError {
    /// Returns the API server's own error, if it is one.
    fn kube(&self) -> Option<&kube::Error> {
        match self {
            Self::Kube(error) => Some(error),
            Self::Secret(SecretError::Kube { source, .. }) => Some(source),
            Self::Secret(_) => None,
        }
    }

    fn is_final(&self) -> bool {
        self.kube().is_some_and(is_final)
    }

    /// Returns the message for the status.
    fn error_message(&self) -> String {
        match self {
            Self::Secret(SecretError::Kube { name, source }) => {
                format!("Kubernetes refuses Secret {name}: {}", error_message(source))
            }
            _ => self
                .kube()
                .map_or_else(|| self.to_string(), |error| format!("Kubernetes refuses: {}", error_message(error))),
        }
    }
}

/// Namespaces and settings of the operator.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The only namespace to watch; all if absent.
    pub namespace: Option<String>,
    /// The operator's own image and version.
    pub defaults: Defaults,
}

/// Runs the controller until the program is stopped. Reconciliations in progress are completed first.
pub async fn run(client: Client, scope: Scope, metrics: Arc<Metrics>) {
    let reporter = Reporter { controller: MANAGER.to_owned(), instance: std::env::var("HOSTNAME").ok() };
    let context = Context {
        client: client.clone(),
        defaults: scope.defaults,
        ids: KnownIds::default(),
        copies: SecretCopies::default(),
        metrics,
        has_monitors: has_monitors(&client).await,
        recorder: Recorder::new(client.clone(), reporter),
        times: Mutex::default(),
        messages: Mutex::default(),
        applied: Applied::default(),
    };
    let namespace = scope.namespace.as_deref();
    let ours = watcher::Config::default().labels(&format!("app.kubernetes.io/managed-by={MANAGER}"));
    let pods =
        ours.clone().labels(&format!("app.kubernetes.io/managed-by={MANAGER},app.kubernetes.io/component=server"));
    let controller = Controller::new(api::<ConsulCluster>(&client, namespace), watcher::Config::default()).watches(
        api::<Pod>(&client, namespace),
        pods,
        |pod| cluster_of(&pod),
    );
    // Dynamic types, because the watcher is compiled again for each Rust type.
    let controller = owned_kinds().into_iter().fold(controller, |controller, kind| {
        let api: Api<DynamicObject> = match namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, &kind),
            None => Api::all_with(client.clone(), &kind),
        };
        controller.owns_with(api, kind, ours.clone())
    });
    let clusters = controller.store();
    tokio::select! {
        () = run_controller(controller, run_once, Arc::new(context)) => {}
        () = dns::clean(&client, &clusters, namespace) => {}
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

/// Reports whether the Prometheus operator is installed. Checked once at startup; restart the operator after installing
/// it.
async fn has_monitors(client: &Client) -> bool {
    let resources = client.list_api_group_resources(crate::cluster::build::monitors::API_VERSION).await;
    resources.is_ok_and(|list| list.resources.iter().any(|resource| resource.kind == "ServiceMonitor"))
}

/// Returns the cluster of a server pod.
fn cluster_of(pod: &Pod) -> Option<ObjectRef<ConsulCluster>> {
    let name = pod.labels().get("app.kubernetes.io/instance")?;
    Some(ObjectRef::new(name).within(&pod.namespace()?))
}

async fn run_once(cluster: Arc<ConsulCluster>, context: Arc<Context>) -> Result<Requeue, ReconcileError> {
    let start = Instant::now();
    let result = match cluster.metadata.deletion_timestamp {
        Some(_) => release(&context, &cluster).await.map(|()| Requeue::await_change()).map_err(ReconcileError::from),
        None => Box::pin(reconcile(&context, &cluster)).await.map(Requeue::requeue),
    };
    context.metrics.reconcile_once(result.is_ok(), start.elapsed());
    let lasts = context.has_lasted("failure", &cluster, result.is_err(), FAILURE_GRACE);
    if let Err(error) = &result
        && (lasts || error.is_final())
    {
        fail(&context, &cluster, &error.error_message()).await;
    }
    result
}
