//! Benchmarks that run the same workloads with Concord and alternative programs, in alternating
//! rounds.
//!
//! On a shared machine, only the ratios within one run are meaningful. `cargo xtask bench` builds
//! and fetches the programs.

mod cluster;
mod floor;
mod machine;
mod metric;
mod options;
mod program;
mod report;
mod side;
mod summary;
mod targets;
mod traffic;
mod workloads;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::Parser as _;

use crate::cluster::Cluster;
use crate::metric::{Metric, Unit};
use crate::options::Options;
use crate::report::Report;
use crate::side::Side;
use crate::workloads::{GROUPS, Group, WorkloadSettings, other_programs};

/// Time after the start until a program counts as idle.
const IDLE: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<()> {
    if let [command, ip, dir] = &std::env::args().skip(1).collect::<Vec<_>>()[..]
        && command == floor::COMMAND
    {
        return floor::serve(ip.parse()?, Path::new(dir)).await;
    }
    let options = Options::parse();
    let mut report = Report::new(setting(&options));
    for (side, path) in options.programs.consuls() {
        let size = std::fs::metadata(path).with_context(|| path.display().to_string())?.len();
        report.add(
            side,
            vec![Metric::new("size of the program", Unit::Mb, size as f64 / f64::from(1 << 20))],
        );
    }
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        report.floors(machine::measure(options.time.as_secs().max(1))?);
        for group in GROUPS {
            for (side, path) in options.programs.consuls() {
                measure(side, path, group, &options, &mut report).await?;
            }
        }
        compare_others(&options, &mut report).await?;
    }
    println!("{}", report.markdown());
    if let Some(out) = &options.out {
        write(&report, out).with_context(|| format!("cannot write to {}", out.display()))?;
    }
    Ok(())
}

fn setting(options: &Options) -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let where_ = if options.cores.is_empty() {
        "the measured programs and the load share them".to_owned()
    } else {
        format!("the measured programs run on {}", options.cores)
    };
    format!(
        "{} rounds of {} s for each piece of work, the programs in turn, on {cores} cores: {where_}. Median [least..greatest].",
        options.rounds,
        options.time.as_secs_f64()
    )
}

/// Starts a program and runs the workloads of a group with it.
async fn measure(
    side: Side,
    path: &Path,
    group: &Group,
    options: &Options,
    report: &mut Report,
) -> Result<()> {
    let is_wanted = |name: &str| match options.only.as_str() {
        "" => !group.on_request,
        only => name.contains(only),
    };
    let wanted: Vec<_> = group.workloads.iter().filter(|work| is_wanted(work.name)).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    eprintln!("  {}: {}", side.name(), group.name);
    let mut cluster = Cluster::start(path, group.servers, group.has_acls, &options.cores).await?;
    let of =
        if group.servers == 1 { String::new() } else { format!(" of {} servers", group.servers) };
    let of = if group.has_acls { format!("{of} with ACLs") } else { of };
    tokio::time::sleep(IDLE).await;
    report.add(
        side,
        vec![
            Metric::new(format!("start to leader{of}"), Unit::Ms, cluster.leader_ms),
            Metric::new(format!("memory idle{of}"), Unit::Mb, cluster.servers[0].memory_mb()?),
        ],
    );
    for work in wanted {
        let started = Instant::now();
        match (work.run)(&mut cluster, settings(options, side)).await {
            Ok(metrics) => report.add(side, metrics),
            // A failed workload does not stop the others.
            Err(error) => {
                report.add_note(format!("{} failed \"{}\": {error:#}", side.name(), work.name));
            }
        }
        eprintln!("    {} ({:.1} s)", work.name, started.elapsed().as_secs_f64());
    }
    Ok(())
}

fn settings(options: &Options, side: Side) -> WorkloadSettings {
    WorkloadSettings {
        time: options.time,
        agents: options.agents,
        rollout: options.rollout,
        has_floor: side == Side::Concord,
    }
}

async fn compare_others(options: &Options, report: &mut Report) -> Result<()> {
    let settings = settings(options, Side::Etcd);
    let is_wanted = |name: &str| options.only.is_empty() || options.only.contains(name);
    if let Some(path) =
        options.programs.etcd.as_ref().filter(|_| is_wanted("put") || is_wanted("get"))
    {
        report.add(
            Side::Etcd,
            other_programs::etcd(path, &options.cores, settings).await.context("etcd")?,
        );
        report.add_note(
            "etcd is asked by gRPC, its own protocol, with its default durability; Concord by HTTP.".to_owned(),
        );
    }
    if let Some(path) =
        options.programs.unbound.as_ref().filter(|_| is_wanted("dns") || is_wanted("cost"))
    {
        report.add(
            Side::Unbound,
            other_programs::unbound(path, &options.cores, settings).await.context("Unbound")?,
        );
        report.add_note(
            "Unbound answers from fixed local data; Concord from a catalog that may change with any write.".to_owned(),
        );
    }
    Ok(())
}

fn write(report: &Report, dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    std::fs::write(dir.join("results.json"), serde_json::to_string_pretty(&report.json())? + "\n")?;
    std::fs::write(dir.join("table.md"), report.markdown())?;
    Ok(())
}
