//! Actions without a leader. Only two are possible: replacing servers that never worked, and a
//! recovery that a user confirmed.

use operator_api::names::PORT_RPC;
use operator_api::status::RaftRecovery;

use super::inputs::PlanInputs;
use super::step::{Action, RequestOutcome, Step};
use super::time::time_seconds;
use super::update;
use crate::cluster::fetch::{Observed, ServerPod};
use crate::cluster::request::Act;

/// Type of the operation that continues with the remaining servers.
pub const RECOVER: &str = "RecoverQuorum";
/// Time in seconds without a leader after which the remaining servers are restarted, because one
/// may have read outdated settings.
const RETRY_SECONDS: i64 = 60;

/// Returns the actions that are possible without a leader.
pub fn without_leader(inputs: &PlanInputs<'_>) -> (Option<Step>, Option<RequestOutcome>) {
    if let Some(Act::RecoverQuorum { confirm }) =
        inputs.desired.request.as_ref().map(|request| &request.act)
    {
        let cluster = &inputs.desired.cluster;
        if confirm != cluster {
            let reason = format!(
                "not confirmed: confirm must be the cluster's name {cluster:?}, and is {confirm:?}"
            );
            return (None, Some((false, reason)));
        }
        return recover(inputs);
    }
    (start_over(inputs).or_else(|| broken_template(inputs)), None)
}

/// Returns whether the majority of the servers is lost: each server has reported its ID or lost its
/// volume, and too few of the last voters are among them.
pub fn is_lost(observed: &Observed, voters: &[String], size: i32) -> bool {
    let without_data = |pod: &ServerPod| {
        observed
            .claims
            .iter()
            .any(|claim| claim.lost && claim.name.strip_prefix("data-") == Some(&*pod.name))
    };
    let complete = i32::try_from(observed.pods.len()).is_ok_and(|count| count >= size)
        && observed.pods.iter().all(|pod| pod.id.is_some() || without_data(pod));
    let left = survivors(observed, voters).len();
    observed.raft.is_none() && complete && !voters.is_empty() && left * 2 <= voters.len()
}

fn survivors<'a>(observed: &'a Observed, voters: &[String]) -> Vec<&'a ServerPod> {
    observed
        .pods
        .iter()
        .filter(|pod| pod.id.as_ref().is_some_and(|id| voters.contains(id)))
        .collect()
}

fn recover(inputs: &PlanInputs<'_>) -> (Option<Step>, Option<RequestOutcome>) {
    if inputs.plan_state.recovery.is_none() {
        if !is_lost(inputs.observed, &inputs.plan_state.voters, inputs.plan_state.size) {
            let reason = "the majority may not be lost: wait for the servers, or resolve the problems that prevent their start";
            return (None, Some((false, reason.to_owned())));
        }
        if survivors(inputs.observed, &inputs.plan_state.voters).is_empty() {
            return (
                None,
                Some((false, "no remaining server has data; restore a backup".to_owned())),
            );
        }
        return (Some(Step::wait(RECOVER, "WriteSettings", "")), None);
    }
    let started = inputs
        .operation(RECOVER)
        .map_or(inputs.now, |operation| time_seconds(&operation.started_at));
    let peers = inputs.plan_state.recovery.iter().flat_map(|recovery| &recovery.peers);
    let ids: Vec<&str> = peers.filter_map(|peer| peer.split('@').next()).collect();
    let is_old =
        |pod: &&ServerPod| pod.created < started || inputs.now - pod.created > RETRY_SECONDS;
    let chosen = |pod: &&ServerPod| {
        !pod.terminating && pod.id.as_deref().is_some_and(|id| ids.contains(&id))
    };
    let pods: Vec<String> = inputs
        .observed
        .pods
        .iter()
        .filter(chosen)
        .filter(is_old)
        .map(|pod| pod.name.clone())
        .collect();
    let step = match pods.is_empty() {
        true => Step::wait(RECOVER, "AwaitLeader", ""),
        false => Step::new(RECOVER, "RestartSurvivors", "", Action::Restart { pods }),
    };
    (Some(step), None)
}

/// Returns the remaining servers, for the agents' settings.
pub fn recovery(inputs: &PlanInputs<'_>) -> Option<RaftRecovery> {
    let id = inputs.desired.request.as_ref()?.id.clone();
    let peer = |pod: &ServerPod| {
        Some(format!(
            "{}@{}",
            pod.id.as_ref()?,
            model::host_and_port(pod.address.as_ref()?, PORT_RPC)
        ))
    };
    let peers = survivors(inputs.observed, &inputs.plan_state.voters)
        .into_iter()
        .filter_map(peer)
        .collect();
    Some(RaftRecovery { id, peers })
}

/// Restarts all servers if their number changed before the cluster was bootstrapped, because they
/// still wait for the old number.
fn start_over(inputs: &PlanInputs<'_>) -> Option<Step> {
    let desired = inputs.desired.replicas;
    let waits = inputs.observed.pods.iter().any(|pod| pod.address.is_none());
    if inputs.plan_state.bootstrapped || inputs.plan_state.size == desired || !waits {
        return None;
    }
    let pods = inputs.observed.pods.iter().map(|pod| pod.name.clone()).collect();
    let step = Step::new("Bootstrap", "RestartBootstrap", "", Action::Restart { pods });
    Some(Step { size: Some(desired), ..step })
}

/// Replaces a server if none is ready, because the template never worked.
fn broken_template(inputs: &PlanInputs<'_>) -> Option<Step> {
    let outdated = update::outdated(inputs);
    inputs
        .observed
        .pods
        .iter()
        .all(|pod| !pod.ready || pod.terminating)
        .then(|| outdated.first().map(|pod| update::restart(pod)))?
}
