//! `consul operator takeover`.

use anyhow::Context as _;

use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags};
use crate::connect::with_agent;
use crate::flags::Parsed;

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "operator takeover",
    synopsis: "Lets a restored cluster replace the original one",
    usage: "[options]",
    about: "Ends the standby of a cluster that has restored the snapshot of other servers. The cluster then \
            dials the peers of the snapshot, maintains its CA in Vault, and runs its checks. Do not use it in \
            a drill, while the original servers are running.",
    flags: &[],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let datacenter = parsed.value(DATACENTER).unwrap_or_default();
        let was_standby = client.take_over(datacenter).await.context("Error taking over")?;
        Ok(Report::line(if was_standby {
            "This cluster has taken over."
        } else {
            "This cluster is not in standby; nothing was changed."
        }))
    })
}
