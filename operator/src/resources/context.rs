//! Common parts of the controllers for other resources: loop, status, finalizers and events.

use std::error::Error;
use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::Controller;
use kube::runtime::controller::Action as Requeue;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::runtime::reflector::Store;
use kube::{Client, Resource, ResourceExt};
use operator_api::names::MANAGER;
use operator_api::{ClusterRef, ConsulCluster};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::access::Trust;
use crate::cluster::build::Defaults;
use crate::effects::Effects;
use crate::kubernetes::applied::Applied;
use crate::kubernetes::caches::Caches;
use crate::kubernetes::finalizers;
use crate::kubernetes::lookup::Lookup as _;
use crate::process::locks::NamedLocks;
use crate::process::scope::Scope;
use crate::process::shutdown;
use crate::teams::TeamRegistry;

/// Retry interval after a failure.
pub const REQUEUE_FAILED: Duration = Duration::from_secs(3);
/// Maximum length of an event's note in Kubernetes, in bytes.
const NOTE_MAX: usize = 1000;

/// A namespaced custom resource of the operator.
pub trait NamespacedResource:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + Serialize
    + Send
    + Sync
    + 'static
{
}

impl<K> NamespacedResource for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Serialize
        + Send
        + Sync
        + 'static
{
}

/// Runs a controller until the program is stopped. Reconciliations in progress are completed first.
/// Failed ones are retried.
pub async fn run_controller<K, C, E, F>(
    controller: Controller<K>,
    reconcile_once: fn(Arc<K>, Arc<C>) -> F,
    context: Arc<C>,
) where
    K: NamespacedResource,
    C: Send + Sync + 'static,
    E: Error + Send + 'static,
    F: Future<Output = Result<Requeue, E>> + Send + 'static,
{
    let on_error = |object: Arc<K>, error: &E, _: Arc<C>| {
        let name = format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any());
        tracing::warn!(kind = %K::kind(&()), name, "{error}");
        Requeue::requeue(REQUEUE_FAILED)
    };
    let objects = controller.store();
    let results = controller.graceful_shutdown_on(shutdown::requested()).run(
        reconcile_once,
        on_error,
        context,
    );
    let passes = results.for_each(|result| async move {
        if let Err(error) = result {
            tracing::debug!("{error}");
        }
    });
    tokio::select! {
        () = passes => {}
        () = stopped_before_start(objects) => {}
    }
}

/// Completes if the program is stopped before the controller has its initial list of objects. The
/// controller would still wait for the list, although no reconciliation is in progress.
async fn stopped_before_start<K: NamespacedResource>(objects: Store<K>) {
    shutdown::requested().await;
    if objects.wait_until_ready().now_or_never().is_some() {
        std::future::pending::<()>().await;
    }
}

/// Shared context of the controllers for other resources.
pub struct ResourceContext {
    /// Kubernetes client.
    pub client: Client,
    /// Image and settings for pods of backups and restores.
    pub defaults: Defaults,
    /// The only namespace to watch; all if absent.
    pub namespace: Option<String>,
    /// Namespaces that may affect others.
    pub trust: Trust,
    /// Objects that were applied.
    pub applied: Applied,
    /// Locks for stopping servers.
    pub locks: NamedLocks,
    /// Locks for declared objects, by their cluster and their name.
    pub object_locks: NamedLocks,
    /// Watches that the controllers share.
    pub caches: Caches,
    /// Teams of the clusters.
    pub teams: TeamRegistry,
    /// Objects whose effect is observed.
    pub effects: Effects,
    recorder: Recorder,
}

impl ResourceContext {
    /// Creates a context that publishes events as the operator.
    pub fn new(client: Client, scope: Scope) -> Self {
        Self {
            recorder: recorder(&client),
            caches: Caches::new(client.clone(), scope.namespace.clone()),
            client,
            defaults: scope.defaults,
            namespace: scope.namespace,
            trust: scope.trust,
            locks: scope.locks,
            effects: Effects::default(),
            object_locks: NamedLocks::default(),
            applied: Applied::default(),
            teams: TeamRegistry::default(),
        }
    }

    /// Returns the API for all watched objects.
    pub fn watched<T>(&self) -> Api<T>
    where
        T: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        self.caches.api()
    }

    /// Returns the API for objects in the same namespace as `object`.
    pub fn api_in_namespace_of<K: NamespacedResource, T>(&self, object: &K) -> Api<T>
    where
        T: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), &object.namespace().unwrap_or_default())
    }

    /// Returns the current version of an object. The version that a controller gets can be older
    /// than its last status update, and decisions must take that update into account.
    ///
    /// # Errors
    /// Returns the API server's error.
    pub async fn fresh<K: NamespacedResource>(&self, object: &K) -> kube::Result<Option<K>> {
        let api: Api<K> = self.api_in_namespace_of(object);
        api.find(&object.name_any()).await
    }

    /// Writes the status. Does nothing if the object no longer exists.
    ///
    /// # Errors
    /// Returns the API server's error.
    pub async fn write_status<K: NamespacedResource>(
        &self,
        object: &K,
        status: &impl Serialize,
    ) -> kube::Result<()> {
        let patch = json!({
            "apiVersion": K::api_version(&()),
            "kind": K::kind(&()),
            "metadata": {"name": object.name_any()},
            "status": status,
        });
        let params = PatchParams::apply(MANAGER).force();
        let api: Api<K> = self.api_in_namespace_of(object);
        missing_is_fine(api.patch_status(&object.name_any(), &params, &Patch::Apply(patch)).await)
    }

    /// Adds or removes a finalizer, if necessary.
    ///
    /// # Errors
    /// Returns the API server's error. Also fails when the object changed in the meantime, so that
    /// nothing is done before the finalizer is set.
    pub async fn set_finalizer<K: NamespacedResource>(
        &self,
        object: &K,
        finalizer: &str,
        held: bool,
    ) -> kube::Result<()> {
        let api: Api<K> = self.api_in_namespace_of(object);
        let change = |all: &mut Vec<String>| {
            if held && !all.iter().any(|it| it == finalizer) {
                all.push(finalizer.to_owned());
            } else if !held {
                all.retain(|it| it != finalizer);
            }
        };
        finalizers::edit(&api, object, change).await
    }

    /// Reports whether the namespace of an object or its ConsulCluster is being deleted. Then it is
    /// not worth waiting to clean up the object's data.
    pub async fn is_ending<K: NamespacedResource>(&self, object: &K, cluster: &ClusterRef) -> bool {
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let namespace = namespaces.find(&object.namespace().unwrap_or_default()).await;
        if namespace
            .is_ok_and(|found| found.is_none_or(|it| it.metadata.deletion_timestamp.is_some()))
        {
            return true;
        }
        let Some(name) = &cluster.name else { return false };
        let clusters: Api<ConsulCluster> = self.api_in_namespace_of(object);
        clusters
            .find(name)
            .await
            .is_ok_and(|found| found.is_none_or(|it| it.metadata.deletion_timestamp.is_some()))
    }

    /// Publishes an event. Failures are only logged, because nothing depends on events.
    pub async fn event<K: NamespacedResource>(
        &self,
        object: &K,
        type_: EventType,
        reason: &str,
        note: &str,
    ) {
        publish(&self.recorder, object, type_, reason, note).await;
    }

    /// Publishes a warning as a new event. [`Self::event`] only counts a repetition of a recent
    /// reason, and keeps the earlier note.
    pub async fn separate_warning<K: NamespacedResource>(
        &self,
        object: &K,
        reason: &str,
        note: &str,
    ) {
        publish(&recorder(&self.client), object, EventType::Warning, reason, note).await;
    }
}

fn recorder(client: &Client) -> Recorder {
    let instance = std::env::var("HOSTNAME").ok();
    Recorder::new(client.clone(), Reporter { controller: MANAGER.to_owned(), instance })
}

async fn publish<K: NamespacedResource>(
    recorder: &Recorder,
    object: &K,
    type_: EventType,
    reason: &str,
    note: &str,
) {
    let name = format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any());
    tracing::info!(kind = %K::kind(&()), name, reason, "{note}");
    let event = Event {
        type_,
        reason: reason.to_owned(),
        note: Some(note[..note.floor_char_boundary(NOTE_MAX)].to_owned()),
        action: "Reconcile".to_owned(),
        secondary: None,
    };
    if let Err(error) = recorder.publish(&event, &object.object_ref(&())).await {
        tracing::warn!("cannot publish the event {reason}: {error}");
    }
}

/// Returns the time since the deletion was requested; `None` if it was not.
pub fn deleted_since(object: &impl Resource) -> Option<SignedDuration> {
    object.meta().deletion_timestamp.as_ref().map(|time| Timestamp::now().duration_since(time.0))
}

/// Ignores errors about objects that no longer exist.
fn missing_is_fine<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        other => other.map(drop),
    }
}
