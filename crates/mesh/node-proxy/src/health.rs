//! Checks of the proxy itself: whether it can replace another one, and whether its data is current.

use std::collections::BTreeSet;

use client::QueryOptions;
use mesh_node::{NodeReport, ProxyStage};
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{CONTACT_INTERVAL, CONTACT_TIMEOUT, HANDOVER_INTERVAL, OUTDATED_AFTER};
use crate::shared::NodeProxy;

/// Makes the proxy ready after it has tried all pods, unless its helper can enter none. That stops
/// a rollout at its first node with pods.
pub(crate) async fn become_ready(node: &NodeProxy) {
    while let Some(cause) = obstacle(node).await {
        if node.status.report().stage != ProxyStage::Blocked {
            tracing::error!(target: "agent::proxy", cause, "no pod can join the mesh, so this proxy is not ready; check the privileges of its helper");
        }
        node.status.update(|report| report.stage = ProxyStage::Blocked);
        sleep(HANDOVER_INTERVAL).await;
    }
    node.status.update(|report| report.stage = ProxyStage::Ready);
}

async fn obstacle(node: &NodeProxy) -> Option<String> {
    let NodeReport { protected, mut missed, .. } = node.status.report();
    let (pod, cause) = missed.pop_first().filter(|_| protected.is_empty())?;
    if missed.is_empty() {
        // A single pod can be at fault itself.
        return node.sockets.check(&pod).await.err().map(|error| error.to_string());
    }
    Some(cause)
}

/// Reports whether changes reach the proxy. Never ends.
pub(crate) async fn follow_contact(node: &NodeProxy) {
    let mut last_contact = Instant::now();
    loop {
        sleep(CONTACT_INTERVAL).await;
        let cause = outdated(node).await;
        if cause.is_none() {
            last_contact = Instant::now();
        }
        let lasting = cause.filter(|_| last_contact.elapsed() > OUTDATED_AFTER);
        node.status.update(|report| report.outdated = lasting);
        let allows = node.identities.lock().values().any(|it| it.allows_by_default());
        node.status.update(|report| report.allows_by_default = allows);
        let count = count_nodes(node);
        node.status.update(|report| report.nodes_with_pods = Some(count));
    }
}

async fn outdated(node: &NodeProxy) -> Option<String> {
    // A blocking query does not show whether nothing changes or nothing arrives.
    let options = QueryOptions { consistent: true, ..QueryOptions::default() };
    let read = node.client.read_text("/v1/config/mesh", "mesh", &[], &options);
    if !matches!(timeout(CONTACT_TIMEOUT, read).await, Ok(Ok(_))) {
        let text = "new intentions do not arrive; check the servers and the node's client agent";
        return Some(text.to_owned());
    }
    if !node.interrupted.lock().is_empty() {
        let text = "changes of pods or machines do not arrive; see the log of the node proxy";
        return Some(text.to_owned());
    }
    if node.catalog.lock().is_behind {
        return Some(
            "the catalog has pods from a restored snapshot; check the operator".to_owned(),
        );
    }
    if !node.discovery.is_loaded() {
        let text = "routing entries or machines cannot be read; see the log of the node proxy";
        return Some(text.to_owned());
    }
    let identities = node.identities.lock();
    let service = identities.values().find(|it| !it.has_current_intentions())?.service();
    Some(format!("the intentions of {service} cannot be read; see the log of the node proxy"))
}

/// Counts the nodes with running pods in the catalog.
fn count_nodes(node: &NodeProxy) -> usize {
    let pods = node.pods();
    let running = pods.all.values().filter(|it| !it.addresses.is_empty());
    running.map(|pod| &pod.node).collect::<BTreeSet<_>>().len()
}
