//! Formation of a new cluster for a restore, from servers that have all confirmed that they have no
//! data.

use operator_api::bootstrap::{Seeding, SeedingStage};

use super::inputs::{PlanInputs, PlanState};
use super::quorum::{RETRY_SECONDS, has_survivors, is_lost};
use super::step::{Action, Step};
use super::time::{time_seconds, time_text};
use crate::cluster::consul::OwnView;
use crate::cluster::fetch::ServerPod;

const RESTORE: &str = "Restore";

/// Returns the state of a new cluster if the servers must form one now.
pub fn begin(inputs: &PlanInputs<'_>) -> Option<PlanState> {
    let observed = inputs.observed;
    let state = inputs.plan_state;
    // While a volume may return with its data, the cluster must still count as the old one.
    let is_confirmed = awaits_restore(inputs) && observed.claims.iter().all(|claim| !claim.lost);
    let is_blank = inputs.all_pods(ServerPod::is_empty);
    let from_spec = match &state.seeding {
        _ if observed.raft.is_some() || inputs.desired.has_others => return None,
        Some(seeding) if seeding.stage != SeedingStage::Form && is_blank => seeding.from_spec,
        _ if is_confirmed => false,
        _ => return None,
    };
    let seeding = Seeding { stage: SeedingStage::Form, from_spec, since: time_text(inputs.now) };
    Some(PlanState { size: state.size, seeding: Some(seeding), ..PlanState::default() })
}

/// Returns whether a restore waits for a cluster whose servers have all lost their data.
fn awaits_restore(inputs: &PlanInputs<'_>) -> bool {
    let observed = inputs.observed;
    let state = inputs.plan_state;
    inputs.desired.has_restore
        && is_lost(observed, &state.voters, state.size)
        && !has_survivors(observed, &state.voters)
}

/// Returns the next step of a cluster that waits for a backup.
pub fn next(inputs: &PlanInputs<'_>) -> Option<Step> {
    if awaits_restore(inputs) && !inputs.desired.has_others {
        return replace_volume(inputs);
    }
    let seeding = inputs.plan_state.seeding.as_ref()?;
    let wait = |step, reason: &str| Step::wait(RESTORE, step, "", reason);
    Some(match seeding.stage {
        SeedingStage::Inspect => wait("InspectVolumes", "all servers to report their data"),
        SeedingStage::Form => replace_volume(inputs)
            .or_else(|| restart(inputs, time_seconds(&seeding.since)))
            .or_else(|| await_empty(inputs, time_seconds(&seeding.since)))
            .unwrap_or_else(|| wait("AwaitLeader", "all servers to start and elect a leader")),
        SeedingStage::Load => wait("AwaitRestore", "a ConsulRestore of this cluster to succeed"),
    })
}

/// Replaces a lost volume.
fn replace_volume(inputs: &PlanInputs<'_>) -> Option<Step> {
    let claim = inputs.observed.claims.iter().find(|claim| claim.lost && !claim.terminating)?;
    let pod = claim.name.strip_prefix("data-").map(str::to_owned);
    // Its node may return with the data.
    let since = pod.as_deref().and_then(|name| inputs.pod(name)?.unschedulable_since);
    let waited = since.map(|since| inputs.now - since);
    if inputs.desired.replace_after.is_none_or(|timeout| waited < Some(timeout)) {
        let reason = format!(
            "the volume of the claim {} to return; if it is lost, delete the claim and its pod",
            claim.name
        );
        return Some(Step::wait(RESTORE, "AwaitVolume", "", &reason));
    }
    let action = Action::DeleteVolume { claim: claim.name.clone(), pod };
    Some(Step::new(RESTORE, "DeleteVolume", "", action))
}

/// Names a server that had no vote and has kept its data, which a restore cannot save first.
fn await_empty(inputs: &PlanInputs<'_>, since: i64) -> Option<Step> {
    let has_data = |pod: &&ServerPod| {
        pod.created < since && !pod.terminating && pod.own_view == Some(OwnView::Leaderless)
    };
    let name = &inputs.observed.pods.iter().find(has_data)?.name;
    let reason = format!(
        "{name} to be empty; the restore does not save its data, so copy its volume before you delete its claim and its pod"
    );
    Some(Step::wait(RESTORE, "AwaitEmpty", "", &reason))
}

/// Restarts the servers with settings that allow a bootstrap.
fn restart(inputs: &PlanInputs<'_>, since: i64) -> Option<Step> {
    let is_old = |pod: &&ServerPod| pod.created < since || inputs.now - pod.created > RETRY_SECONDS;
    let old = inputs.observed.pods.iter().filter(is_old).filter(|pod| !pod.terminating);
    let pods: Vec<String> = old.map(|pod| pod.name.clone()).collect();
    (inputs.all_pods(ServerPod::is_empty) && !pods.is_empty())
        .then(|| Step::new(RESTORE, "RestartBootstrap", "", Action::Restart { pods }))
}
