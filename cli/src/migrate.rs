//! `consul migrate`.

use std::fs::File;
use std::io::BufReader;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, MigrationAction, os_error_text};
use config::{Format, Inputs, Loaded, Source};
use migration::{DataDir, Start};
use model::{ErrorReason, MigrationPhase, MigrationStatus, format_duration};
use serde_json::json;

use crate::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::output::FORMAT;
use crate::sources::{host, read};

/// Interval at which `follow` asks for the status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which `switch` checks whether Consul refuses writes, which then fail until the switch.
const STOP_WRITES_INTERVAL: Duration = Duration::from_millis(200);

/// Time for which `switch` waits for that.
const STOP_WRITES_WAIT: Duration = Duration::from_secs(900);

/// Time after which it gives up if it keeps failing for other causes. It covers an election.
const SWITCH_RETRY_TIME: Duration = Duration::from_secs(30);

/// Time for which it then waits for the old servers to leave.
const LEAVE_WAIT: Duration = Duration::from_secs(30);

/// The group.
pub const COMMAND: Command = Command {
    name: "migrate",
    synopsis: "Moves a running Consul cluster to Concord",
    usage: "<subcommand> [options] [args]",
    about: "Moves a Consul datacenter to Concord while its clients keep running. First run `consul \
            migrate plan`. Then start new servers with a migration block in their configuration, \
            and wait for them with `consul migrate follow`. Finally, replace the client agents and \
            run `consul migrate switch`. See docs/operations/migrating.md.",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Group,
};

/// The row of `plan`.
pub const PLAN: Command = Command {
    name: "migrate plan",
    synopsis: "Lists what would prevent a migration",
    usage: "[options] [FILE_OR_DIRECTORY...]",
    about: "Checks whether a Consul cluster can be migrated, without changing anything. It reads \
            the cluster's state and settings through a Consul agent, which requires a management \
            token. It also checks any agent configuration files that you pass. The exit status is \
            2 if it finds a blocker.",
    flags: &[FORMAT],
    shared: SharedFlags::Http,
    run: Run::Once(plan),
};

/// The row of `status`.
pub const STATUS: Command = Command {
    name: "migrate status",
    synopsis: "Shows the phase and the lag of the migration",
    usage: "[options]",
    about: "Shows the phase of the migration, the age of the data copied from Consul, and the \
            agents that still run Consul.",
    flags: &[FORMAT],
    shared: SharedFlags::Http,
    run: Run::Once(status),
};

/// The row of `follow`.
pub const FOLLOW: Command = Command {
    name: "migrate follow",
    synopsis: "Waits until the new servers are in sync with Consul",
    about: "Waits until the new servers have a verified copy of Consul's state. It also resumes an aborted migration.",
    flags: &[],
    run: Run::Once(follow),
    ..STATUS
};

const MAX_PAUSE: Flag = Flag::new(
    "max-pause",
    ValueKind::Text("duration"),
    "Maximum time to pause requests, up to 15s. Defaults to 5s.",
);
const PARTIAL: Flag = Flag::new(
    "partial",
    ValueKind::Bool,
    "Switch even if some data cannot be copied, or if services are registered on the Consul \
     servers. That data and those services are lost.",
);

/// The row of `switch`.
pub const SWITCH: Command = Command {
    name: "migrate switch",
    synopsis: "Makes the new servers the source of truth",
    about: "Pauses requests, copies the last changes, verifies the copy, and makes the new \
            servers the source of truth. All client agents must run Concord, unless the new \
            servers have consul_clients.enabled. In that case, the command prints a setting that \
            stops writes on the old servers, waits up to 15 minutes until it applies, and stops \
            these servers after the switch. It repeats a failed copy for 30 seconds. If the command fails, Consul remains the source of \
            truth, and you can run the command again.",
    flags: &[MAX_PAUSE, PARTIAL],
    run: Run::Once(switch),
    ..STATUS
};

/// The row of `abort`.
pub const ABORT: Command = Command {
    name: "migrate abort",
    synopsis: "Stops the migration before the switch",
    about: "Stops copying data from Consul, which remains the source of truth. Before you run \
            this command, move the client agents back to the Consul cluster.",
    flags: &[],
    run: Run::Once(abort),
    ..STATUS
};

const EXPORT_PARTIAL: Flag = Flag::new(
    "partial",
    ValueKind::Bool,
    "Omit data that Consul does not support, instead of failing.",
);
const TO: Flag = Flag::new(
    "to",
    ValueKind::Text("version"),
    "Consul version that will restore the snapshot, such as 1.16.4. Required.",
);

const DATA_DIR: Flag = Flag::new(
    "data-dir",
    ValueKind::Text("path"),
    "Data directory of a stopped Consul server, which then starts with the snapshot. Replaces OUTPUT.",
);
const KEYRING: Flag = Flag::new(
    "keyring",
    ValueKind::Text("path"),
    "Copy of serf/local.keyring of a current agent, for -data-dir. Required with gossip encryption.",
);
const BOOTSTRAP: Flag = Flag::new(
    "bootstrap",
    ValueKind::Bool,
    "Make the server in -data-dir the first leader. Use it on exactly one server.",
);
const NODE_ID: Flag = Flag::new(
    "node-id",
    ValueKind::Text("id"),
    "Node ID of the server with -bootstrap, if its configuration sets node_id.",
);

/// The row of `export`.
pub const EXPORT: Command = Command {
    name: "migrate export",
    synopsis: "Converts a snapshot to Consul's format",
    usage: "[options] SNAPSHOT [OUTPUT]",
    about: "Converts a Concord snapshot to one that Consul can restore, so that you can roll back \
            after the switch. With -data-dir, it prepares a Consul server instead: it sets the \
            server's Raft and gossip files aside, and keeps its node ID and its tokens. It does \
            not need an agent.",
    flags: &[BOOTSTRAP, DATA_DIR, KEYRING, NODE_ID, EXPORT_PARTIAL, TO],
    shared: SharedFlags::None,
    run: Run::Once(export),
};

fn plan(parsed: &Parsed) -> Outcome {
    let loaded = (!parsed.args.is_empty()).then(|| load(&parsed.args));
    with_agent(parsed, async |client| {
        let config = loaded.as_ref().and_then(|loaded| Some(&loaded.as_ref().ok()?.config));
        let mut plan = migration::plan::plan(&client, config).await.context("Error")?;
        match loaded {
            Some(Ok(loaded)) => plan.warnings.extend(loaded.warnings),
            Some(Err(problems)) => {
                let problems = format!("{problems:#}");
                let problems = Vec::from_iter(problems.lines().map(str::trim)).join(" ");
                plan.blockers.push(format!("the configuration is invalid: {problems}"));
            }
            None => plan.warnings.push(
                "no configuration was checked: add the files or directories of an agent".to_owned(),
            ),
        }
        let result =
            json!({"Summary": plan.summary, "Warnings": plan.warnings, "Blockers": plan.blockers});
        let mut lines = plan.summary;
        let is_ready = plan.blockers.is_empty();
        lines.extend(plan.warnings.iter().map(|text| format!("Warning: {text}")));
        lines.extend(plan.blockers.iter().map(|text| format!("Blocker: {text}")));
        lines.extend(is_ready.then(|| "Nothing prevents the migration.".to_owned()));
        Report { code: if is_ready { 0 } else { 2 }, ..Report::lines(lines) }
            .or_json(parsed, &result)
    })
}

fn load(paths: &[String]) -> Result<Loaded> {
    // The plan does not use these settings, which agents often get from flags.
    let defaults = Source {
        name: "defaults".to_owned(),
        format: Format::Json,
        text: r#"{"data_dir": "unused", "advertise_addr": "127.0.0.1"}"#.to_owned(),
    };
    let mut inputs = Inputs { files: vec![defaults], ..Inputs::default() };
    for path in paths {
        inputs.files.extend(read(path, None)?.sources);
    }
    config::load(&inputs, &host()).map_err(anyhow::Error::msg)
}

fn failure(error: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("Error: {error}")
}

/// Converts the error of a request. The message of a refusal is complete without its HTTP status.
fn refusal(error: client::Error) -> anyhow::Error {
    match error {
        client::Error::Status { body, .. } => {
            failure(body.trim_start_matches(model::RPC_HOP_PREFIX))
        }
        other => failure(other),
    }
}

/// Sends a request about the migration.
async fn send(client: &Client, action: MigrationAction<'_>) -> Result<MigrationStatus> {
    client.migration(action).await.map_err(refusal)
}

fn status(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let status = send(&client, MigrationAction::Status).await?;
        describe(&status).or_json(parsed, &status)
    })
}

fn follow(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let mut printed = String::new();
        loop {
            let progress = match client.migration(MigrationAction::Follow).await {
                Ok(status) if status.lag_ms.is_some() && status.last_error.is_empty() => {
                    return Ok(describe(&status));
                }
                Ok(status) if status.last_error.is_empty() => {
                    "copying the state of Consul".to_owned()
                }
                Ok(status) => status.last_error,
                // Servers that have just started have no leader yet.
                Err(client::Error::Status {
                    body,
                    reason: ErrorReason::AwaitingCopy | ErrorReason::NoLeader,
                    ..
                }) => body,
                Err(client::Error::Status { body, .. }) => return Err(failure(body)),
                Err(other) => return Err(failure(other)),
            };
            if progress != printed {
                eprintln!("{progress}");
                printed = progress;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

fn switch(parsed: &Parsed) -> Outcome {
    let max_pause = parsed.text(MAX_PAUSE).unwrap_or_default();
    let action = || MigrationAction::Switch { is_partial: parsed.is_set(PARTIAL), max_pause };
    with_agent(parsed, async |client| {
        let mut attempts = Attempts::default();
        let mut printed = String::new();
        let status = loop {
            let error = match client.migration(action()).await {
                Ok(status) => break status,
                Err(error) => error,
            };
            let reason = match &error {
                client::Error::Status { reason, .. } => *reason,
                _ => ErrorReason::Other,
            };
            if reason == ErrorReason::WritesNotStopped && attempts.asked.is_none() {
                ask_to_stop_writes();
            }
            let error = refusal(error);
            if !attempts.may_repeat(reason, Instant::now()) {
                return Err(match attempts.asked {
                    Some(_) => anyhow!(
                        "{error}\nIf you have stopped the writes, remove that setting and reload the old servers, or switch again at once."
                    ),
                    None => error,
                });
            }
            if error.to_string() != printed {
                printed = error.to_string();
                eprintln!("Waiting: {}", printed.trim_start_matches("Error: "));
            }
            tokio::time::sleep(STOP_WRITES_INTERVAL).await;
        };
        Ok(describe(&until_servers_left(&client, status).await?))
    })
}

fn ask_to_stop_writes() {
    eprintln!(
        "The client agents of Consul stay, so its servers must refuse writes. Add this to the \
         configuration of each old server, keep it there, and run `consul reload` on all of them at \
         once:\n\n  {}\n\nThis command then switches, and stops the old servers.\n",
        migration::STOP_WRITES_SETTING
    );
}

/// Failed attempts to switch.
#[derive(Default)]
struct Attempts {
    /// Time at which the user was asked to stop the writes.
    asked: Option<Instant>,
    /// Time since which all attempts have failed for another cause.
    failing: Option<Instant>,
}

impl Attempts {
    /// Records a failure, and returns whether to try again. Once the user may have stopped the
    /// writes, giving up would prolong the outage, so each kind of failure is repeated.
    fn may_repeat(&mut self, reason: ErrorReason, now: Instant) -> bool {
        use ErrorReason::{AwaitingCopy, NoLeader, Unreachable, WritesNotStopped};
        if reason == WritesNotStopped {
            self.failing = None;
            return now < *self.asked.get_or_insert(now) + STOP_WRITES_WAIT;
        }
        (self.asked.is_some() || matches!(reason, AwaitingCopy | NoLeader | Unreachable))
            && now < *self.failing.get_or_insert(now) + SWITCH_RETRY_TIME
    }
}

/// Waits until the client agents of Consul can no longer read from its servers.
async fn until_servers_left(client: &Client, first: MigrationStatus) -> Result<MigrationStatus> {
    let give_up = Instant::now() + LEAVE_WAIT;
    let (pause_ms, mut status) = (first.pause_ms, first);
    while status.keeps_consul_clients && !status.consul_servers.is_empty() {
        if Instant::now() > give_up {
            bail!(
                "the new servers own the data, but these servers of Consul have not left: {}; stop \
                 them now, because client agents read outdated data there",
                status.consul_servers.join(", ")
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        // The switch is done, so an election among the new servers is no failure.
        status = client.migration(MigrationAction::Status).await.unwrap_or(status);
    }
    Ok(MigrationStatus { pause_ms, ..status })
}

fn abort(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| Ok(describe(&send(&client, MigrationAction::Abort).await?)))
}

fn describe(status: &MigrationStatus) -> Report {
    let duration = |ms: Option<u64>| {
        ms.map(|ms| format_duration(Duration::from_millis(ms))).unwrap_or_default()
    };
    let next = match status.phase {
        MigrationPhase::Waiting => "wait with `consul migrate follow`",
        MigrationPhase::Following
            if status.consul_clients.is_empty() || status.keeps_consul_clients =>
        {
            "run `consul migrate switch`"
        }
        MigrationPhase::Following => "move the client agents of Consul",
        MigrationPhase::Aborted => "stop the new servers, and delete their data directories",
        MigrationPhase::Switched if status.keeps_consul_clients => {
            "stop and disable the old servers, rotate the gossip key, and only then remove the migration block"
        }
        MigrationPhase::Switched if status.consul_servers.is_empty() => {
            "remove the migration block from the servers"
        }
        MigrationPhase::Switched => {
            "stop the servers of Consul now; what is written to them is lost"
        }
    };
    let differences = match status.differences {
        0 => String::new(),
        count => format!("{count}; see `consul migrate plan` or the log of the leader"),
    };
    let rows = [
        ("Phase", status.phase.to_string()),
        ("Consul index", status.source_index.to_string()),
        ("Lag", duration(status.lag_ms)),
        ("Pause", duration(status.pause_ms)),
        (
            "Records",
            if status.digest.is_empty() { String::new() } else { status.records.to_string() },
        ),
        ("Digest", status.digest.clone()),
        ("Not copied", status.left_out.join(", ")),
        ("Differences", differences),
        ("Consul servers", status.consul_servers.join(", ")),
        ("Consul clients", status.consul_clients.join(", ")),
        ("Moved clients", status.moved_clients.len().to_string()),
        ("Last error", status.last_error.clone()),
        ("Next step", next.to_owned()),
    ];
    Report::lines(
        rows.iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| format!("{name:<16}{value}")),
    )
}

/// Destination of an export.
enum Destination<'a> {
    File(&'a str),
    Server(DataDir<'a>),
}

/// Returns the snapshot and the destination of `export`.
fn export_paths(parsed: &Parsed) -> Result<(&str, Destination<'_>)> {
    let (keyring, node_id) = (parsed.text(KEYRING).map(Path::new), parsed.text(NODE_ID));
    let start = match (parsed.is_set(BOOTSTRAP), node_id) {
        (true, _) => Start::Leader { node_id },
        (false, None) => Start::Follower,
        (false, Some(_)) => return Err(usage_error("-node-id needs -bootstrap")),
    };
    match (parsed.args.as_slice(), parsed.text(DATA_DIR).map(Path::new)) {
        ([input], Some(path)) => Ok((input, Destination::Server(DataDir { path, keyring, start }))),
        (_, Some(_)) => Err(usage_error("Expected one argument with -data-dir: the snapshot")),
        _ if keyring.is_some() || parsed.is_set(BOOTSTRAP) => {
            Err(usage_error("-keyring and -bootstrap need -data-dir"))
        }
        ([input, output], None) => Ok((input, Destination::File(output))),
        _ => Err(usage_error("Expected two arguments: the snapshot and the new file")),
    }
}

fn file_error(path: &str, error: &std::io::Error) -> anyhow::Error {
    failure(format!("{path}: {}", os_error_text(error)))
}

fn write_archive(path: &str, opened: &archive::Opened, export: &state::ConsulExport) -> Result<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    let file = file.map_err(|error| file_error(path, &error))?;
    archive::write_for_consul(&file, opened, export).and_then(|()| file.sync_all()).map_err(
        |error| {
            // The error of the write is the one to report.
            let _ = std::fs::remove_file(path);
            file_error(path, &error)
        },
    )
}

fn export(parsed: &Parsed) -> Outcome {
    let (input, destination) = export_paths(parsed)?;
    let version = parsed.text(TO).and_then(migration::parse_version);
    let Some(version) = version.filter(|it| *it >= state::OLDEST_CONSUL) else {
        return Err(usage_error("-to must be the version of Consul, 1.8 or later"));
    };
    let file = File::open(input).map_err(|error| file_error(input, &error))?;
    let opened = archive::read(BufReader::new(file)).context("Error")?;
    let export = opened.state.for_consul(version).map_err(failure)?;
    let losses = &export.losses;
    if !losses.is_empty() && !parsed.is_set(EXPORT_PARTIAL) {
        bail!("Error: Consul cannot hold {}; use -partial to leave that out", losses.join("; "));
    }
    let place = match destination {
        Destination::File(path) => {
            write_archive(path, &opened, &export)?;
            path.to_owned()
        }
        Destination::Server(dir) => {
            let old = dir.install(&opened.state.view(), &export.bytes).map_err(failure)?;
            format!("{}, and moved the old files to {}", dir.path.display(), old.display())
        }
    };
    let untested = migration::untested(version).map(|text| {
        format!("Warning: {text}. A wrong format crashes Consul, so first restore the file on a spare server.\n")
    });
    let err = losses.iter().map(|loss| format!("Left out: {loss}\n")).chain(untested).collect();
    Ok(Report {
        err,
        ..Report::line(format!("Wrote the state at index {} to {place}", opened.state.index()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_outlasts_an_election_but_not_a_lasting_failure() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut attempts = Attempts::default();
        assert!(!attempts.may_repeat(ErrorReason::Other, start), "a refusal is final");
        assert!(attempts.may_repeat(ErrorReason::AwaitingCopy, start));
        assert!(attempts.may_repeat(ErrorReason::WritesNotStopped, after(20)));
        assert!((100..130).all(|it| attempts.may_repeat(ErrorReason::Other, after(it))));
        assert!(!attempts.may_repeat(ErrorReason::Other, after(130)));
        assert!(attempts.may_repeat(ErrorReason::WritesNotStopped, after(919)));
        assert!(!attempts.may_repeat(ErrorReason::WritesNotStopped, after(920)));
    }
}
