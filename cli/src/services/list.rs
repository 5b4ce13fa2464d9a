//! `consul services list`.

use anyhow::{Context as _, bail};
use client::QueryOptions;
use model::CheckServiceNode;

use super::host_and_port;
use crate::advice::{Visibility, with_advice};
use crate::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use crate::connect::query_options;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;
use crate::output::{FORMAT, table};

const FILTER: Flag = Flag::new(
    "filter",
    ValueKind::Text("expression"),
    "Filter expression, such as Service.Meta.version == 2.",
);
const NODE: Flag =
    Flag::new("node", ValueKind::Text("name"), "Show only instances on the given node.");
const TAG: Flag = Flag::new(
    "tag",
    ValueKind::Text("string"),
    "Show only instances with the given tag. May be repeated.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "services list",
    synopsis: "Lists service instances",
    usage: "[options] [NAME]",
    about: "Lists the instances in the datacenter with their IDs, addresses and worst check status. `consul services health` explains failures, and shows whether a status is \
            outdated. `consul catalog services` lists only the names.",
    flags: &[FILTER, FORMAT, NODE, TAG],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let (path, name) = match parsed.args.as_slice() {
        [] => ("/v1/health/services", ""),
        [name] => ("/v1/health/service", name.as_str()),
        more => return Err(usage_error(too_many("at most 1", more.len()))),
    };
    let filter = parsed.text(FILTER).unwrap_or_default().to_owned();
    let options = QueryOptions { filter, ..query_options(parsed) };
    let tags = Vec::from_iter(parsed.values(TAG).map(|tag| ("tag", tag)));
    with_advice(parsed, async |client| {
        let failed = "Error listing instances";
        let found = match client.read(path, name, &tags, &options).await {
            Err(error @ client::Error::NeedsConcord { .. }) => {
                bail!("{failed}: {error}, or name a service from `consul catalog services`")
            }
            found => found.context(failed)?,
        };
        let rows = found.rows.context(failed)?;
        let mut instances: Vec<CheckServiceNode> =
            model::protection::decode(&rows).context(failed)?;
        if let Some(node) = parsed.text(NODE) {
            instances.retain(|instance| node.eq_ignore_ascii_case(&instance.node.node));
        }
        instances.sort_by(|one, other| sort_key(one).cmp(&sort_key(other)));
        let visibility = Visibility::of(&client, parsed).await;
        let note = visibility.note(found.is_filtered, "instances", "service:read and node:read");
        let report = if instances.is_empty() {
            Report { err: format!("No instances found.\n{note}"), ..Report::default() }
        } else {
            Report { err: note, ..Report::line(instance_table(&instances)) }
        };
        report.or_json(parsed, &instances)
    })
}

fn sort_key(instance: &CheckServiceNode) -> [&str; 3] {
    [&instance.service.service, &instance.node.node, &instance.service.id]
}

/// Returns a table with one row for each instance.
pub fn instance_table(instances: &[CheckServiceNode]) -> String {
    let row = |instance: &CheckServiceNode| {
        let CheckServiceNode { node, service, .. } = instance;
        let host = if service.address.is_empty() { &node.address } else { &service.address };
        let address = match service.port {
            _ if !service.socket_path.is_empty() => service.socket_path.clone(),
            0 => host.clone(),
            port => host_and_port(host, port),
        };
        let names = [service.service.as_str(), service.id.as_str(), node.node.as_str()];
        let others = [address, status(instance), service.tags.join(",")];
        names.into_iter().map(str::to_owned).chain(others).collect()
    };
    let header = ["Service", "ID", "Node", "Address", "Checks", "Tags"];
    table(&header, &Vec::from_iter(instances.iter().map(row)))
}

/// Returns the status and the name of the worst check.
fn status(instance: &CheckServiceNode) -> String {
    let checks = || instance.checks.iter();
    let worst =
        checks().find(|it| it.is_critical()).or_else(|| checks().find(|it| !it.is_passing()));
    match worst {
        Some(check) => {
            let name = if check.name.is_empty() { check.check_id.as_str() } else { &check.name };
            format!("{}: {name}", check.status.as_str())
        }
        None if checks().any(|check| !check.service_id.is_empty()) => "passing".to_owned(),
        // The check of a node does not show that the service runs.
        None => "no service check".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_row_has_the_address_and_the_worst_check() {
        let node = json!({"Node": "n1", "Address": "::1"});
        let serf = json!({"CheckID": "serfHealth", "Status": "passing"});
        let check =
            |name: &str, status: &str| json!({"Name": name, "ServiceID": "a", "Status": status});
        let instances = json!([
            {"Node": node, "Service": {"ID": "a", "Service": "web", "Port": 80, "Tags": ["x", "y"]},
             "Checks": [serf, check("load", "warning"), check("http", "critical")]},
            {"Node": node, "Service": {"ID": "b", "Service": "web", "Address": "db"}, "Checks": [serf]},
        ]);
        let instances: Vec<CheckServiceNode> = model::protection::decode(&instances).unwrap();
        let wanted = "Service  ID  Node  Address   Checks            Tags\n\
                      web      a   n1    [::1]:80  critical: http    x,y\n\
                      web      b   n1    db        no service check  ";
        assert_eq!(instance_table(&instances), wanted);
    }
}
