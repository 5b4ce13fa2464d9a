//! Measures what the mesh costs: the same requests from pod to pod without it, through the node
//! proxies, and through Envoy in both pods. `cargo xtask compare mesh` runs it, with optimized
//! programs.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use load::{Http, HttpCall, open_loop};
use serde_json::{Value, json};

use crate::environment::Environment;
use crate::kubectl::{Kubectl, text, wait_for};
use crate::mesh::{meshed_namespace, set_mesh};

const NAMESPACE: &str = "cost";
/// Timeout for the pods and their proxies to be ready.
const READY_MAX: Duration = Duration::from_secs(120);
const CLIENTS: usize = 16;
/// Requests per second.
const RATE: f64 = 1000.0;
const MEASURED: Duration = Duration::from_secs(10);
/// Annotations of pods with Envoy: the caller's also name the service that it calls.
const ENVOY: (&str, &str) = ("concord.dev/proxy", "envoy");
const UPSTREAM: (&str, &str) =
    ("consul.hashicorp.com/connect-service-upstreams", "served-by-envoy:1234");

/// Sends requests to an address and prints their latencies. It runs inside the network of a pod.
pub fn call(address: &str) -> Result<()> {
    let address: SocketAddr = address.parse()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let request = || HttpCall {
                method: "GET",
                path: "/v1/status/leader".to_owned(),
                body: Vec::new(),
            };
            clients.push(Http::open(address, request).await?);
        }
        open_loop(clients, RATE, MEASURED).await
    })?;
    println!(
        "{}",
        json!({"rate": outcome.rate(), "p50": outcome.percentile_ms(50.0), "p99": outcome.percentile_ms(99.0)})
    );
    Ok(())
}

/// Returns a Deployment with an agent that answers requests and does nothing else.
fn deployment(environment: &Environment, name: &str, annotations: &[(&str, &str)]) -> Value {
    let annotations: serde_json::Map<String, Value> =
        annotations.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
    let container = json!({
        "name": "main", "image": environment.image, "imagePullPolicy": "IfNotPresent",
        "command": ["/bin/consul", "agent", "-dev", "-client=0.0.0.0"], "ports": [{"containerPort": 8500}],
    });
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}, "annotations": annotations}, "spec": {"containers": [container]},
            },
        },
    })
}

/// Finds the processes whose program has this name and one of whose arguments contains a text.
fn processes(program: &str, argument: &str) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let Ok(line) = std::fs::read(entry.path().join("cmdline")) else { continue };
        let line = String::from_utf8_lossy(&line);
        let is_wanted = line.split('\0').next().is_some_and(|name| name.contains(program));
        if is_wanted && line.split('\0').any(|word| word.contains(argument)) {
            found.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    Ok(found)
}

/// Returns the CPU time in seconds and the memory in MB of some processes. Each counts its part of
/// pages that it shares with others.
fn usage(processes: &[String]) -> Result<(f64, f64)> {
    let (mut seconds, mut megabytes) = (0.0, 0.0);
    for process in processes {
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
        // After the name in parentheses, user time is the 12th field and system time the 13th, in
        // hundredths of a second.
        let fields: Vec<f64> = stat
            .rsplit(')')
            .next()
            .unwrap_or_default()
            .split_whitespace()
            .map(|it| it.parse().unwrap_or(0.0))
            .collect();
        seconds += (fields[11] + fields[12]) / 100.0;
        let pages = std::fs::read_to_string(format!("/proc/{process}/smaps_rollup"))?;
        let memory = pages
            .lines()
            .find_map(|line| line.strip_prefix("Pss:"))
            .context("the process has ended")?;
        megabytes += memory.trim().trim_end_matches(" kB").parse::<f64>()? / 1024.0;
    }
    Ok((seconds, megabytes))
}

/// Calls an address from a pod, which has this process.
fn call_from(process: &str, address: &str) -> Result<Value> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{process}/ns/net")).arg("--").arg(std::env::current_exe()?);
    let output = command.args(["calls", address]).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Returns a process of the only pod of an application.
fn process_of(kubectl: &Kubectl, app: &str) -> Result<String> {
    let pods = kubectl.list(&["pods", "-n", NAMESPACE, "-l", &format!("app={app}")])?;
    let uid = text(pods.first().context("no pod")?, "/metadata/uid");
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let cgroup = std::fs::read_to_string(entry.path().join("cgroup")).unwrap_or_default();
        if cgroup.contains(&uid) && entry.path().join("ns/net").exists() {
            return Ok(entry.file_name().to_string_lossy().into_owned());
        }
    }
    anyhow::bail!("the pod of {app} has no process")
}

/// Measures the three ways in one run.
pub fn measure(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let namespace = meshed_namespace(NAMESPACE);
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "served", "namespace": NAMESPACE},
        "spec": {"selector": {"app": "served"}, "ports": [{"port": 80, "targetPort": 8500}]},
    });
    for object in [
        &namespace,
        &service,
        &deployment(environment, "served", &[]),
        &deployment(environment, "caller", &[]),
    ] {
        kubectl.apply(&object.to_string())?;
    }
    let ready = [
        "wait",
        "-n",
        NAMESPACE,
        "--for=condition=Available",
        "deployment",
        "--all",
        "--timeout=300s",
    ];
    kubectl.run(&ready)?;
    let address = kubectl.run(&[
        "get",
        "service",
        "-n",
        NAMESPACE,
        "served",
        "-o",
        "jsonpath={.spec.clusterIP}",
    ])?;
    let address = format!("{}:80", address.trim());
    let report = |name: &str, before: (f64, f64), after: (f64, f64), outcome: &Value| {
        let number = |field: &str| outcome[field].as_f64().unwrap_or_default();
        let text = format!("{:.2} ms, {:.2} ms", number("p50"), number("p99"));
        environment.measurements.ours(&format!("{name}: latency, half and 99 %"), text);
        let requests = number("rate") * MEASURED.as_secs_f64();
        let text = format!("{:.0} us, {:.0} MB", (after.0 - before.0) / requests * 1e6, after.1);
        environment.measurements.ours(&format!("{name}: CPU per request, memory"), text);
    };
    let outcome = wait_for("a plain call", READY_MAX, || {
        Ok(call_from(&process_of(kubectl, "caller")?, &address).ok())
    })?;
    report("without a mesh", (0.0, 0.0), (0.0, 0.0), &outcome);

    set_mesh(kubectl, &json!({"enabled": true, "envoyImage": environment.envoy_image}))?;
    kubectl.run(&["wait", "--for=condition=Ready", "consulcluster/consul", "--timeout=180s"])?;
    let with_envoy = [
        deployment(environment, "served-by-envoy", &[ENVOY]),
        deployment(environment, "caller-with-envoy", &[ENVOY, UPSTREAM]),
    ];
    for object in &with_envoy {
        kubectl.apply(&object.to_string())?;
    }
    kubectl.run(&ready)?;
    for (name, app, program, address) in [
        ("node proxies", "caller", "consul", &*address),
        ("Envoy in both pods", "caller-with-envoy", "envoy", "127.0.0.1:1234"),
    ] {
        let process = process_of(kubectl, app)?;
        // The first run also waits until the proxies have their configuration.
        wait_for(&format!("a call through {name}"), READY_MAX, || {
            Ok(call_from(&process, address).ok())
        })?;
        let proxies = processes(program, if program == "envoy" { "" } else { "node-proxy" })?;
        let before = usage(&proxies)?;
        let outcome = call_from(&process, address)?;
        report(name, before, usage(&proxies)?, &outcome);
    }
    set_mesh(kubectl, &json!({"enabled": false}))?;
    kubectl.run(&["delete", "namespace", NAMESPACE, "--timeout=180s"]).map(drop)
}
