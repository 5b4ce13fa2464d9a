//! Tests of `kubectl consul`, which uses the API server's proxy to the cluster's Service.

use std::process::Command;

use serde_json::json;
use tests::eventually;

use super::operations::{cluster, follow_restart};
use super::world::{SERVER, TIMEOUT, World};

/// Makes the server reachable through the Service of the cluster.
fn publish_server(world: &World, namespace: &str) {
    // The endpoint controllers would create this object for the pod.
    world.create(&json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": "consul-1", "namespace": namespace, "labels": {"kubernetes.io/service-name": "consul"}},
        "addressType": "IPv4", "ports": [{"name": "http", "port": 8500}], "endpoints": [{"addresses": [SERVER], "conditions": {"ready": true}}],
    }));
    let pod = world
        .call("GET", &format!("/api/v1/namespaces/{namespace}/pods/consul-server-0"), None)
        .expect("the pod");
    let target = json!({
        "kind": "Pod", "name": "consul-server-0", "namespace": namespace, "uid": pod["metadata"]["uid"],
    });
    world.create(&json!({
        "apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "consul", "namespace": namespace},
        "subsets": [{"addresses": [{"ip": SERVER, "targetRef": target}], "ports": [{"name": "http", "port": 8500}]}],
    }));
    eventually("the cluster's Service", TIMEOUT, || {
        world.call("GET", &format!("/api/v1/namespaces/{namespace}/services/consul"), None)
    });
}

pub fn plugin(world: &World) {
    let namespace = world.namespace("people");
    cluster(world, &namespace);
    publish_server(world, &namespace);
    let dir = tempfile::tempdir().expect("a folder");
    let program = std::env::var_os("CONCORD_PLUGIN").expect("a program");
    let file = dir.path().join("state.snap");
    let file = file.to_str().expect("text");
    let start = |words: &[&str]| {
        let mut command = Command::new(&program);
        command
            .args(words)
            .args(["-n", &namespace])
            .env("KUBECONFIG", world.dir.path().join("admin"));
        command
    };
    let say = |words: &[&str]| {
        let output = start(words).output().expect("it runs");
        let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat())
            .into_owned();
        (output.status.success(), text)
    };
    let fine = |words: &[&str]| {
        let (is_ok, text) = say(words);
        assert!(is_ok, "{words:?}: {text}");
        text
    };
    eventually("the operator to see the leader", TIMEOUT, || {
        let status = fine(&["status"]);
        if status.contains("people/consul") && status.contains("consul-server-0") {
            Ok(())
        } else {
            Err(status)
        }
    });
    let peers = fine(&["peers"]);
    assert!(peers.contains("leader") && peers.contains("consul-server-0"), "{peers}");

    world.consul("PUT", "/v1/kv/people", "before");
    eventually("the change in the history", TIMEOUT, || {
        let (is_ok, text) = say(&["history", "key", "people", "-since", "1h"]);
        if is_ok && text.contains("people") { Ok(()) } else { Err(text) }
    });
    assert!(say(&["troubleshoot", "cluster"]).1.contains("consul-server-0 is the leader"));
    assert!(fine(&["operator", "top", "-format=json"]).contains("RequestsPerSecond"));
    assert!(fine(&["services", "health", "consul"]).contains("1 of 1"));
    let (is_ok, text) = say(&["troubleshoot", "call", "shop/web", "db", "-path", "/"]);
    assert!(!is_ok && text.contains(" web is not registered"), "{text}");
    let absent = start(&["troubleshoot", "dns", "absent"]).output().expect("it runs");
    assert_eq!(absent.status.code(), Some(3), "{absent:?}");

    assert!(fine(&["snapshot", file]).starts_with("Saved "));
    world.consul("PUT", "/v1/kv/people", "after");
    let (is_ok, text) = say(&["restore", file]);
    assert!(!is_ok && text.contains("--confirm=consul"), "{text}");
    assert_eq!(world.consul("GET", "/v1/kv/people?raw", "").text(), "after");
    fine(&["restore", file, "--confirm=consul"]);
    assert_eq!(world.consul("GET", "/v1/kv/people?raw", "").text(), "before");

    let (is_ok, text) = say(&["transfer-leader"]);
    assert!(!is_ok && text.contains("no other server"), "{text}");
    let path = format!("/api/v1/namespaces/{namespace}/pods/consul-server-0");
    let before = world.call("GET", &path, None).expect("the pod");
    let restart =
        start(&["restart"]).stdout(std::process::Stdio::piped()).spawn().expect("it runs");
    follow_restart(world, &namespace, &before);
    let ended = restart.wait_with_output().expect("it ends");
    assert!(
        ended.status.success()
            && String::from_utf8_lossy(&ended.stdout).contains("restart consul-server-0")
    );

    let report = dir.path().join("report");
    fine(&["report", report.to_str().expect("text")]);
    let read = |name: &str| std::fs::read_to_string(report.join(name)).expect("a file");
    assert!(
        read("cluster.yaml").contains("ConsulCluster")
            && read("raft.json").contains("consul-server-0")
    );
    assert!(read("consuloperations.yaml").contains("TransferLeader"));
    for entry in std::fs::read_dir(&report).expect("a folder") {
        let text = std::fs::read_to_string(entry.expect("an entry").path()).expect("text");
        assert!(!text.contains(super::world::MANAGEMENT), "a report has no tokens");
    }
}
