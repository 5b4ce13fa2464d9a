//! Watch of all pods. It decodes and keeps only a few fields, because complete pods would exceed the
//! memory of the operator in a large cluster.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::{ContainerState, Pod, PodIP};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event};
use kubernetes_catalog::owners::{PodFacts, PodIndex, PodOwner};
use serde::{Deserialize, Deserializer};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::kubernetes::lookup::Lookup as _;
use crate::resources::ResourceContext;

/// Number of pods in one response, which is in memory as a whole.
const PAGE_SIZE: u32 = 200;
/// Time without an event after which the watch counts as current.
const BURST_PAUSE: Duration = Duration::from_millis(100);
/// Maximum time for which events are collected before they take effect together.
const BURST_MAX: Duration = Duration::from_secs(1);

/// Current pods; `None` until the first list is complete.
pub(super) type Pods = watch::Receiver<Option<PodIndex>>;

/// Needed fields of a pod.
#[derive(Clone, Debug, Default, Deserialize, kube::Resource)]
#[resource(inherit = "Pod")]
#[serde(default)]
struct SlimPod {
    #[serde(deserialize_with = "identity")]
    metadata: ObjectMeta,
    spec: Spec,
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    host_network: bool,
    node_name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    phase: String,
    #[serde(rename = "podIPs")]
    addresses: Vec<PodIP>,
    container_statuses: Vec<Container>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Container {
    state: ContainerState,
}

/// Decodes metadata without its labels, annotations and managed fields.
fn identity<'de, D: Deserializer<'de>>(input: D) -> Result<ObjectMeta, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Identity {
        name: Option<String>,
        namespace: Option<String>,
        uid: Option<String>,
        resource_version: Option<String>,
        creation_timestamp: Option<Time>,
    }
    let Identity { name, namespace, uid, resource_version, creation_timestamp } =
        Identity::deserialize(input)?;
    Ok(ObjectMeta {
        name,
        namespace,
        uid,
        resource_version,
        creation_timestamp,
        ..ObjectMeta::default()
    })
}

impl SlimPod {
    /// Returns the facts; `None` if the pod uses the address of its node, or waits for a node.
    fn facts(self) -> Option<PodFacts> {
        let Self { metadata, spec, status } = self;
        if spec.host_network || spec.node_name.is_empty() && status.addresses.is_empty() {
            return None;
        }
        let created = metadata.creation_timestamp?.0.as_second();
        let states = || status.container_statuses.iter().map(|container| &container.state);
        let started = states().filter_map(|it| it.running.as_ref()?.started_at.as_ref());
        let finished = states().filter_map(|it| it.terminated.as_ref()?.finished_at.as_ref());
        let finished = finished.map(|time| time.0.as_second()).max().unwrap_or(created);
        Some(PodFacts {
            uid: metadata.uid?.into(),
            namespace: metadata.namespace?,
            name: metadata.name?,
            addresses: status.addresses.iter().filter_map(|it| it.ip.parse().ok()).collect(),
            created,
            running_since: started.map(|time| time.0.as_second()).min(),
            ended: matches!(status.phase.as_str(), "Succeeded" | "Failed").then_some(finished),
        })
    }
}

/// Keeps the index current until dropped. Errors and incomplete lists leave it unchanged.
pub(super) async fn follow(
    resources: Arc<ResourceContext>,
    index: watch::Sender<Option<PodIndex>>,
) {
    let config = watcher::Config::default().page_size(PAGE_SIZE);
    let mut events =
        watcher::watcher(resources.watched::<SlimPod>(), config).default_backoff().boxed();
    let mut listed = Vec::new();
    while let Some(burst) = next_burst(&mut events).await {
        index.send_if_modified(|index| {
            let mut is_changed = false;
            for event in burst {
                is_changed |= apply(index, &mut listed, event);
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

/// Applies an event, and returns whether the index has changed. `listed` collects the pages of a
/// list until it is complete.
fn apply(
    index: &mut Option<PodIndex>,
    listed: &mut Vec<PodFacts>,
    event: watcher::Result<Event<SlimPod>>,
) -> bool {
    let now = Timestamp::now().as_second();
    match event {
        Ok(Event::Init) => listed.clear(),
        Ok(Event::InitApply(pod)) => listed.extend(pod.facts()),
        Ok(Event::InitDone) => {
            index.get_or_insert_default().replace(std::mem::take(listed), now);
            return true;
        }
        Ok(Event::Apply(pod)) => {
            return index.as_mut().zip(pod.facts()).is_some_and(|(index, pod)| index.put(pod));
        }
        Ok(Event::Delete(pod)) => {
            if let Some((index, uid)) = index.as_mut().zip(pod.metadata.uid) {
                index.delete(&uid, now);
                return true;
            }
        }
        Err(error) => tracing::warn!("watching the pods that own instances: {error}"),
    }
    false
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
        .and_then(SlimPod::facts)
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
