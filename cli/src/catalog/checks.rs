//! `consul catalog checks`.

use std::time::Duration;

use anyhow::Context as _;
use model::agentless::CheckRun;
use model::format_duration;

use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::output::{FORMAT, table};

const NODE: Flag =
    Flag::new("node", ValueKind::Text("name"), "Show only checks on the given node.");
const SERVICE: Flag =
    Flag::new("service", ValueKind::Text("name"), "Show only checks for the given service.");

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "catalog checks",
    synopsis: "Lists the checks that the cluster runs",
    usage: "[options]",
    about: "Lists the checks that the servers run for shared registrations and external nodes. For \
            each check, it shows when and on which server it last ran.",
    flags: &[FORMAT, NODE, SERVICE],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let given = [NODE, SERVICE].map(|flag| Some((flag.name, parsed.text(flag)?)));
    let pairs = Vec::from_iter(given.into_iter().flatten());
    let options = query_options(parsed);
    with_agent(parsed, async |client| {
        let found = client.document(&["health", "runs"], &pairs, &options).await;
        let runs: Vec<CheckRun> = found.context("Error listing checks")?;
        if runs.is_empty() {
            let err = "The cluster runs no such checks; agents run their own.\n".to_owned();
            return Report { err, ..Report::default() }.or_json(parsed, &runs);
        }
        let header = ["Node", "Service", "Check", "Type", "Status", "Runner", "Last Run"];
        Report::line(table(&header, &Vec::from_iter(runs.iter().map(row)))).or_json(parsed, &runs)
    })
}

fn row(run: &CheckRun) -> Vec<String> {
    let last = match run.last_run_ago_ms {
        _ if !run.problem.is_empty() => format!("not run: {}", run.problem),
        Some(ms) => format!("{} ago", format_duration(Duration::from_secs(ms / 1000))),
        None => "not since the last election".to_owned(),
    };
    let names =
        [&*run.node, &*run.service_name, &*run.check_id, &run.kind, &run.status, &*run.runner];
    names.into_iter().map(str::to_owned).chain([last]).collect()
}
