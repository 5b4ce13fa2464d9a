//! Commands of Cargo.
//!
//! Cargo chooses the features of a dependency from all packages that a command selects. All debug
//! builds here therefore select the whole workspace, so that `cargo xtask up` and each stage of the
//! tests reuse the crates that the others have compiled.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::shell::{BuildLine, run_build};
use crate::tools;

/// Features of all builds of the tests. With different ones, Cargo would build the `tests` crate
/// again.
pub const TEST_FEATURES: &str =
    "--features=tests/clients,tests/kubernetes,tests/mesh,tests/operator,tests/programs";
/// Target of the agent, for [`build`].
pub const AGENT: &str = "--bin=consul";
/// Target of the operator, for [`build`].
pub const OPERATOR: &str = "--bin=consul-operator";
/// Target of the kubectl plug-in, for [`build`].
pub const PLUGIN: &str = "--bin=kubectl-consul";

/// Returns a command for the Cargo that started this program.
pub fn command<S: AsRef<OsStr>>(args: impl IntoIterator<Item = S>) -> Command {
    let mut command = like_cargo(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args);
    command
}

/// Returns a command for Cargo or one of its plug-ins.
///
/// It removes Cargo's environment variables about this package. Some build scripts depend on them
/// and would run again whenever Cargo is called directly.
pub fn like_cargo(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            command.env_remove(name);
        }
    }
    command.current_dir(tools::root());
    command
}

/// Runs a Cargo command that compiles, and prints its progress. Returns its stdout.
///
/// # Errors
/// Fails with the diagnostics of the compiler.
pub fn compile(command: &mut Command) -> Result<String> {
    let verb = command.get_args().next().unwrap_or_default().display().to_string();
    // Without these settings, Cargo only shows its progress bar on a terminal.
    command.env("CARGO_TERM_PROGRESS_WHEN", "always").env("CARGO_TERM_PROGRESS_WIDTH", "110");
    run_build(&format!("cargo {verb}"), command.env("CARGO_TERM_COLOR", "never"), classify)
}

/// Reads a line such as `Building [==>  ] 12/40: serde, tokio`.
fn classify(line: &str) -> BuildLine {
    match line.trim_start().split_once(' ').unwrap_or_default() {
        ("Building", bar) => {
            let (_, units) = bar.split_once("] ").unwrap_or_default();
            BuildLine::Progress(units.replacen('/', " of ", 1).replacen(':', " units; now", 1))
        }
        ("Blocking", reason) => BuildLine::Progress(reason.to_owned()),
        ("Downloading" | "Downloaded" | "Updating", _) => BuildLine::Progress("downloading".into()),
        ("Compiling" | "Checking", _) => BuildLine::Routine,
        _ => BuildLine::Diagnostic,
    }
}

/// Makes debug builds of targets such as [`AGENT`], `--test=cluster` or `--tests`.
pub fn build<S: AsRef<OsStr>>(targets: impl IntoIterator<Item = S>) -> Result<()> {
    compile(command(["build", "--workspace", TEST_FEATURES]).args(targets)).map(drop)
}

/// Returns the path of the agent that [`build`] builds.
pub fn agent() -> PathBuf {
    tools::target_dir().join("debug/consul")
}

/// Returns the command `cargo test` for the whole workspace, without targets.
pub fn test() -> Command {
    let mut command = command(["test", "--workspace", "--no-fail-fast", TEST_FEATURES]);
    // The shell may have the token and the TLS settings of the developer's own cluster.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CONSUL_") {
            command.env_remove(name);
        }
    }
    // Each stage names the version of Consul that its tests expect.
    command.env("CONCORD_BIN", agent()).env_remove(crate::reference::VARIABLE);
    command
}

/// Builds the agent and a test program of the `tests` crate. Returns the Cargo command that runs
/// this test program.
pub fn suite(name: &str) -> Result<Command> {
    let target = format!("--test={name}");
    build([AGENT, &target])?;
    let mut command = test();
    command.arg(target);
    Ok(command)
}

/// Builds a test program with a `cargo test` command. Returns its path.
pub fn test_program(command: &mut Command, name: &str) -> Result<PathBuf> {
    let text = compile(command.args(["--no-run", "--message-format=json-render-diagnostics"]))?;
    let messages =
        text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let programs = messages
        .filter(|message| message["target"]["name"] == name && message["profile"]["test"] == true);
    let path = programs
        .filter_map(|message| message["executable"].as_str().map(PathBuf::from))
        .next_back();
    path.with_context(|| format!("cargo built no test program {name}"))
}

/// Returns the path of a Cargo plug-in, which is built if it is not in the cache.
pub fn plugin(name: &str, version: &str) -> Result<PathBuf> {
    let dir = tools::cache()?.join("bin").join(format!("{name}-{version}"));
    let program = dir.join("bin").join(name);
    if !program.is_file() {
        println!("    fetching {name} {version}");
        // The plug-ins only start Cargo, so they need no optimization.
        let install = ["install", name, "--debug", "--locked", "--version", version, "--root"];
        compile(command(install).arg(&dir))?;
    }
    Ok(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_bar_becomes_a_status() {
        assert_eq!(
            classify("    Building [=====>     ] 12/40: serde, xds(test)"),
            BuildLine::Progress("12 of 40 units; now serde, xds(test)".to_owned())
        );
        assert_eq!(classify("   Compiling serde v1.0.0"), BuildLine::Routine);
        assert_eq!(classify("error[E0308]: mismatched types"), BuildLine::Diagnostic);
    }
}
