//! `consul logout`.

use anyhow::Context as _;

use super::command::{Command, Outcome, Report, Run, SharedFlags};
use super::connect::{query_options, with_agent};
use super::flags::Parsed;

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "logout",
    synopsis: "Deletes a token that was created by login",
    usage: "[options]",
    about: "Deletes the token that this command authenticates with. The token must have been \
            created by `consul login`.",
    flags: &[],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let gone = client.logout(&query_options(parsed).datacenter).await;
        gone.context("Error destroying token")?;
        Ok(Report::silent())
    })
}
