//! Rolling restart after the servers' template changed. Unhealthy servers come first, then
//! followers. The leader is last and transfers leadership first. A healthy server is only restarted
//! while all others are healthy.

use super::inputs::PlanInputs;
use super::step::{Action, Step};
use crate::cluster::fetch::ServerPod;

const UPDATE: &str = "Update";

/// Returns the next server to replace.
pub fn next(inputs: &PlanInputs<'_>) -> Option<Step> {
    let outdated = outdated(inputs);
    if outdated.is_empty() {
        return None;
    }
    if let Some(unready) = outdated.iter().find(|pod| !pod.ready) {
        // It is not ready, so the restart does not reduce availability.
        return Some(restart(unready));
    }
    if !inputs.desired.window_open {
        return Some(Step::wait(UPDATE, "AwaitWindow", ""));
    }
    if !inputs.all_settled() {
        return Some(Step::wait(UPDATE, "AwaitServers", ""));
    }
    let leader = inputs.observed.leader().unwrap_or_default();
    if let Some(follower) = outdated.iter().rfind(|pod| pod.name != leader) {
        return Some(restart(follower));
    }
    let last = outdated.first()?;
    if inputs.desired.supervised {
        return Some(Step::wait(UPDATE, "AwaitRequest", &last.name));
    }
    Some(replace_leader(inputs, last))
}

/// Returns the pods that do not have the current template, once the StatefulSet controller has
/// observed it.
pub fn outdated<'a>(inputs: &PlanInputs<'a>) -> Vec<&'a ServerPod> {
    let observed = inputs.observed;
    let Some(revision) = observed.revision.as_ref().filter(|_| observed.servers.current) else {
        return Vec::new();
    };
    let is_outdated = |pod: &&ServerPod| {
        !pod.terminating && pod.revision.as_ref().is_some_and(|own| own != revision)
    };
    observed.pods.iter().filter(is_outdated).collect()
}

/// Restarts the leader after it has transferred leadership, if there is a successor.
fn replace_leader(inputs: &PlanInputs<'_>, pod: &ServerPod) -> Step {
    match inputs.successor(&pod.name) {
        Some(id) => {
            Step::new(UPDATE, "TransferLeader", &pod.name, Action::TransferLeader { to: Some(id) })
        }
        None => restart(pod),
    }
}

pub fn restart(pod: &ServerPod) -> Step {
    Step::new(UPDATE, "Restart", &pod.name, Action::Restart { pods: vec![pod.name.clone()] })
}
