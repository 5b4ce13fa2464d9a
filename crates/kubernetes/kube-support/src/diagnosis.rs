//! Explains why pods are missing or do not work, from the pods themselves and from the events about
//! them.

use k8s_openapi::api::core::v1::{ContainerStatus, Event, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};

/// Time in seconds after which a pod that is not scheduled or still starting counts as a problem.
const BEGINNING_SECONDS: i64 = 10;
/// Time in seconds after which a pod that runs, or waits for a slow node, counts as a problem.
const NOT_READY_SECONDS: i64 = 45;
/// Longest explanation taken from Kubernetes, in characters.
const TEXT_MAX: usize = 400;
/// Maximum number of events that are read for one object.
const EVENTS_MAX: u32 = 100;

/// Returns the reason why a pod does not work: `name: Reason: text`. `None` if it works or has only
/// just started.
pub async fn explain(client: &Client, pod: &Pod) -> Option<String> {
    if is_ready(pod) {
        return None;
    }
    let now = Timestamp::now().as_second();
    let namespace = pod.namespace().unwrap_or_default();
    let events = events(client, &namespace, "Pod", &pod.name_any()).await;
    let mut of_claims = Vec::new();
    if scheduling(pod).is_some() {
        for claim in claims(pod) {
            of_claims
                .extend(self::events(client, &namespace, "PersistentVolumeClaim", &claim).await);
        }
    }
    problem(pod, &events, &of_claims, now).map(|problem| format!("{}: {problem}", pod.name_any()))
}

/// Returns the reason why a StatefulSet or DaemonSet has too few pods, from the latest event of its
/// controller.
pub async fn explain_workload(
    client: &Client,
    namespace: &str,
    kind: &str,
    name: &str,
) -> Option<String> {
    let events = events(client, namespace, kind, name).await;
    let newest = events.iter().find(|event| event.type_.as_deref() == Some("Warning"))?;
    Some(format!("{name}: {}", describe(newest.reason.as_deref(), newest.message.as_deref())))
}

/// Returns the events about an object, newest first. Without permission to read events, the list is
/// empty.
async fn events(client: &Client, namespace: &str, kind: &str, name: &str) -> Vec<Event> {
    let api: Api<Event> = Api::namespaced(client.clone(), namespace);
    let query = format!("involvedObject.kind={kind},involvedObject.name={name}");
    let mut events = match api.list(&ListParams::default().fields(&query).limit(EVENTS_MAX)).await {
        Ok(list) => list.items,
        Err(error) => {
            tracing::debug!("cannot read the events of {kind} {name}: {error}");
            Vec::new()
        }
    };
    events.sort_by_key(|event| std::cmp::Reverse(time(event)));
    events
}

fn time(event: &Event) -> Option<Timestamp> {
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    last.max(event.event_time.as_ref().map(|time| time.0))
        .or_else(|| event.metadata.creation_timestamp.as_ref().map(|time| time.0))
}

/// Returns the problem of a pod. `events` are about the pod and `of_claims` about its volume
/// claims, newest first.
fn problem(pod: &Pod, events: &[Event], of_claims: &[Event], now: i64) -> Option<String> {
    let status = pod.status.as_ref();
    let phase = status.and_then(|status| status.phase.as_deref()).unwrap_or_default();
    if let Some(deleted) = &pod.metadata.deletion_timestamp {
        // The time includes the grace period.
        let late = now - deleted.0.as_second();
        let text = "the node does not confirm the deletion; if the node no longer exists, delete the Node object";
        return (late > BEGINNING_SECONDS).then(|| describe(Some("Terminating"), Some(text)));
    }
    if phase == "Failed" {
        return status.map(|status| {
            describe(status.reason.as_deref().or(Some("Failed")), status.message.as_deref())
        });
    }
    if let Some((since, reason, message)) = scheduling(pod) {
        if now - since < BEGINNING_SECONDS {
            return None;
        }
        let of_claim = of_claims
            .iter()
            .find(|event| is_about_binding(event))
            .and_then(|event| event.message.clone());
        let text = [message, of_claim].into_iter().flatten().collect::<Vec<_>>().join("; ");
        return Some(describe(Some(&reason), Some(&text)));
    }
    if let Some(found) = containers(pod).find_map(of_container) {
        return Some(found);
    }
    if is_ready(pod) || phase == "Succeeded" {
        return None;
    }
    let warning = events.iter().find(|event| event.type_.as_deref() == Some("Warning"));
    let is_running =
        containers(pod).any(|it| it.state.as_ref().is_some_and(|state| state.running.is_some()));
    // A busy kubelet reports timeouts that its next attempt resolves, such as `failed to sync secret
    // cache: timed out waiting for the condition`.
    let is_slow =
        warning.and_then(|it| it.message.as_ref()).is_some_and(|it| it.contains("timed out"));
    let timeout = if is_running || is_slow { NOT_READY_SECONDS } else { BEGINNING_SECONDS };
    match warning {
        _ if now - created(pod) < timeout => None,
        Some(event) => Some(describe(event.reason.as_deref(), event.message.as_deref())),
        None if is_running => {
            Some(describe(Some("NotReady"), Some("it is running but not ready; check its log")))
        }
        None if now - created(pod) < NOT_READY_SECONDS => None,
        None => silence(pod),
    }
}

/// Returns who does not respond if nothing has happened to a pod since its creation.
fn silence(pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let (reason, text) = match &spec.node_name {
        Some(_) if containers(pod).next().is_some() => return None,
        Some(node) => ("NotStarted", format!("the kubelet of node {node} does not respond")),
        None => {
            let scheduler = spec.scheduler_name.as_deref().unwrap_or("default-scheduler");
            (
                "NotScheduled",
                format!(
                    "the scheduler {scheduler:?} does not respond; check whether it is running"
                ),
            )
        }
    };
    Some(describe(Some(reason), Some(&text)))
}

/// Returns whether an event explains why a volume claim has no volume. Some of these events are not
/// warnings.
fn is_about_binding(event: &Event) -> bool {
    matches!(event.reason.as_deref(), Some("ProvisioningFailed" | "FailedBinding"))
}

fn of_container(container: &ContainerStatus) -> Option<String> {
    let state = container.state.clone().unwrap_or_default();
    let last = container
        .last_state
        .clone()
        .unwrap_or_default()
        .terminated
        .filter(|last| last.exit_code != 0);
    let ended = last.map(|last| {
        let reason = last
            .reason
            .filter(|reason| reason != "Error")
            .map(|reason| format!("{reason}, "))
            .unwrap_or_default();
        let words = last.message.map(|text| format!(": {}", tail(&text))).unwrap_or_default();
        format!("{reason}exit status {}{words}", last.exit_code)
    });
    if let Some(waiting) = state.waiting {
        let reason = waiting.reason.unwrap_or_default();
        return match (&*reason, ended) {
            ("" | "ContainerCreating" | "PodInitializing", _) => None,
            ("CrashLoopBackOff", Some(ended)) => Some(describe(Some(&reason), Some(&ended))),
            _ => Some(describe(Some(&reason), waiting.message.as_deref())),
        };
    }
    // Between two crashes, the container runs for a moment.
    let is_back = state.running.is_some() && !container.ready;
    ended
        .filter(|_| is_back && container.restart_count > 1)
        .map(|ended| describe(Some("Crashing"), Some(&ended)))
}

/// Returns the time since which a pod is unschedulable, with the scheduler's reason and message.
fn scheduling(pod: &Pod) -> Option<(i64, String, Option<String>)> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let found =
        conditions.iter().find(|item| item.type_ == "PodScheduled" && item.status == "False")?;
    let since = found.last_transition_time.as_ref().map_or(0, |time| time.0.as_second());
    Some((since, found.reason.clone().unwrap_or_default(), found.message.clone()))
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status.as_ref();
    let first =
        status.and_then(|status| status.init_container_statuses.as_ref()).into_iter().flatten();
    first.chain(status.and_then(|status| status.container_statuses.as_ref()).into_iter().flatten())
}

fn claims(pod: &Pod) -> Vec<String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes
        .filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.clone()))
        .collect()
}

fn created(pod: &Pod) -> i64 {
    pod.creation_timestamp().map_or(0, |time| time.0.as_second())
}

/// Returns whether a pod is ready and not being deleted.
#[must_use]
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    let ready =
        conditions.into_iter().flatten().any(|item| item.type_ == "Ready" && item.status == "True");
    ready && pod.metadata.deletion_timestamp.is_none()
}

/// Formats a reason and a message on one line.
fn describe(reason: Option<&str>, text: Option<&str>) -> String {
    let text = text.unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
    let text: String = text.chars().take(TEXT_MAX).collect();
    [reason.unwrap_or_default(), &text]
        .into_iter()
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join(": ")
}

/// Returns the end of a log, which contains the error.
fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.trim().lines().collect();
    lines[lines.len().saturating_sub(2)..].join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: i64 = 1_700_000_100;

    fn ago(seconds: i64) -> String {
        Timestamp::from_second(NOW - seconds).expect("a time").to_string()
    }

    /// Returns a pod that was created `age` seconds ago.
    fn pod(age: i64, status: &Value) -> Pod {
        let metadata = json!({"name": "consul-server-2", "creationTimestamp": ago(age)});
        serde_json::from_value(json!({"metadata": metadata, "status": status})).expect("a pod")
    }

    fn event(type_: &str, reason: &str, message: &str) -> Event {
        serde_json::from_value(json!({
            "metadata": {"name": "e"}, "involvedObject": {}, "type": type_, "reason": reason, "message": message,
        }))
        .expect("an event")
    }

    fn container(state: &Value, last: &Value) -> Value {
        let container = json!({
            "name": "consul", "image": "", "imageID": "", "ready": false, "restartCount": 3,
            "state": state, "lastState": last,
        });
        json!({"phase": "Pending", "containerStatuses": [container]})
    }

    fn unscheduled(since: i64, message: &str) -> Value {
        json!({"phase": "Pending", "conditions": [{
            "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message,
            "lastTransitionTime": ago(since),
        }]})
    }

    #[test]
    fn each_reason_for_a_stuck_pod_is_reported() {
        let waiting = |reason: &str, message: &str| {
            container(&json!({"waiting": {"reason": reason, "message": message}}), &json!({}))
        };
        let crashed = |state: Value, words: &str| {
            container(
                &state,
                &json!({"terminated": {"exitCode": 1, "reason": "Error", "message": words}}),
            )
        };
        let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        let crash_loop =
            json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s"}});
        let cases = [
            (
                waiting("ImagePullBackOff", "Back-off pulling image \"concord:9.9.9\""),
                "ImagePullBackOff: Back-off pulling image \"concord:9.9.9\"",
            ),
            (
                waiting("InvalidImageName", "couldn't parse image"),
                "InvalidImageName: couldn't parse image",
            ),
            (
                waiting("CreateContainerConfigError", "secret \"s3\" not found"),
                "CreateContainerConfigError: secret \"s3\" not found",
            ),
            (
                crashed(crash_loop.clone(), "starting\nport in use\n"),
                "CrashLoopBackOff: exit status 1: starting port in use",
            ),
            (container(&crash_loop, &killed), "CrashLoopBackOff: OOMKilled, exit status 137"),
            (crashed(json!({"running": {}}), "no"), "Crashing: exit status 1: no"),
            (unscheduled(20, "0/3 nodes are available"), "Unschedulable: 0/3 nodes are available"),
            (
                json!({"phase": "Failed", "reason": "Evicted", "message": "low on memory"}),
                "Evicted: low on memory",
            ),
        ];
        for (status, expected) in cases {
            assert_eq!(problem(&pod(20, &status), &[], &[], NOW).as_deref(), Some(expected));
        }
    }

    #[test]
    fn events_explain_what_the_pod_does_not_say() {
        let creating = container(&json!({"waiting": {"reason": "ContainerCreating"}}), &json!({}));
        let mount = event("Warning", "FailedMount", "secret \"mine\" not found");
        let normal = event("Normal", "Pulling", "pulling");
        assert_eq!(problem(&pod(20, &creating), std::slice::from_ref(&normal), &[], NOW), None);
        let found = problem(&pod(20, &creating), &[normal, mount.clone()], &[], NOW);
        assert_eq!(found.as_deref(), Some("FailedMount: secret \"mine\" not found"));
        assert_eq!(problem(&pod(2, &creating), &[mount], &[], NOW), None, "it has only just begun");
        let slow = [event("Warning", "FailedMount", "failed to sync secret cache: timed out")];
        assert_eq!(problem(&pod(20, &creating), &slow, &[], NOW), None, "the kubelet retries");
        assert!(problem(&pod(60, &creating), &slow, &[], NOW).is_some());
        let claim = event("Normal", "FailedBinding", "no storage class is set");
        let found = problem(&pod(20, &unscheduled(20, "unbound claims")), &[], &[claim], NOW);
        assert_eq!(
            found.as_deref(),
            Some("Unschedulable: unbound claims; no storage class is set")
        );
    }

    #[test]
    fn a_silent_scheduler_or_kubelet_is_reported() {
        let mut silent = pod(60, &json!({"phase": "Pending"}));
        let text = |pod: &Pod| problem(pod, &[], &[], NOW).unwrap_or_default();
        silent.spec = serde_json::from_value(json!({"containers": [], "schedulerName": "other"}))
            .expect("a spec");
        assert_eq!(
            text(&silent),
            "NotScheduled: the scheduler \"other\" does not respond; check whether it is running"
        );
        silent.spec =
            serde_json::from_value(json!({"containers": [], "nodeName": "n1"})).expect("a spec");
        assert_eq!(text(&silent), "NotStarted: the kubelet of node n1 does not respond");
    }

    #[test]
    fn pods_that_begin_or_work_have_no_problem() {
        let running = container(&json!({"running": {}}), &json!({}));
        assert_eq!(problem(&pod(30, &running), &[], &[], NOW), None);
        assert!(
            problem(&pod(50, &running), &[], &[], NOW)
                .is_some_and(|text| text.starts_with("NotReady"))
        );
        assert_eq!(problem(&pod(3, &unscheduled(3, "unbound claims")), &[], &[], NOW), None);
        let ready =
            json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        assert_eq!(
            problem(&pod(99, &ready), &[event("Warning", "Unhealthy", "once")], &[], NOW),
            None
        );
        let mut leaving = pod(99, &ready);
        leaving.metadata.deletion_timestamp = pod(5, &ready).metadata.creation_timestamp;
        assert_eq!(problem(&leaving, &[], &[], NOW), None);
        leaving.metadata.deletion_timestamp = pod(60, &ready).metadata.creation_timestamp;
        assert!(
            problem(&leaving, &[], &[], NOW).is_some_and(|text| text.starts_with("Terminating"))
        );
    }
}
