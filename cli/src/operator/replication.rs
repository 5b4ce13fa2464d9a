//! `consul operator replication`.

use std::time::Duration;

use anyhow::{Context as _, bail};
use model::{ReplicationProgress, format_duration};

use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::output::{FORMAT, table};

const ACCEPT: &str = "Resume paused replication from the given datacenter. This deletes or \
                      replaces the local data that differs from it.";

const ACCEPT_SOURCE: Flag = Flag::new("accept-source", ValueKind::Text("datacenter"), ACCEPT);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "operator replication",
    synopsis: "Shows the replication status",
    usage: "[options]",
    about: "Lists the data that this datacenter replicates from others, how far it may be behind, and the last \
            error.",
    flags: &[ACCEPT_SOURCE, FORMAT],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(replication),
};

fn replication(parsed: &Parsed) -> Outcome {
    if parsed.text(ACCEPT_SOURCE).is_some() && parsed.text(FORMAT).is_some() {
        bail!("-format only applies to the status, without -accept-source");
    }
    with_agent(parsed, async |client| {
        if let Some(source) = parsed.text(ACCEPT_SOURCE) {
            let done = client
                .accept_replication_source(source, parsed.text(DATACENTER).unwrap_or_default())
                .await;
            return done.map(|()| Report::line("Success")).context("Error");
        }
        let found = client.replication(&query_options(parsed)).await;
        let found = found.context("Error reading the state of replication")?;
        if found.copies.is_empty() {
            return Report::line("This datacenter copies nothing from others.")
                .or_json(parsed, &found);
        }
        let rows: Vec<Vec<String>> = found.copies.iter().map(row).collect();
        let header = ["Name", "Source", "Index", "Lag", "Last Error"];
        Report::line(table(&header, &rows)).or_json(parsed, &found)
    })
}

fn row(copy: &ReplicationProgress) -> Vec<String> {
    let error = if copy.lag_ms == 0 { "" } else { &copy.last_error_message };
    let lag = format_duration(Duration::from_millis(copy.lag_ms));
    vec![
        copy.name.clone(),
        copy.source_datacenter.clone(),
        copy.index.to_string(),
        lag,
        error.to_owned(),
    ]
}
