//! The same measurements with the real Consul 1.8.7, deployed with equivalent manifests. The
//! results are only printed; the run only fails if the deployment does not start.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cluster::seconds;
use crate::environment::Environment;
use crate::kubectl::{text, wait_for};
use crate::load::{Load, get};

const READY_MAX: Duration = Duration::from_secs(90);
/// Timeout for recovering from the loss of all pods, after which the result is "never".
const RECOVERED_MAX: Duration = Duration::from_secs(20);
const BEFORE: Duration = Duration::from_millis(700);

/// Deploys Consul, measures it and removes it.
pub fn measure(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let path = environment.file("tests/suites/kubernetes/consul-1.8.7.yaml");
    let image = environment.oracle_image.as_ref().context("run `cargo xtask compare`")?;
    let manifest = std::fs::read_to_string(&path)?.replace("${IMAGE}", image);
    let start = Instant::now();
    kubectl.apply(&manifest)?;
    wait_for("3 servers, 3 clients, leader", READY_MAX, || healthy(environment, &BTreeSet::new()))?;
    environment
        .measurements
        .consul("apply -> 3 servers, 3 clients, leader", seconds(start.elapsed()));
    let one = |arguments: &[&str]| {
        let leader = leader(environment)?;
        let mut all = vec!["delete", "pod", &leader, "--wait=false"];
        all.extend(arguments);
        let pods = kubectl.list(&["pods", "-l", "app=plain,role=server"])?;
        let uid = pods
            .iter()
            .find(|pod| text(pod, "/metadata/name") == leader)
            .map(|pod| text(pod, "/metadata/uid"));
        let gone = BTreeSet::from([uid.context("the leader has no pod")?]);
        disturb(environment, &gone, || kubectl.run(&all).map(|_| ()))
    };
    note(environment, "leader pod deleted", one(&[]));
    note(
        environment,
        "leader SIGKILLed, pod deleted by force",
        one(&["--force", "--grace-period=0"]),
    );
    let pods = kubectl.list(&["pods", "-l", "app=plain,role=server"])?;
    let gone = pods.iter().map(|pod| text(pod, "/metadata/uid")).collect();
    let all = disturb(environment, &gone, || {
        kubectl.run(&["delete", "pods", "-l", "app=plain,role=server", "--wait=false"]).map(|_| ())
    });
    note(environment, "all server pods deleted at once", all);
    kubectl.run_with_input(&["delete", "-f", "-", "--wait=false"], &manifest)?;
    wait_for("the real Consul gone", READY_MAX, || {
        Ok(kubectl.list(&["pods", "-l", "app=plain"])?.is_empty().then_some(()))
    })?;
    kubectl.run(&["delete", "pvc", "-l", "app=plain", "--wait=false"])?;
    Ok(())
}

/// Result of an event: the longest write outage, and the time until the recovery, if any.
struct Outcome {
    gap_ms: u64,
    lost: Option<String>,
    again: Option<Duration>,
}

fn disturb(
    environment: &Environment,
    gone: &BTreeSet<String>,
    act: impl FnOnce() -> Result<()>,
) -> Result<Outcome> {
    let address = service(environment)?;
    let load = Load::start(&environment.node_namespace, &address)?;
    std::thread::sleep(BEFORE);
    let start = Instant::now();
    act()?;
    let again = wait_for("well again", RECOVERED_MAX, || healthy(environment, gone))
        .ok()
        .map(|()| start.elapsed());
    std::thread::sleep(BEFORE);
    match load.stop() {
        Ok(report) => Ok(Outcome { gap_ms: report.gap_ms, lost: None, again }),
        Err(error) => Ok(Outcome { gap_ms: 0, lost: Some(format!("{error:#}")), again }),
    }
}

fn note(environment: &Environment, what: &str, outcome: Result<Outcome>) {
    let measurements = &environment.measurements;
    let never = || format!("not in {} s", RECOVERED_MAX.as_secs());
    match outcome {
        Ok(outcome) => {
            let gap = if outcome.lost.is_some() {
                never()
            } else {
                format!("{:.2} s", outcome.gap_ms as f64 / 1000.0)
            };
            measurements.consul(&format!("{what}: writes stopped for"), gap);
            measurements
                .consul(&format!("{what}: ready again"), outcome.again.map_or_else(never, seconds));
            println!(
                "real Consul, {what}: gap {} ms, {:?}, {:?}",
                outcome.gap_ms, outcome.again, outcome.lost
            );
        }
        Err(error) => println!("real Consul, {what}: {error:#}"),
    }
}

/// Checks that three new servers are ready and vote, and that three client agents know a leader.
fn healthy(environment: &Environment, gone: &BTreeSet<String>) -> Result<Option<()>> {
    let pods = environment.kubectl.list(&["pods", "-l", "app=plain"])?;
    let ready = |pod: &&Value| {
        let conditions = pod["status"]["conditions"].as_array();
        conditions.is_some_and(|all| {
            all.iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
        }) && pod["metadata"].get("deletionTimestamp").is_none()
    };
    let replaced = pods.iter().all(|pod| !gone.contains(&text(pod, "/metadata/uid")));
    if !replaced || pods.iter().filter(ready).count() != 6 {
        return Ok(None);
    }
    let peers = get(&environment.node_namespace, &service(environment)?, "/v1/status/peers")?;
    let peers: Vec<String> = serde_json::from_str(&peers)?;
    let servers: BTreeSet<String> = pods
        .iter()
        .filter(|pod| pod["metadata"]["labels"]["role"] == "server")
        .map(|pod| model::host_and_port(&text(pod, "/status/podIP"), 8300))
        .collect();
    if peers.into_iter().collect::<BTreeSet<_>>() != servers {
        return Ok(None);
    }
    for client in pods.iter().filter(|pod| pod["metadata"]["labels"]["role"] == "client") {
        let address = model::host_and_port(&text(client, "/status/podIP"), 8500);
        let leader = get(&environment.node_namespace, &address, "/v1/status/leader")?;
        ensure!(leader.contains(":8300"), "a client agent knows no leader: {leader}");
    }
    Ok(Some(()))
}

fn service(environment: &Environment) -> Result<String> {
    let service = environment.kubectl.get(&["service", "plain"])?;
    Ok(model::host_and_port(&text(&service, "/spec/clusterIP"), 8500))
}

fn leader(environment: &Environment) -> Result<String> {
    wait_for("a leader of the real Consul", READY_MAX, || {
        let leader = get(&environment.node_namespace, &service(environment)?, "/v1/status/leader")?;
        let pods = environment.kubectl.list(&["pods", "-l", "app=plain,role=server"])?;
        let name =
            pods.iter().find(|pod| leader.contains(&format!("\"{}:", text(pod, "/status/podIP"))));
        Ok(name.map(|pod| text(pod, "/metadata/name")))
    })
}
