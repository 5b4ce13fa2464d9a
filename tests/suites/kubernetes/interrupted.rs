//! Tests of a cluster's whole life cycle while the operator constantly fails and clients write. No
//! acknowledged write may be lost.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{LONG_TIMEOUTS, READY_MAX, is_settled, management_token, seconds};
use crate::environment::Environment;
use crate::fault_injection::{Fault, FaultyOperator};
use crate::kubectl::{text, wait_for};
use crate::load::Load;

/// Namespace of the cluster; nothing else uses it.
const NAMESPACE: &str = "troubled";
/// Timeout for each change, which is longer because the operator is killed at every step.
const TIMEOUT: Duration = READY_MAX.saturating_mul(2);
/// Accessor ID of the anonymous token.
const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

/// Secrets with the agents' keys and tokens.
const KEYS: [&str; 4] =
    ["consul-gossip", "consul-ca", "consul-bootstrap-acl-token", "consul-agent-acl-token"];

/// Creates a cluster with one server, scales it to three, deletes its keys, changes settings,
/// scales it back to one, and deletes it.
pub fn whole_life(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    let operators = |count: &str| {
        let scale = [
            "scale",
            "deployment",
            "concord-operator",
            "-n",
            "concord-system",
            &format!("--replicas={count}"),
        ];
        kubectl.run(&scale)?;
        let label =
            ["pods", "-n", "concord-system", "-l", "app.kubernetes.io/name=concord-operator"];
        wait_for(&format!("{count} operators"), READY_MAX, || {
            Ok((kubectl.list(&label)?.len().to_string() == count).then_some(()))
        })
    };
    operators("0")?;
    let result = ClusterUnderTest { environment }.lives();
    operators("2")?;
    result
}

/// The cluster under test.
struct ClusterUnderTest<'a> {
    environment: &'a Environment,
}

impl ClusterUnderTest<'_> {
    fn lives(&self) -> Result<()> {
        self.during(Fault::Killed, "made", || {
            self.environment.kubectl.apply(&manifest().to_string())?;
            self.settled(1)
        })?;
        self.prepare()?;
        self.under_load(Fault::Killed, "three servers instead of one", || {
            self.patch(&json!({"replicas": 3}))?;
            self.settled(3)
        })?;
        let keys = self.keys()?;
        // No operator is running to notice it.
        self.environment
            .kubectl
            .run(&[&["delete", "secret", "-n", NAMESPACE], &KEYS[..]].concat())?;
        self.under_load(Fault::Killed, "its deleted keys put back", || {
            wait_for("the keys", TIMEOUT, || Ok((self.keys()? == keys).then_some(())))?;
            self.settled(3)
        })?;
        self.under_load(Fault::Refused, "every server restarted", || {
            let before = self.pods()?;
            self.patch(&json!({"extraConfig": {"session_ttl_min": "9s"}}))?;
            wait_for("new servers", TIMEOUT, || {
                let now = self.pods()?;
                Ok(now.iter().all(|pod| !before.contains(pod)).then_some(()))
            })?;
            self.settled(3)
        })?;
        self.under_load(Fault::Doubled, "one server instead of three", || {
            self.patch(&json!({"replicas": 1}))?;
            self.settled(1)
        })?;
        self.deleted()
    }

    /// Deletes the cluster with its data. This must work without a running operator.
    fn deleted(&self) -> Result<()> {
        let (kubectl, start) = (&self.environment.kubectl, Instant::now());
        kubectl.run(&["delete", "consulcluster", "consul", "-n", NAMESPACE, "--timeout=10s"])?;
        wait_for("nothing left", TIMEOUT, || {
            let left = kubectl.run(&[
                "get",
                "pods,pvc,secrets,statefulsets",
                "-n",
                NAMESPACE,
                "-o",
                "name",
            ])?;
            ensure!(left.trim().is_empty(), "left behind: {left}");
            Ok(Some(()))
        })?;
        self.environment
            .measurements
            .ours("no operator: deleted with its data", seconds(start.elapsed()));
        kubectl.run(&["delete", "namespace", NAMESPACE, "--wait=false"]).map(drop)
    }

    /// Runs `act` while the operator fails, and records the number of failures.
    fn during(&self, fault: Fault, what: &str, act: impl FnOnce() -> Result<()>) -> Result<()> {
        let start = Instant::now();
        let operator = FaultyOperator::start(self.environment, fault, NAMESPACE)?;
        act()?;
        let time = seconds(start.elapsed());
        let report = operator.stop()?;
        ensure!(fault == Fault::Doubled || report.faults > 0, "no fault was injected: {report:?}");
        let (faults, starts) = (report.faults, report.starts);
        let how = match fault {
            Fault::Killed => format!("operator killed {faults}x"),
            Fault::Refused => format!("{faults} requests refused"),
            Fault::Doubled => format!("{starts} operators at once"),
        };
        self.environment.measurements.ours(&format!("{how}: {what}"), time);
        Ok(())
    }

    fn under_load(&self, fault: Fault, what: &str, act: impl FnOnce() -> Result<()>) -> Result<()> {
        let service = self.environment.kubectl.get(&["service", "consul", "-n", NAMESPACE])?;
        let address = model::host_and_port(&text(&service, "/spec/clusterIP"), 8500);
        let load = Load::start(&self.environment.node_namespace, &address)?;
        self.during(fault, what, act)?;
        let report = load.stop()?;
        let (written, gap) = (report.acknowledged.len(), report.gap_ms as f64 / 1000.0);
        self.environment.measurements.ours(
            &format!("  acknowledged {written}, lost 0, writes stopped for"),
            format!("{gap:.2} s"),
        );
        Ok(())
    }

    fn cluster(&self) -> Result<Value> {
        self.environment.kubectl.get(&["consulcluster", "consul", "-n", NAMESPACE])
    }

    fn patch(&self, server: &Value) -> Result<()> {
        let patch = json!({"spec": {"server": server}}).to_string();
        let command =
            ["patch", "consulcluster", "consul", "-n", NAMESPACE, "--type=merge", "-p", &patch];
        self.environment.kubectl.run(&command).map(drop)
    }

    /// Returns the UIDs of the server pods.
    fn pods(&self) -> Result<Vec<String>> {
        let pods = self.environment.kubectl.list(&["pods", "-n", NAMESPACE])?;
        Ok(pods.iter().map(|pod| text(pod, "/metadata/uid")).collect())
    }

    /// Returns the gossip key and the tokens. The private key of the CA is only stored in its
    /// Secret, so it is replaced by a new one.
    fn keys(&self) -> Result<Vec<String>> {
        let key = |(name, location): (&str, &str)| {
            Ok(text(&self.environment.kubectl.get(&["secret", name, "-n", NAMESPACE])?, location))
        };
        [(KEYS[0], "/data/key"), (KEYS[2], "/data/token"), (KEYS[3], "/data/token")]
            .into_iter()
            .map(key)
            .collect()
    }

    /// Waits until the cluster has the wanted number of servers and no operation in progress.
    fn settled(&self, count: usize) -> Result<()> {
        wait_for(&format!("{count} servers, ready"), TIMEOUT, || {
            let cluster = self.cluster()?;
            ensure!(is_settled(&cluster, self.pods()?.len(), count), "{}", cluster["status"]);
            Ok(Some(()))
        })
    }

    /// Configures autopilot to promote new servers soon, and allows writes without a token for the
    /// test clients. The operator also manages the anonymous token and must keep this policy.
    fn prepare(&self) -> Result<()> {
        let kubectl = &self.environment.kubectl;
        let token = format!("-token={}", management_token(self.environment, NAMESPACE)?);
        let consul = |arguments: &[&str]| {
            let exec = ["exec", "-n", NAMESPACE, "consul-server-0", "--", "consul"];
            kubectl.run(&[&exec[..], arguments, &[&token]].concat())
        };
        consul(&[&["operator", "autopilot", "set-config"], LONG_TIMEOUTS].concat())?;
        consul(&[
            "acl",
            "policy",
            "create",
            "-name=writers",
            "-rules=key_prefix \"\" { policy = \"write\" }",
        ])?;
        consul(&[
            "acl",
            "token",
            "update",
            &format!("-id={ANONYMOUS}"),
            "-merge-policies",
            "-policy-name=writers",
        ])
        .map(drop)
    }
}

fn manifest() -> Value {
    let cluster = json!({
        "apiVersion": "concord.dev/v1alpha1",
        "kind": "ConsulCluster",
        "metadata": {"name": "consul", "namespace": NAMESPACE},
        "spec": {
            "acl": {"enabled": true},
            "server": {"replicas": 1},
            "client": {"enabled": false},
            "deletionPolicy": "Delete",
        },
    });
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    json!({"apiVersion": "v1", "kind": "List", "items": [namespace, cluster]})
}
