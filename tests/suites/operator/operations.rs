//! Tests of `ConsulOperation` with a ConsulCluster whose only server is the tests' server agent.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tests::eventually;

use super::world::{MANAGEMENT, SECOND_SERVER, SERVER, TIMEOUT, World};

/// Name of the only server's pod.
const POD: &str = "consul-server-0";
/// Serf's status number for members that left.
const LEFT: u8 = 3;
/// Serf's status number for failed members.
const FAILED: u8 = 4;

/// Creates a ConsulCluster with one server in a namespace. The tests replace its StatefulSet
/// controller and kubelet.
pub fn cluster(world: &World, namespace: &str) {
    world.create(&json!({
        "apiVersion": "concord.dev/v1alpha1", "kind": "ConsulCluster",
        "metadata": {"name": "consul", "namespace": namespace},
        "spec": {"server": {"replicas": 1}, "client": {"enabled": false}},
    }));
    world.secret(namespace, "consul-bootstrap-acl-token", &json!({"token": MANAGEMENT}));
    start_pod(world, namespace);
}

/// Creates the server's pod, which is ready immediately. Kubernetes stores times in seconds, so
/// this waits for the next one: otherwise, a restart requested in the same second would treat the
/// pod as already restarted.
pub fn start_pod(world: &World, namespace: &str) -> Value {
    let labels = json!({
        "app.kubernetes.io/name": "concord",
        "app.kubernetes.io/instance": "consul",
        "app.kubernetes.io/component": "server",
    });
    let pod = world.create(&json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": POD, "namespace": namespace, "labels": labels},
        "spec": {"containers": [{"name": "server", "image": "concord:test"}]},
    }));
    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": pod["metadata"]["creationTimestamp"]});
    let status = json!({"phase": "Running", "podIP": SERVER, "podIPs": [{"ip": SERVER}], "conditions": [ready]});
    world.patch(
        &format!("/api/v1/namespaces/{namespace}/pods/{POD}/status"),
        &json!({"status": status}),
    );
    let second = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let created = second();
    eventually("the next second", TIMEOUT, || {
        if second() == created { Err("not yet".to_owned()) } else { Ok(()) }
    });
    pod
}

/// Waits until the server's pod is deleted and creates it again.
pub fn follow_restart(world: &World, namespace: &str, before: &Value) {
    let path = format!("/api/v1/namespaces/{namespace}/pods/{POD}");
    eventually("the pod to be deleted", TIMEOUT, || match world.call("GET", &path, None) {
        Ok(pod) if pod["metadata"]["uid"] == before["metadata"]["uid"] => {
            Err("still there".to_owned())
        }
        _ => Ok(()),
    });
    start_pod(world, namespace);
}

pub fn one_shots(world: &World) {
    let namespace = world.namespace("operations");
    cluster(world, &namespace);
    let ours = json!({"name": "consul"});
    let begin = |name: &str, spec: Value| {
        let mut spec = spec;
        spec["cluster"] = ours.clone();
        world.ours(&namespace, "ConsulOperation", name, spec)
    };
    let alone = begin("transfer", json!({"action": "TransferLeader"}));
    world.wait_for(&alone, "Failed", "Failed");
    let alive = begin("alive", json!({"action": "ForceLeave", "target": POD}));
    let failed = world.wait_for(&alive, "Failed", "Failed");
    assert!(failed["status"]["conditions"].to_string().contains("alive"), "{failed}");
    let unknown = begin("unknown", json!({"action": "RemovePeer", "target": "x", "confirm": "x"}));
    world.wait_for(&unknown, "Failed", "Failed");

    let path = format!("/api/v1/namespaces/{namespace}/pods/{POD}");
    let before = world.call("GET", &path, None).expect("the pod");
    let restart = begin("restart", json!({"action": "Restart", "ttlSecondsAfterFinished": 5}));
    follow_restart(world, &namespace, &before);
    let done = world.wait_for(&restart, "Complete", "Succeeded");
    assert_eq!(done["status"]["steps"].as_array().map(Vec::len), Some(1), "{done}");
    world.wait_gone(&restart);
}

/// Removes a failed second server from the Raft configuration and then forces it into the left
/// state.
pub fn lost_server(world: &World) {
    let namespace = world.namespace("lost-server");
    // The second server never votes, so that its failure does not affect the quorum, and autopilot
    // does not remove it.
    let settings = json!({"ServerStabilizationTime": "1h", "CleanupDeadServers": false});
    world.consul("PUT", "/v1/operator/autopilot/configuration", &settings.to_string());
    let second_server = world.start_second_server();
    let servers = "/v1/operator/raft/configuration";
    world.wait_for_consul(servers, |response| response.text().contains(SECOND_SERVER));
    let begin = |name: &str, action: &str| {
        let spec = json!({"action": action, "target": SECOND_SERVER, "confirm": SECOND_SERVER});
        world.ours(&namespace, "ConsulOperation", name, spec)
    };
    world.wait_for(&begin("too-early", "ForceLeave"), "Failed", "Failed");
    drop(second_server);
    world.wait_for(&begin("remove", "RemovePeer"), "Complete", "Succeeded");
    world.wait_for_consul(servers, |response| !response.text().contains(SECOND_SERVER));
    let has_state = |state: u8| {
        world.wait_for_consul("/v1/agent/members", |response| {
            let members: Value = serde_json::from_str(&response.text()).unwrap_or_default();
            let second_server = members
                .as_array()
                .and_then(|all| all.iter().find(|member| member["Name"] == SECOND_SERVER))
                .cloned();
            second_server.is_some_and(|second_server| second_server["Status"] == state)
        });
    };
    has_state(FAILED);
    world.wait_for(&begin("leave", "ForceLeave"), "Complete", "Succeeded");
    has_state(LEFT);
}
