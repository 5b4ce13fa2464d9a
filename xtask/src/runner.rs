//! Runs Rust tests with `cargo-nextest`, or with `cargo test` if it is not available.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::fetch::Download;
use crate::{conda, debian, tools};

const NEXTEST: &str = "cargo-nextest";
const VERSION: &str = "0.9.132";
/// Environment variable that selects tests: parts of their names, separated by commas.
const FILTER: &str = "TEST_FILTER";

/// Download of `cargo-nextest`. Compiling it would take longer than the time that it saves.
pub const DOWNLOAD: Download = ("cargo-nextest (with micromamba)", |_| {
    if nextest()?.is_none() && conda::is_enabled() {
        conda::download(&[&format!("{NEXTEST}={VERSION}")], &[NEXTEST], &download_dir()?)?;
    }
    Ok(())
});

fn download_dir() -> Result<PathBuf> {
    Ok(tools::cache()?.join(format!("bin/{NEXTEST}-{VERSION}")))
}

fn nextest() -> Result<Option<PathBuf>> {
    let cached = Some(download_dir()?.join(NEXTEST)).filter(|path| path.is_file());
    Ok(cached.or_else(|| tools::has_program(NEXTEST).then(|| NEXTEST.into())))
}

/// Returns the words of [`FILTER`]; none selects all tests.
pub fn filter() -> Vec<String> {
    let words = std::env::var(FILTER).unwrap_or_default();
    words.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Returns a command that runs the tests of Cargo's `targets`, such as `--test=cluster`, with
/// `at_once` concurrent tests. Further arguments are those of a test program.
pub fn tests(targets: &str, at_once: usize) -> Result<Command> {
    let threads = format!("--test-threads={at_once}");
    let mut command;
    if let Some(nextest) = nextest()? {
        command = tools::like_cargo(nextest);
        command.args(["nextest", "run", "--workspace", tools::TEST_FEATURES, targets, &threads]);
        command.args(["--color=never", "--success-output=immediate", "--failure-output=final"]);
        command.arg("--").env("CONCORD_BIN", tools::agent());
    } else {
        command = tools::test_programs(&[]);
        command.args([targets, "--", "--show-output", &threads]);
    }
    command.args(filter()).env("PATH", debian::search_path()?);
    Ok(command)
}
