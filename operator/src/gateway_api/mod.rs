//! Controller for the Kubernetes Gateway API, for the cluster with `spec.gatewayAPI.enabled`.
//!
//! The crate `kubernetes-gateway` computes entries and statuses, and [`crate::gateways`] runs the
//! pods. This module chooses the cluster. Continue with `reconciler`, which lists the steps.
//!
//! Each pass translates all objects, and writes the differences. It needs complete lists from
//! Kubernetes and from the servers, so that missing information deletes nothing. There are no
//! finalizers: generated entries have a mark, and Kubernetes objects have an owner.

mod batches;
mod certificates;
mod class;
mod copies;
pub(crate) mod definitions;
mod endpoints;
mod entries;
mod error;
mod observer;
mod order;
mod reconciler;
mod servers;
mod statuses;
mod watches;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use operator_api::ConsulCluster;
use operator_api::gateway_api::{GatewayApiPhase as Phase, GatewayApiStatus};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::error::GatewayError;
use self::reconciler::Reconciler;
use crate::access::mesh::holder;
use crate::cluster::status_part::{self, StatusPart};
use crate::process::shutdown;
use crate::resources::ResourceContext;
use crate::sync::watches::Task;

/// Interval for reading what no watch reports: Secrets, and the entries with their status.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum pause between two passes.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Maximum pause between two passes. Below it, a pause is as long as the pass before it.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Delay after a failed pass.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for a pass, because requests to the API server have none.
const PASS_MAX: Duration = Duration::from_secs(120);

/// Runs until the program is stopped. It starts no watch while no cluster has the setting.
pub async fn run(resources: Arc<ResourceContext>) {
    // In its own task, a large translation does not delay the renewal of the Lease.
    let mut task = Task(tokio::spawn(Box::pin(supervise(resources))));
    tokio::select! {
        Err(error) = &mut task.0 => std::panic::resume_unwind(error.into_panic()),
        () = shutdown::requested() => {}
    }
}

async fn supervise(resources: Arc<ResourceContext>) {
    let (wake, mut woken) = mpsc::channel(1);
    resources.caches.clusters().notify(&wake);
    let mut current: Option<(Option<String>, Box<Reconciler>)> = None;
    let mut next_poll = Instant::now();
    loop {
        let start = Instant::now();
        let poll = next_poll <= start;
        let clusters = resources.caches.clusters().all();
        let chosen = choose(&resources, &clusters);
        current.take_if(|(uid, _)| *uid != chosen.and_then(|it| it.uid()));
        for cluster in &clusters {
            let status = if chosen.is_none_or(|it| it.uid() != cluster.uid()) {
                cluster.spec.enabled_gateway_api().map(|_| GatewayError::NoMesh.status())
            } else if let Some(obstacle) = obstacle(&resources, cluster) {
                current = None;
                Some(obstacle.status())
            } else {
                let new = || (cluster.uid(), Box::new(Reconciler::new(&resources, &wake)));
                reconcile(&mut current.get_or_insert_with(new).1, cluster, poll, &wake).await
            };
            report(&resources, cluster, status).await;
        }
        if poll {
            next_poll = Instant::now() + POLL_INTERVAL;
        }
        sleep(start.elapsed().clamp(PAUSE_MIN, PAUSE_MAX)).await;
        timeout_at(next_poll, woken.recv()).await.ok();
    }
}

/// Returns the cluster that serves the Gateways, or else one that has not removed its gateways yet.
fn choose<'a>(
    resources: &ResourceContext,
    clusters: &'a [Arc<ConsulCluster>],
) -> Option<&'a ConsulCluster> {
    let all = || clusters.iter().map(|it| &**it);
    let is_enabled = |cluster: &&ConsulCluster| cluster.spec.enabled_gateway_api().is_some();
    let is_ending = |cluster: &&ConsulCluster| {
        !is_enabled(cluster)
            && status_of(cluster).is_some()
            && resources.namespace.is_none()
            && resources.trust.includes(&cluster.namespace().unwrap_or_default())
    };
    holder(&resources.trust, all()).filter(is_enabled).or_else(|| all().find(is_ending))
}

/// Returns the reason why the operator must not change anything for the chosen cluster.
fn obstacle(resources: &ResourceContext, cluster: &ConsulCluster) -> Option<GatewayError> {
    if resources.namespace.is_some() {
        Some(GatewayError::OneNamespace)
    } else if cluster.is_suspended() {
        Some(GatewayError::Suspended)
    } else {
        // The status is the record from which a restarted operator knows that it must clean up.
        status_of(cluster).is_none().then_some(GatewayError::Starting)
    }
}

/// Runs a pass, and returns the status; `None` once all gateways of a cluster are removed.
async fn reconcile(
    reconciler: &mut Reconciler,
    cluster: &ConsulCluster,
    poll: bool,
    wake: &mpsc::Sender<()>,
) -> Option<GatewayApiStatus> {
    let result = timeout(PASS_MAX, Box::pin(reconciler.reconcile(cluster, poll))).await;
    let kinds = reconciler.kinds();
    match result.unwrap_or(Err(GatewayError::Timeout)) {
        Ok(()) => {
            let active = GatewayApiStatus { phase: Phase::Active, message: String::new(), kinds };
            cluster.spec.enabled_gateway_api().map(|_| active)
        }
        Err(error) => {
            if error.is_temporary() {
                sleep(RETRY_DELAY).await;
                wake.try_send(()).ok();
            }
            Some(GatewayApiStatus { kinds, ..error.status() })
        }
    }
}

fn status_of(cluster: &ConsulCluster) -> Option<&GatewayApiStatus> {
    cluster.status.as_ref()?.gateway_api.as_ref()
}

async fn report(
    resources: &ResourceContext,
    cluster: &ConsulCluster,
    status: Option<GatewayApiStatus>,
) {
    if status_of(cluster) == status.as_ref() {
        return;
    }
    if let Some(status) = status.as_ref().filter(|it| it.phase == Phase::Failed) {
        tracing::warn!("cannot apply the Gateways: {}", status.message);
    }
    let part = StatusPart::GatewayApi;
    if let Err(error) = status_part::write(&resources.client, cluster, part, status).await {
        tracing::warn!("cannot write status.gatewayAPI of {}: {error}", cluster.name_any());
    }
}
