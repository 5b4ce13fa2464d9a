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
use kube_support::api_error::error_message;
use operator_api::ConsulCluster;
use operator_api::consul_k8s::{ConsulK8sPhase as Phase, ConsulK8sStatus};
use operator_runtime::{Clusters, Feature, Next, Outcome, ResourceContext, StatusPart as _};
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::worker::KindWorker;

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

/// The resources of all kinds. No watch starts while no cluster has the setting.
pub struct ConsulK8s {
    workers: Vec<KindWorker>,
    mode: Mode,
    /// Time of the last choice, with the versions of the clusters and the problems of the workers.
    chosen: Option<(Instant, Vec<Option<String>>)>,
}

impl Feature<Clusters> for ConsulK8s {
    const NAME: &'static str = "consul-k8s";

    fn start(resources: &Arc<ResourceContext>, wake: &mpsc::Sender<()>) -> Self {
        let workers =
            APPLIED.map(|kind| KindWorker::new(Arc::clone(resources), kind, wake.clone()));
        Self { workers: workers.into(), mode: Mode::Wait, chosen: None }
    }

    async fn reconcile(
        &mut self,
        resources: &Arc<ResourceContext>,
        clusters: &Clusters,
    ) -> Outcome {
        let versions = clusters.iter().map(|it| it.resource_version());
        let inputs = Vec::from_iter(versions.chain(self.workers.iter().map(KindWorker::problem)));
        let due = |(time, known): &(Instant, _)| {
            *time + if *known == inputs { CHECK_MAX } else { CHECK_MIN }
        };
        let mut next = self.chosen.as_ref().map_or_else(Instant::now, due);
        if next <= Instant::now() {
            self.mode = Box::pin(choose(resources, &self.workers, clusters.to_vec())).await;
            self.chosen = Some((Instant::now(), inputs));
            next = Instant::now() + CHECK_MIN;
        }
        let steps = Vec::from_iter(self.workers.iter_mut().map(|it| Box::pin(it.step(&self.mode))));
        let next = join_all(steps).await.into_iter().flatten().fold(next, Instant::min);
        Ok(match self.workers.iter().find_map(KindWorker::problem) {
            Some(_) => Next::Retry,
            None => Next::After(next.saturating_duration_since(Instant::now())),
        })
    }
}

/// Returns the mode of the workers, and reports it in the status of the clusters.
async fn choose(
    resources: &ResourceContext,
    workers: &[KindWorker],
    mut clusters: Vec<Arc<ConsulCluster>>,
) -> Mode {
    // A cluster keeps the resources until it turns the setting off, whatever others request.
    clusters.sort_by_cached_key(|it| {
        let is_new = ConsulK8sStatus::of(it).is_none_or(|status| status.phase == Phase::Conflict);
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
        if let Err(error) = resources.report(cluster, status).await {
            tracing::warn!("cannot write status.consulK8s of {}: {error}", cluster.name_any());
        }
    }
    chosen.map_or(Mode::Release, |(_, mode)| mode)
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
