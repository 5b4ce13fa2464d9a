//! One run: starts a cluster, executes the [`phases`], and checks and stores their results.

mod cluster;
mod generator;
mod phases;
mod servers;

use std::mem::take;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result};
use bench::fleet_results::{self, FleetRun, Phase, PhaseResult};
use bench::host;
use clap::ValueEnum as _;

use self::cluster::Cluster;
use self::phases::Scenario;
use self::servers::Launcher;
use crate::layout::Layout;
use crate::options::Options;

/// Runs the selected phases with this many agents. Failed checks are part of the result.
pub async fn run(options: &Options, agents: usize) -> Result<FleetRun> {
    let kind = if options.real { "real" } else { "hollow" };
    let logs = std::path::absolute(options.dir.join(format!("{agents}-{kind}")))?;
    std::fs::create_dir_all(&logs)?;
    println!("{agents} {kind} agents, with logs in {}", logs.display());
    let mut run = FleetRun {
        agents,
        is_real: options.real,
        has_dilated_time: options.dilate_time,
        date: host::date()?,
        commit: options.commit.clone(),
        machine: host::describe()?,
        phases: Vec::new(),
    };
    let data = tempfile::tempdir_in(&logs)?;
    let layout = Layout::new(agents, options.real, data.path().to_owned());
    let program = options.concord.canonicalize().context("cannot find the program in --concord")?;
    let cluster = Cluster::start(layout, Launcher { program, logs }, options).await?;
    let mut scenario = Scenario::new(cluster, options);
    for server in &mut scenario.cluster.servers {
        server.take_usage().await?;
    }
    for phase in Phase::value_variants().iter().filter(|phase| options.selects(**phase)) {
        println!("  {} ({})", phase.title(), host::date()?);
        let result = measure(&mut scenario, *phase).await?;
        print(&result);
        run.phases.push(result);
        run.store(&options.dir.join("fleet.json"))?;
        if options.publish {
            run.store(Path::new(fleet_results::FILE))?;
        }
    }
    Ok(run)
}

async fn measure(scenario: &mut Scenario<'_>, phase: Phase) -> Result<PhaseResult> {
    scenario.cluster.sample().await?;
    let clock_before = scenario.cluster.clock;
    let started = Instant::now();
    let cpu_before = scenario.cluster.generator.cpu_seconds()?;
    let outcome = Box::pin(scenario.run(phase)).await;
    let mut failures = Vec::from_iter(outcome.err().map(|error| format!("{error:#}")));
    let cluster = &mut scenario.cluster;
    cluster.sample().await?;
    let clock_speed = (cluster.clock - clock_before).div_duration_f64(started.elapsed());
    let incidents = take(&mut cluster.incidents);
    let mut checks = vec![(take(&mut cluster.elections), "unexpected elections")];
    if phase != Phase::Restore {
        checks.push((incidents.incomplete_results, "results with missing or outdated instances"));
        checks.push((incidents.failed_lookups, "failed lookups"));
        checks.push((incidents.lost_locks, "lost locks"));
    }
    // Without servers, no watch can show that a lock is still held.
    if !matches!(phase, Phase::Outage | Phase::Restore) {
        checks.push((incidents.abandoned_locks, "locks that their holders gave up"));
    }
    checks.retain(|(count, _)| *count > 0);
    failures.extend(checks.iter().map(|(count, name)| format!("{name}: {count}")));
    let mut servers = Vec::new();
    for server in &mut cluster.servers {
        // A failed phase can leave servers stopped.
        server.resume()?;
        servers.push(server.take_usage().await?);
    }
    let recovery = take(&mut scenario.recovery);
    Ok(PhaseResult {
        phase,
        seconds: started.elapsed().as_secs_f64(),
        write_seconds: recovery.write.map(|time| time.as_secs_f64()),
        recovery_seconds: recovery.agents.map(|time| time.as_secs_f64()),
        rejoin_seconds: recovery.server.map(|time| time.as_secs_f64()),
        servers,
        generator_cpu_seconds: cluster.generator.cpu_seconds()? - cpu_before,
        generator_memory_mb: cluster.generator.memory_mb()?,
        clock_speed,
        errors: incidents.errors,
        failures,
    })
}

fn print(result: &PhaseResult) {
    let times = [
        ("first write", result.write_seconds),
        ("all agents up to date", result.recovery_seconds),
        ("restarted server healthy", result.rejoin_seconds),
        ("end", Some(result.seconds)),
    ];
    let times =
        times.iter().filter_map(|(name, time)| time.map(|it| format!("{name} after {it:.1} s")));
    println!("    {}", times.collect::<Vec<_>>().join(", "));
    for server in &result.servers {
        println!(
            "    {:9} {:6.1} CPU s {:6.0} MB (peak {:.0}), {} connections (peak {} files), {} views",
            if server.is_leader { "leader" } else { "follower" },
            server.cpu_seconds,
            server.memory_mb,
            server.peak_memory_mb,
            server.connections,
            server.peak_open_files,
            server.subscribed_views,
        );
    }
    println!(
        "    generator {:6.1} CPU s {:6.0} MB, clock speed {:.2}",
        result.generator_cpu_seconds, result.generator_memory_mb, result.clock_speed
    );
    result.errors.iter().for_each(|(text, count)| println!("    {count} times {text}"));
    result.failures.iter().for_each(|failure| println!("    FAILED: {failure}"));
}
