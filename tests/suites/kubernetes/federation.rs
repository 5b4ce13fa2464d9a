//! Tests of several datacenters in one Kubernetes, each with its own namespace and nodes, and with
//! ACLs. The operator connects two of them. The third is configured as in another Kubernetes, with
//! an address to join and copied keys.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{READY_MAX, condition, management_token, seconds};
use crate::discovery::start_shell;
use crate::environment::Environment;
use crate::kubectl::{text, wait_for};
use crate::load::get;
use crate::mesh_access::limited_to_nodes;

/// Node label with the datacenter of the node.
const SITE: &str = "concord.dev/site";
/// Namespaces, which are also the values of the label, and their datacenters.
const EAST: (&str, &str) = ("east", "dc1");
const WEST: (&str, &str) = ("west", "dc2");
const FAR: (&str, &str) = ("far", "dc3");
/// Timeout for a datacenter to notice a change in another one.
const NOTICED_MAX: Duration = Duration::from_secs(180);

/// Creates two datacenters from one manifest. Each must forward requests to the other, and the
/// second must keep working while the first is down. Then a third one joins.
pub fn two_datacenters(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    give_nodes(environment, EAST, &["test-node1"])?;
    give_nodes(environment, WEST, &["test-node2", "test-node3"])?;
    let start = Instant::now();
    let primary =
        json!({"primaryDatacenter": EAST.1, "cluster": {"name": "consul", "namespace": EAST.0}});
    let east = manifest(EAST, &json!({"sharedWith": [WEST.0]}));
    // The second datacenter is created first and must wait for the keys of the first one.
    kubectl.apply(&list(&[namespace(EAST), namespace(WEST), manifest(WEST, &primary), east]))?;
    for site in [EAST, WEST] {
        ready(environment, site)?;
    }
    environment.measurements.ours("two datacenters: apply -> both ready", seconds(start.elapsed()));
    on_their_own_nodes(environment)?;
    let world = World::of(environment)?;
    world.query_across(WEST)?;
    limited_to_nodes(environment, WEST.0)?;
    world.west_goes_on_alone()?;
    kubectl.run(&["delete", "consulcluster", "consul", "-n", WEST.0, "--timeout=180s"])?;
    from_elsewhere(environment)?;
    world.query_across(FAR)?;
    kubectl.run(&["delete", "consulcluster", "consul", "-n", FAR.0, "--timeout=180s"])?;
    kubectl.run(&["delete", "namespace", EAST.0, WEST.0, FAR.0, "--wait=false"])?;
    kubectl.run(&["label", "nodes", "--all", &format!("{SITE}-")]).map(drop)
}

fn give_nodes(environment: &Environment, site: (&str, &str), nodes: &[&str]) -> Result<()> {
    let label = format!("{SITE}={}", site.0);
    environment
        .kubectl
        .run(&[&["label", "--overwrite", "node"], nodes, &[&label]].concat())
        .map(drop)
}

/// Creates a datacenter that the operator cannot connect: it waits until the keys are copied
/// manually.
fn from_elsewhere(environment: &Environment) -> Result<()> {
    let kubectl = &environment.kubectl;
    give_nodes(environment, FAR, &["test-node2", "test-node3"])?;
    let server = kubectl.get(&["pod", "consul-server-0", "-n", EAST.0])?;
    let primary = json!({"primaryDatacenter": EAST.1, "join": [text(&server, "/status/podIP")]});
    kubectl.apply(&list(&[namespace(FAR), manifest(FAR, &primary)]))?;
    wait_for("a word about the missing keys", NOTICED_MAX, || {
        let status = cluster(environment, FAR)?["status"].to_string();
        Ok(status.contains("copy it yourself").then_some(()))
    })?;
    for name in
        ["consul-ca", "consul-gossip", "consul-bootstrap-acl-token", "consul-agent-acl-token"]
    {
        let mut secret = kubectl.get(&["secret", name, "-n", EAST.0])?;
        secret["metadata"] = json!({"name": name, "namespace": FAR.0});
        kubectl.apply(&secret.to_string())?;
    }
    ready(environment, FAR)
}

fn namespace((name, _): (&str, &str)) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

fn list(items: &[Value]) -> String {
    json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
}

/// Returns the ConsulCluster of a datacenter.
fn manifest((namespace, datacenter): (&str, &str), federation: &Value) -> Value {
    let nodes = json!({SITE: namespace});
    json!({
        "apiVersion": "concord.dev/v1alpha1",
        "kind": "ConsulCluster",
        "metadata": {"name": "consul", "namespace": namespace},
        "spec": {
            "datacenter": datacenter,
            "federation": federation,
            "acl": {"enabled": true},
            "server": {"replicas": 1, "podTemplate": {"spec": {"nodeSelector": nodes}}},
            "client": {"nodeSelector": nodes},
        },
    })
}

fn cluster(environment: &Environment, site: (&str, &str)) -> Result<Value> {
    environment.kubectl.get(&["consulcluster", "consul", "-n", site.0])
}

fn ready(environment: &Environment, site: (&str, &str)) -> Result<()> {
    let wait =
        ["wait", "-n", site.0, "--for=condition=Ready", "consulcluster/consul", "--timeout=300s"];
    environment.kubectl.run(&wait).map(drop)
}

fn on_their_own_nodes(environment: &Environment) -> Result<()> {
    for (site, nodes) in [(EAST, &["test-node1"][..]), (WEST, &["test-node2", "test-node3"])] {
        let pods = environment.kubectl.list(&["pods", "-n", site.0])?;
        ensure!(pods.len() == nodes.len() + 1, "{} pods in {}", pods.len(), site.0);
        for pod in &pods {
            ensure!(
                nodes.contains(&&*text(pod, "/spec/nodeName")),
                "on a node of the other site: {pod}"
            );
        }
    }
    Ok(())
}

/// Common data of the requests.
struct World<'a> {
    environment: &'a Environment,
    /// Management token of the first datacenter, which is valid in both.
    token: String,
}

impl<'a> World<'a> {
    fn of(environment: &'a Environment) -> Result<Self> {
        Ok(Self { environment, token: management_token(environment, EAST.0)? })
    }

    /// Runs a command with two words in the server of a datacenter.
    fn consul(&self, site: (&str, &str), command: [&str; 2], arguments: &[&str]) -> Result<String> {
        let token = format!("-token={}", self.token);
        let exec = ["exec", "-n", site.0, "consul-server-0", "--", "consul"];
        self.environment.kubectl.run(&[&exec[..], &command, &[&token], arguments].concat())
    }

    /// Reads a key of one datacenter through another one.
    fn key(&self, site: (&str, &str), key: &str, of: (&str, &str)) -> Result<String> {
        let service = self.environment.kubectl.get(&["service", "consul", "-n", site.0])?;
        let address = model::host_and_port(&text(&service, "/spec/clusterIP"), 8500);
        get(
            &self.environment.node_namespace,
            &address,
            &format!("/v1/kv/{key}?raw&dc={}&token={}", of.1, self.token),
        )
    }

    /// Waits until a datacenter reports this number of live servers in another one.
    fn sees(&self, site: (&str, &str), other: (&str, &str), alive: u64) -> Result<()> {
        wait_for(&format!("{} seeing {alive} servers of {}", site.1, other.1), NOTICED_MAX, || {
            let status = cluster(self.environment, site)?["status"].clone();
            let known = status["datacenters"]
                .as_array()
                .into_iter()
                .flatten()
                .find(|one| one["name"] == other.1);
            ensure!(known.is_some_and(|one| one["alive"] == alive), "{}", status["datacenters"]);
            Ok(Some(()))
        })
    }

    /// Checks the KV store and DNS of each datacenter through the other one.
    fn query_across(&self, other: (&str, &str)) -> Result<()> {
        self.sees(EAST, other, 1)?;
        self.sees(other, EAST, 1)?;
        for (here, there) in [(EAST, other), (other, EAST)] {
            self.consul(here, ["kv", "put"], &["made-in", here.1])?;
            // The Service of a new cluster routes requests a moment after its pod is ready.
            let read =
                wait_for("a response", NOTICED_MAX, || self.key(there, "made-in", here).map(Some))?;
            ensure!(read == here.1, "{} through {}: {read:?}", here.1, there.1);
        }
        self.consul(
            other,
            ["services", "register"],
            &["-name=web", "-address=10.9.8.7", "-port=80"],
        )?;
        self.resolves(EAST, other)
    }

    /// Resolves a service of another datacenter through the DNS of a datacenter.
    fn resolves(&self, site: (&str, &str), other: (&str, &str)) -> Result<()> {
        start_shell(self.environment, "test-node1")?;
        let address = text(&cluster(self.environment, site)?, "/status/endpoints/dns");
        let name = format!("web.service.{}.consul", other.1);
        wait_for(&name, NOTICED_MAX, || {
            let question = format!("nslookup -type=a {name} {address}");
            let response = self.environment.kubectl.shell("shell-test-node1", &question)?;
            ensure!(response.contains("10.9.8.7"), "{response}");
            Ok(Some(()))
        })
    }

    /// Hibernates the first datacenter. The second must still accept its tokens, even after a
    /// restart at a new address, and both must reconnect afterwards.
    fn west_goes_on_alone(&self) -> Result<()> {
        let kubectl = &self.environment.kubectl;
        let hibernate = |hibernated: bool| {
            let patch = json!({"spec": {"hibernate": hibernated}}).to_string();
            kubectl.run(&[
                "patch",
                "consulcluster",
                "consul",
                "-n",
                EAST.0,
                "--type=merge",
                "-p",
                &patch,
            ])
        };
        hibernate(true)?;
        self.sees(WEST, EAST, 0)?;
        let west = cluster(self.environment, WEST)?;
        ensure!(!condition(&west, "PrimaryReachable"), "nobody noticed: {}", west["status"]);
        kubectl.run(&["delete", "pod", "consul-server-0", "-n", WEST.0, "--timeout=180s"])?;
        wait_for("the second datacenter alone", READY_MAX, || {
            self.consul(WEST, ["kv", "put"], &["alone", "yes"])?;
            // The request goes through the Service, which is updated with a delay after an address
            // changes.
            let read = self.key(WEST, "alone", WEST)?;
            ensure!(read == "yes", "read {read:?}");
            Ok(condition(&cluster(self.environment, WEST)?, "Ready").then_some(()))
        })?;
        self.resolves(WEST, WEST)?;
        let start = Instant::now();
        hibernate(false)?;
        wait_for("the first datacenter asking the second one again", READY_MAX, || {
            let read = self.key(EAST, "alone", WEST)?;
            ensure!(read == "yes", "read {read:?}");
            Ok(Some(()))
        })?;
        self.environment
            .measurements
            .ours("two datacenters: the first woken -> asks the second", seconds(start.elapsed()));
        self.sees(WEST, EAST, 1)
    }
}
