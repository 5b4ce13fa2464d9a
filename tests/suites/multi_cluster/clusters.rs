//! Installation of Concord on both clusters, their peering, and faults of the network between them.

use anyhow::{Context as _, Result};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::side::{Side, output, variable};

/// Port of the node on which a cluster accepts peers.
const PEERING_PORT: u16 = 30503;

/// Both clusters.
pub struct Clusters {
    /// Cluster that accepts the peering.
    pub east: Side,
    /// Cluster that dials.
    pub west: Side,
}

/// State of the network between the clusters.
#[derive(Clone, Copy, PartialEq)]
pub enum Network {
    /// All packets arrive.
    Working,
    /// The packets of the peering are lost.
    WithoutLink,
    /// All packets are lost, so that each cluster is dead for the other one.
    Down,
}

impl Clusters {
    /// Reads the environment variables.
    pub fn from_variables() -> Result<Self> {
        Ok(Self { east: Side::from_variables("east")?, west: Side::from_variables("west")? })
    }

    /// Returns each cluster with the other one.
    pub fn pairs(&self) -> [(&Side, &Side); 2] {
        [(&self.east, &self.west), (&self.west, &self.east)]
    }

    /// Installs or updates the operators and the production example.
    pub fn install(&self) -> Result<()> {
        self.set_network(Network::Working)?;
        for side in [&self.east, &self.west] {
            install_operator(side)?;
            let mut cluster = manifest("examples/production.yaml")?.swap_remove(0);
            // The three servers share the only node.
            cluster["spec"]["server"]["spread"] = json!("None");
            let service = json!({"type": "NodePort", "nodePort": PEERING_PORT});
            cluster["spec"]["peering"] = json!({"clusterName": side.name, "service": service});
            side.kubectl.apply(&cluster.to_string())?;
        }
        for side in [&self.east, &self.west] {
            side.settled()?;
            // Servers remain healthy if a busy machine delays their heartbeats.
            let timeouts = ["-server-stabilization-time=2s", "-last-contact-threshold=5s"];
            side.consul(&[&["operator", "autopilot", "set-config"][..], &timeouts].concat(), "")?;
        }
        Ok(())
    }

    /// Peers the clusters for all namespaces, unless they are peered.
    pub fn peer(&self) -> Result<()> {
        let [east, west] = [&self.east, &self.west]
            .map(|side| format!("--endpoint-ranges={}={}", side.name, side.pod_range));
        let peer =
            ["peer", "--cluster-set-namespaces=*", &east, &west, "--context", self.east.name];
        println!("{}", self.west.plugin(&peer)?);
        Ok(())
    }

    /// Changes the network. Packets are lost without an error message to their sender.
    pub fn set_network(&self, network: Network) -> Result<()> {
        let mut rules = "add table ip fault; flush table ip fault".to_owned();
        // Both chains see the address of the node instead of the address of a server's pod.
        for (hook, priority, end) in [("prerouting", -300, 'd'), ("postrouting", 300, 's')] {
            rules += &format!(
                "; add chain ip fault {hook} {{ type filter hook {hook} priority {priority}; }}"
            );
            if network == Network::WithoutLink {
                let node = &self.east.node_address;
                rules += &format!(
                    "; add rule ip fault {hook} ip {end}addr {node} tcp {end}port {PEERING_PORT} drop"
                );
            }
        }
        output(self.east.on_node("nft").arg(rules))?;
        let state = if network == Network::Down { "down" } else { "up" };
        output(self.east.on_node("ip").args([
            "-n",
            &self.east.fabric,
            "link",
            "set",
            "uplink",
            state,
        ]))
        .map(drop)
    }

    /// Prints the pods, the status of the peerings and the end of the operators' logs.
    pub fn print_state(&self) {
        for side in [&self.east, &self.west] {
            for line in [
                "get pods -A -o wide",
                "get consulpeerings -o jsonpath={..status}",
                "logs -n concord-system -l app.kubernetes.io/name=concord-operator --tail=20",
            ] {
                let text = side.kubectl.run(&line.split(' ').collect::<Vec<_>>());
                println!(
                    "{}: {line}\n{}",
                    side.name,
                    text.unwrap_or_else(|error| error.to_string())
                );
            }
        }
    }
}

fn install_operator(side: &Side) -> Result<()> {
    let mut objects = manifest("operator.yaml")?;
    let deployment = objects.iter_mut().find(|object| object["kind"] == "Deployment");
    let container =
        &mut deployment.context("no Deployment")?["spec"]["template"]["spec"]["containers"][0];
    // Two clusters share the cores of this machine.
    for probe in ["livenessProbe", "readinessProbe"] {
        container[probe]["timeoutSeconds"] = json!(10);
    }
    side.apply(&objects)?;
    side.kubectl.run(&["wait", "--for=condition=Established", "crds", "--all", "--timeout=5m"])?;
    side.kubectl
        .run(&["rollout", "status", "-n", "concord-system", "deployment/concord-operator"])
        .map(drop)
}

/// Returns the objects in a file of the repository, with the image of this run.
fn manifest(path: &str) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(format!("{}/../{path}", variable("CARGO_MANIFEST_DIR")?))?;
    let text =
        text.replace(concat!("concord:", env!("CARGO_PKG_VERSION")), &variable("CONCORD_IMAGE")?);
    serde_yaml::Deserializer::from_str(&text).map(|it| Ok(Value::deserialize(it)?)).collect()
}
