//! Tests of the main functions of a cluster from pods on different nodes: writes, reads and DNS.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::cluster::seconds;
use crate::environment::Environment;
use crate::kubectl::{text, wait_for};

/// Timeout from a registration to its DNS response in another pod.
const RESOLVED_MAX: Duration = Duration::from_secs(60);

/// Writes through the servers' Service on one node and reads through the client agent on another
/// node.
pub fn write_and_read_across_nodes(environment: &Environment) -> Result<()> {
    for node in ["test-node1", "test-node2"] {
        start_shell(environment, node)?;
    }
    let kubectl = &environment.kubectl;
    let written = kubectl.shell("shell-test-node1", &put("consul", "/v1/kv/greeting", "hello"))?;
    ensure!(written.contains(" 200 ") && written.trim().ends_with("true"), "PUT: {written}");
    let read = kubectl
        .shell("shell-test-node2", "wget -q -O - http://consul-agent:8500/v1/kv/greeting?raw")?;
    ensure!(read == "hello", "GET: {read}");
    let myself =
        kubectl.shell("shell-test-node2", "wget -q -O - http://consul-agent:8500/v1/agent/self")?;
    let myself: serde_json::Value = serde_json::from_str(&myself)?;
    ensure!(
        myself["Config"]["NodeName"] == "test-node2",
        "the agent Service left the node: {}",
        myself["Config"]
    );
    ensure!(myself["Config"]["Server"] == false, "not a client agent: {}", myself["Config"]);
    Ok(())
}

/// Registers a service in one pod and resolves it through cluster DNS in another.
pub fn register_and_resolve(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let pod = kubectl.get(&["pod", "shell-test-node1"])?;
    let address = text(&pod, "/status/podIP");
    let service = format!(r#"{{"Name":"web","Port":8080,"Address":"{address}"}}"#);
    let kind = if address.contains(':') { "aaaa" } else { "a" };
    let start = Instant::now();
    let response = kubectl
        .shell("shell-test-node1", &put("consul-agent", "/v1/agent/service/register", &service))?;
    ensure!(response.contains(" 200 "), "register: {response}");
    for name in ["web.service.consul", "consul.service.consul"] {
        wait_for(&format!("{name} in another pod"), RESOLVED_MAX, || {
            let response =
                kubectl.shell("shell-test-node2", &format!("nslookup -type={kind} {name}"))?;
            Ok((name.starts_with("consul") || response.contains(&address)).then_some(()))
        })?;
        if name.starts_with("web") {
            environment
                .measurements
                .ours("register in a pod -> resolved in another", seconds(start.elapsed()));
        }
    }
    let outside = kubectl.shell(
        "shell-test-node2",
        &format!("nslookup -type={kind} kubernetes.default.svc.cluster.local"),
    )?;
    let api = text(&kubectl.get(&["service", "kubernetes"])?, "/spec/clusterIP");
    ensure!(outside.contains(&format!("{api}\n")), "other names must resolve as before: {outside}");
    kubectl.run(&["wait", "--for=condition=DNSReady", "cc/consul", "--timeout=300s"]).map(drop)
}

/// Starts a pod with a shell on a node, if there is none.
pub fn start_shell(environment: &Environment, node: &str) -> Result<()> {
    let pod = serde_json::json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": format!("shell-{node}")},
        "spec": {
            "nodeSelector": {"kubernetes.io/hostname": node},
            "terminationGracePeriodSeconds": 0,
            "containers": [environment.shell("exec sleep 86400")],
        },
    });
    environment.kubectl.apply(&pod.to_string())?;
    let name = format!("pod/shell-{node}");
    environment.kubectl.run(&["wait", "--for=condition=Ready", &name, "--timeout=180s"])?;
    Ok(())
}

/// Returns a shell command that sends a PUT request, because the shell's wget only supports GET and
/// POST. The input stays open until the response arrives, like the input of an HTTP client: the
/// agent does not respond after the client has closed the connection.
fn put(host: &str, path: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "answered=$(mktemp -u) && mkfifo $answered && \
         {{ printf '%s' 'PUT {path} HTTP/1.0\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n{body}'; cat $answered; }} \
         | {{ nc {host} 8500; : > $answered; }}"
    )
}
