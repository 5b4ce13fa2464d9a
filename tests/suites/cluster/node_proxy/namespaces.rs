//! The helper only changes the network namespace of a pod, although other namespaces have processes
//! in the pod's cgroup.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::json;
use tests::pods::{Pod, node_with_pods, pair};
use tests::{Agent, Program, eventually};

use super::{
    Part, RefusingNode, TIMEOUT, call, call_in_mesh, is_accepted, register, serve, start_plugin,
    wait_until_accepted,
};

/// A container as CRI-O runs it: `conmon` is in the pod's cgroup and the node's network, and starts
/// the container with `runc`.
struct Container {
    conmon: Part,
    bundle: tempfile::TempDir,
}

impl Container {
    fn start(node: &Pod, pod: &Pod) -> Self {
        let bundle = tempfile::tempdir().expect("a temporary folder");
        let dir = bundle.path();
        fs::create_dir(dir.join("root")).expect("a folder");
        fs::copy("/bin/busybox", dir.join("root/busybox")).expect("busybox-static is installed");
        let namespaces =
            json!([{"type": "mount"}, {"type": "pid"}, {"type": "network", "path": pod.network()}]);
        let spec = json!({
            "ociVersion": "1.0.2", "root": {"path": "root"},
            "process": {"args": ["/busybox", "sleep", "600"], "cwd": "/"},
            "mounts": [{"destination": "/proc", "type": "proc", "source": "proc"}],
            "linux": {"cgroupsPath": format!("/crio-pod{}", pod.uid), "namespaces": namespaces},
        });
        fs::write(dir.join("config.json"), spec.to_string()).expect("a file");
        let script = r#"echo $$ > "$0/cgroup.procs" && exec conmon --sync --cid app --cuuid app --name app \
            --runtime "$(command -v runc)" --runtime-arg "--root=$PWD/state" --no-pivot --bundle "$PWD" \
            --container-pidfile "$PWD/pid" --log-path "$PWD/log" --socket-dir-path "$PWD""#;
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(pod.cgroup()).current_dir(dir).stdin(Stdio::null());
        let container = Self { conmon: node.inside(|| Part::spawn(&mut command)), bundle };
        eventually("the container to start", TIMEOUT, || container.runc(&["start"]));
        container
    }

    fn runc(&self, arguments: &[&str]) -> Result<(), String> {
        let mut runc = Command::new("runc");
        runc.arg("--root").arg(self.bundle.path().join("state")).args(arguments).arg("app");
        let output = runc.output().map_err(|error| error.to_string())?;
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // The container may not have started.
        let _ = self.runc(&["delete", "--force"]);
    }
}

/// Returns whether a network has the chain that filters the callers of a pod.
fn has_pod_rules(network: &Pod) -> bool {
    let output = network.inside(|| Command::new("nft").arg("list ruleset").output());
    String::from_utf8_lossy(&output.expect("nft runs").stdout).contains("chain input")
}

/// Waits until one of two networks has the rules of a pod, which must be `pod`.
fn assert_rules_appear(pod: &Pod, other: &Pod) {
    eventually("the rules", TIMEOUT, || {
        assert!(!has_pod_rules(other), "the helper has changed the wrong network");
        has_pod_rules(pod).then_some(()).ok_or_else(|| "none yet".to_owned())
    });
}

#[test]
#[ignore = "needs root"]
fn conmon_does_not_lead_the_helper_into_the_network_of_the_node() {
    let [node, web, api] = node_with_pods();
    api.empty_cgroup();
    let container = Container::start(&node, &api);
    let network = fs::read_link(format!("/proc/{}/ns/net", container.conmon.0.id()));
    assert_eq!(network.expect("conmon runs"), fs::read_link(node.network()).expect("a node"));
    serve(&node, 10250);
    serve(&api, 8080);
    let mesh = RefusingNode::start(&node);
    register(&mesh.agent, &web, "web");
    register(&mesh.agent, &api, "api");
    let _proxy = mesh.start_proxy();
    assert_rules_appear(&api, &node);
    eventually("a call through the mesh", TIMEOUT, || call_in_mesh(&web, "10.88.0.3:8080"));
    call(&web, "10.88.0.1:10250").expect("the kubelet is reachable");
    assert!(!is_accepted(&node, "10.88.0.3:8080"), "the node has no identity in the mesh");

    mesh.list("kubernetes-mesh-members", &[&format!("excluded/{}", api.uid)]);
    let removal = json!({"Node": "kubernetes-pods", "ServiceID": api.uid});
    super::put(&mesh.agent, "/v1/catalog/deregister", &removal);
    wait_until_accepted(&node, "10.88.0.3:8080", true);
    assert!(!has_pod_rules(&node));
}

#[test]
#[ignore = "needs root"]
fn a_nested_namespace_is_skipped_also_after_a_restart_of_the_helper() {
    let [nested, _peer] = pair();
    let [web, api] = pair();
    let processes = fs::read_to_string(nested.cgroup().join("cgroup.procs")).expect("a cgroup");
    for process in processes.lines() {
        fs::write(api.cgroup().join("cgroup.procs"), process).expect("the process moves");
    }
    serve(&api, 8080);
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    register(&agent, &web, "web");
    register(&agent, &api, "api");
    let socket = format!("-socket={}", agent.data_dir().join("helper.sock").display());
    let _proxy = Part::start(&agent, &["-node=node", &socket]);
    for _ in 0..2 {
        let _helper = Part::start(&agent, &["-helper", &socket]);
        assert_rules_appear(&api, &nested);
        eventually("a call through the mesh", TIMEOUT, || call_in_mesh(&web, "10.88.0.2:8080"));
    }
    // Only an empty cgroup can be removed.
    drop(nested);
}

#[test]
#[ignore = "needs root"]
fn neither_the_catalog_nor_the_runtime_can_name_the_node_as_a_pod() {
    let [node, _web, _api] = node_with_pods();
    let mesh = RefusingNode::start(&node);
    mesh.list("kubernetes-mesh", &["shop"]);
    register(&mesh.agent, &node, "web");
    let log = mesh.dir.path().join("proxy.log");
    let output = fs::File::create(&log).expect("a file");
    let _proxy = Part::spawn(mesh.proxy_command().arg("-log-level=debug").stdout(output));
    let wait_for_refusal = |reason: &str| {
        eventually(reason, TIMEOUT, || {
            let log = fs::read_to_string(&log).expect("the log");
            assert!(!has_pod_rules(&node), "the helper has changed the node's network");
            if log.contains(reason) { Ok(()) } else { Err(log) }
        });
    };
    wait_for_refusal("does not belong to the node");
    mesh.wait_for_plugin();
    let _plugin = Part(start_plugin(&node, &format!("{}/plugin.sock", mesh.dir.path().display())));
    wait_for_refusal("the pod uses the node's network");
}
