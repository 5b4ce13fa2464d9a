//! Runs Rust tests with `cargo test`, so that CI and a new contributor use the same runner.

use std::process::Command;

use anyhow::Result;

use crate::{debian, tools};

/// Environment variable that selects tests: parts of their names, separated by commas.
const FILTER: &str = "TEST_FILTER";

/// Returns the words of [`FILTER`]; none selects all tests.
pub fn filter() -> Vec<String> {
    let words = std::env::var(FILTER).unwrap_or_default();
    words.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Returns a command that runs the tests of Cargo's `targets`, such as `--test=cluster`, with
/// `at_once` concurrent tests. Further arguments are those of a test program.
pub fn tests(targets: &str, at_once: usize) -> Result<Command> {
    let mut command = tools::test_programs(&[]);
    command.args([targets, "--", "--show-output", &format!("--test-threads={at_once}")]);
    command.args(filter()).env("PATH", debian::search_path()?);
    Ok(command)
}
