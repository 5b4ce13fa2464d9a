//! `cargo xtask test`: runs all checks and tests in stages, and prints one line per stage with its
//! duration.

use std::time::Instant;

use anyhow::{Result, bail};

use crate::stage::{self, FailedTest, Log, Outcome};
use crate::{
    clients, crds, go_client, instructions, kubernetes, mesh, operator, reference, standalone,
    supply_chain, ui,
};
use crate::{parallel, stage_times, tidy, tools};

/// Name and function of a stage.
type Stage = (&'static str, fn(&Log) -> Result<()>);

/// Stages that keep all cores busy, or need timely responses: `conformance` compares response times
/// with those of Consul, and the tests of `go-client` have fixed time limits. They run first, one
/// after the other.
const ALONE: &[Stage] = &[
    ("format", format),
    ("clippy", clippy),
    ("tidy", |_| tidy::run()),
    ("build", build),
    ("generated", generated),
    ("supply-chain", supply_chain::stage),
    ("unit", unit),
    ("instructions", instructions::stage),
    ("conformance", conformance),
    ("go-client", go_client::run),
];

/// Stages that use the loopback interface of this machine, and wait most of the time.
const ON_LOOPBACK: &[Stage] = &[
    ("cluster", cluster),
    ("mesh", mesh::run),
    ("clients", clients::run),
    ("tools", standalone::run),
    ("ui", ui::stage),
];

/// Stages in their own network namespaces. They run beside those of [`ON_LOOPBACK`].
const IN_NAMESPACES: &[Stage] =
    &[("kubernetes", kubernetes::stage::run), ("operator", operator::run)];

/// Test programs of the `tests` crate that the stages run.
const TEST_PROGRAMS: &[&str] =
    &["clients", "cluster", "conformance", "kubernetes", "mesh", "operator", "resolvers"];

/// Number of concurrent tests that start processes. It exceeds the number of cores, because these
/// tests mostly wait.
const PROCESS_TESTS_AT_ONCE: &str = "4";

/// Debian packages that the stages need, by program.
const PROGRAMS: &[(&str, &str)] = &[
    ("serf", "serf"),
    ("ip", "iproute2"),
    ("cc", "gcc"),
    ("iptables", "iptables"),
    ("nft", "nftables"),
    // The commands in docs/ use these.
    ("curl", "curl"),
    ("dig", "bind9-dnsutils"),
    ("jq", "jq"),
    ("openssl", "openssl"),
    ("python3", "python3"),
];

/// Runs the named stages, or all.
pub fn run(names: &[String]) -> Result<()> {
    let known: Vec<&str> =
        [ALONE, ON_LOOPBACK, IN_NAMESPACES].concat().iter().map(|(name, _)| *name).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(&name.as_str())) {
        bail!("unknown stage {unknown:?}; the stages are {}", known.join(", "));
    }
    let started = Instant::now();
    if names.is_empty() {
        println!(
            "running {} stages, which takes 35 minutes or more on two cores: {}",
            known.len(),
            known.join(", ")
        );
    }
    tools::install_packages(PROGRAMS)?;
    let mut outcomes = run_stages(ALONE, names)?;
    let (first, second) =
        parallel::join(|| run_stages(ON_LOOPBACK, names), || run_stages(IN_NAMESPACES, names));
    outcomes.extend(first?.into_iter().chain(second?));
    let failed: Vec<&str> =
        outcomes.iter().filter(|outcome| !outcome.is_ok).map(|outcome| outcome.name).collect();
    if names.is_empty() && failed.is_empty() {
        stage_times::compare_and_store(&outcomes)?;
    }
    for outcome in &outcomes {
        for FailedTest { name, message } in &outcome.failed_tests {
            println!("FAIL  {:<14} {name}", outcome.name);
            message.iter().for_each(|line| println!("      {line}"));
        }
    }
    let total = |count: fn(&Outcome) -> u64| outcomes.iter().map(count).sum::<u64>();
    println!("{:.0} s in all", started.elapsed().as_secs_f64());
    println!(
        "{} passed, {} failed",
        total(|outcome| outcome.count.passed),
        total(|outcome| outcome.count.failed)
    );
    if failed.is_empty() { Ok(()) } else { bail!("failed: {}", failed.join(", ")) }
}

/// Runs the named stages of a list in order, or all.
fn run_stages(stages: &[Stage], names: &[String]) -> Result<Vec<Outcome>> {
    let selected = stages
        .iter()
        .filter(|(name, _)| names.is_empty() || names.iter().any(|wanted| wanted == name));
    selected.map(|(name, body)| stage::run(name, body)).collect()
}

fn format(log: &Log) -> Result<()> {
    log.run(tools::cargo().args(["fmt", "--all", "--check"]))
}

fn clippy(log: &Log) -> Result<()> {
    // `--all-targets` omits the test programs that only run on request.
    ["--all-targets", "--test=*"].into_iter().try_for_each(|targets| {
        log.run(tools::cargo().args([
            "clippy",
            "--workspace",
            tools::TEST_FEATURES,
            targets,
            "--",
            "-D",
            "warnings",
        ]))
    })
}

/// Builds everything once, so that the times of the other stages are those of their tests.
fn build(log: &Log) -> Result<()> {
    log.run(tools::build_agent().args([
        tools::TEST_FEATURES,
        "--bin=consul-operator",
        "--bin=paths",
    ]))?;
    log.run(tools::test_programs(&[]).args(["--tests", "--no-run"]))?;
    log.run(tools::test_programs(TEST_PROGRAMS).arg("--no-run"))
}

fn generated(_: &Log) -> Result<()> {
    crds::compare()?;
    reference::compare()
}

fn unit(log: &Log) -> Result<()> {
    // Documentation tests are excluded: there are none, and looking for them would compile every
    // crate again.
    log.run(tools::test_programs(&[]).arg("--tests"))
}

fn conformance(log: &Log) -> Result<()> {
    process_tests(log, "conformance")
}

fn cluster(log: &Log) -> Result<()> {
    process_tests(log, "cluster")
}

/// Runs a test program of the `tests` crate with this agent and the real Consul.
fn process_tests(log: &Log, program: &str) -> Result<()> {
    log.run(&mut tools::build_agent())?;
    let mut command = tools::test_programs(&[program]);
    command.env("CONCORD_ORACLE", tools::oracle()?);
    command.args([
        "--",
        "--include-ignored",
        "--show-output",
        "--test-threads",
        PROCESS_TESTS_AT_ONCE,
    ]);
    if program == "conformance" && !std::path::Path::new("/usr/bin/serf").exists() {
        log.note("skipped: the tests of gossip with Serf need /usr/bin/serf")?;
        command.args(["--skip", "gossip_interop::serf_"]);
    }
    log.run(&mut command)
}
