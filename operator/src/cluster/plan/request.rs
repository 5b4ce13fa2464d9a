//! One-time operations that the plan executes. Rotations of keys and certificates are separate.

use super::{Action, PlanInputs, RequestOutcome, Step, time_seconds, update};
use crate::cluster::request::Act;

const RESTART: &str = "Restart";
const TRANSFER: &str = "TransferLeader";

/// Returns the next step of the request, and its result if it has ended.
pub fn next(inputs: &PlanInputs<'_>) -> (Option<Step>, Option<RequestOutcome>) {
    match inputs.desired.request.as_ref().map(|request| &request.act) {
        Some(Act::RotateGossipKey {} | Act::RotateCertificates { authority: true })
            if inputs.desired.follows =>
        {
            let reason = "the primary datacenter manages the gossip key and the CA: submit the request there";
            (None, Some((false, reason.to_owned())))
        }
        None | Some(Act::RotateGossipKey {} | Act::RotateCertificates { .. }) => (None, None),
        Some(Act::TransferLeader { to }) => transfer(inputs, to.as_deref()),
        Some(Act::Restart { pod: Some(pod) }) => restart(inputs, pod),
        Some(Act::Restart { pod: None }) => restart_all(inputs),
        Some(Act::RecoverQuorum { .. }) => {
            let leader = inputs.observed.leader().unwrap_or_default();
            let ending = match inputs.operation(super::quorum::RECOVER) {
                Some(_) => {
                    (true, format!("{leader} leads the remaining servers; the others rejoin"))
                }
                None => (false, format!("nothing to recover: {leader} is the leader")),
            };
            (None, Some(ending))
        }
    }
}

fn transfer(inputs: &PlanInputs<'_>, to: Option<&str>) -> (Option<Step>, Option<RequestOutcome>) {
    let Some(name) = to else {
        let step = Step::new(TRANSFER, "TransferLeader", "", Action::TransferLeader { to: None });
        return (Some(step), Some((true, "another server leads".to_owned())));
    };
    match inputs.peer_of(name) {
        Some(peer) if peer.leader => (None, Some((true, format!("{name} leads")))),
        Some(peer) if peer.voter => {
            let action = Action::TransferLeader { to: Some(peer.id.to_string()) };
            (Some(Step::new(TRANSFER, "TransferLeader", name, action)), None)
        }
        _ => (None, Some((false, format!("{name} is not a voting server")))),
    }
}

fn restart(inputs: &PlanInputs<'_>, name: &str) -> (Option<Step>, Option<RequestOutcome>) {
    let Some(pod) = inputs.pod(name) else {
        return match inputs.operation(RESTART) {
            Some(_) => (Some(Step::wait(RESTART, "AwaitServers", name)), None),
            None => (None, Some((false, format!("there is no server {name}")))),
        };
    };
    let started = inputs.operation(RESTART).filter(|operation| operation.target == name);
    if started.is_some_and(|operation| pod.created >= time_seconds(&operation.started_at)) {
        return match pod.ready {
            true => (None, Some((true, format!("{name} was restarted")))),
            false => (Some(Step::wait(RESTART, "AwaitServers", name)), None),
        };
    }
    // An unhealthy server cannot become the leader, and restarting one while others are down can
    // lose the quorum.
    if pod.terminating || (pod.ready && !inputs.all_settled()) {
        return (Some(Step::wait(RESTART, "AwaitServers", name)), None);
    }
    let step = match inputs.observed.leader() == Some(name) {
        true => update::replace_leader(inputs, RESTART, pod),
        false => Step { type_: RESTART, ..update::restart(pod) },
    };
    (Some(step), None)
}

/// Restarts all servers through a new pod template, which contains the request's ID.
fn restart_all(inputs: &PlanInputs<'_>) -> (Option<Step>, Option<RequestOutcome>) {
    let id = inputs.desired.request.as_ref().map(|request| request.id.as_str()).unwrap_or_default();
    // The first reconciliation only stores the ID. The next one changes the template, and a later
    // one observes the change.
    let applied = inputs.observed.restarted_by == id && inputs.observed.servers.current;
    if applied && update::outdated(inputs).is_empty() && inputs.all_well() {
        return (None, Some((true, "every server was restarted".to_owned())));
    }
    match update::next(inputs) {
        Some(step) => (Some(Step { type_: RESTART_ALL, ..step }), None),
        None => (Some(Step::wait(RESTART_ALL, "AwaitServers", "")), None),
    }
}

const RESTART_ALL: &str = "RestartAll";

/// Returns the ID of a request that restarts all servers.
pub fn restart_of_all(inputs: &PlanInputs<'_>) -> Option<String> {
    let request = inputs.desired.request.as_ref()?;
    matches!(request.act, Act::Restart { pod: None }).then(|| request.id.clone())
}
