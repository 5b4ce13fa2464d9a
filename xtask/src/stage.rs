//! A stage of `cargo xtask test`: runs commands, writes their output to a log, and prints one line
//! with its duration.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, bail};

/// Maximum number of log lines that are printed after a failure.
const PRINTED_LINES: usize = 200;
/// Prefixes of the log lines that are always printed.
const PRINTED_NOTES: [&str; 3] = ["measured: ", "repeated: ", "skipped: "];

/// Test counts of the finished stages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    pub passed: u64,
    pub failed: u64,
}

/// Result of a stage.
pub struct Outcome {
    pub name: &'static str,
    pub is_ok: bool,
    pub count: Count,
    pub seconds: f64,
    pub failed_tests: Vec<FailedTest>,
}

/// Test that failed.
pub struct FailedTest {
    pub name: String,
    /// First lines of its message.
    pub message: Vec<String>,
}

/// The log of a running stage.
pub struct Log {
    path: PathBuf,
}

impl Log {
    /// Opens an empty log for the stage.
    pub fn create(stage: &str) -> Result<Self> {
        let dir = crate::tools::target_dir().join("xtask");
        std::fs::create_dir_all(&dir)?;
        let path = dir.join(format!("{stage}.log"));
        File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { path })
    }

    /// Runs a command and writes its output to the log.
    pub fn run(&self, command: &mut Command) -> Result<()> {
        let mut file = File::options().append(true).open(&self.path)?;
        writeln!(file, "$ {command:?}")?;
        let status = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .status()
            .with_context(|| format!("cannot start {command:?}"))?;
        if !status.success() {
            bail!("{command:?} ended with {status}");
        }
        Ok(())
    }

    /// Adds text to the log.
    pub fn note(&self, text: &str) -> Result<()> {
        let mut file = File::options().append(true).open(&self.path)?;
        writeln!(file, "{}", text.trim_end())?;
        Ok(())
    }

    fn text(&self) -> String {
        std::fs::read(&self.path)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default()
    }
}

/// Returns the number of requests that the harness has retried, and the sum of their retries.
fn count_retries(log: &str) -> (u64, u64) {
    let retries =
        |line: &str| line.strip_prefix("retries: ")?.split(' ').next()?.parse::<u64>().ok();
    log.lines()
        .filter_map(retries)
        .fold((0, 0), |(requests, sum), count| (requests + 1, sum + count))
}

/// Runs a stage and prints its result. After a failure, it also prints the end of the log.
pub fn run(name: &'static str, body: impl FnOnce(&Log) -> Result<()>) -> Result<Outcome> {
    let started = Instant::now();
    let log = Log::create(name)?;
    let result = body(&log);
    let seconds = started.elapsed().as_secs_f64();
    let text = log.text();
    let count = count_tests(&text);
    let note = if count.passed + count.failed > 0 {
        format!("  {} passed, {} failed", count.passed, count.failed)
    } else {
        String::new()
    };
    let _output = crate::progress::lock_output();
    let lines = text.lines().map(|line| line.strip_prefix("# ").unwrap_or(line));
    for line in lines.filter(|line| PRINTED_NOTES.iter().any(|prefix| line.starts_with(prefix))) {
        println!("    {line}");
    }
    if let (requests @ 1.., retries) = count_retries(&text) {
        println!(
            "    retried after elections or lost servers: {requests} requests, {retries} retries"
        );
    }
    match &result {
        Ok(()) => {
            println!("ok    {name:<14} {seconds:7.1} s{note}");
        }
        Err(error) => {
            let lines: Vec<&str> = text.lines().collect();
            for line in lines.iter().skip(lines.len().saturating_sub(PRINTED_LINES)) {
                println!("    {line}");
            }
            println!(
                "FAIL  {name:<14} {seconds:7.1} s{note}\n      {error:#}\n      whole log: {}",
                log.path.display()
            );
        }
    }
    let with_message = |name: String| {
        let message =
            crate::failures::message(&text, &name).into_iter().map(str::to_owned).collect();
        FailedTest { name, message }
    };
    let failed_tests = failed_tests(&text).into_iter().map(with_message).collect();
    Ok(Outcome { name, is_ok: result.is_ok(), count, seconds, failed_tests })
}

/// Returns the names of the failed tests in the output of Cargo, and of Node.js in TAP format.
fn failed_tests(log: &str) -> Vec<String> {
    let names = log.lines().filter_map(|line| match line.trim_start().strip_prefix("not ok ") {
        Some(result) => Some(result.split_once(" - ")?.1),
        None => Some(line.strip_prefix("test ")?.split_once(" ... FAILED")?.0),
    });
    names.map(str::to_owned).collect()
}

/// Adds up the summary lines of the test runners: those of Cargo, and those of Node.js in TAP
/// format.
fn count_tests(log: &str) -> Count {
    let mut count = Count::default();
    for line in log.lines().filter(|line| line.starts_with("test result: ")) {
        count.passed += number_before(line, " passed");
        count.failed += number_before(line, " failed");
    }
    for line in log.lines() {
        let after =
            |word: &str| line.strip_prefix(word).and_then(|digits| digits.parse::<u64>().ok());
        count.passed += after("# pass ").unwrap_or(0);
        count.failed += after("# fail ").unwrap_or(0);
    }
    count
}

fn number_before(line: &str, word: &str) -> u64 {
    line.find(word)
        .and_then(|end| line[..end].rsplit(' ').next())
        .and_then(|digits| digits.parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_added() {
        assert_eq!(count_retries("retries: 2 of PUT /a\nother\nretries: 5 of PUT /b\n"), (2, 7));
    }

    #[test]
    fn counts_the_closing_lines_of_cargo_test() {
        let log = "running 2 tests\ntest result: ok. 2 passed; 0 failed; 0 ignored\n\
                   test result: FAILED. 5 passed; 1 failed; 0 ignored\n# pass 3\n# fail 0\n";
        let count = count_tests(log);
        assert_eq!((count.passed, count.failed), (10, 1));
    }

    #[test]
    fn names_the_failed_tests() {
        let log = "test kv::put ... ok\ntest kv::get ... FAILED\ntest result: FAILED. 1 passed; 1 failed\n\
                   ok 1 - lists keys\n    not ok 2 - edits a key - twice\ntest drain ... FAILED (1.0 s)\n";
        assert_eq!(failed_tests(log), ["kv::get", "edits a key - twice", "drain"]);
    }
}
