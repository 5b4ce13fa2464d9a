//! Caches that all controllers share: one for each kind, with reduced objects, started on first use.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use futures::StreamExt as _;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::runtime::watcher::{Config, Event};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, Resource, ResourceExt as _};
use kubernetes_catalog::cached_pod::{CachedPod, SlimPod};
use kubernetes_catalog::mesh_index::ObjectName;
use operator_api::ConsulCluster;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};

use super::projection::LIST_MAX;
pub use super::projection::NoList;
use crate::sync::watches::Task;

/// Number of objects in one response, which is in memory as a whole.
const PAGE_SIZE: u32 = 200;

/// The caches of all kinds.
pub struct Caches {
    client: Client,
    namespace: Option<String>,
    pods: OnceLock<SharedCache<CachedPod>>,
    services: OnceLock<SharedCache<Service>>,
    slices: OnceLock<SharedCache<EndpointSlice>>,
    namespaces: OnceLock<SharedCache<Namespace>>,
    clusters: OnceLock<SharedCache<ConsulCluster>>,
}

impl Caches {
    /// Creates inactive caches for one namespace, or for all.
    pub fn new(client: Client, namespace: Option<String>) -> Self {
        let (pods, services, slices, namespaces, clusters) = Default::default();
        Self { client, namespace, pods, services, slices, namespaces, clusters }
    }

    /// Returns the API for all watched objects.
    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        match &self.namespace {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        }
    }

    /// Returns the pods.
    pub fn pods(&self) -> &SharedCache<CachedPod> {
        self.pods.get_or_init(|| {
            SharedCache::start(self.api::<SlimPod>(), CachedPod::from, CachedPod::eq)
        })
    }

    /// Returns the Services.
    pub fn services(&self) -> &SharedCache<Service> {
        self.services.get_or_init(|| SharedCache::of_objects(self.api(), reduce))
    }

    /// Returns the EndpointSlices.
    pub fn slices(&self) -> &SharedCache<EndpointSlice> {
        self.slices.get_or_init(|| SharedCache::of_objects(self.api(), reduce))
    }

    /// Returns the namespaces; none if the operator watches only one, because it cannot list them.
    pub fn namespaces(&self) -> &SharedCache<Namespace> {
        self.namespaces.get_or_init(|| match self.namespace {
            Some(_) => SharedCache::empty(),
            None => SharedCache::of_objects(Api::all(self.client.clone()), reduce),
        })
    }

    /// Returns the clusters.
    pub fn clusters(&self) -> &SharedCache<ConsulCluster> {
        self.clusters.get_or_init(|| SharedCache::of_objects(self.api(), reduce))
    }
}

/// Removes the large metadata that no controller reads.
pub(crate) fn reduce<K: Resource>(mut object: K) -> K {
    object.meta_mut().managed_fields = None;
    if let Some(annotations) = &mut object.meta_mut().annotations {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
    object
}

/// Returns the namespace and the name of an object.
pub(crate) fn name_of(object: &impl Resource) -> ObjectName {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Change of the object with a name. The two versions can have different UIDs.
#[derive(Clone, Debug, PartialEq)]
pub struct Change<T> {
    /// Namespace and name. The namespace of a cluster-scoped object is empty.
    pub name: ObjectName,
    /// Previous version.
    pub old: Option<Arc<T>>,
    /// Current version.
    pub new: Option<Arc<T>>,
}

/// Batches of changes. The first one adds all objects, and each later list is one batch too. They
/// accumulate until they are received, so an idle controller must drop its subscription.
pub type Subscription<T> = mpsc::UnboundedReceiver<Vec<Change<T>>>;

type Objects<T> = BTreeMap<ObjectName, Arc<T>>;

struct Contents<T> {
    /// `None` until the first list is complete.
    objects: Option<Objects<T>>,
    /// Pages of a list in progress. Unchanged objects share their memory with `objects`.
    listed: Objects<T>,
    subscribers: Vec<mpsc::UnboundedSender<Vec<Change<T>>>>,
    wakers: Vec<mpsc::Sender<()>>,
    last_error: Option<String>,
}

impl<T: Clone> Contents<T> {
    fn new(objects: Option<Objects<T>>) -> Self {
        let (listed, subscribers, wakers) = Default::default();
        Self { objects, listed, subscribers, wakers, last_error: None }
    }

    fn apply<K: Resource>(
        &mut self,
        event: Event<K>,
        reduce: fn(K) -> T,
        is_same: fn(&T, &T) -> bool,
    ) {
        let entry = |object: K| {
            let name = name_of(&object);
            let new = reduce(object);
            let same =
                self.objects.as_ref().and_then(|all| all.get(&name)).filter(|it| is_same(it, &new));
            // Unlike a decoded object, its copy has no spare capacity in its lists.
            (name, same.cloned().unwrap_or_else(|| Arc::new(new.clone())))
        };
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(object) => self.listed.extend([entry(object)]),
            Event::InitDone => {
                let listed = std::mem::take(&mut self.listed);
                let known = self.objects.iter().flat_map(BTreeMap::keys);
                let gone =
                    known.filter(|it| !listed.contains_key(*it)).map(|it| (it.clone(), None));
                let gone = Vec::from_iter(gone);
                self.store(gone.into_iter().chain(listed.into_iter().map(|it| (it.0, Some(it.1)))));
            }
            Event::Apply(object) => {
                let (name, new) = entry(object);
                self.store([(name, Some(new))]);
            }
            Event::Delete(object) => {
                let (name, _) = entry(object);
                self.store([(name, None)]);
            }
        }
    }

    fn store(&mut self, versions: impl IntoIterator<Item = (ObjectName, Option<Arc<T>>)>) {
        let is_first = self.objects.is_none();
        let (objects, mut changes) = (self.objects.get_or_insert_default(), Vec::new());
        for (name, new) in versions {
            let old = match &new {
                Some(new) => objects.insert(name.clone(), Arc::clone(new)),
                None => objects.remove(&name),
            };
            if old.as_ref().map(Arc::as_ptr) != new.as_ref().map(Arc::as_ptr) {
                changes.push(Change { name, old, new });
            }
        }
        if is_first || !changes.is_empty() {
            self.subscribers.retain(|it| it.send(changes.clone()).is_ok());
            self.wakers.retain(|it| it.try_send(()).is_ok() || !it.is_closed());
        }
    }
}

/// Objects of one kind. It is empty until it is [ready](Self::ready). Errors and incomplete lists
/// leave it unchanged.
pub struct SharedCache<T> {
    plural: String,
    contents: Arc<Mutex<Contents<T>>>,
    is_ready: watch::Receiver<bool>,
    _task: Option<Task>,
}

impl<T: Clone + Send + Sync + 'static> SharedCache<T> {
    fn empty() -> Self {
        let contents = Arc::new(Mutex::new(Contents::new(Some(Objects::new()))));
        Self { plural: String::new(), contents, is_ready: watch::channel(true).1, _task: None }
    }

    /// Starts a watch, which ends when the cache is dropped.
    pub fn of_objects(api: Api<T>, reduce: fn(T) -> T) -> Self
    where
        T: Resource<DynamicType = ()> + Debug + DeserializeOwned,
    {
        Self::start(api, reduce, |old, new| old.meta() == new.meta())
    }

    /// Like [`Self::of_objects`], for a cache that stores another type than the API returns.
    pub(crate) fn start<K>(api: Api<K>, reduce: fn(K) -> T, is_same: fn(&T, &T) -> bool) -> Self
    where
        K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let plural = api.resource_url().rsplit('/').next().unwrap_or_default().to_owned();
        let watched = plural.clone();
        let contents = Arc::new(Mutex::new(Contents::new(None)));
        let ((ready, is_ready), shared) = (watch::channel(false), Arc::clone(&contents));
        let mut events =
            watcher(api, Config::default().page_size(PAGE_SIZE)).default_backoff().boxed();
        let task = Task(tokio::spawn(async move {
            while let Some(event) = events.next().await {
                let is_complete = matches!(event, Ok(Event::InitDone));
                match event {
                    Ok(event) => shared.lock().apply(event, reduce, is_same),
                    Err(error) => {
                        tracing::warn!("watching {watched}: {error}");
                        shared.lock().last_error = Some(error.to_string());
                    }
                }
                if is_complete {
                    ready.send_replace(true);
                }
            }
        }));
        Self { plural, contents, is_ready, _task: Some(task) }
    }

    /// Waits for the first complete list. Until then, a missing object means nothing.
    ///
    /// # Errors
    /// Fails after a minute without one.
    pub async fn ready(&self) -> Result<(), NoList> {
        let mut is_ready = self.is_ready.clone();
        if let Ok(Ok(_)) = tokio::time::timeout(LIST_MAX, is_ready.wait_for(|it| *it)).await {
            return Ok(());
        }
        let cause = self.contents.lock().last_error.clone();
        let cause = cause.unwrap_or_else(|| "the list is not complete yet".to_owned());
        Err(NoList { plural: self.plural.clone(), cause })
    }

    /// Returns an object. The namespace of a cluster-scoped one is empty.
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<T>> {
        let name = (namespace.to_owned(), name.to_owned());
        self.contents.lock().objects.as_ref()?.get(&name).cloned()
    }

    /// Returns the objects of a namespace.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<T>> {
        let (contents, first) = (self.contents.lock(), (namespace.to_owned(), String::new()));
        let from = contents.objects.iter().flat_map(|all| all.range(first.clone()..));
        from.take_while(|(name, _)| name.0 == namespace).map(|(_, it)| Arc::clone(it)).collect()
    }

    /// Returns all objects.
    pub fn all(&self) -> Vec<Arc<T>> {
        self.contents.lock().objects.iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// Sends a notification after each later change, unless one is pending.
    pub fn notify(&self, wake: &mpsc::Sender<()>) {
        let wakers = &mut self.contents.lock().wakers;
        if !wakers.iter().any(|known| known.same_channel(wake)) {
            wakers.push(wake.clone());
        }
    }

    /// Subscribes to the objects and their changes.
    pub fn subscribe(&self) -> Subscription<T> {
        let ((sender, receiver), mut contents) = (mpsc::unbounded_channel(), self.contents.lock());
        if let Some(objects) = contents.objects.clone() {
            let added = |(name, new)| Change { name, old: None, new: Some(new) };
            // The receiver still exists.
            let _ = sender.send(objects.into_iter().map(added).collect());
        }
        contents.subscribers.push(sender);
        receiver
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_list_reports_only_its_differences_once_it_is_complete() {
        let cache = SharedCache::<Namespace>::empty();
        let apply = |event| cache.contents.lock().apply(event, reduce::<Namespace>, Namespace::eq);
        let object = |name: &str| {
            let mut object = Namespace::default();
            object.metadata.name = Some(name.to_owned());
            object
        };
        apply(Event::Apply(object("gone")));
        apply(Event::Apply(object("kept")));
        let mut changes = cache.subscribe();
        let mut next = || {
            let batch = changes.try_recv().unwrap_or_default().into_iter();
            Vec::from_iter(batch.map(|it| format!("{} {}", it.name.1, it.new.is_some())))
        };
        assert_eq!(next(), ["gone true", "kept true"]);
        apply(Event::InitApply(object("interrupted")));
        apply(Event::Init);
        apply(Event::InitApply(object("kept")));
        apply(Event::InitApply(object("new")));
        assert!(next().is_empty() && cache.get("", "new").is_none());
        apply(Event::InitDone);
        assert_eq!(next(), ["gone false", "new true"]);
    }
}
