//! Watched objects, indexed by the service that they concern.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use cluster_set::Key;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Resource};
use operator_api::MANAGER;
use serde::de::DeserializeOwned;

/// Objects of one kind. Unlike a reflector, it has an index, and reports the deletions that only a
/// new list reveals.
pub(super) struct Cache<K> {
    events: BoxStream<'static, watcher::Result<Event<K>>>,
    concerns: fn(&K) -> Option<Key>,
    objects: BTreeMap<Key, Arc<K>>,
    /// Pairs of a service and an object.
    index: BTreeSet<(Key, Key)>,
    /// Objects that the list in progress has not named yet.
    unlisted: BTreeSet<Key>,
    /// The first list is complete.
    pub is_ready: bool,
}

impl<K> Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    /// Creates a cache of the objects that concern a service. It stays empty without an API.
    pub fn new(api: Option<Api<K>>, concerns: fn(&K) -> Option<Key>) -> Self {
        let events =
            api.map(|api| watcher(api, watcher::Config::default()).default_backoff().boxed());
        Self {
            is_ready: events.is_none(),
            events: events.unwrap_or_else(|| futures::stream::pending().boxed()),
            concerns,
            objects: BTreeMap::new(),
            index: BTreeSet::new(),
            unlisted: BTreeSet::new(),
        }
    }

    /// Applies the next event, and returns the services that it concerns. It can be canceled.
    pub async fn changes(&mut self) -> Vec<Key> {
        let Some(event) = self.events.next().await else { return std::future::pending().await };
        let mut changed = Vec::new();
        match event {
            Ok(Event::Init) => self.unlisted = self.objects.keys().cloned().collect(),
            Ok(Event::InitApply(mut object) | Event::Apply(mut object)) => {
                let name = Key::of(&object);
                changed.extend(self.remove(&name));
                if let Some(service) = (self.concerns)(&object) {
                    keep_other_status_managers(object.meta_mut());
                    self.index.insert((service.clone(), name.clone()));
                    self.objects.insert(name, Arc::new(object));
                    changed.push(service);
                }
            }
            Ok(Event::Delete(object)) => changed.extend(self.remove(&Key::of(&object))),
            Ok(Event::InitDone) => {
                let gone = std::mem::take(&mut self.unlisted);
                changed.extend(gone.iter().filter_map(|name| self.remove(name)));
                self.is_ready = true;
            }
            Err(error) => tracing::warn!("watching {}: {error}", K::plural(&())),
        }
        changed
    }

    fn remove(&mut self, name: &Key) -> Option<Key> {
        self.unlisted.remove(name);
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
