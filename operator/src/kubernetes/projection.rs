//! Cache that keeps one small value for each object of a kind.
//!
//! Unlike a reflector, it does not store whole objects, and it ignores changes that do not affect
//! the value. Nodes, for example, are large and update their status regularly.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kube::runtime::watcher::{Config, Event};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Timeout for the initial list.
pub(super) const LIST_MAX: Duration = Duration::from_secs(60);
/// Number of objects in each page of a list.
const PAGE_SIZE: u32 = 100;

/// Values by the namespace and the name of their object. Cluster-scoped objects have an empty
/// namespace.
pub(crate) type Values<T> = BTreeMap<(String, String), T>;

/// Error for a cache that has never had a complete list.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot list {plural}: {cause}")]
pub struct NoList {
    pub(super) plural: String,
    pub(super) cause: String,
}

/// Values or the error of the initial list; `None` while the first request is pending.
type State<T> = Option<Result<Arc<Values<T>>, String>>;

/// Cache of values. Its watch ends when it is dropped.
pub(crate) struct Projection<T> {
    plural: String,
    state: watch::Receiver<State<T>>,
    task: JoinHandle<()>,
}

impl<T: Clone + PartialEq + Send + Sync + 'static> Projection<T> {
    /// Starts the watch. It calls `notify` after each change of the values.
    pub(crate) fn start<K>(
        api: Api<K>,
        config: Config,
        project: fn(&K) -> T,
        notify: impl Fn() + Send + 'static,
    ) -> Self
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let (sender, state) = watch::channel(None);
        let mut events = watcher(api, config.page_size(PAGE_SIZE)).default_backoff().boxed();
        let task = tokio::spawn(async move {
            let mut listed = Values::new();
            while let Some(event) = events.next().await {
                if sender.send_if_modified(|state| update(state, &mut listed, event, project)) {
                    notify();
                }
            }
        });
        Self { plural: K::plural(&()).into_owned(), state, task }
    }

    /// Returns the values of all objects. During an outage, these are the last known values.
    pub(crate) async fn values(&self) -> Result<Arc<Values<T>>, NoList> {
        let mut state = self.state.clone();
        let waited = tokio::time::timeout(LIST_MAX, state.wait_for(Option::is_some)).await;
        let known = waited.ok().and_then(|state| state.ok()?.clone());
        known
            .unwrap_or_else(|| Err("the API server does not respond".to_owned()))
            .map_err(|cause| NoList { plural: self.plural.clone(), cause })
    }
}

impl<T> Drop for Projection<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Applies an event, and returns whether the state has changed. `listed` collects the pages of a
/// list until it is complete.
fn update<K: Resource<DynamicType = ()>, T: Clone + PartialEq>(
    state: &mut State<T>,
    listed: &mut Values<T>,
    event: watcher::Result<Event<K>>,
    project: fn(&K) -> T,
) -> bool {
    let key = |object: &K| (object.namespace().unwrap_or_default(), object.name_any());
    match (event, state) {
        (Ok(Event::Init), _) => listed.clear(),
        (Ok(Event::InitApply(object)), _) => drop(listed.insert(key(&object), project(&object))),
        (Ok(Event::InitDone), state) => {
            *state = Some(Ok(Arc::new(std::mem::take(listed))));
            return true;
        }
        (Ok(Event::Apply(object)), Some(Ok(values))) => {
            let value = project(&object);
            return Arc::make_mut(values).insert(key(&object), value.clone()) != Some(value);
        }
        (Ok(Event::Delete(object)), Some(Ok(values))) => {
            return Arc::make_mut(values).remove(&key(&object)).is_some();
        }
        (Ok(_), _) => {}
        (Err(error), Some(Ok(_))) => tracing::warn!("watching {}: {error}", K::plural(&())),
        (Err(error), state) => return state.replace(Err(error.to_string())).is_none(),
    }
    false
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Node;

    use super::*;

    #[test]
    fn only_complete_lists_and_changed_values_are_visible() {
        let failure = || Err(watcher::Error::NoResourceVersion);
        let mut state = None;
        let mut listed = Values::new();
        for (event, is_changed, count) in [
            (failure(), true, None),
            (Ok(Event::InitApply(Node::default())), false, None),
            (Ok(Event::InitDone), true, Some(1)),
            (Ok(Event::Apply(Node::default())), false, Some(1)),
            (failure(), false, Some(1)),
            (Ok(Event::Init), false, Some(1)),
            (Ok(Event::InitDone), true, Some(0)),
        ] {
            assert_eq!(update(&mut state, &mut listed, event, |_| 0), is_changed);
            assert_eq!(state.clone().and_then(Result::ok).map(|values| values.len()), count);
        }
    }
}
