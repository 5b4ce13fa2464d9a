//! Runs Rust tests with `cargo test`, so that CI and a new contributor use the same runner.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::stage::Log;
use crate::{cargo, debian, shell};

/// Environment variable that selects tests: parts of their names, separated by commas.
const FILTER: &str = "TEST_FILTER";
/// Environment variable that selects groups of tests: their names, separated by commas.
const GROUPS: &str = "TEST_GROUP";
/// Name of the group with the main paths of a suite.
pub const MAIN_GROUP: &str = "main";

/// Returns the words of [`FILTER`]; none selects all tests.
pub fn filter() -> Vec<String> {
    list_in(FILTER)
}

fn list_in(variable: &str) -> Vec<String> {
    let words = std::env::var(variable).unwrap_or_default();
    words.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Builds a test program of the `tests` crate. Returns a command that runs it with `at_once`
/// concurrent tests. Further arguments go to the test program.
pub fn tests(program: &str, at_once: usize) -> Result<Command> {
    with_options(cargo::suite(program)?, at_once)
}

/// Adds the options of libtest to a `cargo test` command.
pub fn with_options(mut command: Command, at_once: usize) -> Result<Command> {
    // libtest only reports the time of each test with an unstable option, which this variable
    // permits. The runner keeps it away from the compiler, which would build some crates again.
    command.arg(r#"--config=target."cfg(all())".runner=["env", "RUSTC_BOOTSTRAP=1"]"#);
    command.args(["--", "-Zunstable-options", "--report-time", "--show-output"]);
    command.arg(format!("--test-threads={at_once}")).args(filter());
    command.env("PATH", debian::search_path()?);
    Ok(command)
}

/// Adds arguments that select tests, unless the user has selected others.
pub fn select<'a>(command: &'a mut Command, selection: &[&str]) -> &'a mut Command {
    if filter().is_empty() { command.args(selection) } else { command }
}

/// Shows ignored tests with their reasons in the log. A run that skips them does not list them.
pub fn report_ignored(log: &Log, program: &str, words: &[&str]) -> Result<()> {
    if filter().is_empty() { log.run(tests(program, 1)?.args(words)) } else { Ok(()) }
}

/// Returns the arguments of a test program that select a group, if any, and apply [`FILTER`].
pub fn selection(group: Option<&str>) -> Vec<String> {
    group.map(|name| format!("--group={name}")).into_iter().chain(filter()).collect()
}

/// Returns the groups of a test program, or those in [`GROUPS`]. With only a [`FILTER`], it
/// returns none, because the selected tests can belong to several groups.
///
/// # Errors
/// Fails when the test program cannot be built, or a group is unknown.
pub fn groups(program: &str) -> Result<Vec<String>> {
    let wanted = list_in(GROUPS);
    if wanted.is_empty() && !filter().is_empty() {
        return Ok(Vec::new());
    }
    let listed = shell::run(cargo::suite(program)?.args(["--", "--list-groups"]))?;
    let known: Vec<String> = listed.lines().map(str::to_owned).collect();
    for name in &wanted {
        ensure!(known.contains(name), "{program} has no group {name:?}; use {}", known.join(", "));
    }
    Ok(if wanted.is_empty() { known } else { wanted })
}
