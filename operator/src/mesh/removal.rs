//! Frees the pods of the mesh when the namespace of its cluster is deleted.
//!
//! A node proxy that stops only frees its pods if its Service and ServiceAccount are gone.
//! Kubernetes can delete the pods of a namespace before these objects, but it waits five seconds
//! before it deletes anything. The operator uses that time, also if it runs in the same namespace.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::{Client, Resource as _, ResourceExt as _};
use operator_api::ConsulCluster;
use operator_api::names::Names;

use crate::cluster::apply::apply;
use crate::cluster::build::Objects;
use crate::kubernetes::applied::Applied;
use crate::resources::ResourceContext;

/// Interval for reading the caches.
const INTERVAL: Duration = Duration::from_millis(500);

/// Announces the end of each mesh whose namespace is being deleted. Never ends.
pub(super) async fn follow_namespaces(resources: &ResourceContext) {
    let mut announced = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let mut ending = resources.caches.clusters().all();
        ending.retain(|cluster| {
            let name = cluster.namespace().unwrap_or_default();
            let namespace = || resources.caches.namespaces().get("", &name);
            cluster.spec.mesh.enabled
                && namespace().is_some_and(|it| it.metadata.deletion_timestamp.is_some())
        });
        let earlier = std::mem::take(&mut announced);
        for cluster in ending {
            if earlier.contains(&cluster.uid()) || announce(&resources.client, &cluster).await {
                announced.insert(cluster.uid());
            }
        }
    }
}

/// Deletes the Service and the ServiceAccount of the node proxies. Returns false to be retried.
async fn announce(client: &Client, cluster: &ConsulCluster) -> bool {
    let Some(owner) = cluster.controller_owner_ref(&()) else { return true };
    let names = Names::of(cluster);
    let unwanted = ["ServiceAccount", "Service"].map(|it| ("v1".into(), it.into(), names.mesh()));
    let objects = Objects { unwanted: unwanted.into(), ..Objects::default() };
    apply(client, &Applied::default(), &names.namespace, &owner, &objects, &[])
        .await
        .inspect_err(|error| tracing::warn!("cannot end the mesh, will retry: {error}"))
        .is_ok_and(|report| report.failed.is_empty())
}
