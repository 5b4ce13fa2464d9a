//! `consul debug`: captures diagnostic data of an agent over a period, and writes it to an archive.

mod bundle;
mod capture;

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, anyhow};
use client::Client;
use model::{format_duration, parse_duration};
use tokio::signal::unix::{SignalKind, signal};

use self::bundle::Bundle;
use super::command::{Command, Outcome, Report, Run, SharedFlags};
use super::connect::with_agent;
use super::flags::{Flag, Parsed, ValueKind};

/// Targets that can be captured, in the order of their names in the help.
const TARGETS: [&str; 6] = ["metrics", "logs", "pprof", "host", "agent", "members"];
/// Shortest time over all.
const DURATION_MIN: Duration = Duration::from_secs(10);
/// Minimum capture interval.
const INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Default duration of the capture.
const DURATION_DEFAULT: Duration = Duration::from_secs(120);
/// Default capture interval.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);

const ARCHIVE: Flag = Flag::new(
    "archive",
    ValueKind::Bool,
    "Create one archive file (default) instead of a directory.",
);
const CAPTURE: Flag = Flag::new(
    "capture",
    ValueKind::Text("value"),
    "Data to capture: metrics, logs, pprof, host, agent or members. May be repeated. Defaults to all.",
);
const DURATION: Flag = Flag::new(
    "duration",
    ValueKind::Text("duration"),
    "Duration of the capture, at least 10s. Defaults to 2m.",
);
const INTERVAL: Flag = Flag::new(
    "interval",
    ValueKind::Text("duration"),
    "Interval between captures, at least 5s. Defaults to 30s.",
);
const OUTPUT: Flag = Flag::new(
    "output",
    ValueKind::Text("string"),
    "Name of the archive or directory to create, without the .tar.gz extension.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "debug",
    synopsis: "Records a debugging archive for operators",
    usage: "[options]",
    about: "Captures an agent's debugging data in an archive. The configuration, host information \
            and cluster members are captured once; metrics, logs and profiles are captured at \
            each interval. If you interrupt the command, it writes the data captured so far. With \
            ACLs, the token needs operator:read and agent:read.\n\n\
            The agent omits tokens and keys, but the archive contains names, addresses and \
            metadata. Review it before you share it. The file index.json lists any data that \
            could not be captured, and explains why.",
    flags: &[ARCHIVE, CAPTURE, DURATION, INTERVAL, OUTPUT],
    shared: SharedFlags::Http,
    run: Run::Once(run),
};

/// The words of the command line, understood.
pub(super) struct Job {
    duration: Duration,
    interval: Duration,
    output: String,
    targets: Vec<String>,
    is_archived: bool,
}

impl Job {
    fn read(parsed: &Parsed) -> Result<Self> {
        let refused = |text: String| anyhow!("==> Capture validation failed: {text}");
        let time = |flag: Flag, default: Duration, least: Duration| match parsed.text(flag) {
            None => Ok(default),
            Some(text) => {
                let time = parse_duration(text)
                    .map_err(|_| anyhow!("invalid value {text:?} for flag -{flag}: parse error"))?;
                if time < least {
                    return Err(refused(format!(
                        "{flag} must be longer than {}",
                        format_duration(least)
                    )));
                }
                Ok(time)
            }
        };
        let duration = time(DURATION, DURATION_DEFAULT, DURATION_MIN)?;
        let interval = time(INTERVAL, INTERVAL_DEFAULT, INTERVAL_MIN)?;
        let stamp =
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        // Older versions of Consul use this name for the members.
        let target = |name| if name == "cluster" { "members" } else { name };
        let mut targets: Vec<String> =
            parsed.values(CAPTURE).map(|name| target(name).to_owned()).collect();
        if let Some(unknown) = targets.iter().find(|target| !TARGETS.contains(&target.as_str())) {
            return Err(refused(format!("target not found: {unknown}")));
        }
        if targets.is_empty() {
            targets = TARGETS.map(str::to_owned).to_vec();
        }
        let output =
            parsed.text(OUTPUT).map_or_else(|| format!("consul-debug-{stamp}"), str::to_owned);
        let is_archived = parsed.value(ARCHIVE).is_none() || parsed.is_set(ARCHIVE);
        Ok(Self { duration, interval, output, targets, is_archived })
    }

    fn wants(&self, target: &str) -> bool {
        self.targets.iter().any(|wanted| wanted == target)
    }

    /// Returns the path of the result.
    fn product(&self) -> String {
        if self.is_archived { format!("{}.tar.gz", self.output) } else { self.output.clone() }
    }
}

fn run(parsed: &Parsed) -> Outcome {
    let job = Job::read(parsed)?;
    with_agent(parsed, async |client| follow(&job, &client).await)
}

async fn follow(job: &Job, client: &Client) -> Outcome {
    let facts = client.agent_self().await.map_err(|error| {
        anyhow!("==> Capture validation failed: error querying target agent: {error}. verify connectivity and agent address")
    })?;
    let version = facts["Config"]["Version"].as_str().unwrap_or_default().to_owned();
    let mut bundle = Bundle::create(job, &version).context("==> Capture validation failed")?;
    let times = [format_duration(job.interval), format_duration(job.duration)];
    println!(
        "==> Starting debugger and capturing static information...\n     Agent Version: '{version}'\n          \
         Interval: '{}'\n          Duration: '{}'\n            Output: '{}'\n           Capture: '{}'",
        times[0],
        times[1],
        job.product(),
        job.targets.join(", ")
    );
    let failed = "==> Error during capture";
    let listening = "==> Error listening for signals";
    let mut interrupted = signal(SignalKind::interrupt()).context(listening)?;
    let mut terminated = signal(SignalKind::terminate()).context(listening)?;
    let stopped = tokio::select! {
        captured = capture::capture_all(job, client, &mut bundle) => {
            captured.context(failed)?;
            false
        }
        _ = interrupted.recv() => true,
        _ = terminated.recv() => true,
    };
    bundle.finish().context(failed)?;
    let err = if stopped {
        "==> Error encountered during collection: stopping collection due to shutdown signal\n"
            .to_owned()
    } else {
        String::new()
    };
    Ok(Report { err, ..Report::line(format!("    Saved debug archive: {}", job.product())) })
}
