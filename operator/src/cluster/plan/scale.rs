//! Scaling up and down, and replacement of servers whose volume is lost.

use super::{Action, PlanInputs, Step};

const DOWN: &str = "ScaleDown";
const UP: &str = "ScaleUp";
const REPLACE: &str = "ReplaceServer";

/// Removes a server from the Raft configuration if its pod came back with another disk. Requires that every pod has
/// reported its ID, so that a server that is only down is not removed.
pub fn stale_peer(scene: &PlanInputs<'_>) -> Option<Step> {
    let pods = &scene.observed.pods;
    let complete = i32::try_from(pods.len()).is_ok_and(|count| count >= scene.memory.size)
        && pods.iter().all(|pod| pod.id.is_some());
    if scene.wanted.has_others || !complete {
        return None;
    }
    let stale = scene.peers().iter().find(|peer| pods.iter().all(|pod| pod.id.as_deref() != Some(&*peer.id)))?;
    let id = stale.id.to_string();
    (!stale.leader).then(|| Step::new(REPLACE, "RemovePeer", &id, Action::RemovePeer { id: id.clone() }))
}

/// Cleans up after the removal of a server: deletes its pod, then its volume.
pub fn finish_removal(scene: &PlanInputs<'_>) -> Option<Step> {
    let target = &scene.operation(DOWN)?.target;
    if (0..scene.memory.size).any(|ordinal| scene.name(ordinal) == *target) {
        return None;
    }
    if scene.pod(target).is_some() {
        return Some(Step::wait(DOWN, "AwaitPodGone", target));
    }
    let claim = scene.observed.claims.iter().find(|claim| claim.name == format!("data-{target}"))?;
    match (scene.wanted.deletes_volumes, claim.terminating) {
        (false, _) => None,
        (true, true) => Some(Step::wait(DOWN, "AwaitVolumeGone", target)),
        (true, false) => {
            let action = Action::DeleteVolume { claim: claim.name.clone(), pod: None };
            Some(Step::new(DOWN, "DeleteVolume", target, action))
        }
    }
}

/// Replaces the volume of a server that cannot start because its volume is lost, if the others have a majority without
/// it.
pub fn lost_volume(scene: &PlanInputs<'_>) -> Option<Step> {
    let patience = scene.wanted.replace_after?;
    let claims = scene.observed.claims.iter().filter(|claim| claim.lost && !claim.terminating);
    let (claim, pod) = claims
        .filter_map(|claim| Some((claim, scene.pod(claim.name.strip_prefix("data-")?)?)))
        .find(|(_, pod)| !pod.ready && pod.homeless_since.is_some_and(|since| scene.now - since >= patience))?;
    let old = scene.peers().iter().find(|peer| peer.node == pod.name);
    if old.is_some_and(|peer| peer.leader) || !majority_without(scene, &pod.name) {
        return Some(Step::wait(REPLACE, "AwaitOthers", &pod.name));
    }
    let action = match old {
        Some(peer) => Action::RemovePeer { id: peer.id.to_string() },
        None => Action::DeleteVolume { claim: claim.name.clone(), pod: Some(pod.name.clone()) },
    };
    let step = if old.is_some() { "RemovePeer" } else { "DeleteVolume" };
    Some(Step::new(REPLACE, step, &pod.name, action))
}

/// Reports whether the healthy voters are a majority without the server of a pod.
fn majority_without(scene: &PlanInputs<'_>, pod: &str) -> bool {
    let id = scene.peer_of(pod).map(|peer| peer.id.clone());
    let rest = || scene.peers().iter().filter(|peer| peer.voter && Some(&peer.id) != id.as_ref());
    rest().filter(|peer| scene.is_well(peer)).count() * 2 > rest().count()
}

/// Returns the next step towards the wanted number of servers.
///
/// New servers all start at the same time: they have no vote until they have caught up, so they cannot affect the
/// quorum. Servers are removed one at a time, in descending order, as a StatefulSet requires.
pub fn resize(scene: &PlanInputs<'_>) -> Option<Step> {
    let (size, wanted) = (scene.memory.size, scene.wanted.replicas);
    if size > wanted {
        return Some(shrink(scene, &scene.name(size - 1)));
    }
    if size < wanted {
        return scene.all_well().then(|| Step::resize(UP, "", wanted));
    }
    let voters = i32::try_from(scene.observed.voters()).unwrap_or(i32::MAX);
    (scene.operation(UP).is_some() && voters < size).then(|| Step::wait(UP, "AwaitVotes", ""))
}

fn shrink(scene: &PlanInputs<'_>, target: &str) -> Step {
    let Some(peer) = scene.peer_of(target) else { return Step::resize(DOWN, target, scene.memory.size - 1) };
    if !majority_without(scene, target) {
        return Step::wait(DOWN, "AwaitOthers", target);
    }
    if peer.leader {
        return match scene.successor(target) {
            Some(id) => Step::new(DOWN, "TransferLeader", target, Action::TransferLeader { to: Some(id) }),
            None => Step::wait(DOWN, "AwaitOthers", target),
        };
    }
    match scene.pod(target).filter(|pod| pod.ready) {
        Some(pod) => Step::new(DOWN, "Leave", target, Action::Leave { pod: pod.name.clone() }),
        None => Step::new(DOWN, "RemovePeer", target, Action::RemovePeer { id: peer.id.to_string() }),
    }
}
