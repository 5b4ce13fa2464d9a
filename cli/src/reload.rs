//! `consul reload`.

use std::os::unix::net::UnixStream;

use anyhow::{Context as _, Result, bail};
use model::Reloaded;

use super::command::{Command, Outcome, Report, Run, SharedFlags};
use super::connect::with_agent;
use super::flags::{Flag, Parsed, ValueKind};

const SOCKET: Flag = Flag::new(
    "socket",
    ValueKind::Text("path"),
    "Reach the agent at the socket in its CONCORD_RELOAD_SOCKET variable, instead of its HTTP API. \
     This needs no token, but only works for root and the user of the agent.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "reload",
    synopsis: "Reloads the agent's configuration",
    usage: "[options]",
    about: "Reloads the agent's configuration, just as sending SIGHUP does, and names the changed \
            settings that require a restart. Fails if the agent rejects the files, or if one of \
            these settings protects access.",
    flags: &[SOCKET],
    shared: SharedFlags::Http,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    match parsed.text(SOCKET) {
        Some(path) => report(&reload_at(path).context("Error reloading")?),
        None => with_agent(parsed, async |client| {
            report(&client.reload().await.context("Error reloading")?)
        }),
    }
}

/// Connects to the reload socket of an agent, which then reloads and sends the result.
fn reload_at(path: &str) -> Result<Reloaded> {
    let stream = UnixStream::connect(path).with_context(|| {
        format!("cannot connect to {path}, which an agent creates when it starts with CONCORD_RELOAD_SOCKET")
    })?;
    let result: Result<Reloaded, String> = serde_json::from_reader(std::io::BufReader::new(stream))
        .with_context(|| format!("no result from {path}"))?;
    result.map_err(anyhow::Error::msg)
}

fn report(Reloaded { needs_restart }: &Reloaded) -> Outcome {
    let names = Vec::from_iter(needs_restart.iter().map(|setting| {
        format!(
            "{}{}",
            setting.key,
            if setting.protects_access { " (protects access)" } else { "" }
        )
    }));
    let pending = format!(
        "these changed settings are not in force until you restart the agent: {}",
        names.join(", ")
    );
    if needs_restart.iter().any(|setting| setting.protects_access) {
        bail!("Error reloading: {pending}. All other settings were applied");
    }
    let err = if names.is_empty() { String::new() } else { format!("warning: {pending}\n") };
    Ok(Report { err, ..Report::line("Configuration reload triggered") })
}
