//! Tests of all changes in a cluster's life cycle while clients write. No acknowledged write may be
//! lost.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::cluster::{
    READY_MAX, api, command, condition, consul, is_settled, ready_without, seconds, server_pods,
};
use crate::environment::Environment;
use crate::failures::{names, note};
use crate::kubectl::{text, wait_for};
use crate::load::{Load, get};

/// Time for which clients write before and after a change.
const MARGIN: Duration = Duration::from_millis(700);
/// Timeout for detecting the loss of a majority.
const NOTICED_MAX: Duration = Duration::from_secs(180);

/// Scales the cluster from three servers to five and back. Each new server must vote, and the
/// volumes of removed servers must be deleted.
pub fn resized(environment: &Environment) -> Result<()> {
    for count in [5, 3] {
        under_load(environment, &format!("{count} servers wanted"), || {
            patch(environment, &format!(r#"{{"spec":{{"server":{{"replicas":{count}}}}}}}"#))?;
            settled(environment, count)
        })?;
        let claims =
            environment.kubectl.list(&["pvc", "-l", "app.kubernetes.io/instance=consul"])?;
        ensure!(claims.len() == count, "{} volumes for {count} servers", claims.len());
    }
    Ok(())
}

/// Updates the servers while the first one is unhealthy and the active operator is killed. The
/// unhealthy server must be replaced first, and the other operator must complete the update.
pub fn updated_with_an_unhealthy_server_and_without_its_operator(
    environment: &Environment,
) -> Result<()> {
    let kubectl = &environment.kubectl;
    let before = uids(environment)?;
    kubectl.run(&["set", "image", "pod/consul-server-0", "consul=concord-test/missing:1"])?;
    wait_for("an unhealthy server", READY_MAX, || {
        let pod = kubectl.get(&["pod", "consul-server-0"])?;
        let conditions = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
        Ok(conditions
            .iter()
            .any(|one| one["type"] == "Ready" && one["status"] == "False")
            .then_some(()))
    })?;
    under_load(environment, "update with an unhealthy server, operator killed", || {
        let start = Instant::now();
        patch(environment, r#"{"spec":{"server":{"extraConfig":{"session_ttl_min":"9s"}}}}"#)?;
        wait_for("the update begun", READY_MAX, || {
            let pods = server_pods(environment)?;
            let unhealthy_is_gone = pods.iter().all(|pod| {
                text(pod, "/metadata/name") != "consul-server-0"
                    || !before.contains(&text(pod, "/metadata/uid"))
            });
            let others =
                pods.iter().filter(|pod| before.contains(&text(pod, "/metadata/uid"))).count();
            ensure!(
                unhealthy_is_gone || others == 3,
                "a healthy server went before the unhealthy one"
            );
            Ok(unhealthy_is_gone.then_some(()))
        })?;
        let lease = kubectl.get(&["lease", "concord-operator", "-n", "concord-system"])?;
        let holder = text(&lease, "/spec/holderIdentity");
        let operators = kubectl.list(&[
            "pods",
            "-n",
            "concord-system",
            "-l",
            "app.kubernetes.io/name=concord-operator",
        ])?;
        ensure!(operators.len() == 2, "{} operators", operators.len());
        let working = operators
            .iter()
            .map(|pod| text(pod, "/metadata/name"))
            .find(|name| holder.starts_with(name));
        let working = working.unwrap_or_else(|| panic!("{holder} is none of the operators"));
        kubectl.run(&[
            "delete",
            "pod",
            "-n",
            "concord-system",
            &working,
            "--force",
            "--grace-period=0",
        ])?;
        ready_without(environment, &before, start).map(drop)
    })
}

/// Deletes the volume of a follower. A new server must replace it.
pub fn volume_lost(environment: &Environment) -> Result<()> {
    let leader = text(&consul(environment)?, "/status/leader");
    let follower = names(environment)?.into_iter().find(|name| *name != leader).unwrap_or_default();
    let old = ids(environment)?;
    under_load(environment, "a volume lost", || {
        lose(environment, &follower)?;
        wait_for("a new server in place of the old one", READY_MAX, || {
            let is_new = ids(environment)?.difference(&old).count() == 1;
            Ok((is_new && condition(&consul(environment)?, "Ready")).then_some(()))
        })
    })?;
    settled(environment, 3)
}

/// Drains the leader's node, which also runs operators. The disruption budget must protect the next
/// node until the first server is back.
pub fn node_drained(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let leader = text(&consul(environment)?, "/status/leader");
    let pods = server_pods(environment)?;
    let is_leader = |pod: &&Value| text(pod, "/metadata/name") == leader;
    let node = |pod: Option<&Value>| pod.map(|pod| text(pod, "/spec/nodeName")).unwrap_or_default();
    let (first, second) =
        (node(pods.iter().find(is_leader)), node(pods.iter().find(|pod| !is_leader(pod))));
    let drain = |node: &str, timeout: &str| {
        let ours = "--pod-selector=app.kubernetes.io/name in (concord,concord-operator)";
        kubectl.run(&[
            "drain",
            node,
            "--ignore-daemonsets",
            "--delete-emptydir-data",
            ours,
            "--timeout",
            timeout,
        ])
    };
    let result = under_load(environment, "the leader's node drained", || {
        drain(&first, "60s")?;
        let refusal = drain(&second, "6s").err().map(|error| error.to_string()).unwrap_or_default();
        ensure!(refusal.contains("disruption budget"), "the second server was let go: {refusal:?}");
        kubectl.run(&["uncordon", &first, &second])?;
        settled(environment, 3)
    });
    kubectl.run(&["uncordon", &first, &second])?;
    result
}

/// Rotates the gossip key on all members.
pub fn gossip_key_rotated(environment: &Environment) -> Result<()> {
    let key = || -> Result<String> {
        Ok(text(&environment.kubectl.get(&["secret", "consul-gossip"])?, "/data/key"))
    };
    let old = key()?;
    under_load(environment, "gossip key rotated", || {
        requested(environment, r#"{"id": "key", "type": "RotateGossipKey"}"#)
    })?;
    ensure!(key()? != old, "the key is the old one");
    let members = get(&environment.node_namespace, &http(environment)?, "/v1/operator/keyring")?;
    let pools: Value = serde_json::from_str(&members)?;
    for pool in pools.as_array().into_iter().flatten() {
        ensure!(
            pool["Keys"].as_object().is_some_and(|keys| keys.len() == 1),
            "more than one key: {pool}"
        );
    }
    Ok(())
}

/// Hibernates the cluster and wakes it up. No data may be lost, and writing clients must only be
/// delayed.
pub fn hibernated(environment: &Environment) -> Result<()> {
    under_load(environment, "hibernated and woken", || {
        patch(environment, r#"{"spec":{"hibernate":true}}"#)?;
        wait_for("no agent left", READY_MAX, || {
            let pods =
                environment.kubectl.list(&["pods", "-l", "app.kubernetes.io/instance=consul"])?;
            Ok((pods.is_empty() && text(&consul(environment)?, "/status/phase") == "Hibernated")
                .then_some(()))
        })?;
        let start = Instant::now();
        patch(environment, r#"{"spec":{"hibernate":false}}"#)?;
        settled(environment, 3)?;
        environment.measurements.ours("  of that, to wake", seconds(start.elapsed()));
        Ok(())
    })?;
    greeting(environment)
}

/// Deletes two of three volumes. The operator must not bootstrap a second cluster, must report the
/// loss, and must recover the cluster on request.
pub fn majority_lost(environment: &Environment) -> Result<()> {
    let leader = text(&consul(environment)?, "/status/leader");
    for name in names(environment)?.into_iter().filter(|name| *name != leader) {
        lose(environment, &name)?;
    }
    wait_for("the loss noticed", NOTICED_MAX, || {
        Ok(condition(&consul(environment)?, "QuorumLost").then_some(()))
    })?;
    let start = Instant::now();
    requested(environment, r#"{"id": "recover", "type": "RecoverQuorum", "confirm": "consul"}"#)?;
    settled(environment, 3)?;
    environment
        .measurements
        .ours("a lost majority: whole again after the request", seconds(start.elapsed()));
    greeting(environment)
}

/// Changes a setting that agents apply without a restart.
pub fn setting_taken_over(environment: &Environment) -> Result<()> {
    let before = uids(environment)?;
    patch(environment, r#"{"spec":{"logLevel":"debug"}}"#)?;
    wait_for("the new log level in use", Duration::from_secs(150), || {
        let level = command(environment, &["log-level"], &[])?;
        Ok(level.trim().eq_ignore_ascii_case("debug").then_some(()))
    })?;
    ensure!(uids(environment)? == before, "servers were restarted for the log level");
    Ok(())
}

/// Deletes a server's volume and its pod.
fn lose(environment: &Environment, pod: &str) -> Result<()> {
    environment.kubectl.run(&["delete", "pvc", &format!("data-{pod}"), "--wait=false"])?;
    environment.kubectl.run(&["delete", "pod", pod, "--wait=false"]).map(drop)
}

/// Submits a one-time request and waits for its result.
pub fn requested(environment: &Environment, request: &str) -> Result<()> {
    let annotation = format!("concord.dev/request={request}");
    environment.kubectl.run(&[
        "annotate",
        "consulcluster",
        "consul",
        "--overwrite",
        &annotation,
    ])?;
    let id = serde_json::from_str::<Value>(request)?["id"].clone();
    wait_for("the end of the request", READY_MAX, || {
        let ended = consul(environment)?["status"]["lastRequest"].clone();
        let is_over = ended["id"] == id;
        ensure!(!is_over || ended["succeeded"] == true, "{ended}");
        Ok(is_over.then_some(()))
    })
}

/// Waits until the cluster has the wanted number of servers and is ready.
pub fn settled(environment: &Environment, count: usize) -> Result<()> {
    wait_for(&format!("{count} servers, ready"), READY_MAX, || {
        let cluster = consul(environment)?;
        Ok(is_settled(&cluster, server_pods(environment)?.len(), count).then_some(()))
    })
}

/// Runs `act` while clients write. Fails if an acknowledged write is lost, and records the longest
/// write outage.
pub fn under_load(
    environment: &Environment,
    what: &str,
    act: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let load = Load::start(&environment.node_namespace, &http(environment)?)?;
    std::thread::sleep(MARGIN);
    let start = Instant::now();
    act()?;
    let again = start.elapsed();
    std::thread::sleep(MARGIN);
    note(environment, what, &load.stop()?, again);
    Ok(())
}

/// Checks that the key written at the beginning still exists.
pub fn greeting(environment: &Environment) -> Result<()> {
    let value = get(&environment.node_namespace, &http(environment)?, "/v1/kv/greeting?raw")?;
    ensure!(value == "hello", "read {value:?}");
    Ok(())
}

fn http(environment: &Environment) -> Result<String> {
    api(environment, None)
}

/// Changes the cluster with a merge patch.
pub fn patch(environment: &Environment, patch: &str) -> Result<()> {
    environment
        .kubectl
        .run(&["patch", "consulcluster", "consul", "--type=merge", "-p", patch])
        .map(drop)
}

fn uids(environment: &Environment) -> Result<BTreeSet<String>> {
    Ok(server_pods(environment)?.iter().map(|pod| text(pod, "/metadata/uid")).collect())
}

fn ids(environment: &Environment) -> Result<BTreeSet<String>> {
    let servers = consul(environment)?["status"]["servers"].as_array().cloned().unwrap_or_default();
    Ok(servers.iter().map(|server| text(server, "/id")).filter(|id| !id.is_empty()).collect())
}
