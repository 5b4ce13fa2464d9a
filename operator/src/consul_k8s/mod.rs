//! The resources of consul-k8s, for the cluster with `spec.consulK8s.enabled`.
//!
//! The crate `consul-k8s` translates them. This module chooses the cluster, `worker` watches one
//! kind, and `reconcile` maintains the `ConsulConfigEntry` of one resource.

mod reconcile;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use consul_k8s::generated::{ObjectKey, Target};
use consul_k8s::{APPLIED, is_controller_webhook};
use futures::future::join_all;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use operator_api::ConsulCluster;
use operator_api::consul_k8s::{ConsulK8sPhase as Phase, ConsulK8sStatus};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use self::worker::KindWorker;
use crate::cluster::status_part::{self, StatusPart};
use crate::kubernetes::api_error::error_message;
use crate::process::shutdown;
use crate::resources::ResourceContext;
use crate::resources::context::REQUEUE_FAILED;

/// Maximum interval between two checks for the controller of consul-k8s.
const CHECK_MAX: Duration = Duration::from_secs(10);
/// Minimum interval between these checks, which also follow each change of a cluster.
const CHECK_MIN: Duration = Duration::from_secs(1);

/// Task of the workers.
#[derive(Clone, PartialEq)]
enum Mode {
    /// Change nothing, because it is unknown which controller is responsible.
    Wait,
    /// Stop managing the resources, and keep their entries.
    Release,
    /// Apply the resources to a cluster.
    Apply(Target),
}

/// Runs until the program is stopped. It starts no watch while no cluster has the setting.
pub async fn run(resources: Arc<ResourceContext>) {
    let workers = Vec::from(APPLIED.map(|kind| KindWorker::new(Arc::clone(&resources), kind)));
    let mode = watch::Sender::new(Mode::Wait);
    tokio::select! {
        _ = join_all(workers.iter().map(|worker| worker.run(mode.subscribe()))) => {}
        () = Box::pin(supervise(&resources, &workers, &mode)) => {}
        () = shutdown::requested() => {}
    }
}

/// Sets the mode of the workers, and reports it in the status of the clusters.
async fn supervise(
    resources: &ResourceContext,
    workers: &[KindWorker],
    mode: &watch::Sender<Mode>,
) {
    let cache = resources.caches.clusters();
    let (sender, mut changes) = mpsc::channel(1);
    cache.notify(&sender);
    loop {
        if cache.ready().await.is_err() {
            sleep(REQUEUE_FAILED).await;
            continue;
        }
        let mut clusters = cache.all();
        // A cluster keeps the resources until it turns the setting off, whatever others request.
        clusters.sort_by_cached_key(|it| {
            let is_new = status_of(it).is_none_or(|status| status.phase == Phase::Conflict);
            (is_new, it.creation_timestamp(), it.uid())
        });
        let mut chosen: Option<(ObjectKey, Mode)> = None;
        for cluster in &clusters {
            let target =
                Target::of(cluster).filter(|it| resources.trust.includes(&it.cluster.namespace));
            let status = match (target, &chosen) {
                (None, _) => None,
                (Some(_), Some((other, _))) => Some(ConsulK8sStatus {
                    phase: Phase::Conflict,
                    message: format!(
                        "the ConsulCluster {other} gets the resources; turn off spec.consulK8s in one of the two"
                    ),
                }),
                (Some(target), None) => {
                    let (mode, status) = assess(resources, workers, target).await;
                    chosen = Some((ObjectKey::of(&**cluster), mode));
                    Some(status)
                }
            };
            if let Err(error) = report(resources, cluster, status).await {
                tracing::warn!("cannot write status.consulK8s of {}: {error}", cluster.name_any());
            }
        }
        let next = chosen.map_or(Mode::Release, |(_, mode)| mode);
        if *mode.borrow() != next {
            mode.send_replace(next);
        }
        sleep(CHECK_MIN).await;
        timeout(CHECK_MAX - CHECK_MIN, changes.recv()).await.ok();
    }
}

/// Returns the mode and the status for the cluster that gets the resources.
async fn assess(
    resources: &ResourceContext,
    workers: &[KindWorker],
    target: Target,
) -> (Mode, ConsulK8sStatus) {
    let (mode, phase, message) = match old_controller(resources).await {
        Err(error) => {
            let cause = error_message(&error);
            (Mode::Wait, Phase::Failed, format!("cannot check for consul-k8s: {cause}"))
        }
        Ok(Some(name)) => {
            let message = format!(
                "consul-k8s manages the resources; the operator takes them over when you have \
                 removed that controller and its MutatingWebhookConfiguration {name}"
            );
            (Mode::Release, Phase::Standby, message)
        }
        Ok(None) => match workers.iter().find_map(KindWorker::problem) {
            Some(problem) => (Mode::Apply(target), Phase::Failed, problem),
            None => (Mode::Apply(target), Phase::Active, String::new()),
        },
    };
    (mode, ConsulK8sStatus { phase, message })
}

/// Returns the name of the webhook configuration of consul-k8s, if its controller is installed.
async fn old_controller(resources: &ResourceContext) -> kube::Result<Option<String>> {
    let api: Api<MutatingWebhookConfiguration> = Api::all(resources.client.clone());
    let mut all = api.list(&ListParams::default()).await?.into_iter();
    let found = all.find(|it| it.webhooks.iter().flatten().any(is_controller_webhook));
    Ok(found.map(|it| it.name_any()))
}

fn status_of(cluster: &ConsulCluster) -> Option<&ConsulK8sStatus> {
    cluster.status.as_ref()?.consul_k8s.as_ref()
}

async fn report(
    resources: &ResourceContext,
    cluster: &ConsulCluster,
    status: Option<ConsulK8sStatus>,
) -> kube::Result<()> {
    if status_of(cluster) == status.as_ref() {
        return Ok(());
    }
    status_part::write(&resources.client, cluster, StatusPart::ConsulK8s, status).await
}
