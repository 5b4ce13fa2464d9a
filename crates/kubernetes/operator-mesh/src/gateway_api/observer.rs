//! Follows the pods of the mesh, the endpoints, and the facts that the statuses of routes report.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, InstanceEvent, QueryOptions};
use futures::future::select_all;
use kubernetes_catalog::owned;
use kubernetes_gateway::{ENDPOINT_OWNER, MeshView};
use mesh_effects::Observation;
use model::reserved::{ENDPOINTS_NODE, MESH_NODE};
use model::{CheckServiceNode, EntryKind};
use operator_api::ConsulCluster;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::POLL_INTERVAL;
use super::endpoints::Registered;
use super::error::GatewayError;
use crate::effects::observer::{follow_entries, settings};

/// Time for which a pass waits for more of an incomplete view.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Entries that decide whether a gateway may call a backend.
const KINDS: [EntryKind; 6] = [
    EntryKind::ProxyDefaults,
    EntryKind::ServiceDefaults,
    EntryKind::ServiceIntentions,
    EntryKind::ServiceResolver,
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
];

/// Instances on the node of the mesh and on the node of the endpoints.
#[derive(Default)]
pub(super) struct Nodes {
    pub mesh: MeshView,
    pub endpoints: Registered,
}

impl Nodes {
    /// Stores or removes an instance. Returns whether the translation can change.
    fn set(&mut self, node: &str, id: &str, row: Option<&CheckServiceNode>) -> bool {
        if node == MESH_NODE {
            return self.mesh.set(id, row.map(|row| &*row.service));
        }
        match row.map(|row| owned(&row.service, row.checks.iter().map(|it| &**it), ENDPOINT_OWNER))
        {
            Some(instance) => self.endpoints.insert(id.to_owned(), instance),
            None => self.endpoints.remove(id),
        };
        false
    }
}

/// Part of a [`View`] with its own requests.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Nodes,
    Catalog,
    Entries(EntryKind),
}

/// Observed state.
#[derive(Default)]
pub(super) struct View {
    pub nodes: Nodes,
    /// Intentions, routing entries and settings, without instances.
    pub rules: Observation,
    /// Names of all services, in lower case.
    pub catalog: BTreeSet<String>,
    missing: BTreeSet<Part>,
    error: Option<client::Error>,
}

struct Shared {
    consul: Client,
    view: Mutex<View>,
    /// Reports that a missing part has grown or is complete, and errors.
    progress: Notify,
    wake: mpsc::Sender<()>,
}

/// Observation of one server, which ends with the first error.
pub(super) struct Observer {
    shared: Arc<Shared>,
    _task: AbortOnDropHandle<()>,
}

impl Observer {
    pub(super) fn start(consul: &Client, cluster: &ConsulCluster, wake: &mpsc::Sender<()>) -> Self {
        let missing = KINDS.map(Part::Entries).into_iter().chain([Part::Nodes, Part::Catalog]);
        let shared = Arc::new(Shared {
            consul: consul.clone(),
            view: Mutex::new(View { missing: missing.collect(), ..View::default() }),
            progress: Notify::new(),
            wake: wake.clone(),
        });
        let task = tokio::spawn(Arc::clone(&shared).follow(Box::new(cluster.clone())));
        Self { shared, _task: AbortOnDropHandle::new(task) }
    }

    /// Waits until the view is complete. After an error, the observer must be replaced.
    pub(super) async fn ready(&self) -> Result<(), GatewayError> {
        loop {
            if let Some(error) = self.shared.view.lock().error.take() {
                return Err(error.into());
            }
            if self.with_view(|view| view.missing.is_empty()) {
                return Ok(());
            }
            timeout(SILENCE_MAX, self.shared.progress.notified())
                .await
                .or(Err(GatewayError::Timeout))?;
        }
    }

    pub(super) fn with_view<T>(&self, read: impl FnOnce(&View) -> T) -> T {
        read(&self.shared.view.lock())
    }
}

impl Shared {
    async fn follow(self: Arc<Self>, cluster: Box<ConsulCluster>) {
        let entries = KINDS.map(|kind| Box::pin(self.follow_kind(kind)));
        let Err(error) = tokio::select! {
            result = Box::pin(self.follow_nodes()) => result,
            result = Box::pin(self.poll_catalog(&cluster)) => result,
            (result, ..) = select_all(entries) => result,
        };
        self.view.lock().error = Some(error);
        self.progress.notify_one();
        self.notify();
    }

    fn notify(&self) {
        // A notification is already pending if this fails.
        self.wake.try_send(()).ok();
    }

    fn store(&self, part: &Part, change: impl FnOnce(&mut View)) {
        let mut view = self.view.lock();
        change(&mut view);
        if view.missing.remove(part) {
            self.progress.notify_one();
        }
        self.notify();
    }

    async fn follow_kind(&self, kind: EntryKind) -> Result<Infallible, client::Error> {
        let store = |all| self.store(&Part::Entries(kind), |it| it.rules.set_entries(kind, all));
        follow_entries(&self.consul, kind, store).await
    }

    async fn poll_catalog(&self, cluster: &ConsulCluster) -> Result<Infallible, client::Error> {
        loop {
            let settings = settings(&self.consul, cluster).await?;
            let services = self.consul.services(&QueryOptions::default()).await?.rows;
            let names = services.into_keys().map(|name| name.to_lowercase()).collect();
            self.store(&Part::Catalog, |it| (it.rules.settings, it.catalog) = (settings, names));
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Reduces each row as it arrives, because the rows of all pods would not fit the memory.
    async fn follow_nodes(&self) -> Result<Infallible, client::Error> {
        let mut listed = None::<Nodes>;
        // An instance with a new name is also reported as gone under its old name.
        let mut new_names = BTreeMap::new();
        let set =
            |listed: &mut Option<Nodes>, node: &str, id: &str, row: Option<&CheckServiceNode>| {
                if let Some(listed) = listed {
                    listed.set(node, id, row);
                    self.progress.notify_one();
                } else if self.view.lock().nodes.set(node, id, row) {
                    self.notify();
                }
            };
        let handle = |event| match event {
            InstanceEvent::Reset => listed = Some(Nodes::default()),
            InstanceEvent::Put(row) => {
                new_names.insert(row.service.id.to_string(), row.service.service.to_string());
                set(&mut listed, &row.node.node, &row.service.id, Some(&row));
            }
            InstanceEvent::Delete(gone) => {
                if new_names.get(&gone.id).is_none_or(|name| *name == gone.service) {
                    set(&mut listed, &gone.node, &gone.id, None);
                }
            }
            InstanceEvent::Current => {
                new_names.clear();
                if let Some(nodes) = listed.take() {
                    self.store(&Part::Nodes, |view| view.nodes = nodes);
                }
            }
        };
        let filter = format!("Node.Node == {MESH_NODE:?} or Node.Node == {ENDPOINTS_NODE:?}");
        self.consul.follow_instances(&[("filter", &filter), ("stale", "")], handle).await
    }
}
