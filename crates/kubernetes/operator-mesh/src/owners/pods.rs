//! Index of all pods by their addresses.

use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube_support::lookup::Lookup as _;
use kubernetes_catalog::cached_pod::{CachedPod, SlimPod};
use kubernetes_catalog::owners::{PodIndex, PodOwner};
use operator_runtime::ResourceContext;
use operator_runtime::caches::Change;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Time without an event after which the watch counts as current.
const BURST_PAUSE: Duration = Duration::from_millis(100);
/// Maximum time for which events are collected before they take effect together.
const BURST_MAX: Duration = Duration::from_secs(1);

/// Current pods; `None` until the first list is complete.
pub(super) type Pods = watch::Receiver<Option<PodIndex>>;

/// The index that all clusters share.
#[derive(Default)]
pub(super) struct IndexedPods(OnceLock<Pods>);

impl IndexedPods {
    pub(super) fn get(&self, resources: &ResourceContext) -> Pods {
        let start = || {
            let (index, pods) = watch::channel(None);
            tokio::spawn(follow(resources.caches.pods().changes(), index));
            pods
        };
        self.0.get_or_init(start).clone()
    }
}

/// Keeps the index current. Errors and incomplete lists leave it unchanged.
async fn follow(
    mut batches: BoxStream<'static, Vec<Change<CachedPod>>>,
    index: watch::Sender<Option<PodIndex>>,
) {
    while let Some(burst) = next_burst(&mut batches).await {
        let now = Timestamp::now().as_second();
        index.send_if_modified(|index| {
            let mut is_changed = index.is_none();
            let index = index.get_or_insert_default();
            for Change { old, new, .. } in burst.into_iter().flatten() {
                if let Some(old) = old.filter(|old| new.as_ref().is_none_or(|it| it.uid != old.uid))
                {
                    index.delete(&old.uid, now);
                    is_changed = true;
                }
                is_changed |= new.and_then(|pod| pod.facts()).is_some_and(|pod| index.put(pod));
            }
            is_changed
        });
    }
}

/// Returns the next events up to a pause. After an interruption, a watch replays the past: between
/// the end of a pod and the start of the next one at its address, a live instance would look dead.
async fn next_burst<T>(events: &mut BoxStream<'static, T>) -> Option<Vec<T>> {
    let mut burst = vec![events.next().await?];
    let start = Instant::now();
    while start.elapsed() < BURST_MAX {
        let Ok(Some(event)) = timeout(BURST_PAUSE, events.next()).await else { break };
        burst.push(event);
    }
    Some(burst)
}

/// Asks the API server whether a pod has ended or lost an address. The watch can be behind the
/// operator that has bound the instance.
pub(super) async fn has_ended(
    kube: &kube::Client,
    owner: &PodOwner,
    address: IpAddr,
) -> kube::Result<bool> {
    let found =
        Api::<SlimPod>::namespaced(kube.clone(), &owner.namespace).find(&owner.name).await?;
    Ok(found
        .and_then(|pod| CachedPod::from(pod).facts())
        .is_none_or(|it| *it.uid != owner.uid || !it.may_have(address)))
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn replayed_events_take_effect_together() {
        let mut events = stream::iter(["ended", "started"]).chain(stream::pending()).boxed();
        assert_eq!(next_burst(&mut events).await, Some(vec!["ended", "started"]));
    }
}
