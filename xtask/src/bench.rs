//! `cargo xtask bench`: builds optimized programs, fetches the programs to compare with, runs the
//! benchmarks and stores the results.
//!
//! The results are in `bench/results`. The main rows of the table are also inserted into
//! `docs/performance.md`, between two markers.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::architecture::Architecture;
use crate::stage::Log;
use crate::{debian, go, image, mesh, standalone, tools};

/// Debian packages that the benchmarks need, by program.
const PROGRAMS: &[(&str, &str)] = &[("taskset", "util-linux")];
/// Markers around the table in the page.
const MARKS: [&str; 2] = ["<!-- results -->\n", "<!-- end of results -->\n"];
/// Rows of the table that the page shows.
const PUBLISHED: &[&str] = &[
    "what",
    "start to leader, ms",
    "put, 1 client, /s",
    "put, 64 clients, /s",
    "put, 64 clients, p99, ms",
    "put to three servers, 64 clients, /s",
    "get default, 64 clients, /s",
    "get consistent, 64 clients, /s",
    "register a new instance, 32 clients, /s",
    "health of 1 instances, 64 clients, /s",
    "health of 2000 instances, 16 clients, /s",
    "DNS A of 1 instances, /s",
    "wake 1000 watchers of 50 instances, p99, ms",
    "memory after load, MB",
    "restore, ms",
    "leader killed: time until the next write, ms",
];
/// Argument of partial runs, whose results are not stored.
const PARTIAL: &str = "--only";

/// Runs the benchmarks with these arguments; `--help` lists them.
///
/// # Errors
/// Fails when a program cannot be built or fetched, or when the benchmarks fail.
pub fn run(arguments: &[String]) -> Result<()> {
    if arguments.iter().any(|argument| ["--help", "-h"].contains(&argument.as_str())) {
        print!(
            "{}",
            tools::run(tools::cargo().args([
                "run",
                "--quiet",
                "--package",
                "bench",
                "--bin",
                "bench",
                "--",
                "--help"
            ]))?
        );
        return Ok(());
    }
    debian::install(PROGRAMS)?;
    standalone::UNBOUND.unpack()?;
    let (oracle, etcd) = (debian::oracle()?, tools::cache()?.join("bin/etcd-v3.7.3/etcd"));
    go::build(
        &tools::root().join("bench/tools/etcd"),
        "go.etcd.io/etcd/server/v3",
        &[go::OPTIMIZED],
        &etcd,
    )?;
    println!("building optimized programs");
    let concord = image::build_agent(Architecture::host()?)?;
    // With the agent's package, Cargo selects the same features and reuses its libraries.
    let built = Architecture::host()?
        .build_static("release", &["--package=agent", "--package=bench", "--bin=bench"])?;
    let keep = !arguments
        .iter()
        .any(|argument| argument.starts_with(PARTIAL) || argument.starts_with("--out"));
    let results = tools::root().join("bench/results");
    let envoy = mesh::envoy(&Log::create("bench")?)?;
    let mut suite = Command::new(built.join("bench"));
    suite
        .current_dir(tools::target_dir())
        .env("CONCORD_ENVOY", envoy)
        .arg(format!("--concord={}", concord.display()))
        .arg(format!("--consul={}", oracle.display()))
        .arg(format!("--etcd={}", etcd.display()))
        .arg(format!("--unbound={}", debian::server_program("unbound")?.display()))
        .args(arguments);
    if keep {
        suite.arg(format!("--out={}", results.display()));
    }
    ensure!(suite.status()?.success(), "the benchmark suite failed");
    if keep {
        publish(&results.join("table.md"), &tools::root().join("docs/performance.md"))?;
        println!("the results are in bench/results and docs/performance.md");
    }
    Ok(())
}

/// Returns the published rows of the table without the column of aims, and the text around it.
fn main_rows(table: &str) -> String {
    let shortened = |line: &str| match line.split('|').collect::<Vec<_>>()[..] {
        ["", name, ref cells @ .., _aim, ""] => (name == "---" || PUBLISHED.contains(&name.trim()))
            .then(|| format!("|{name}|{}|\n", cells.join("|"))),
        _ => Some(format!("{line}\n")),
    };
    table.lines().filter_map(shortened).collect()
}

/// Inserts the table into the page, between the markers.
fn publish(table: &Path, page: &Path) -> Result<()> {
    let (table, text) = (std::fs::read_to_string(table)?, std::fs::read_to_string(page)?);
    let table = main_rows(&table);
    let [begin, end] = MARKS;
    let (before, rest) =
        text.split_once(begin).with_context(|| format!("{} lacks {begin:?}", page.display()))?;
    let (_, after) =
        rest.split_once(end).with_context(|| format!("{} lacks {end:?}", page.display()))?;
    std::fs::write(page, format!("{before}{begin}\n{table}\n{end}{after}"))?;
    Ok(())
}
