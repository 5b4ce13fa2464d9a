//! A stage of `cargo xtask test`: runs commands, writes their output to a log, and prints one line
//! with its duration.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, bail};

use crate::progress;

/// Maximum number of log lines that are printed after a failure.
const PRINTED_LINES: usize = 200;
/// Maximum length of an error in the list of failed tests, in characters.
const ERROR_CHARS: usize = 600;
/// Prefixes of the log lines that are always printed.
const PRINTED_NOTES: [&str; 2] = ["measured: ", "repeated: "];
/// Headings after which libtest and Node.js list the failures.
const FAILURE_HEADINGS: [&str; 2] = ["failures:", "✖ failing tests:"];

/// Test counts of the finished stages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    pub passed: u64,
    pub failed: u64,
}

/// Result of a stage.
#[derive(Default)]
pub struct Outcome {
    pub name: String,
    pub is_ok: bool,
    /// True if an earlier run has produced this result.
    pub is_earlier: bool,
    pub count: Count,
    /// Duration of the stage, in seconds.
    pub seconds: f64,
    /// Name of each test, with its duration in seconds.
    pub test_times: Vec<(String, f64)>,
    /// Part of the log with the failures, followed by the error. Empty after a success.
    failure: String,
    /// Names of the failed tests, each with the beginning of its error.
    failed_tests: Vec<String>,
}

impl Outcome {
    /// Returns the outcome of a stage that has passed in an earlier run.
    pub fn of_earlier_run(name: &str, count: Count, seconds: f64) -> Self {
        Self {
            name: name.to_owned(),
            is_ok: true,
            is_earlier: true,
            count,
            seconds,
            ..Self::default()
        }
    }

    /// Prints the result and the duration in one line.
    pub fn print_line(&self) {
        let Self { name, seconds, count: Count { passed, failed }, .. } = self;
        let result = if self.is_ok { "ok" } else { "FAIL" };
        print!("{result:<5} {name:<24} {seconds:7.1} s");
        if passed + failed > 0 {
            print!("  {passed} passed, {failed} failed");
        }
        println!("{}", if self.is_earlier { "  (earlier run)" } else { "" });
    }

    /// Prints the reason if the stage failed.
    pub fn print_failure(&self) {
        if !self.is_ok {
            println!("FAIL  {}", self.name);
            self.failure.lines().for_each(|line| println!("    {line}"));
        }
    }

    /// Prints one line for each failed test, for readers who only see the end of the output.
    pub fn print_failed_tests(&self) {
        for test in &self.failed_tests {
            println!("failed in {}: {test}", self.name);
        }
    }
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
        let path = dir.join(format!("{}.log", stage.replace('/', "-")));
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

    /// Returns the contents of the log.
    pub fn text(&self) -> String {
        std::fs::read(&self.path)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default()
    }
}

/// Returns the number of requests that the harness has retried, and the sum of their retries.
fn count_retries(log: &str) -> (u64, u64) {
    let retries = |line: &str| {
        line.trim_start().strip_prefix("retries: ")?.split(' ').next()?.parse::<u64>().ok()
    };
    log.lines()
        .filter_map(retries)
        .fold((0, 0), |(requests, sum), count| (requests + 1, sum + count))
}

/// Runs a stage and prints its progress and its result.
pub fn run(name: &str, body: impl FnOnce(&Log) -> Result<()>) -> Result<Outcome> {
    let started = Instant::now();
    let log = Log::create(name)?;
    let status = || match test_times(&log.text()).len() {
        0 => None,
        finished => Some(format!("{finished} tests finished")),
    };
    let result = progress::report_while(name, status, || body(&log));
    let seconds = started.elapsed().as_secs_f64();
    let text = log.text();
    let _output = progress::lock_output();
    let lines = text.lines().map(str::trim_start);
    for line in lines.filter(|line| PRINTED_NOTES.iter().any(|prefix| line.starts_with(prefix))) {
        println!("    {line}");
    }
    if let (requests @ 1.., retries) = count_retries(&text) {
        println!(
            "    retried after elections or lost servers: {requests} requests, {retries} retries"
        );
    }
    let outcome = Outcome {
        name: name.to_owned(),
        is_ok: result.is_ok(),
        is_earlier: false,
        count: count_tests(&text),
        seconds,
        test_times: test_times(&text),
        failed_tests: if result.is_ok() { Vec::new() } else { failed_tests(&text) },
        failure: result.err().map(|it| format!("{}\n{it:#}", excerpt(&text))).unwrap_or_default(),
    };
    outcome.print_line();
    if !outcome.is_ok && !text.is_empty() {
        println!("      whole log: {}", log.path.display());
    }
    Ok(outcome)
}

/// Runs a stage as a separate command.
pub fn run_alone(name: &str, body: impl FnOnce(&Log) -> Result<()>) -> Result<()> {
    let outcome = run(name, body)?;
    outcome.print_failure();
    if outcome.is_ok { Ok(()) } else { bail!("{name} failed") }
}

/// Returns the beginning of the list of failures in a log, or else the end of the log. Panics and
/// their messages are also included if they come later.
fn excerpt(log: &str) -> String {
    let mut is_success = false;
    let concerns_failure = |line: &&str| {
        let ends_successes = *line == "failures:" || line.starts_with("test result: ");
        is_success = *line == "successes:" || is_success && !ends_successes;
        !is_success && !line.ends_with(" ... ok") && !line.contains(" ... ok <")
    };
    let lines: Vec<&str> = log.lines().filter(concerns_failure).collect();
    let lines = without_passed_programs(&lines);
    let is_heading =
        |line: &&str| FAILURE_HEADINGS.iter().any(|it| line.trim_start().starts_with(it));
    let start =
        lines.iter().position(is_heading).unwrap_or(lines.len().saturating_sub(PRINTED_LINES));
    let (first, rest) = lines[start..].split_at(PRINTED_LINES.min(lines.len() - start));
    let panics = rest.windows(2).filter(|pair| pair[0].contains(" panicked at ")).flatten();
    first.iter().chain(panics.take(PRINTED_LINES)).copied().collect::<Vec<_>>().join("\n")
}

/// Removes the output of each test program whose tests have all passed.
fn without_passed_programs<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    let has_passed = |output: &[&str]| {
        let last = output.iter().rfind(|line| !line.is_empty());
        last.is_some_and(|line| line.starts_with("test result: ok."))
            && !output.contains(&"failures:")
    };
    let outputs = lines.chunk_by(|_, next| !next.starts_with("     Running "));
    outputs.filter(|output| !has_passed(output)).flatten().copied().collect()
}

/// Returns the name of each failed test in a log of libtest, with the beginning of its error.
fn failed_tests(log: &str) -> Vec<String> {
    let describe = |section: &str| {
        let (heading, output) = section.split_once(" ----\n")?;
        let error = output.find("panicked at ").map_or(output, |start| &output[start..]);
        let error = error.split("stack backtrace:").next().unwrap_or(error);
        let error = Vec::from_iter(error.split_whitespace()).join(" ");
        let name = heading.trim_end_matches(" stdout");
        Some(format!("{name}: {}", String::from_iter(error.chars().take(ERROR_CHARS))))
    };
    // Passed tests have the same sections, under the heading "successes:".
    let lists = log.split("\nfailures:\n").skip(1);
    let lists = lists.filter_map(|list| list.split("\ntest result: ").next());
    lists.flat_map(|list| list.split("\n---- ").skip(1)).filter_map(describe).collect()
}

/// Returns the name of each finished test in a log, with its duration in seconds. It reads the
/// formats of libtest, Go and Node.js.
fn test_times(log: &str) -> Vec<(String, f64)> {
    let (mut times, mut running) = (Vec::new(), None);
    for line in log.lines() {
        // A test that does not capture its output prints it between its name and its time.
        if let Some((name, _)) = line.strip_prefix("test ").and_then(|it| it.split_once(" ... ")) {
            running = Some(name.trim_end());
        }
        let number = |start: char, end: &str| {
            let (before, rest) = line.rsplit_once(start)?;
            Some((before.trim_end(), rest.split_once(end)?.0.parse::<f64>().ok()?))
        };
        let rust = number('<', "s>").and_then(|(_, seconds)| Some((running.take()?, seconds)));
        let go = || {
            let (before, seconds) = number('(', "s)")?;
            Some((before.strip_prefix("--- ")?.split_once(": ")?.1, seconds))
        };
        let node = || {
            let (before, millis) = number('(', "ms)")?;
            Some((before.trim_start().strip_prefix(['✔', '✖'])?.trim_start(), millis / 1000.0))
        };
        times.extend(rust.or_else(go).or_else(node).map(|(name, time)| (name.to_owned(), time)));
    }
    times
}

/// Adds up the summary lines of libtest and Node.js.
fn count_tests(log: &str) -> Count {
    let mut count = Count::default();
    for line in log.lines() {
        if line.starts_with("test result: ") {
            count.passed += number_before(line, " passed");
            count.failed += number_before(line, " failed");
        }
        let after =
            |word: &str| line.strip_prefix(word).and_then(|digits| digits.parse::<u64>().ok());
        count.passed += after("ℹ pass ").unwrap_or(0);
        count.failed += after("ℹ fail ").unwrap_or(0);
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
    fn failed_tests_are_listed_with_their_errors() {
        let log = "test a ... FAILED\n\nfailures:\n\n---- a ----\nno leader:\n  timeout\n\n---- b ----\nlost\n";
        assert_eq!(failed_tests(log), ["a: no leader: timeout", "b: lost"]);
    }

    #[test]
    fn the_times_of_all_test_runners_are_read() {
        let log = "test a::b ... ok <0.500s>\ntest c ... ignored\ntest d    ... output\n<7.000s> ok\n\
                   noise <9s>\n--- PASS: TestE (1.25s)\n    --- PASS: TestE/part (1.00s)\n\
                   ✔ shows (all) keys (250ms)\ntest f ... FAILED <2.000s>\n";
        let times = test_times(log);
        let times = Vec::from_iter(times.iter().map(|(name, seconds)| (name.as_str(), *seconds)));
        let all =
            [("a::b", 0.5), ("d", 7.0), ("TestE", 1.25), ("shows (all) keys", 0.25), ("f", 2.0)];
        assert_eq!(times, all);
    }

    #[test]
    fn retries_are_added() {
        assert_eq!(count_retries("retries: 2 of PUT /a\nother\nretries: 5 of PUT /b\n"), (2, 7));
    }

    #[test]
    fn counts_the_closing_lines_of_cargo_test() {
        let log = "running 2 tests\ntest result: ok. 2 passed; 0 failed; 0 ignored\n\
                   test result: FAILED. 5 passed; 1 failed; 0 ignored\nℹ pass 3\nℹ fail 0\n";
        let count = count_tests(log);
        assert_eq!((count.passed, count.failed), (10, 1));
    }

    #[test]
    fn passed_tests_with_output_are_not_listed() {
        let passed = "\nsuccesses:\n\n---- good stdout ----\nfine\n\nsuccesses:\n    good\n";
        let failed = "\nfailures:\n\n---- bad stdout ----\nnoise\nthread 'bad' panicked at b.rs:1:\n\
                      lost\nstack backtrace:\n 0: main\n\nfailures:\n    bad\n\ntest result: FAILED.\n";
        let log = [passed, failed, passed].concat();
        assert_eq!(failed_tests(&log), ["bad: panicked at b.rs:1: lost"]);
        assert!(!excerpt(&log).contains("good"));
    }

    #[test]
    fn programs_that_passed_are_not_part_of_a_failure() {
        let passed = "     Running good\nrunning 1 test\ntest result: ok. 1 passed\n\n";
        let failed = "failures:\nbad\ntest result: FAILED. 0 passed";
        assert_eq!(excerpt(&format!("{passed}     Running bad\n{failed}\n{passed}")), failed);
    }

    #[test]
    fn long_output_does_not_hide_a_failure() {
        let noise = "noise\n".repeat(PRINTED_LINES);
        let text = excerpt(&format!(
            "{noise}failures:\na\n{noise}thread 'b' panicked at b.rs:1:\nno leader\n{noise}"
        ));
        assert!(text.starts_with("failures:\na\n") && text.ends_with("no leader"), "{text}");
        assert!(excerpt(&format!("{noise}error")).ends_with("error"));
    }
}
