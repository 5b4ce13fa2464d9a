//! `cargo xtask instructions`: counts the processor instructions of the most frequent requests and
//! compares them with the recorded counts. Unlike times, these counts are reproducible.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

use crate::fetch::Needs;
use crate::stage::Log;
use crate::{debian, tools};

/// Programs of the stage.
pub const NEEDS: Needs = Needs { tools: &[("valgrind", "valgrind")], ..Needs::NOTHING };
/// Numbers of requests in the two measured runs. Their difference excludes the cost of the setup.
const CALLS: [u64; 2] = [20, 120];
/// Maximum increase over the recorded count, in percent.
const GROWTH_MAX: u64 = 20;

/// Runs the stage of `cargo xtask test`.
pub fn stage(log: &Log) -> Result<()> {
    log.run(tools::cargo().args(["build", "--workspace", tools::TEST_FEATURES, "--bin=paths"]))?;
    compare(&measure("debug")?)
}

/// Runs the command. `--record` stores the counts; `--release` measures an optimized build without
/// comparing.
pub fn run_command(arguments: &[String]) -> Result<()> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (profile, dir) =
        if arguments == ["--release"] { ("release", "release") } else { ("dev", "debug") };
    let build = ["build", "--workspace", "--bin", "paths", "--profile", profile];
    match arguments.as_slice() {
        [] | ["--record"] | ["--release"] => tools::run(tools::cargo().args(build))?,
        _ => bail!("usage: cargo xtask instructions [--record | --release]"),
    };
    let counts = measure(dir)?;
    match arguments.as_slice() {
        [] => compare(&counts),
        ["--record"] => {
            let rows: String =
                counts.iter().map(|(path, count)| format!("{path}\t{count}\n")).collect();
            Ok(std::fs::write(file(), rows)?)
        }
        _ => Ok(()),
    }
}

fn file() -> PathBuf {
    tools::root().join("bench/instructions.tsv")
}

/// Returns the instructions per request of each path.
fn measure(dir: &str) -> Result<Vec<(String, u64)>> {
    debian::install(NEEDS.tools)?;
    let program = tools::target_dir().join(dir).join("paths");
    let names = tools::run(&mut Command::new(&program))?;
    let mut counts = Vec::new();
    for name in names.lines() {
        let run = |calls: u64| {
            let mut valgrind = Command::new("valgrind");
            valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
            let output = valgrind.arg(&program).args([name, &calls.to_string()]).output()?;
            collected(&String::from_utf8_lossy(&output.stderr))
        };
        let [few, many] = CALLS;
        let count = run(many)?.saturating_sub(run(few)?) / (many - few);
        println!("  {name:<24} {count:>10} instructions");
        counts.push((name.to_owned(), count));
    }
    Ok(counts)
}

/// Returns the total count from the output of callgrind.
fn collected(output: &str) -> Result<u64> {
    let count =
        output.lines().find_map(|line| line.split_once("Collected : ")?.1.trim().parse().ok());
    count.with_context(|| format!("valgrind printed no count: {output}"))
}

fn compare(counts: &[(String, u64)]) -> Result<()> {
    let recorded = std::fs::read_to_string(file()).with_context(|| file().display().to_string())?;
    let mut grown = Vec::new();
    for (path, count) in counts {
        let before =
            recorded.lines().find_map(|line| line.strip_prefix(path.as_str())?.strip_prefix('\t'));
        let before: u64 =
            before.with_context(|| format!("{path:?} was never recorded"))?.parse()?;
        if *count > before + before * GROWTH_MAX / 100 {
            grown.push(format!("{path}: {count} instructions, recorded were {before}"));
        }
    }
    ensure!(
        grown.is_empty(),
        "more work than before on hot paths:\n  {}\nIf it must be, record it: cargo xtask instructions --record",
        grown.join("\n  ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_output_of_callgrind() {
        assert_eq!(
            collected("==7== Events    : Ir\n==7== Collected : 1234\n").expect("a count"),
            1234
        );
        assert!(collected("==7== no such program").is_err());
    }
}
