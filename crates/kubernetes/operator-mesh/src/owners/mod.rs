//! Ends the instances that applications have registered when their pods end.
//!
//! `kubernetes_catalog::owners` has the design and the decisions. Here, `pods` indexes the pods for
//! all clusters, `queue` compares the catalog of one cluster with them, and `agents` sends the
//! changes.

mod agents;
mod pods;
mod queue;

use std::sync::Arc;
use std::time::Duration;

use operator_api::ConsulCluster;
use operator_runtime::{Feature, Next, Outcome, ResourceContext};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use self::agents::Agents;
use self::pods::IndexedPods;

/// Interval for starting a queue again that has panicked.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The queue of one cluster, with the generation of the spec that it uses.
pub struct InstanceOwners(Option<(Option<i64>, AbortOnDropHandle<()>)>);

impl Feature for InstanceOwners {
    const NAME: &'static str = "owners";

    fn is_wanted(resources: &ResourceContext, cluster: &ConsulCluster) -> bool {
        cluster.status.as_ref().is_some_and(|status| status.bootstrapped)
            && !cluster.is_suspended()
            && resources.trust.check_cluster(cluster).is_ok()
    }

    fn start(_: &Arc<ResourceContext>, _: &mpsc::Sender<()>) -> Self {
        Self(None)
    }

    async fn reconcile(
        &mut self,
        resources: &Arc<ResourceContext>,
        cluster: &ConsulCluster,
    ) -> Outcome {
        let generation = cluster.metadata.generation;
        self.0.take_if(|(known, task)| *known != generation || task.is_finished());
        if self.0.is_none() {
            let agents = Agents::new(Arc::clone(resources), Arc::new(cluster.clone()));
            let kubernetes = agents.kubernetes_id().await?;
            let pods = resources.shared::<IndexedPods>().get(resources);
            let task = tokio::spawn(queue::run(agents, kubernetes, pods));
            self.0 = Some((generation, AbortOnDropHandle::new(task)));
        }
        Ok(Next::After(CHECK_INTERVAL))
    }
}
