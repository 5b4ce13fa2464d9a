//! Removal of client agents whose Kubernetes node no longer exists. An agent stays in the catalog
//! while its pod is replaced, so only the operator knows which failed agents will not come back.
//!
//! Only failed agents are requested, because the list of all can exceed the limit of a response.

use std::collections::BTreeSet;

use client::{Client, QueryOptions};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube_support::pages::list_projected;
use model::MemberStatus;
use operator_api::names::{CLUSTER_META, Names};

/// Number of failed agents up to which their pods are requested by node, instead of listing all.
const NODE_QUERIES_MAX: usize = 32;
/// Number of concurrent requests for the catalog nodes of failed agents.
const CONCURRENT_READS: usize = 16;

/// Returns the failed client agents that have no pod.
///
/// # Errors
/// Fails when the servers or the API server refuse the request.
pub async fn find_departed(
    kube: &kube::Client,
    names: &Names,
    consul: &Client,
) -> anyhow::Result<Vec<String>> {
    let members = consul
        .members_in(false, "_all", &format!("Status == {}", MemberStatus::Failed.number()))
        .await?;
    let has_failed = |status: i32| status == MemberStatus::Failed.number();
    let failed: Vec<&str> =
        members.iter().filter(|it| has_failed(it.status)).map(|it| &*it.name).collect();
    let mark = names.mark();
    let mut ours = BTreeSet::new();
    let options = QueryOptions::default();
    for batch in failed.chunks(CONCURRENT_READS) {
        let requests = Vec::from_iter(batch.iter().map(|name| consul.node(name, &options)));
        let responses = futures::future::try_join_all(requests).await?;
        for (name, response) in batch.iter().zip(responses) {
            let Some(found) = response.rows else { continue };
            if found.node.meta.as_ref().is_some_and(|it| it.get(CLUSTER_META) == Some(&mark)) {
                ours.insert(*name);
            }
        }
    }
    // Pods are listed after the members, so that an agent that has just started already has a pod.
    let pods: Api<Pod> = Api::namespaced(kube.clone(), &names.namespace);
    let query = ListParams::default().labels(&names.client_query());
    let queries = if ours.len() > NODE_QUERIES_MAX {
        vec![query]
    } else {
        ours.iter().map(|node| query.clone().fields(&format!("spec.nodeName={node}"))).collect()
    };
    let mut with_pod = Vec::new();
    for query in &queries {
        with_pod.extend(list_projected(&pods, query, |pod| pod.spec?.node_name).await?);
    }
    Ok(departed(&failed, &ours, &with_pod.iter().map(String::as_str).collect()))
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
