//! `consul catalog datacenters`.

use anyhow::Context as _;

use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::with_agent;
use crate::flags::Parsed;
use crate::output::FORMAT;

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "catalog datacenters",
    synopsis: "Lists all known datacenters",
    usage: "[options]",
    about: "Prints the names of all known datacenters, one per line, nearest first.",
    flags: &[FORMAT],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let names = client.datacenters().await.context("Error listing datacenters")?;
        Report::lines(&names).or_json(parsed, &names)
    })
}
