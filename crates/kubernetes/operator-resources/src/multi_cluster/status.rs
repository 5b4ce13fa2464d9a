//! Conditions of exports and peerings.

use cluster_set::export::Invalid;
use cluster_set::limits::{ENDPOINTS_MAX, GROUPS_MAX};
use cluster_set::merge::Merged;
use cluster_set::peer::{Link, Remote};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::{Resource, ResourceExt as _};
use operator_api::{Condition, ConsulPeering};
use operator_runtime::ResourceContext;
use operator_runtime::conditions::{ConditionUpdate, condition};
use serde_json::json;

use super::members::Members;

/// Condition of a peering about its exports and imports.
pub(super) const CLUSTER_SET: &str = "ClusterSet";
/// Condition of a peering about the zone `clusterset.local`.
pub(super) const DNS: &str = "ClusterSetDNS";
/// Reason of an export whose record has reached the catalog.
pub(super) const EXPORTED: &str = "Exported";
/// Field manager of these conditions. Another controller applies the rest of a peering's status.
const FIELD_MANAGER: &str = "concord-cluster-set";
/// Maximum number of problems in a message.
const PROBLEMS_MAX: usize = 5;

/// Type and value of a condition.
pub(super) type Verdict = (&'static str, ConditionUpdate);

/// Progress of a valid export.
pub(super) enum Progress {
    NotShared,
    /// With the last error of the writes.
    Pending(Option<String>),
    /// With the number of omitted endpoints.
    Exported(usize),
}

/// Returns the conditions for an object, and whether it lacks any of them.
pub(super) fn conditions(
    object: &impl Resource,
    old: &[Condition],
    verdicts: &[Verdict],
) -> (Vec<Condition>, bool) {
    let generation = object.meta().generation.unwrap_or(0);
    let now = format!("{:.0}", Timestamp::now());
    let new = Vec::from_iter(
        verdicts.iter().map(|(type_, it)| condition(type_, it, old, generation, &now)),
    );
    let is_changed = new.iter().any(|it| !old.contains(it));
    (new, is_changed)
}

/// Returns the conditions of an export. `merged` is the service of which it is a part.
pub(super) fn of_export(
    state: Result<Progress, &Invalid>,
    merged: Option<&Merged>,
) -> Vec<Verdict> {
    let valid = match &state {
        Ok(_) => ConditionUpdate::yes("Valid", "the Service can be exported"),
        Err(error) => ConditionUpdate::no(error.reason(), error.to_string()),
    };
    let ready = match state {
        Ok(Progress::Exported(0)) => ConditionUpdate::yes(EXPORTED, "the Service is exported"),
        Ok(Progress::Exported(_)) => ConditionUpdate::yes(
            EXPORTED,
            format!(
                "some endpoints are left out: an export has at most {ENDPOINTS_MAX}, with {GROUPS_MAX} different sets of ports"
            ),
        ),
        Ok(Progress::Pending(None)) => {
            ConditionUpdate::no("Pending", "the export is being written to Consul")
        }
        Ok(Progress::Pending(Some(error))) => ConditionUpdate::no("Failed", error),
        Ok(Progress::NotShared) => ConditionUpdate::no(
            "Failed",
            "this namespace is not shared: add it to spec.clusterSet.namespaces of a ConsulPeering",
        ),
        Err(error) => ConditionUpdate::no("Failed", error.to_string()),
    };
    let conflict = merged.and_then(|Merged { sources, conflicts, .. }| {
        let all = list(conflicts.iter().map(|it| format!("{} in {}", it.reason, it.cluster)));
        let message = format!(
            "{all}; the export in {} is the oldest and takes precedence",
            sources.first()?.cluster
        );
        Some(ConditionUpdate::yes(conflicts.first()?.reason, message))
    });
    let conflict =
        conflict.unwrap_or_else(|| ConditionUpdate::no("NoConflicts", "no other export differs"));
    vec![("Valid", valid), ("Ready", ready), ("Conflict", conflict)]
}

/// Returns the condition of a member. `failures` come from writes to Consul and Kubernetes.
pub(super) fn of_member(
    remote: &Remote,
    members: &Members,
    failures: impl Iterator<Item = String>,
) -> ConditionUpdate {
    let problems = list(failures.chain(remote.problems()));
    let is_missing = |name: &&String| !members.peers.contains_key(*name);
    let missing = list(remote.other_peers().filter(is_missing).cloned());
    match remote.link() {
        Link::Unknown => ConditionUpdate::no("Pending", "waiting for the services of the peer"),
        Link::Lost(cause) => {
            ConditionUpdate::no("Stale", format!("the imports are kept, but not updated: {cause}"))
        }
        Link::Ended => ConditionUpdate::no("Terminated", "the peer has deleted the peering"),
        Link::Active if !problems.is_empty() => ConditionUpdate::no("Incomplete", problems),
        Link::Active if remote.lacks_index() => ConditionUpdate::no(
            "NoExports",
            "no list of exports has arrived: set spec.clusterSet in the other cluster too, and use a token that can read all services and nodes",
        ),
        Link::Active if !missing.is_empty() => ConditionUpdate::yes(
            "MissingPeers",
            format!(
                "the peer also shares namespaces with {missing}: peer with each cluster whose exports you need"
            ),
        ),
        Link::Active => ConditionUpdate::yes("Synced", "exports and imports follow their Services"),
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.take(PROBLEMS_MAX).collect::<Vec<_>>().join("; ")
}

/// Writes the conditions of a peering if they have changed.
pub(super) async fn write_peering(
    resources: &ResourceContext,
    peering: &ConsulPeering,
    verdicts: &[Verdict],
) -> kube::Result<()> {
    let old = peering.status.as_ref().map_or(&[][..], |it| &it.conditions);
    let (conditions, true) = conditions(peering, old, verdicts) else { return Ok(()) };
    let patch = json!({
        "apiVersion": ConsulPeering::api_version(&()),
        "kind": ConsulPeering::kind(&()),
        "status": {"conditions": conditions},
    });
    let api: Api<ConsulPeering> = resources.api_in_namespace_of(peering);
    let params = PatchParams::apply(FIELD_MANAGER).force();
    api.patch_status(&peering.name_any(), &params, &Patch::Apply(patch)).await.map(drop)
}
