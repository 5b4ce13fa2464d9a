//! `consul catalog nodes`.

use anyhow::Context as _;
use client::{CatalogInstance, QueryOptions};
use model::{Node, TextMap};

use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::output::{FORMAT, table};

/// Characters of a node id that the short table shows.
const ID_SHORT: usize = 8;

const DETAILED: Flag =
    Flag::new("detailed", ValueKind::Bool, "Show full IDs, tagged addresses and metadata.");
const FILTER: Flag = Flag::new(
    "filter",
    ValueKind::Text("expression"),
    "Show only nodes that match this filter expression.",
);
const NEAR: Flag =
    Flag::new("near", ValueKind::Text("node"), "Sort by round-trip time to the given node.");
const NODE_META: Flag = Flag::new(
    "node-meta",
    ValueKind::Text("key=value"),
    "Include only nodes with the given metadata, as key=value. May be repeated.",
);
const SERVICE: Flag = Flag::new(
    "service",
    ValueKind::Text("id or name"),
    "Show only nodes that run the given service.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "catalog nodes",
    synopsis: "Lists all nodes in the given datacenter",
    usage: "[options]",
    about: "Lists the nodes in the catalog, optionally filtered by metadata, service or expression.",
    flags: &[DETAILED, FILTER, FORMAT, NEAR, NODE_META, SERVICE],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let options = QueryOptions {
        filter: parsed.value(FILTER).unwrap_or_default().to_owned(),
        near: parsed.value(NEAR).unwrap_or_default().to_owned(),
        node_meta: parsed.values(NODE_META).map(|pair| pair.replacen('=', ":", 1)).collect(),
        ..query_options(parsed)
    };
    with_agent(parsed, async |client| {
        let found = match parsed.text(SERVICE) {
            Some(service) => {
                client.service(service, None, &options).await.map(|found| nodes_of(found.rows))
            }
            None => client.nodes(&options).await.map(|found| found.rows),
        };
        let nodes = found.context("Error listing nodes")?;
        if nodes.is_empty() {
            let err = "No nodes match the given query - try expanding your search.\n".to_owned();
            return Report { err, ..Report::default() }.or_json(parsed, &nodes);
        }
        Report::line(show(&nodes, parsed.is_set(DETAILED))).or_json(parsed, &nodes)
    })
}

/// Returns the node of each instance. As in Consul, a node with several instances is repeated.
fn nodes_of(instances: Vec<CatalogInstance>) -> Vec<Node> {
    let node = |instance: CatalogInstance| Node {
        id: instance.id.into(),
        node: instance.node.into(),
        address: instance.address,
        datacenter: instance.datacenter,
        tagged_addresses: instance.tagged_addresses,
        meta: instance.node_meta,
        ..Node::default()
    };
    instances.into_iter().map(node).collect()
}

fn show(nodes: &[Node], detailed: bool) -> String {
    let row = |node: &Node| {
        let id: String =
            node.id.chars().take(if detailed { usize::MAX } else { ID_SHORT }).collect();
        let mut row =
            vec![node.node.to_string(), id, node.address.clone(), node.datacenter.clone()];
        if detailed {
            row.extend([pairs(node.tagged_addresses.as_ref()), pairs(node.meta.as_ref())]);
        }
        row
    };
    let header: &[&str] = if detailed {
        &["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"]
    } else {
        &["Node", "ID", "Address", "DC"]
    };
    table(header, &nodes.iter().map(row).collect::<Vec<_>>())
}

fn pairs(map: Option<&TextMap>) -> String {
    let pairs: Vec<String> =
        map.into_iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(", ")
}
