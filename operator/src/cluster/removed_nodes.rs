//! Removal of client agents whose Kubernetes node no longer exists. An agent stays in the catalog
//! while its pod is replaced, so only the operator knows which failed agents will not come back.

use std::collections::BTreeSet;

use client::{Client, QueryOptions};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use model::MemberStatus;
use operator_api::names::{CLUSTER_META, Names};

/// Returns the failed client agents that have no pod.
///
/// # Errors
/// Fails when the servers or the API server refuse the request.
pub async fn find_departed(
    kube: &kube::Client,
    names: &Names,
    consul: &Client,
) -> anyhow::Result<Vec<String>> {
    let members = consul.members(false).await?;
    let has_failed = |status: i32| status == MemberStatus::Failed.number();
    let failed: Vec<&str> =
        members.iter().filter(|it| has_failed(it.status)).map(|it| &*it.name).collect();
    if failed.is_empty() {
        return Ok(Vec::new());
    }
    let nodes = consul.nodes(&QueryOptions::default()).await?.rows;
    let mark = names.mark();
    let is_ours = |node: &&model::Node| {
        node.meta.as_ref().is_some_and(|it| it.get(CLUSTER_META) == Some(&mark))
    };
    let ours: BTreeSet<&str> = nodes.iter().filter(is_ours).map(|node| &*node.node).collect();
    // Pods are listed after the members, so that an agent that has just started already has a pod.
    let pods: Api<Pod> = Api::namespaced(kube.clone(), &names.namespace);
    let query = ListParams::default().labels(&names.client_query());
    let pods = pods.list(&query).await?.items;
    let with_pod: BTreeSet<&str> =
        pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref()).collect();
    Ok(departed(&failed, &ours, &with_pod))
}

/// Returns the failed members that are client agents of the cluster and have no pod.
fn departed(failed: &[&str], ours: &BTreeSet<&str>, with_pod: &BTreeSet<&str>) -> Vec<String> {
    let is_gone = |node: &&&str| ours.contains(**node) && !with_pod.contains(**node);
    failed.iter().filter(is_gone).map(|node| (*node).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_agents_without_a_pod_leave() {
        let ours = BTreeSet::from(["gone", "restarting", "well"]);
        let with_pod = BTreeSet::from(["restarting", "well"]);
        assert_eq!(departed(&["gone", "restarting", "of-others"], &ours, &with_pod), ["gone"]);
    }
}
