//! `consul maint`.

use anyhow::{Context as _, anyhow, bail};
use client::Client;
use serde_json::json;

use super::command::{Command, Outcome, Report, Run, SharedFlags};
use super::connect::with_agent;
use super::flags::{Flag, Parsed, ValueKind};
use super::output::FORMAT;

/// Check that marks a node in maintenance.
const NODE_CHECK: &str = "_node_maintenance";
/// Start of the checks that mark services in maintenance.
const SERVICE_CHECK: &str = "_service_maintenance:";

const DISABLE: Flag = Flag::new("disable", ValueKind::Bool, "Disable maintenance mode.");
const ENABLE: Flag = Flag::new("enable", ValueKind::Bool, "Enable maintenance mode.");
const REASON: Flag = Flag::new(
    "reason",
    ValueKind::Text("string"),
    "Reason for the maintenance. Used with -enable.",
);
const SERVICE: Flag = Flag::new(
    "service",
    ValueKind::Text("string"),
    "Apply the command to the service instance with this ID instead of the whole node.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "maint",
    synopsis: "Controls node or service maintenance mode",
    usage: "[options]",
    about: "Enables or disables maintenance mode, which removes the node or one of its services \
            from DNS answers and from queries for healthy instances. Without -enable or -disable, \
            it lists what is in maintenance mode.",
    flags: &[DISABLE, ENABLE, FORMAT, REASON, SERVICE],
    shared: SharedFlags::Http,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let enable = parsed.is_set(ENABLE);
    let disable = parsed.is_set(DISABLE);
    let reason = parsed.value(REASON).unwrap_or_default();
    let service = parsed.text(SERVICE);
    // An unset variable in a script must not select the whole node.
    if parsed.value(SERVICE) == Some("") {
        bail!("-service is empty; give it an ID, or leave it out for the whole node");
    }
    if enable && disable {
        bail!("Only one of -enable or -disable may be provided");
    }
    if !enable && !reason.is_empty() {
        bail!("Reason may only be provided with -enable");
    }
    if !enable && !disable && service.is_some() {
        bail!("Service requires either -enable or -disable");
    }
    if (enable || disable) && parsed.text(FORMAT).is_some() {
        bail!("-format only applies to the list, without -enable and -disable");
    }
    with_agent(parsed, async |client| {
        let verb = if enable { "enabl" } else { "disabl" };
        match (enable || disable, service) {
            (false, _) => list(&client, parsed).await,
            (true, None) => match client.node_maintenance(enable, reason).await {
                Ok(()) => Ok(Report::line(format!("Node maintenance is now {verb}ed"))),
                Err(error) => Err(anyhow!("Error {verb}ing node maintenance: {error}")),
            },
            (true, Some(id)) => match client.service_maintenance(id, enable, reason).await {
                Ok(()) => {
                    Ok(Report::line(format!("Service maintenance is now {verb}ed for {id:?}")))
                }
                Err(error) => Err(anyhow!("Error {verb}ing service maintenance: {error}")),
            },
        }
    })
}

async fn list(client: &Client, parsed: &Parsed) -> Outcome {
    let facts = client.agent_info().await;
    let facts = facts.context("Error querying Consul agent")?;
    let node = facts.config.node_name;
    let checks = client.agent_checks().await;
    let checks = checks.context("Error querying Consul agent")?;
    let mut lines = Vec::new();
    let mut rows = Vec::new();
    for (id, check) in &checks {
        let (heading, name) = if id == NODE_CHECK {
            ("Node:", format!("  Name:   {node}"))
        } else if id.starts_with(SERVICE_CHECK) {
            ("Service:", format!("  ID:     {}", check.service_id))
        } else {
            continue;
        };
        rows.push(json!({"Node": node, "ServiceID": check.service_id, "Reason": check.notes}));
        lines.extend([
            heading.to_owned(),
            name,
            format!("  Reason: {}", check.notes),
            String::new(),
        ]);
    }
    Report::lines(lines).or_json(parsed, &rows)
}
