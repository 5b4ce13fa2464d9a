//! Registers the pods of the service mesh in the catalog of each cluster with `spec.mesh.enabled`.
//! The node proxies read them there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::runtime::controller::{Action as Requeue, Config};
use kube::runtime::events::EventType;
use kube::runtime::reflector::Store;
use kube::runtime::{Controller, watcher};
use operator_api::ConsulCluster;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::access::mesh::holder;
use crate::mesh::error::MeshError;
use crate::mesh::inputs;
use crate::mesh::node_access::{AccessError, has_proxies};
use crate::mesh::registrar::{Registrar, Stage};
use crate::mesh::reports::{self, MeshView};
use crate::mesh::taint::NewNodes;
use crate::resources::ResourceContext;
use crate::resources::context::{REQUEUE_FAILED, run_controller};
use crate::sync::watches::throttle;

/// Interval for clusters that wait for the mesh or for its end.
const REQUEUE_SETTLED: Duration = Duration::from_secs(60);
/// Time for which changes are collected before a reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Interval for asking all node proxies.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// Interval for asking the proxies of nodes with the startup taint.
const NEW_NODE_INTERVAL: Duration = Duration::from_secs(1);

struct Context {
    resources: Arc<ResourceContext>,
    wake: mpsc::Sender<()>,
    clusters: Store<ConsulCluster>,
    /// State between reconciliations, by the UID of the cluster.
    registrars: Mutex<BTreeMap<String, Box<Registrar>>>,
    /// UIDs of clusters without registered pods.
    clean: Mutex<BTreeSet<String>>,
}

impl Context {
    /// Returns whether the pods join the mesh of this cluster: a pod can only take part in one.
    fn has_mesh(&self, cluster: &ConsulCluster) -> bool {
        let clusters = self.clusters.state();
        let holder = holder(&self.resources.trust, clusters.iter().map(|other| &**other));
        cluster.spec.mesh.enabled && holder.is_some_and(|holder| holder.uid() == cluster.uid())
    }

    /// Remembers whether a cluster has registered pods.
    fn note(&self, uid: String, is_clean: bool) {
        let mut clean = self.clean.lock();
        if is_clean {
            clean.insert(uid)
        } else {
            clean.remove(&uid)
        };
    }
}

/// Runs the controller until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    let (wake, woken) = mpsc::channel(1);
    let controller =
        Controller::new(resources.watched::<ConsulCluster>(), watcher::Config::default())
            .with_config(Config::default().debounce(DEBOUNCE))
            .reconcile_all_on(resources.teams.changes())
            .reconcile_all_on(throttle(woken, DEBOUNCE));
    let clusters = controller.store();
    let (registrars, clean) = Default::default();
    let context = Arc::new(Context { resources, wake, clusters, registrars, clean });
    tokio::select! {
        () = run_controller(controller, reconcile, Arc::clone(&context)) => {}
        () = Box::pin(report_status(&context)) => {}
        () = Box::pin(super::removal::follow_namespaces(&context.resources)) => {}
        // An operator for one namespace cannot know whether another one has a mesh.
        () = Box::pin(open_new_nodes(&context)), if context.resources.namespace.is_none() => {}
    }
}

/// Keeps `status.mesh` of all clusters current. Never ends.
async fn report_status(context: &Context) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let clusters = context.clusters.state();
        // A cluster can disappear without a last reconciliation.
        let exists = |uid: &String| clusters.iter().any(|it| it.metadata.uid.as_ref() == Some(uid));
        context.registrars.lock().retain(|uid, _| exists(uid));
        for cluster in clusters {
            // The status names pods of all namespaces, so only the cluster with the mesh gets it.
            let mut status = None;
            if context.has_mesh(&cluster)
                && let Ok(mesh) = view(context, Arc::clone(&cluster)).await
            {
                status = Some(mesh.status(|| context.resources.caches.pods().all()).await);
            }
            if let Err(error) = reports::write(&context.resources.client, &cluster, status).await {
                tracing::warn!("cannot write the status of the mesh: {error}");
            }
        }
    }
}

/// Removes the startup taint from nodes. Never ends.
async fn open_new_nodes(context: &Context) {
    let mut nodes = NewNodes::watch(&context.resources.client);
    loop {
        tokio::time::sleep(NEW_NODE_INTERVAL).await;
        let mut waiting = nodes.waiting();
        if waiting.is_empty() {
            continue;
        }
        if let Some(cluster) = context.clusters.state().into_iter().find(|it| context.has_mesh(it))
        {
            let Ok(mesh) = view(context, cluster).await else { continue };
            waiting = nodes.prepared(waiting, &mesh).await;
        } else {
            // The cache can be incomplete, so the API server must confirm that there is no mesh.
            let all =
                context.resources.watched::<ConsulCluster>().list(&ListParams::default()).await;
            if !all.is_ok_and(|all| holder(&context.resources.trust, &all.items).is_none()) {
                continue;
            }
        }
        for node in waiting {
            nodes.open(&node).await;
        }
    }
}

async fn view(context: &Context, cluster: Arc<ConsulCluster>) -> Result<MeshView, MeshError> {
    let namespaces = inputs::namespaces(&context.resources).await?;
    let pods = context.resources.caches.pods();
    pods.ready().await?;
    Ok(MeshView { cluster, pods: pods.all(), namespaces })
}

async fn reconcile(cluster: Arc<ConsulCluster>, context: Arc<Context>) -> kube::Result<Requeue> {
    let uid = cluster.uid().unwrap_or_default();
    let is_clean = || context.clean.lock().contains(&uid);
    let is_enabled = context.has_mesh(&cluster);
    let known = context.registrars.lock().remove(&uid);
    if cluster.is_suspended() {
        return Ok(Requeue::await_change());
    }
    // The status of a cluster explains why it does not get the mesh. Its catalog stays as it is.
    if cluster.spec.mesh.enabled && !is_enabled {
        return Ok(Requeue::requeue(REQUEUE_SETTLED));
    }
    if !is_enabled && is_clean() {
        return Ok(Requeue::await_change());
    }
    let stage = if is_enabled {
        Stage::Enabled
    } else if has_proxies(&context.resources.client, &cluster).await? {
        Stage::Ending
    } else {
        Stage::Disabled
    };
    let mut registrar = match known {
        Some(known) if known.stage == stage => known,
        other => {
            let revisions = other.map(|it| it.revisions).unwrap_or_default();
            let resources = Arc::clone(&context.resources);
            Box::new(Registrar::new(resources, context.wake.clone(), stage, revisions))
        }
    };
    let outcome = Box::pin(registrar.synchronize(&cluster)).await;
    if stage != Stage::Disabled {
        context.registrars.lock().insert(uid.clone(), registrar);
    }
    context.note(uid, !is_enabled && outcome.is_ok());
    let error = match outcome {
        Ok(delay) => return Ok(Requeue::requeue(delay)),
        Err(error) => error,
    };
    if !is_enabled {
        return Ok(Requeue::requeue(REQUEUE_SETTLED));
    }
    let is_ready = cluster
        .status
        .as_ref()
        .is_some_and(|status| crate::cluster::status::is_true(status, "Ready"));
    // With these, no proxy becomes ready.
    let is_lasting =
        matches!(error, MeshError::Access(AccessError::Keys(_)) | MeshError::Incomplete { .. });
    if is_ready || is_lasting {
        let note = format!("cannot register the pods of the mesh: {error}");
        context.resources.event(&*cluster, EventType::Warning, "MeshNotCurrent", &note).await;
    }
    Ok(Requeue::requeue(REQUEUE_FAILED))
}
