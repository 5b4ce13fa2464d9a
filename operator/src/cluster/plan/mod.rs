//! Selection of the next disruptive action from the observed state. Pure: the time is an argument.
//!
//! [`plan`] gets the wanted state, the observed state and the decisions of earlier reconciliations
//! ([`PlanState`], kept in the status). It returns at most one [`Action`] and the new state, which
//! is stored before the action is executed. Each action can be repeated, so another operator can
//! continue after an interruption at any point.

mod quorum;
mod request;
mod scale;
mod update;
pub mod windows;

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use kube::ResourceExt;
use model::RaftServer;
use operator_api::names::Names;
use operator_api::status::{Operation, RaftRecovery, RequestResult};
use operator_api::{ConsulCluster, OnScaleDown, Replace, Strategy};

use super::fetch::{Observed, ServerPod};
use super::request::Request;

pub use quorum::is_lost;

/// Time in seconds for which all servers must have been ready before the next healthy one is
/// restarted. In the meantime, clients notice the restarted server.
pub const SETTLED_SECONDS: i64 = 3;

/// Parts of the spec that are relevant for planning.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlanSpec {
    /// The cluster's name.
    pub cluster: String,
    /// Name of the StatefulSet, which is the prefix of the pods' names.
    pub servers: String,
    /// Number of servers.
    pub replicas: i32,
    /// Time in seconds after which a server without its volume is replaced; `None` disables it.
    pub replace_after: Option<i64>,
    /// Delete the volume of a removed server.
    pub deletes_volumes: bool,
    /// Leave the restart of the leader to a `ConsulOperation`.
    pub supervised: bool,
    /// Healthy servers can be restarted now.
    pub window_open: bool,
    /// The cluster can contain servers that this operator does not manage.
    pub has_others: bool,
    /// Another datacenter provides the keys.
    pub follows: bool,
    /// One-time operation, if requested.
    pub request: Option<Request>,
}

impl PlanSpec {
    /// Returns the relevant parts of the spec.
    pub fn of(cluster: &ConsulCluster, request: Option<Request>, now: i64) -> Self {
        let spec = &cluster.spec;
        Self {
            cluster: cluster.name_any(),
            servers: Names::of(cluster).server(),
            replicas: spec.server.replicas,
            replace_after: match spec.recovery.replace_lost_server {
                Replace::Auto => Some(spec.recovery.replace_after.seconds()),
                Replace::Manual => None,
            },
            deletes_volumes: spec.server.storage.on_scale_down == OnScaleDown::Delete,
            supervised: spec.update.strategy == Strategy::Supervised,
            window_open: windows::is_open(&spec.update.windows, now),
            has_others: !spec.join.is_empty(),
            follows: spec.federation.follows(),
            request,
        }
    }
}

impl PlanState {
    /// Returns the earlier decisions from the status.
    pub fn of(cluster: &ConsulCluster) -> Self {
        let status = cluster.status.clone().unwrap_or_default();
        Self {
            size: status.replicas,
            bootstrapped: status.bootstrapped,
            voters: status.voter_ids,
            operation: status.operation,
            recovery: status.recovery,
        }
    }

    /// Returns the number of servers to build.
    pub fn size_or(&self, replicas: i32) -> i32 {
        if self.size == 0 { replicas } else { self.size }
    }
}

/// Decisions of earlier reconciliations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlanState {
    /// Current target number of servers, which approaches the requested number. 0 before the first
    /// reconciliation.
    pub size: i32,
    /// The cluster was bootstrapped. After that, no server may bootstrap another one.
    pub bootstrapped: bool,
    /// IDs of the voters when there was last a leader.
    pub voters: Vec<String>,
    /// Operation in progress.
    pub operation: Option<Operation>,
    /// Servers that remain after the majority was lost.
    pub recovery: Option<RaftRecovery>,
}

/// Action in addition to applying the objects.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Action {
    /// No action, or waiting.
    #[default]
    None,
    /// Delete pods, so that they restart with the current template and settings.
    Restart {
        /// Names of the pods: one, unless the cluster has no quorum anyway.
        pods: Vec<String>,
    },
    /// Transfer leadership.
    TransferLeader {
        /// ID of the new leader; selected automatically if absent.
        to: Option<String>,
    },
    /// Make the server in a pod leave the cluster.
    Leave {
        /// Name of the pod.
        pod: String,
    },
    /// Remove a server that no longer exists from the Raft configuration.
    RemovePeer {
        /// ID of the server.
        id: String,
    },
    /// Delete a volume claim, and the pod that waits for it, if any.
    DeleteVolume {
        /// Name of the claim.
        claim: String,
        /// Name of the pod.
        pod: Option<String>,
    },
}

/// Result of planning.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Next action.
    pub action: Action,
    /// Decisions to store before the action is executed.
    pub plan_state: PlanState,
    /// Result of the one-time operation, if it ended.
    pub finished: Option<RequestResult>,
}

impl Plan {
    /// Records an operation that is not a step of the plan itself.
    pub fn operate(&mut self, type_: &str, step: &str, old: Option<&Operation>, now: i64) {
        self.plan_state.operation = Some(operation(type_, step, "", old, now));
    }
}

/// Returns the status of an operation. An operation that continues keeps its start time.
fn operation(
    type_: &str,
    step: &str,
    target: &str,
    old: Option<&Operation>,
    now: i64,
) -> Operation {
    let old = old.filter(|old| old.type_ == type_ && old.target == target);
    Operation {
        type_: type_.to_owned(),
        step: step.to_owned(),
        target: target.to_owned(),
        started_at: old.map_or_else(|| time_text(now), |old| old.started_at.clone()),
    }
}

/// A step of an operation: its type, description, target and action.
struct Step {
    type_: &'static str,
    step: &'static str,
    target: String,
    action: Action,
    size: Option<i32>,
}

impl Step {
    fn new(type_: &'static str, step: &'static str, target: &str, action: Action) -> Self {
        Self { type_, step, target: target.to_owned(), action, size: None }
    }

    fn wait(type_: &'static str, step: &'static str, target: &str) -> Self {
        Self::new(type_, step, target, Action::None)
    }

    fn resize(type_: &'static str, target: &str, size: i32) -> Self {
        Self { size: Some(size), ..Self::wait(type_, "Resize", target) }
    }
}

/// Common inputs of all parts of a plan.
struct PlanInputs<'a> {
    desired: &'a PlanSpec,
    observed: &'a Observed,
    plan_state: &'a PlanState,
    now: i64,
}

impl PlanInputs<'_> {
    fn pod(&self, name: &str) -> Option<&ServerPod> {
        self.observed.pods.iter().find(|pod| pod.name == name)
    }

    fn name(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.desired.servers)
    }

    fn peers(&self) -> &[RaftServer] {
        self.observed.raft.as_ref().map_or(&[], |raft| &raft.servers)
    }

    /// Returns the server of a pod in the Raft configuration, by its ID, or by its name until the
    /// ID is known.
    fn peer_of(&self, name: &str) -> Option<&RaftServer> {
        let id = self.pod(name).and_then(|pod| pod.id.as_deref());
        self.peers().iter().find(|peer| match id {
            Some(id) => *peer.id == *id,
            None => peer.node == name,
        })
    }

    fn is_well(&self, peer: &RaftServer) -> bool {
        let pod = self.observed.pods.iter().find(|pod| pod.id.as_deref() == Some(&*peer.id));
        pod.is_some_and(|pod| pod.ready && !pod.terminating)
    }

    /// Reports whether all requested servers exist, vote and are ready.
    fn all_well(&self) -> bool {
        let size = usize::try_from(self.plan_state.size).unwrap_or_default();
        self.observed.leader().is_some()
            && self.observed.healthy_count() == size
            && self.observed.voters() >= size
    }

    /// Reports whether all servers have been healthy for [`SETTLED_SECONDS`].
    fn all_settled(&self) -> bool {
        let settled = |pod: &ServerPod| {
            pod.ready_since.is_some_and(|since| self.now - since >= SETTLED_SECONDS)
        };
        self.all_well() && self.observed.pods.iter().all(settled)
    }

    /// Returns the best new leader other than `but`: a healthy voter, preferably with the current
    /// template.
    fn successor(&self, but: &str) -> Option<String> {
        let current = |peer: &&RaftServer| {
            let pod = self.observed.pods.iter().find(|pod| pod.id.as_deref() == Some(&*peer.id));
            pod.is_some_and(|pod| pod.revision == self.observed.revision)
        };
        let able: Vec<&RaftServer> = self
            .peers()
            .iter()
            .filter(|peer| peer.voter && peer.node != but && self.is_well(peer))
            .collect();
        able.iter()
            .copied()
            .find(current)
            .or_else(|| able.first().copied())
            .map(|peer| peer.id.to_string())
    }

    fn operation(&self, type_: &str) -> Option<&Operation> {
        self.plan_state.operation.as_ref().filter(|operation| operation.type_ == type_)
    }
}

/// Returns the next action. `now` is in seconds since 1970.
pub fn plan(desired: &PlanSpec, observed: &Observed, plan_state: &PlanState, now: i64) -> Plan {
    let mut next = updated_state(desired, observed, plan_state);
    let inputs = PlanInputs { desired, observed, plan_state: &next, now };
    let (step, finished) = if observed.raft.is_none() {
        quorum::without_leader(&inputs)
    } else {
        with_leader(&inputs)
    };
    let recovery = match (&finished, &step) {
        (Some(_), _) => None,
        (None, Some(step)) if step.type_ == quorum::RECOVER => {
            plan_state.recovery.clone().or_else(|| quorum::recovery(&inputs))
        }
        _ => plan_state.recovery.clone().filter(|_| observed.raft.is_none()),
    };
    let old = plan_state.operation.clone();
    next.recovery = recovery;
    next.operation =
        step.as_ref().map(|step| operation(step.type_, step.step, &step.target, old.as_ref(), now));
    next.size = step.as_ref().and_then(|step| step.size).unwrap_or(next.size);
    let finished = finished.map(|(succeeded, message)| RequestResult {
        id: desired.request.as_ref().map(|request| request.id.clone()).unwrap_or_default(),
        succeeded,
        message,
        finished_at: time_text(now),
    });
    Plan { action: step.map(|step| step.action).unwrap_or_default(), plan_state: next, finished }
}

/// Result of a request: whether it succeeded, and a message.
type RequestOutcome = (bool, String);

fn with_leader(inputs: &PlanInputs<'_>) -> (Option<Step>, Option<RequestOutcome>) {
    let step = scale::stale_peer(inputs)
        .or_else(|| scale::finish_removal(inputs))
        .or_else(|| scale::lost_volume(inputs))
        .or_else(|| scale::resize(inputs));
    match step {
        Some(step) => (Some(step), None),
        None => (update::next(inputs), request::outcome(inputs)),
    }
}

/// Returns the plan state, updated from the observed state.
fn updated_state(desired: &PlanSpec, observed: &Observed, plan_state: &PlanState) -> PlanState {
    let mut next = plan_state.clone();
    if next.size == 0 {
        // If the plan state is empty but servers exist, they must not be removed at once.
        next.size =
            if observed.servers.desired > 0 { observed.servers.desired } else { desired.replicas };
    }
    if observed.leader().is_some() {
        let voters =
            observed.raft.iter().flat_map(|raft| &raft.servers).filter(|server| server.voter);
        next.voters = voters.map(|server| server.id.to_string()).collect();
        next.bootstrapped |=
            i32::try_from(next.voters.len()).is_ok_and(|voters| voters >= next.size);
    }
    next
}

/// Formats a time as in the status.
pub fn time_text(seconds: i64) -> String {
    k8s_openapi::jiff::Timestamp::from_second(seconds)
        .map(|time| time.to_string())
        .unwrap_or_default()
}

/// Parses a time from the status, in seconds since 1970; 0 if it is invalid.
pub fn time_seconds(text: &str) -> i64 {
    text.parse::<k8s_openapi::jiff::Timestamp>().map_or(0, k8s_openapi::jiff::Timestamp::as_second)
}
