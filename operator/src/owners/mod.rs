//! Ends the instances that applications have registered when their pods end.
//!
//! `kubernetes_catalog::owners` has the design and the decisions. Here, `pods` indexes the pods for
//! all clusters, `supervisor` compares the catalog of one cluster with them, and `agents` sends the
//! changes.

mod agents;
mod pods;
mod supervisor;

use std::collections::HashMap;
use std::sync::Arc;

use kube::ResourceExt as _;
use operator_api::ConsulCluster;
use tokio::sync::watch;

use self::agents::Agents;
use self::pods::Pods;
use crate::process::shutdown;
use crate::resources::ResourceContext;
use crate::sync::watches::Task;

/// Runs until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    let (sender, receiver) = watch::channel(None);
    let _pods = Task(tokio::spawn(pods::follow(Arc::clone(&resources), sender)));
    tokio::select! {
        () = Box::pin(supervise_all(&resources, &receiver)) => {}
        () = shutdown::requested() => {}
    }
}

/// Keeps a supervisor running for each cluster, with its current spec.
async fn supervise_all(resources: &Arc<ResourceContext>, pods: &Pods) {
    let clusters = resources.caches.clusters();
    let mut changes = clusters.subscribe();
    let mut tasks = HashMap::new();
    while changes.recv().await.is_some() {
        let mut earlier = std::mem::take(&mut tasks);
        for cluster in clusters.all().into_iter().filter(|it| is_active(resources, it)) {
            let key = (cluster.uid(), cluster.metadata.generation);
            let task = earlier.remove(&key).unwrap_or_else(|| {
                let agents = Agents::new(Arc::clone(resources), cluster);
                Task(tokio::spawn(supervisor::run(agents, pods.clone())))
            });
            tasks.insert(key, task);
        }
    }
}

fn is_active(resources: &ResourceContext, cluster: &ConsulCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.bootstrapped)
        && !cluster.is_suspended()
        && resources.trust.check_cluster(cluster).is_ok()
}
