//! A cluster of real client agents on loopback: its start, its cost, and its recovery from
//! failures and pauses.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use load::Connection;
use nix::sys::signal::Signal;

use super::WorkloadSettings;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::program::Program;

/// Default number of client agents.
const AGENTS: usize = 1000;
/// Number of services of each agent.
const SERVICES: usize = 5;
/// Time between the starts of two agents.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for the catalog to show the right agents.
const SETTLE_MAX: Duration = Duration::from_secs(300);
/// Time in which the cost is measured, and for which a recovered cluster must stay healthy.
const QUIET: Duration = Duration::from_secs(30);
/// Time for which all processes are paused.
const PAUSE: Duration = Duration::from_secs(60);
/// Divisor for the number of agents that are killed.
const KILLED_PART: usize = 20;
/// Interval at which the catalog is read.
const POLL: Duration = Duration::from_secs(1);
/// Approximate interval of the progress messages.
const PROGRESS_SECONDS: u64 = 10;

pub(super) async fn run(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let count = settings.agents.unwrap_or(AGENTS);
    let mut metrics = Vec::new();
    let mut note = |what: &str, unit: Unit, value: f64| {
        eprintln!("      {what}: {value:.1} {}", unit.text());
        metrics.push(Metric::new(format!("{count} agents: {what}"), unit, value));
    };
    let services: Vec<String> = (0..SERVICES)
        .map(|number| format!("-hcl=services = [{{ name = \"fleet-{number}\", port = 80 }}]"))
        .collect();
    let (started, mut agents) = (Instant::now(), Vec::new());
    for _ in 0..count {
        agents.push(cluster.start_background_client(&services, None)?);
        tokio::time::sleep(START_INTERVAL).await;
    }
    note("all healthy after", Unit::Seconds, settle(cluster, agents.len(), started).await?);
    // Gossip about the joins continues for a while.
    stay_healthy(cluster, agents.len()).await?;
    let cpu = |programs: &[Program]| average(programs, Program::cpu_seconds);
    let before = (cpu(&agents)?, cpu(&cluster.servers)?);
    tokio::time::sleep(QUIET).await;
    let per_minute = 60_000.0 / QUIET.as_secs_f64();
    note("minute of an agent", Unit::CpuMillis, (cpu(&agents)? - before.0) * per_minute);
    note("minute of a server", Unit::CpuMillis, (cpu(&cluster.servers)? - before.1) * per_minute);
    note("memory of an agent", Unit::Mb, average(&agents, Program::memory_mb)?);
    note("memory of a server", Unit::Mb, average(&cluster.servers, Program::memory_mb)?);

    agents.truncate(agents.len() - agents.len() / KILLED_PART);
    let detected = settle(cluster, agents.len(), Instant::now()).await?;
    note("5 % killed, all detected after", Unit::Seconds, detected);

    let started = Instant::now();
    cluster.servers.iter_mut().try_for_each(Program::kill)?;
    cluster.servers.iter_mut().try_for_each(Program::start_again)?;
    let recovered = recover(cluster, agents.len(), started).await?;
    note("servers restarted, healthy after", Unit::Seconds, recovered);

    let signal =
        |signal| agents.iter().chain(&cluster.servers).try_for_each(|it| it.signal(signal));
    signal(Signal::SIGSTOP)?;
    tokio::time::sleep(PAUSE).await;
    signal(Signal::SIGCONT)?;
    let recovered = recover(cluster, agents.len(), Instant::now()).await?;
    note("all paused for a minute, healthy after", Unit::Seconds, recovered);
    Ok(metrics)
}

fn average(programs: &[Program], of: fn(&Program) -> Result<f64>) -> Result<f64> {
    Ok(programs.iter().map(of).sum::<Result<f64>>()? / programs.len().max(1) as f64)
}

/// Returns the number of agents whose last service is healthy, or `None` without a leader.
async fn healthy(cluster: &Cluster) -> Option<usize> {
    let mut connection = Connection::open(cluster.servers[0].http()).await.ok()?;
    let path = format!("/v1/health/service/fleet-{}?passing", SERVICES - 1);
    let response = connection.request("GET", &path, b"").await.ok()?;
    Some(serde_json::from_slice::<Vec<serde_json::Value>>(&response.body).ok()?.len())
}

/// Waits until this many agents are healthy. Returns the seconds since `started`.
async fn settle(cluster: &Cluster, wanted: usize, started: Instant) -> Result<f64> {
    loop {
        let found = healthy(cluster).await;
        if found == Some(wanted) {
            return Ok(started.elapsed().as_secs_f64());
        }
        if started.elapsed().as_secs().is_multiple_of(PROGRESS_SECONDS) {
            eprintln!("      {} of {wanted} agents are healthy", found.unwrap_or(0));
        }
        if started.elapsed() > SETTLE_MAX {
            bail!("{} of {wanted} agents are healthy after {SETTLE_MAX:?}", found.unwrap_or(0));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Fails unless this many agents are healthy for [`QUIET`].
async fn stay_healthy(cluster: &Cluster, wanted: usize) -> Result<()> {
    let started = Instant::now();
    while started.elapsed() < QUIET {
        tokio::time::sleep(POLL).await;
        let found = healthy(cluster).await;
        if found != Some(wanted) {
            bail!("only {} of {wanted} agents stayed healthy", found.unwrap_or(0));
        }
    }
    Ok(())
}

/// Returns the seconds after which the cluster is healthy and stays so. The catalog still shows
/// the earlier health at first.
async fn recover(cluster: &Cluster, wanted: usize, started: Instant) -> Result<f64> {
    loop {
        let seconds = settle(cluster, wanted, started).await?;
        match stay_healthy(cluster, wanted).await {
            Ok(()) => return Ok(seconds),
            Err(error) if started.elapsed() > SETTLE_MAX => return Err(error),
            Err(_) => {}
        }
    }
}
