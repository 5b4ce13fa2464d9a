//! `consul rtt`.

use anyhow::{Context as _, Result, bail};
use client::{AgentConfig, Client};
use model::Coordinate;
use serde_json::json;

use super::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use super::connect::{query_options, with_agent};
use super::flags::{Flag, Parsed, ValueKind};
use super::output::FORMAT;

const WAN: Flag = Flag::new(
    "wan",
    ValueKind::Bool,
    "Measure between servers, including servers in other datacenters.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "rtt",
    synopsis: "Estimates the round-trip time between two nodes",
    usage: "[options] node1 [node2]",
    about: "Estimates the round-trip time between two nodes from their network coordinates. The \
            second node defaults to the agent's own. With -wan, you can specify servers in any \
            datacenter, in the form NAME.DATACENTER.",
    flags: &[FORMAT, WAN],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let (from, to) = match parsed.args.as_slice() {
        [from] => (from.clone(), None),
        [from, to] => (from.clone(), Some(to.clone())),
        _ => return Err(usage_error("One or two node names must be specified")),
    };
    let wan = parsed.is_set(WAN);
    let names = std::iter::once(&from).chain(&to);
    if wan && names.into_iter().any(|name| !name.contains('.')) {
        bail!("Node names must be specified as <node name>.<datacenter> with -wan");
    }
    with_agent(parsed, async |client| {
        let to = match to {
            Some(to) => to,
            None => own_name(&client, wan).await?,
        };
        let known = if wan { between(&client).await } else { within(parsed, &client).await };
        let known = known.context("Error getting coordinates")?;
        let a = coordinate(&known, &from)?;
        let b = coordinate(&known, &to)?;
        let milliseconds = a.distance(b) * 1000.0;
        let pool = if wan { "WAN" } else { "LAN" };
        let text = format!(
            "Estimated {from} <-> {to} rtt: {milliseconds:.3} ms (using {pool} coordinates)"
        );
        let result = json!({"From": from, "To": to, "Pool": pool, "Milliseconds": milliseconds});
        Report::line(text).or_json(parsed, &result)
    })
}

async fn own_name(client: &Client, wan: bool) -> Result<String> {
    let agent = client.agent_info().await;
    let agent = agent.context("Unable to look up agent info")?;
    let AgentConfig { node_name, datacenter, .. } = agent.config;
    Ok(if wan { format!("{node_name}.{datacenter}") } else { node_name })
}

/// Names and where they are.
type NamedCoordinates = Vec<(String, Coordinate)>;

/// Nodes of the datacenter.
async fn within(parsed: &Parsed, client: &Client) -> Result<NamedCoordinates, client::Error> {
    let rows = client.coordinates(&query_options(parsed)).await?.rows;
    Ok(rows.into_iter().map(|row| (row.node.to_string(), row.coord)).collect())
}

/// Servers of all datacenters.
async fn between(client: &Client) -> Result<NamedCoordinates, client::Error> {
    let all = client.datacenter_coordinates().await?;
    let named = |of: model::DatacenterCoordinates| {
        let named =
            |row: model::NodeCoordinate| (format!("{}.{}", row.node, of.datacenter), row.coord);
        of.coordinates.into_iter().map(named).collect::<NamedCoordinates>()
    };
    Ok(all.into_iter().flat_map(named).collect())
}

fn coordinate<'a>(known: &'a NamedCoordinates, node: &str) -> Result<&'a Coordinate> {
    let found = known.iter().find(|(name, _)| name == node);
    found
        .map(|(_, coord)| coord)
        .with_context(|| format!("Could not find a coordinate for node {node:?}"))
}
