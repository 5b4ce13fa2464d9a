//! Controller of operations. It observes the cluster, records the next step in the status, and
//! executes it.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, PeerToRemove, QueryOptions};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, Preconditions};
use kube::runtime::events::EventType;
use kube_support::api_error::error_message;
use kube_support::diagnosis::explain;
use kube_support::lookup::Lookup as _;
use model::MemberStatus;
use operator_api::ConsulCluster;
use operator_api::names::Names;
use operator_api::operation::{Action, ConsulOperation, OperationStatus, StepDone};
use operator_runtime::conditions::{ConditionUpdate, condition};
use operator_runtime::once::{self, Origin};
use operator_runtime::{Controller, Next as Requeue, ResourceContext, access};

use super::next::{
    Next, ObservedCluster, OperationRequest, OperationStep, Server, ServerPod, next,
};
use crate::cluster::consul::{connected, health};
use crate::cluster::plan::stops_servers;

/// Interval for checking a running operation.
const REQUEUE: Duration = Duration::from_secs(1);
/// Timeout in seconds of operations other than restarts.
const TRY_SECONDS_MAX: i64 = 120;
/// Maximum number of steps in the status.
const STEPS_MAX: usize = 50;

/// Runs the controller until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    Controller::new(&resources).run(reconcile, resources).await;
}

async fn reconcile(
    operation: Arc<ConsulOperation>,
    resources: Arc<ResourceContext>,
) -> kube::Result<Requeue> {
    let Some(operation) = resources.fresh(&*operation).await? else {
        return Ok(Requeue::Change);
    };
    if operation.metadata.deletion_timestamp.is_some() {
        return Ok(Requeue::Change);
    }
    let status = operation.status.clone().unwrap_or_default();
    if end_copy(&resources, &operation, &status).await? {
        return Ok(Requeue::Change);
    }
    if !status.finished_at.is_empty() {
        return expire(&resources, &operation, &status).await;
    }
    let now = Timestamp::now();
    let mut new = status.clone();
    if new.started_at.is_empty() {
        new.started_at = now.to_string();
    }
    let started =
        new.started_at.parse().map_or(now.as_second(), |time: Timestamp| time.as_second());
    let namespace = operation.namespace().unwrap_or_default();
    let consul = access::connect_to_manage(&operation.spec.cluster, &resources, &namespace).await;
    let mut step = decide(&resources, &operation, &consul, &mut new, started).await;
    // Only a restart takes the lock, so that requests without a response do not delay repairs.
    let stops_server = matches!(step, Next::Act(OperationStep::DeletePod(..)));
    let _guard = match &operation.spec.cluster.name {
        Some(name) if stops_server => {
            let guard = resources.locks.lock(&namespace, name).await;
            step = decide(&resources, &operation, &consul, &mut new, started).await;
            Some(guard)
        }
        _ => None,
    };
    if operation.spec.action != Action::Restart && now.as_second() - started > TRY_SECONDS_MAX {
        step = timed_out(step);
    }
    note(
        &mut new,
        &status,
        &step,
        operation.metadata.generation.unwrap_or_default(),
        &now.to_string(),
    );
    if !new.finished_at.is_empty() {
        once::record(&resources, &operation, Some(&new)).await?;
    }
    if new != status {
        resources.write_status(&operation, &new).await?;
    }
    match (&step, &consul) {
        (Next::Act(next_step), Ok(consul)) => {
            resources.event(&operation, EventType::Normal, "Step", &describe(next_step)).await;
            if let Err(text) = act(&resources, &operation, consul, next_step).await {
                resources.event(&operation, EventType::Warning, "StepFailed", &text).await;
            }
        }
        (Next::Done(text), _) => {
            resources.event(&operation, EventType::Normal, "Succeeded", text).await;
        }
        (Next::Fail(text), _) => {
            resources.event(&operation, EventType::Warning, "Failed", text).await;
        }
        _ => {}
    }
    Ok(Requeue::After(REQUEUE))
}

/// Observes the cluster and returns the next step. Records the first leader in the status.
async fn decide(
    resources: &ResourceContext,
    operation: &ConsulOperation,
    consul: &Result<Client, access::AccessError>,
    new: &mut OperationStatus,
    started: i64,
) -> Next {
    let now = Timestamp::now().as_second();
    let seen = match consul {
        Ok(consul) => {
            let seen = Box::pin(view(resources, operation, consul, now)).await;
            seen.unwrap_or_else(|error| {
                Err(format!("Kubernetes refuses: {}", error_message(&error)))
            })
        }
        Err(error) => Err(error.to_string()),
    };
    match &seen {
        Ok(view) => {
            if let Some(leader) = view.servers.iter().find(|server| server.leader)
                && new.leader_before.is_empty()
            {
                new.leader_before.clone_from(&leader.node);
            }
            let spec = &operation.spec;
            let leader_before = &*new.leader_before;
            let has_acted = !new.steps.is_empty();
            let target = spec.target.as_deref();
            next(
                &OperationRequest {
                    action: spec.action,
                    target,
                    leader_before,
                    started,
                    has_acted,
                },
                view,
            )
        }
        Err(text)
            if matches!(
                consul,
                Err(access::AccessError::NotPermitted(_) | access::AccessError::ExternalServers(_))
            ) =>
        {
            Next::Fail(text.clone())
        }
        Err(text) => Next::Wait(text.clone()),
    }
}

/// Returns the failure of an operation that has not ended in time.
fn timed_out(step: Next) -> Next {
    let late = |text: &str| Next::Fail(format!("not completed within {TRY_SECONDS_MAX} s: {text}"));
    match step {
        Next::Wait(text) => late(&text),
        Next::Act(step) => late(&describe(&step)),
        Next::Done(_) | Next::Fail(_) => step,
    }
}

/// Gives the copy of an operation its final status. Returns false for an original.
async fn end_copy(
    resources: &ResourceContext,
    operation: &ConsulOperation,
    status: &OperationStatus,
) -> kube::Result<bool> {
    let result = Some(status).filter(|status| !status.finished_at.is_empty());
    let Origin::Copy(result) = once::record(resources, operation, result).await? else {
        return Ok(false);
    };
    let result = result.unwrap_or_else(|| {
        let mut new = status.clone();
        let step = Next::Fail(once::UNKNOWN_RESULT.to_owned());
        let generation = operation.metadata.generation.unwrap_or_default();
        note(&mut new, status, &step, generation, &Timestamp::now().to_string());
        new
    });
    resources.write_status(operation, &result).await.map(|()| true)
}

/// Adds a step to the status, before it is executed.
fn note(new: &mut OperationStatus, old: &OperationStatus, step: &Next, generation: i64, now: &str) {
    let (phase, complete) = match step {
        Next::Wait(text) => ("Running", ConditionUpdate::no("Waiting", text.clone())),
        Next::Act(action) => {
            let what = describe(action);
            // Retries are not listed again.
            if new.steps.last().is_none_or(|last| last.what != what) && new.steps.len() < STEPS_MAX
            {
                new.steps.push(StepDone { time: now.to_owned(), what: what.clone() });
            }
            ("Running", ConditionUpdate::no("Working", what))
        }
        Next::Done(text) => ("Succeeded", ConditionUpdate::yes("Succeeded", text.clone())),
        Next::Fail(text) => ("Failed", ConditionUpdate::no("Failed", text.clone())),
    };
    phase.clone_into(&mut new.phase);
    if phase != "Running" {
        now.clone_into(&mut new.finished_at);
    }
    let failed = match step {
        Next::Fail(text) => ConditionUpdate::yes("Failed", text.clone()),
        _ => ConditionUpdate::no("NoFailure", ""),
    };
    new.conditions = vec![
        condition("Complete", &complete, &old.conditions, generation, now),
        condition("Failed", &failed, &old.conditions, generation, now),
    ];
}

fn describe(step: &OperationStep) -> String {
    match step {
        OperationStep::Transfer(None) => "transfer leadership to the best follower".to_owned(),
        OperationStep::Transfer(Some(id)) => format!("transfer leadership to the server {id}"),
        OperationStep::RemovePeer(id) => format!("remove the server {id}"),
        OperationStep::ForceLeave(node) => format!("force {node} to leave"),
        OperationStep::DeletePod(name, uid) => format!("restart {name} (pod {uid})"),
    }
}

async fn act(
    resources: &ResourceContext,
    operation: &ConsulOperation,
    consul: &Client,
    step: &OperationStep,
) -> Result<(), String> {
    let to_text = |error: client::Error| error.to_string();
    match step {
        OperationStep::Transfer(id) => {
            consul.raft_transfer_leader(id.as_deref()).await.map_err(to_text)
        }
        OperationStep::RemovePeer(id) => {
            consul.raft_remove_peer(&PeerToRemove::Id(id.clone()), "").await.map_err(to_text)
        }
        OperationStep::ForceLeave(node) => consul.force_leave(node, false).await.map_err(to_text),
        OperationStep::DeletePod(name, uid) => {
            let pods: Api<Pod> = resources.api_in_namespace_of(operation);
            let exactly = Preconditions { uid: Some(uid.clone()), ..Preconditions::default() };
            let params = DeleteParams { preconditions: Some(exactly), ..DeleteParams::default() };
            match pods.delete(name, &params).await {
                // The pod is already deleted or replaced, which is the wanted result.
                Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => Ok(()),
                other => other.map(drop).map_err(|error| error.to_string()),
            }
        }
    }
}

/// Observes the servers, the members and the pods. The inner error is Consul's.
async fn view(
    resources: &ResourceContext,
    operation: &ConsulOperation,
    consul: &Client,
    now: i64,
) -> kube::Result<Result<ObservedCluster, String>> {
    let mut view = ObservedCluster { now, ..ObservedCluster::default() };
    if let Some(name) = &operation.spec.cluster.name {
        let clusters: Api<ConsulCluster> = resources.api_in_namespace_of(operation);
        if let Some(cluster) = clusters.find(name).await? {
            view.replicas = usize::try_from(cluster.spec.server.replicas).unwrap_or_default();
            view.has_others = !cluster.spec.join.is_empty();
            let running = cluster.status.as_ref().and_then(|status| status.operation.as_ref());
            view.busy_with = running.filter(|it| stops_servers(it)).map(|it| it.type_.clone());
            let pods: Api<Pod> = resources.api_in_namespace_of(operation);
            let query = ListParams::default().labels(&Names::of(&cluster).server_query());
            for pod in pods.list(&query).await?.items {
                let problem = explain(&resources.client, &pod).await;
                view.pods.push(ServerPod { problem, ..server_pod(&pod) });
            }
        }
    }
    let options = QueryOptions::default();
    // Only the target matters, and the list of all members can exceed the limit of a response.
    let filter = format!(
        "Name == {}",
        serde_json::json!(operation.spec.target.as_deref().unwrap_or_default())
    );
    let (raft, members) = tokio::join!(
        consul.raft_configuration(&options),
        consul.members_in(false, "_all", &filter)
    );
    match (raft, members) {
        (Ok(raft), Ok(members)) => {
            let server = |it: model::RaftServer| Server {
                id: it.id.to_string(),
                node: it.node,
                leader: it.leader,
                voter: it.voter,
            };
            let health = health(consul).await;
            view.failure_tolerance = health.as_ref().map(|health| health.failure_tolerance);
            // A pod with data is also ready while it finds no leader.
            let connected = connected(health);
            for pod in &mut view.pods {
                pod.ready_since
                    .take_if(|_| connected.iter().all(|server| *server.name != *pod.name));
            }
            view.servers = raft.servers.into_iter().map(server).collect();
            let state = |status| {
                MemberStatus::from_number(status).map_or("unknown", MemberStatus::as_str).to_owned()
            };
            view.members =
                members.into_iter().map(|member| (member.name, state(member.status))).collect();
            Ok(Ok(view))
        }
        (Err(error), _) | (_, Err(error)) => Ok(Err(error.to_string())),
    }
}

fn server_pod(pod: &Pod) -> ServerPod {
    let conditions =
        pod.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let ready = conditions.iter().find(|item| item.type_ == "Ready" && item.status == "True");
    ServerPod {
        name: pod.name_any(),
        uid: pod.uid().unwrap_or_default(),
        created: pod.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second()),
        ready_since: ready
            .map(|item| item.last_transition_time.as_ref().map_or(0, |time| time.0.as_second())),
        terminating: pod.metadata.deletion_timestamp.is_some(),
        problem: None,
    }
}

/// Deletes a finished operation when its time to live has expired.
async fn expire(
    resources: &ResourceContext,
    operation: &ConsulOperation,
    status: &OperationStatus,
) -> kube::Result<Requeue> {
    let Some(seconds) = operation.spec.ttl_seconds_after_finished else {
        return Ok(Requeue::Change);
    };
    let ended = status.finished_at.parse().unwrap_or_else(|_| Timestamp::now());
    let left = i64::from(seconds) - (Timestamp::now().as_second() - ended.as_second());
    if left > 0 {
        return Ok(Requeue::After(Duration::from_secs(left.unsigned_abs())));
    }
    let operations: Api<ConsulOperation> = resources.api_in_namespace_of(operation);
    match operations.delete(&operation.name_any(), &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => {}
        other => drop(other?),
    }
    Ok(Requeue::Change)
}
