//! Scaling up and down, and replacement of servers whose volume is lost.

use super::inputs::PlanInputs;
use super::step::{Action, Step};

pub const DOWN: &str = "ScaleDown";
const UP: &str = "ScaleUp";
const REPLACE: &str = "ReplaceServer";
/// Time in seconds without a leader after which the removal of a server is canceled.
const RETURN_SECONDS: i64 = 15;

/// Removes a server from the Raft configuration if its pod came back with another disk. Requires
/// that every pod has reported its ID, so that a server that is only down is not removed.
pub fn stale_peer(inputs: &PlanInputs<'_>) -> Option<Step> {
    let pods = &inputs.observed.pods;
    let complete = i32::try_from(pods.len()).is_ok_and(|count| count >= inputs.plan_state.size)
        && pods.iter().all(|pod| pod.id.is_some());
    if inputs.desired.has_others || !complete {
        return None;
    }
    let stale = inputs
        .peers()
        .iter()
        .find(|peer| pods.iter().all(|pod| pod.id.as_deref() != Some(&*peer.id)))?;
    let id = stale.id.to_string();
    (!stale.leader)
        .then(|| Step::new(REPLACE, "RemovePeer", &id, Action::RemovePeer { id: id.clone() }))
}

/// Reports whether the server that is being removed must return, because it may have become a voter
/// again just before its pod was deleted.
pub fn misses_removed_server(inputs: &PlanInputs<'_>) -> bool {
    let has_data = |name: &String| inputs.claim_of(name).is_some_and(|claim| !claim.terminating);
    inputs.observed.raft.is_none()
        && inputs.desired.outage >= RETURN_SECONDS
        && inputs.plan_state.removing.as_ref().is_some_and(has_data)
}

/// Cleans up after the removal of a server: waits for the end of its pod, then deletes its volume.
pub fn finish_removal(inputs: &PlanInputs<'_>) -> Option<Step> {
    let target = inputs.plan_state.removing.as_ref()?;
    if inputs.pod(target).is_some() {
        return Some(Step::wait(DOWN, "AwaitPodGone", target, "Kubernetes to delete the pod"));
    }
    if let Some(peer) = inputs.peer_of(target) {
        let action = Action::RemovePeer { id: peer.id.to_string() };
        return Some(Step::new(DOWN, "RemovePeer", target, action));
    }
    let claim = inputs.claim_of(target)?;
    match (inputs.desired.deletes_volumes, claim.terminating) {
        (false, _) => None,
        (true, true) => {
            Some(Step::wait(DOWN, "AwaitVolumeGone", target, "Kubernetes to delete the claim"))
        }
        (true, false) => {
            let action = Action::DeleteVolume { claim: claim.name.clone(), pod: None };
            Some(Step::new(DOWN, "DeleteVolume", target, action))
        }
    }
}

/// Replaces the volume of a server that cannot start because its volume is lost, if the others have
/// a majority without it.
pub fn lost_volume(inputs: &PlanInputs<'_>) -> Option<Step> {
    let timeout = inputs.desired.replace_after?;
    let claims = inputs.observed.claims.iter().filter(|claim| claim.lost && !claim.terminating);
    let (claim, pod) = claims
        .filter_map(|claim| Some((claim, inputs.pod(claim.name.strip_prefix("data-")?)?)))
        .find(|(_, pod)| {
            !pod.ready && pod.unschedulable_since.is_some_and(|since| inputs.now - since >= timeout)
        })?;
    let old = inputs.peers().iter().find(|peer| peer.node == pod.name);
    if old.is_some_and(|peer| peer.leader) || !majority_without(inputs, &pod.name) {
        return Some(Step::wait(REPLACE, "AwaitOthers", &pod.name, &inputs.awaited()));
    }
    let action = match old {
        Some(peer) => Action::RemovePeer { id: peer.id.to_string() },
        None => Action::DeleteVolume { claim: claim.name.clone(), pod: Some(pod.name.clone()) },
    };
    let step = if old.is_some() { "RemovePeer" } else { "DeleteVolume" };
    Some(Step::new(REPLACE, step, &pod.name, action))
}

/// Reports whether the healthy voters are a majority without the server of a pod.
fn majority_without(inputs: &PlanInputs<'_>, pod: &str) -> bool {
    let id = inputs.peer_of(pod).map(|peer| peer.id.clone());
    let rest = || inputs.peers().iter().filter(|peer| peer.voter && Some(&peer.id) != id.as_ref());
    let healthy = rest().filter(|peer| inputs.is_well(peer) || inputs.is_well_outside(peer));
    healthy.count() * 2 > rest().count()
}

/// Returns the next step towards the wanted number of servers.
///
/// New servers all start at the same time: they have no vote until they have caught up, so they
/// cannot affect the quorum. Servers are removed one at a time, in descending order, as a
/// StatefulSet requires.
pub fn resize(inputs: &PlanInputs<'_>) -> Option<Step> {
    let size = inputs.plan_state.size;
    let desired = inputs.desired.replicas;
    if size > desired {
        return Some(shrink(inputs, &inputs.name(size - 1)));
    }
    if size < desired {
        return Some(if inputs.all_well() {
            Step::resize(UP, "", desired)
        } else {
            Step::wait(UP, "AwaitServers", "", &inputs.awaited())
        });
    }
    let voters = i32::try_from(inputs.observed.voters()).unwrap_or(i32::MAX);
    (inputs.operation(UP).is_some() && voters < size)
        .then(|| Step::wait(UP, "AwaitVotes", "", &inputs.awaited()))
}

fn shrink(inputs: &PlanInputs<'_>, target: &str) -> Step {
    let Some(peer) = inputs.peer_of(target) else {
        return Step::resize(DOWN, target, inputs.plan_state.size - 1);
    };
    if !majority_without(inputs, target) {
        return Step::wait(DOWN, "AwaitOthers", target, &inputs.awaited());
    }
    if peer.leader {
        return match inputs.successor(target) {
            Some(id) => {
                Step::new(DOWN, "TransferLeader", target, Action::TransferLeader { to: Some(id) })
            }
            None => Step::wait(DOWN, "AwaitOthers", target, &inputs.awaited()),
        };
    }
    match inputs.pod(target).filter(|pod| pod.ready) {
        Some(pod) => Step::new(DOWN, "Leave", target, Action::Leave { pod: pod.name.clone() }),
        None => {
            Step::new(DOWN, "RemovePeer", target, Action::RemovePeer { id: peer.id.to_string() })
        }
    }
}
