//! `consul monitor`.

use anyhow::Context as _;
use client::SaveError;
use tokio::signal::unix::{SignalKind, signal};

use super::command::{Command, Outcome, Report, Run, SharedFlags};
use super::connect::with_agent;
use super::flags::{Flag, Parsed, ValueKind};
use super::output::{FORMAT, is_json, write_out};

const LOG_JSON: Flag =
    Flag::new("log-json", ValueKind::Bool, "Print each line of the log as JSON.");
const LOG_LEVEL: Flag = Flag::new(
    "log-level",
    ValueKind::Text("string"),
    "Minimum level: trace, debug, info, warn or err. Defaults to info.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "monitor",
    synopsis: "Streams the log of a running agent",
    usage: "[options]",
    about: "Streams the log of a running agent until you interrupt it or the agent exits. You can \
            choose a more verbose level than the agent's own log level.",
    flags: &[FORMAT, LOG_JSON, LOG_LEVEL],
    shared: SharedFlags::Http,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let level = parsed.text(LOG_LEVEL).unwrap_or("INFO");
    let as_json = is_json(parsed)?;
    // With -log-json, Consul prints this text to stdout too.
    let remote_end = if as_json {
        Report { err: format!("{ENDED}\n"), ..Report::default() }
    } else {
        Report::line(ENDED)
    };
    with_agent(parsed, async |client| {
        let failed = "Error starting monitor";
        let mut interrupted = signal(SignalKind::interrupt()).context(failed)?;
        let mut terminated = signal(SignalKind::terminate()).context(failed)?;
        let mut pending = Vec::new();
        let followed = client.monitor(level, as_json || parsed.is_set(LOG_JSON), move |bytes| {
            // A chunk can end within a character, so only whole lines are written.
            let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            let (lines, rest) = bytes.split_at(end);
            if !lines.is_empty() {
                pending.extend_from_slice(lines);
                if !write_out(&std::mem::take(&mut pending), true) {
                    return Err(std::io::ErrorKind::BrokenPipe.into());
                }
            }
            pending.extend_from_slice(rest);
            Ok(())
        });
        tokio::select! {
            ended = followed => match ended {
                Ok(()) => Ok(remote_end),
                // Stdout takes no more. The output layer knows whether that is a failure.
                Err(SaveError::Local(_)) => Ok(Report::silent()),
                Err(SaveError::Agent(client::Error::Broken { .. })) => Ok(remote_end),
                Err(SaveError::Agent(error)) => Err(error).context(failed),
            },
            _ = interrupted.recv() => Ok(Report::silent()),
            _ = terminated.recv() => Ok(Report::silent()),
        }
    })
}

/// Message when the agent closes the log stream.
const ENDED: &str = "Remote side ended the monitor! This usually means that the\nremote side has exited or crashed.";
