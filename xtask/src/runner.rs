//! Runs Rust tests with `cargo test`, so that CI and a new contributor use the same runner.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::{debian, tools};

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

/// Returns a command that runs the tests of Cargo's `targets`, such as `--test=cluster`, with
/// `at_once` concurrent tests. Further arguments go to the test program.
pub fn tests(targets: &str, at_once: usize) -> Result<Command> {
    let mut command = tools::test_programs(&[]);
    command.args([targets, "--", "--show-output", &format!("--test-threads={at_once}")]);
    command.args(filter()).env("PATH", debian::search_path()?);
    Ok(command)
}

/// Returns the arguments of a test program that select a group, if any, and apply [`FILTER`].
pub fn selection(group: Option<&str>) -> Vec<String> {
    group.map(|name| format!("--group={name}")).into_iter().chain(filter()).collect()
}

/// Calls `run` for each group of a test program, or for the groups in [`GROUPS`]. With only a
/// [`FILTER`], it calls `run` once without a group.
///
/// # Errors
/// Returns the errors of all failed groups, after the others have run too.
pub fn for_each_group(program: &str, run: impl Fn(Option<&str>) -> Result<()>) -> Result<()> {
    let mut wanted = list_in(GROUPS);
    if wanted.is_empty() && !filter().is_empty() {
        return run(None);
    }
    let listed = tools::run(tools::test_programs(&[program]).args(["--", "--list-groups"]))?;
    let known: Vec<String> = listed.lines().map(str::to_owned).collect();
    for name in &wanted {
        ensure!(known.contains(name), "{program} has no group {name:?}; use {}", known.join(", "));
    }
    if wanted.is_empty() {
        wanted = known;
    }
    let failure = |name: &String| run(Some(name)).err().map(|it| format!("group {name}: {it:#}"));
    let failures: Vec<String> = wanted.iter().filter_map(failure).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
