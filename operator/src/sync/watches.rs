//! Triggers of a synchronization: changes of Services, EndpointSlices, nodes and Ingresses, and
//! changes of Consul's catalog and health.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use client::{Client, Error, QueryOptions};
use futures::Stream;
use k8s_openapi::api::core::v1::NodeAddress;
use kube::Api;
use kube::runtime::watcher;
use kubernetes_catalog::services::{
    EntryPoints, FullList, IngressRoute, ingress_routes, node_addresses,
};
use operator_api::catalog_sync::{Addresses, IngressAddresses, NodePortAddresses};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::cache::{CatalogCache, Scope};
use crate::kubernetes::projection::{NoList, Projection};
use crate::resources::ResourceContext;

/// Duration of blocking queries to Consul.
const WAIT: Duration = Duration::from_secs(60);
/// Delay after a failed request to Consul, and between two notifications.
const DELAY: Duration = Duration::from_secs(1);

/// A task that is aborted when this value is dropped.
pub(crate) struct Task(pub(crate) JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Watch of a catalog: its client, its cache, and the task that fills it.
type CatalogWatch = (Client, Arc<CatalogCache>, Task);

/// Watches of Kubernetes and Consul. They start when a sync needs them.
pub(crate) struct Watches {
    resources: Arc<ResourceContext>,
    wake: mpsc::Sender<()>,
    nodes: OnceLock<Projection<Vec<NodeAddress>>>,
    ingresses: OnceLock<Projection<Vec<IngressRoute>>>,
    catalogs: Mutex<HashMap<String, CatalogWatch>>,
}

impl Watches {
    /// Creates inactive watches. The receiver is notified after each change.
    pub(crate) fn new(resources: Arc<ResourceContext>) -> (Self, mpsc::Receiver<()>) {
        // One pending notification is enough, because it triggers a complete comparison.
        let (wake, woken) = mpsc::channel(1);
        let watches = Self {
            resources,
            wake,
            nodes: OnceLock::new(),
            ingresses: OnceLock::new(),
            catalogs: Mutex::default(),
        };
        (watches, woken)
    }

    /// Returns the sender of notifications, for further watches.
    pub(crate) fn waker(&self) -> mpsc::Sender<()> {
        self.wake.clone()
    }

    /// Returns all Services and EndpointSlices; `None` while the initial lists are incomplete.
    pub(crate) async fn full_list(&self) -> Option<FullList> {
        let (services, slices) = (self.resources.caches.services(), self.resources.caches.slices());
        services.notify(&self.wake);
        slices.notify(&self.wake);
        tokio::try_join!(services.ready(), slices.ready()).ok()?;
        Some(FullList { services: services.all(), slices: slices.all() })
    }

    /// Returns the nodes and Ingresses, as far as these options need them.
    pub(crate) async fn entry_points(&self, options: Addresses) -> Result<EntryPoints, NoList> {
        let wake = self.waker();
        let notify = move || {
            // A notification is already pending if this fails.
            let _ = wake.try_send(());
        };
        let all = watcher::Config::default;
        let mut found = EntryPoints::default();
        if options.node_port != NodePortAddresses::Pods {
            let api = Api::all(self.resources.client.clone());
            let start = || Projection::start(api, all(), node_addresses, notify.clone());
            let nodes = self.nodes.get_or_init(start).values().await?;
            found.nodes = nodes.iter().map(|((_, name), it)| (name.clone(), it.clone())).collect();
        }
        if options.ingress != IngressAddresses::None {
            let start =
                || Projection::start(self.resources.watched(), all(), ingress_routes, notify);
            let ingresses = self.ingresses.get_or_init(start).values().await?;
            found.routes = ingresses.values().flatten().cloned().collect();
        }
        Ok(found)
    }

    /// Watches the catalog for the resource with this UID, and returns its cache. Restarts the watch
    /// if it has ended, or if the client or the scope has changed.
    pub(crate) fn watch_consul(
        &self,
        uid: &str,
        consul: &Client,
        scope: Scope,
    ) -> Arc<CatalogCache> {
        let mut catalogs = self.catalogs.lock();
        catalogs.retain(|_, (.., task)| !task.0.is_finished());
        if let Some((known, cache, _)) = catalogs.get(uid)
            && known.has_access_of(consul)
            && cache.scope == scope
        {
            return Arc::clone(cache);
        }
        let cache = Arc::new(CatalogCache::new(scope));
        let task =
            Task(tokio::spawn(follow(consul.clone(), Arc::clone(&cache), self.wake.clone())));
        catalogs.insert(uid.to_owned(), (consul.clone(), Arc::clone(&cache), task));
        cache
    }

    /// Stops the watch of a resource.
    pub(crate) fn forget(&self, uid: &str) {
        self.catalogs.lock().remove(uid);
    }
}

/// Returns the notifications for a controller, with pauses that are longer than its `debounce`.
/// Each notification restarts that period, so steady changes would prevent all reconciliations.
pub(crate) fn throttle(woken: mpsc::Receiver<()>, debounce: Duration) -> impl Stream<Item = ()> {
    futures::stream::unfold((woken, Duration::ZERO), move |(mut woken, pause)| async move {
        tokio::time::sleep(pause).await;
        woken.recv().await.map(|()| ((), (woken, debounce * 2)))
    })
}

/// Fills a cache while streams work, and then polls for a while. The reconciliation after its end
/// starts it again, with a current client.
async fn follow(consul: Client, cache: Arc<CatalogCache>, wake: mpsc::Sender<()>) {
    while cache.follow(&consul, &wake).await {
        tokio::time::sleep(DELAY).await;
    }
    // Polling only ends with the timeout. A notification is already pending if sending fails.
    let _ = tokio::time::timeout(WAIT, poll(consul, &wake)).await;
    let _ = wake.try_send(());
}

/// Sends a notification after each change of the catalog or of a health check.
async fn poll(consul: Client, wake: &mpsc::Sender<()>) {
    let consul = consul.with_timeout(DELAY * 10);
    let mut catalog = 0;
    let mut health = 0;
    loop {
        let after = QueryOptions::blocking(catalog, WAIT);
        let since = QueryOptions::blocking(health, WAIT);
        tokio::select! {
            response = consul.services(&after) => catalog = index(response),
            response = consul.health_state("any", &since) => health = index(response),
        }
        if wake.send(()).await.is_err() {
            return;
        }
        tokio::time::sleep(DELAY).await;
    }
}

/// Returns the index for the next blocking query; 0, which does not block, after a failure.
fn index<T>(response: Result<client::QueryResponse<T>, Error>) -> u64 {
    response.map_or(0, |response| response.index)
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use kube::runtime::scheduler::{ScheduleRequest, debounced_scheduler};
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn steady_changes_do_not_prevent_reconciliations() {
        let debounce = Duration::from_millis(200);
        let (wake, woken) = mpsc::channel(1);
        let _changes = Task(tokio::spawn(async move {
            while wake.send(()).await.is_ok() {
                sleep(debounce / 4).await;
            }
        }));
        let requests = throttle(woken, debounce)
            .map(|()| ScheduleRequest { message: "sync", run_at: Instant::now() });
        let runs = debounced_scheduler(requests, debounce).take_until(sleep(debounce * 20));
        assert_eq!(runs.count().await, 10);
    }
}
