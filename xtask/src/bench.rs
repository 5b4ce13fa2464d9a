//! `cargo xtask bench`: builds optimized programs, fetches the programs to compare with, runs the
//! benchmarks and stores the results.
//!
//! The results are in `bench/results`. The main rows of the table are also inserted into
//! `docs/reference/performance.md`, between two markers.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::architecture::Architecture;
use crate::stage::Log;
use crate::{debian, go, image, mesh, standalone, tools};

/// Debian packages that the benchmarks need, by program.
const PROGRAMS: &[(&str, &str)] = &[("taskset", "util-linux"), ("ss", "iproute2")];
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
/// Benchmarks that compare builds of Concord. They need no other programs, and send too few
/// requests to need an optimized load generator.
const CONCORD_ONLY: [&str; 2] = ["growth", "rollout"];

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
    let only = option(arguments, "--only");
    let mut suite = if only.is_some_and(|name| CONCORD_ONLY.contains(&name)) {
        tools::run(tools::cargo().args(["build", "--package=bench", "--bin=bench"]))?;
        Command::new(tools::target_dir().join("debug/bench"))
    } else {
        comparison()?
    };
    if option(arguments, "--concord").is_none() {
        suite.arg("--concord").arg(image::build_agent(Architecture::host()?)?);
    }
    suite.current_dir(tools::target_dir()).args(arguments);
    let keep = only.is_none() && option(arguments, "--out").is_none();
    let results = tools::root().join("bench/results");
    if keep {
        suite.arg(format!("--out={}", results.display()));
    }
    ensure!(suite.status()?.success(), "the benchmark suite failed");
    if keep {
        publish(&results.join("table.md"), &tools::root().join("docs/reference/performance.md"))?;
        println!("the results are in bench/results and docs/reference/performance.md");
    }
    Ok(())
}

/// Returns the last value of an option, given as `NAME=VALUE` or `NAME VALUE`.
fn option<'a>(arguments: &'a [String], name: &str) -> Option<&'a str> {
    arguments.iter().enumerate().rev().find_map(|(at, argument)| {
        match argument.strip_prefix(name)? {
            "" => arguments.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        }
    })
}

/// Fetches the programs to compare with, and returns the command of the optimized benchmarks.
fn comparison() -> Result<Command> {
    standalone::UNBOUND.unpack()?;
    let (oracle, etcd) = (debian::oracle()?, tools::cache()?.join("bin/etcd-v3.7.3/etcd"));
    go::build(
        &tools::root().join("bench/tools/etcd"),
        "go.etcd.io/etcd/server/v3",
        &[go::OPTIMIZED],
        &etcd,
    )?;
    println!("building optimized programs");
    // With the agent's package, Cargo selects the same features and reuses its libraries.
    let built = Architecture::host()?
        .build_static("release", &["--package=agent", "--package=bench", "--bin=bench"])?;
    let mut suite = Command::new(built.join("bench"));
    suite
        .env("CONCORD_ENVOY", mesh::envoy(&Log::create("bench")?)?)
        .arg(format!("--consul={}", oracle.display()))
        .arg(format!("--etcd={}", etcd.display()))
        .arg(format!("--unbound={}", debian::server_program("unbound")?.display()));
    Ok(suite)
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
