//! Rules for servers that have the name of a voter, but not its identity. A server that has lost
//! its data can keep its name and even its ID, and can then join another cluster.

use std::collections::BTreeMap;

use super::finding::Finding;
use super::servers::reports;
use crate::Severity::Critical;
use crate::evidence::{Evidence, ServerReport};
use crate::text::list;

/// Returns whether two servers are known to belong to different clusters.
pub(super) fn are_separate(a: &ServerReport, b: &ServerReport) -> bool {
    a.cluster.is_some() && b.cluster.is_some() && a.cluster != b.cluster
}

/// Returns why the server with the name of a voter of `cluster` cannot vote there.
pub(super) fn mismatch(
    evidence: &Evidence,
    cluster: &ServerReport,
    position: usize,
) -> Option<&'static str> {
    let (_, server) = reports(evidence).find(|(node, _)| *node == cluster.voters[position])?;
    if are_separate(cluster, server) {
        Some("belongs to another cluster")
    } else if cluster.voter_ids.get(position).is_some_and(|id| *id != server.id) {
        Some("has a new node ID")
    } else {
        server.voters.is_empty().then_some("has no data")
    }
}

/// Reports servers that do not all belong to one cluster.
pub(super) fn separate_clusters(evidence: &Evidence) -> Option<Finding> {
    let members = Vec::from_iter(reports(evidence).filter(|(_, it)| !it.voters.is_empty()));
    let mut clusters = BTreeMap::<_, Vec<&str>>::new();
    for (node, server) in &members {
        let first = members.iter().position(|(_, other)| !are_separate(server, other));
        clusters.entry(first).or_default().push(node);
    }
    let clusters = Vec::from_iter(clusters.values().map(list));
    (clusters.len() > 1).then(|| {
        let cause = format!("The servers form separate clusters: {}.", clusters.join("; "));
        let remedy = "Keep one of them: see \"Servers of different clusters\" in docs/operations/recovery.md.";
        Finding::new(Critical, "", cause, remedy)
    })
}
