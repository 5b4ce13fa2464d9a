//! Cache of Consul's catalog, which a stream of changes keeps current.
//!
//! Without a stream, as with HashiCorp's Consul, the cache is empty and each reconciliation reads the
//! catalog. The cache can lag behind the operator's own writes. That only repeats a write, because
//! each change that differs from the wanted instances causes another reconciliation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{Client, InstanceChanges, InstanceName};
use kubernetes_catalog::to_kubernetes::is_from_kubernetes;
use kubernetes_catalog::{Instance, Instances, owned};
use model::CheckServiceNode;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Time after which a stream starts again. In a quiet catalog, only that shows changed permissions.
const STREAM_TIME: Duration = Duration::from_secs(120);

/// Part of the catalog that a controller needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scope {
    /// Node of its instances.
    pub node: String,
    /// Owner mark of its instances.
    pub owner: String,
    /// It also copies services to Kubernetes.
    pub has_services: bool,
}

/// Instance in the cache.
#[derive(Debug)]
struct Cached {
    /// Set if it is on the node and belongs to the owner.
    own: Option<Instance>,
    /// Set if it can be copied to Kubernetes.
    row: Option<CheckServiceNode>,
}

#[derive(Default)]
struct Contents {
    /// `None` without a complete result. The limit of the client for responses bounds the size.
    instances: Option<BTreeMap<InstanceName, Cached>>,
    /// Instances that the last reconciliation has wanted.
    wanted: Arc<Instances>,
}

/// Cache for one resource.
pub(crate) struct CatalogCache {
    pub scope: Scope,
    contents: Mutex<Contents>,
}

impl CatalogCache {
    pub(super) fn new(scope: Scope) -> Self {
        Self { scope, contents: Mutex::default() }
    }

    /// Keeps the cache current until the stream fails, and then empties it. Returns whether it had
    /// any result.
    pub(super) async fn follow(&self, consul: &Client, wake: &mpsc::Sender<()>) -> bool {
        let Scope { node, has_services, .. } = &self.scope;
        let filter = if *has_services { String::new() } else { format!("Node.Node == {node:?}") };
        loop {
            let stream = consul.follow_changes(
                &filter,
                |row| self.reduce(row),
                |changes| {
                    if self.apply(changes) {
                        // A notification is already pending if this fails.
                        let _ = wake.try_send(());
                    }
                },
            );
            if let Ok(Err(error)) = timeout(STREAM_TIME, stream).await {
                tracing::debug!("the stream of the catalog has ended: {error}");
                return self.contents.lock().instances.take().is_some();
            }
        }
    }

    fn reduce(&self, row: CheckServiceNode) -> Option<Cached> {
        let is_on_node = model::same_name(&row.node.node, &self.scope.node);
        let checks = row.checks.iter().map(|check| &**check);
        let own = owned(&row.service, checks, &self.scope.owner).filter(|_| is_on_node);
        let row = (self.scope.has_services && !is_from_kubernetes(&row)).then_some(row);
        (is_on_node || row.is_some()).then_some(Cached { own, row })
    }

    /// Stores changes. Returns false if they only confirm the writes of the last reconciliation.
    fn apply(&self, changes: InstanceChanges<Cached>) -> bool {
        let Contents { instances, wanted } = &mut *self.contents.lock();
        let instances = instances.get_or_insert_default();
        let needs_work = changes.is_reset
            || changes.instances.iter().any(|(name, new)| {
                let own = new.as_ref().and_then(|it| it.own.as_ref());
                (model::same_name(&name.node, &self.scope.node) && own != wanted.get(&name.id))
                    || new.iter().chain(instances.get(name)).any(|it| it.row.is_some())
            });
        changes.apply_to(instances);
        needs_work
    }

    /// Returns the instances of the owner, and the IDs of other instances on the node; `None` if the
    /// cache is empty. Later changes toward `wanted` cause no reconciliation.
    pub(crate) fn registered(
        &self,
        wanted: &Arc<Instances>,
    ) -> Option<(Instances, BTreeSet<String>)> {
        let mut contents = self.contents.lock();
        contents.wanted = Arc::clone(wanted);
        let (mut ours, mut others) = (Instances::new(), BTreeSet::new());
        for (name, cached) in contents.instances.as_ref()? {
            if let Some(instance) = &cached.own {
                ours.insert(name.id.clone(), instance.clone());
            } else if model::same_name(&name.node, &self.scope.node) {
                others.insert(name.id.clone());
            }
        }
        Some((ours, others))
    }

    /// Returns the instances that can be copied to Kubernetes, by the lowercase names of their
    /// services; `None` if the cache is empty.
    pub(super) fn services(&self) -> Option<BTreeMap<String, Vec<CheckServiceNode>>> {
        let (contents, mut services) = (self.contents.lock(), BTreeMap::<_, Vec<_>>::new());
        for row in contents.instances.as_ref()?.values().filter_map(|it| it.row.as_ref()) {
            services.entry(row.service.service.to_lowercase()).or_default().push(row.clone());
        }
        Some(services)
    }
}
