//! Watched objects, indexed by the service that they concern.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use cluster_set::Key;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Resource};
use operator_api::MANAGER;
use operator_runtime::caches::{Change, SharedCache, Subscription};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

/// Objects of one kind, with an index.
pub(super) struct Cache<K> {
    changes: Subscription<K>,
    /// Watch of a kind that no other controller needs.
    _own: Option<SharedCache<K>>,
    concerns: fn(&K) -> Option<Key>,
    objects: BTreeMap<Key, Arc<K>>,
    /// Pairs of a service and an object.
    index: BTreeSet<(Key, Key)>,
    /// The first list is complete.
    pub is_ready: bool,
}

impl<K> Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    /// Creates an index of the objects in a shared cache that concern a service.
    pub fn shared(
        cache: &SharedCache<K>,
        wake: &mpsc::Sender<()>,
        concerns: fn(&K) -> Option<Key>,
    ) -> Self {
        cache.notify(wake);
        let (objects, index) = Default::default();
        Self { changes: cache.subscribe(), _own: None, concerns, objects, index, is_ready: false }
    }

    /// Like [`Self::shared`], with its own watch.
    pub fn new(api: Api<K>, wake: &mpsc::Sender<()>, concerns: fn(&K) -> Option<Key>) -> Self {
        let reduce = |mut object: K| {
            keep_other_status_managers(object.meta_mut());
            object
        };
        let cache = SharedCache::of_objects(api, reduce);
        let index = Self::shared(&cache, wake, concerns);
        Self { _own: Some(cache), ..index }
    }

    /// Applies the changes that have arrived, and returns the services that they concern.
    pub fn changes(&mut self) -> Vec<Key> {
        let batches = Vec::from_iter(std::iter::from_fn(|| self.changes.try_recv().ok()));
        self.is_ready |= !batches.is_empty();
        let mut changed = Vec::new();
        for Change { name: (namespace, name), new, .. } in batches.into_iter().flatten() {
            let name = Key { namespace, name };
            changed.extend(self.remove(&name));
            if let Some((service, object)) = new.as_deref().and_then(self.concerns).zip(new) {
                self.index.insert((service.clone(), name.clone()));
                self.objects.insert(name, object);
                changed.push(service);
            }
        }
        changed
    }

    fn remove(&mut self, name: &Key) -> Option<Key> {
        let object = self.objects.remove(name)?;
        let service = (self.concerns)(&object)?;
        self.index.remove(&(service.clone(), name.clone()));
        Some(service)
    }

    /// Returns the object with a name.
    pub fn get(&self, name: &Key) -> Option<Arc<K>> {
        self.objects.get(name).cloned()
    }

    /// Returns the objects that concern a service.
    pub fn of(&self, service: &Key) -> Vec<Arc<K>> {
        let pairs = self.index.range((service.clone(), Key::new("", ""))..);
        pairs.take_while(|(it, _)| it == service).filter_map(|(_, name)| self.get(name)).collect()
    }

    /// Returns all objects.
    pub fn all(&self) -> impl Iterator<Item = &Arc<K>> {
        self.objects.values()
    }

    /// Returns the service of each object.
    pub fn services(&self) -> impl Iterator<Item = &Key> {
        self.index.iter().map(|(service, _)| service)
    }
}

/// Reduces the managed fields, which are large, to the other programs that have written the status.
fn keep_other_status_managers(metadata: &mut ObjectMeta) {
    let Some(entries) = &mut metadata.managed_fields else { return };
    entries.retain_mut(|it| {
        it.fields_v1 = None;
        it.subresource.as_deref() == Some("status") && it.manager.as_deref() != Some(MANAGER)
    });
    entries.shrink_to_fit();
}

/// Returns whether another program has written the status of a cached object.
pub(super) fn has_foreign_status(metadata: &ObjectMeta) -> bool {
    metadata.managed_fields.as_ref().is_some_and(|entries| !entries.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_status_from_another_program_is_foreign() {
        for (manager, subresource, expected) in
            [("other", "status", true), ("other", "", false), (MANAGER, "status", false)]
        {
            let entry = json!({"manager": manager, "subresource": subresource});
            let mut metadata: ObjectMeta =
                serde_json::from_value(json!({"managedFields": [entry]})).unwrap();
            keep_other_status_managers(&mut metadata);
            assert_eq!(has_foreign_status(&metadata), expected, "{entry}");
        }
    }
}
