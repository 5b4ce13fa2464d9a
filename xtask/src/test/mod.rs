//! `cargo xtask test` and `cargo xtask lint`: run checks and tests in stages. Without `--ci` or
//! `--all`, they need no root and install nothing.
//!
//! `stages` lists the stages, `plan` selects and schedules them, and `record` lets `--all`
//! continue.

mod plan;
mod record;
mod stages;

pub use stages::SERF;

use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use self::plan::Plan;
use self::record::Record;
use self::stages::Set;
use crate::stage::Outcome;
use crate::{fetch, runner, tools};

const USAGE: &str = "\
Usage: cargo xtask test [--ci | --all [--again]] [STAGE...]

Without arguments, it runs the unit tests, the conformance cases and the main end-to-end tests with
real agents. These need only Rust and a C compiler, and install nothing.
--ci adds `cargo xtask lint`, the other tests with agents, and the main integration tests with
third-party software. Every change must pass these tests.
--all runs all tests. It skips the parts that have passed on the current commit, unless you name
them or add --again.
Both options need root and Go on Debian. The stage `fetch` only downloads the programs they need.

TEST_FILTER=WORD,WORD selects the Rust tests whose names contain one of the words.
TEST_GROUP=NAME,NAME selects groups of the stage `kubernetes` or `operator`.
";

/// Limit on open files for the tests. Some open more than the usual limit of a shell allows.
const OPEN_FILES: u64 = 65_536;
/// Number of tests in the list of the slowest ones.
const SLOWEST_TESTS: usize = 10;

/// Raises the limit of open files, which the tests inherit.
pub fn raise_open_files() -> Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, soft.max(OPEN_FILES.min(hard)), hard)?)
}

/// Options of the command.
#[derive(clap::Args)]
pub struct Options {
    /// Add the lints and the main integration tests with third-party software; needs root and
    /// installs packages.
    #[arg(long, conflicts_with = "all")]
    ci: bool,
    /// Run all tests that have not passed on this commit; needs root and installs packages.
    #[arg(long)]
    all: bool,
    /// Rerun the tests that have already passed on this commit.
    #[arg(long, requires = "all")]
    again: bool,
    /// List the stages, and the programs that they need.
    #[arg(long, short)]
    help: bool,
    /// Stages to run.
    stages: Vec<String>,
}

/// Runs `cargo xtask test`. Its last line has the numbers of passed and failed tests.
pub fn run(options: &Options) -> Result<ExitCode> {
    let names: Vec<&str> = options.stages.iter().map(String::as_str).collect();
    if options.help || names.contains(&"help") {
        return help().map(|()| ExitCode::SUCCESS);
    }
    let set = match options {
        Options { all: true, .. } => Set::All,
        Options { ci: true, .. } => Set::Ci,
        _ => Set::Short,
    };
    ensure!(
        set == Set::Short || !names.is_empty() || tools::is_root(),
        "--ci and --all need root; use a virtual machine, or run `cargo xtask test` without them"
    );
    let mut plan = Plan::new(set, &names)?;
    if set == Set::All {
        match Record::open() {
            Ok(record) => plan.record_in(record, !options.again && names.is_empty()),
            Err(reason) => println!("This run does not record which parts pass: {reason:#}."),
        }
    }
    raise_open_files()?;
    let started = Instant::now();
    let outcomes = plan.run()?;
    plan.print_omitted();
    outcomes.iter().for_each(Outcome::print_failure);
    print_times(&outcomes);
    outcomes.iter().for_each(Outcome::print_failed_tests);
    let passed: u64 = outcomes.iter().map(|outcome| outcome.count.passed).sum();
    // A stage that fails without a failed test counts as one.
    let failed: u64 = outcomes.iter().map(|it| it.count.failed.max(u64::from(!it.is_ok))).sum();
    let filter = runner::filter();
    if !filter.is_empty() {
        ensure!(passed + failed > 0, "TEST_FILTER selects no test: {filter:?}");
        println!("TEST_FILTER selected only the tests with {filter:?}");
    }
    println!("{:.0} s in all", started.elapsed().as_secs_f64());
    // Stages such as `tidy` count no tests.
    if passed + failed == 0 {
        println!("All stages passed.");
    } else {
        println!("{passed} passed, {failed} failed");
    }
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs `cargo xtask lint`.
pub fn lint() -> Result<ExitCode> {
    let outcomes = Plan::new(Set::Ci, &stages::LINTS)?.run()?;
    outcomes.iter().for_each(Outcome::print_failure);
    Ok(if outcomes.iter().all(|it| it.is_ok) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the slowest tests and the time of each stage.
fn print_times(outcomes: &[Outcome]) {
    let mut tests: Vec<_> = outcomes
        .iter()
        .flat_map(|it| it.test_times.iter().map(move |(test, seconds)| (seconds, &it.name, test)))
        .collect();
    tests.sort_by(|one, other| other.0.total_cmp(one.0));
    if !tests.is_empty() {
        println!("\nSlowest tests:");
    }
    for (seconds, stage, test) in tests.into_iter().take(SLOWEST_TESTS) {
        println!("      {stage:<24} {seconds:7.1} s  {test}");
    }
    println!("\nStages; some of them run at the same time:");
    outcomes.iter().for_each(Outcome::print_line);
}

fn help() -> Result<()> {
    let short = Plan::new(Set::Short, &[])?;
    println!("{USAGE}\nStages: {}", short.names().join(", "));
    short.print_omitted();
    println!("\nOn this machine, --ci and --all need the following.");
    fetch::list(&Plan::new(Set::All, &[])?.needs())
}
