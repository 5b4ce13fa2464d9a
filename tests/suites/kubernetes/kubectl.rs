//! Wrapper for kubectl: runs commands, parses JSON and waits for conditions.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

/// Minimum interval for checking a condition. It grows with the wait, because most checks start
/// kubectl.
const POLL_MIN: Duration = Duration::from_millis(50);
/// Maximum interval for checking a condition.
const POLL_MAX: Duration = Duration::from_millis(600);

/// Minimum duration of a wait that is logged.
const NOTED: Duration = Duration::from_secs(3);

/// A kubectl program.
pub struct Kubectl {
    program: String,
}

impl Kubectl {
    /// Creates a wrapper for a program.
    pub fn new(program: String) -> Self {
        Self { program }
    }

    /// Runs a command and returns its stdout. Errors contain its stderr.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        self.run_with_input(arguments, "")
    }

    /// Runs a command with text on stdin.
    pub fn run_with_input(&self, arguments: &[&str], input: &str) -> Result<String> {
        let start = Instant::now();
        let mut child = Command::new(&self.program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot start {}", self.program))?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes())?;
        }
        let output = child.wait_with_output()?;
        note(start, &format!("kubectl {}", arguments.join(" ")));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if !output.status.success() {
            bail!(
                "kubectl {}: {}{text}",
                arguments.join(" "),
                String::from_utf8_lossy(&output.stderr)
            );
        }
        Ok(text)
    }

    /// Returns an object or a list as JSON.
    pub fn get(&self, arguments: &[&str]) -> Result<Value> {
        let mut all = vec!["get", "-o", "json"];
        all.extend(arguments);
        serde_json::from_str(&self.run(&all)?).context("kubectl printed no JSON")
    }

    /// Returns the items of a list.
    pub fn list(&self, arguments: &[&str]) -> Result<Vec<Value>> {
        Ok(self.get(arguments)?["items"].as_array().cloned().unwrap_or_default())
    }

    /// Applies a manifest.
    pub fn apply(&self, manifest: &str) -> Result<String> {
        self.run_with_input(&["apply", "-f", "-"], manifest)
    }

    /// Runs a shell command in a pod.
    pub fn shell(&self, pod: &str, line: &str) -> Result<String> {
        self.run(&["exec", pod, "--", "sh", "-c", line])
    }
}

/// Prints slow steps, so that the log explains the duration of a slow run.
fn note(start: Instant, what: &str) {
    if start.elapsed() > NOTED {
        println!("  {:>5.1} s {what}", start.elapsed().as_secs_f64());
    }
}

/// Waits until `check` returns a value. Errors count as "not yet"; the last one is reported after
/// the timeout.
pub fn wait_for<T>(
    what: &str,
    at_most: Duration,
    mut check: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let start = Instant::now();
    loop {
        let result = check();
        if let Ok(Some(value)) = result {
            note(start, what);
            return Ok(value);
        }
        if start.elapsed() > at_most {
            let reason = result.err().map_or_else(String::new, |error| format!(": {error:#}"));
            bail!("{what}: not so after {} s{reason}", at_most.as_secs());
        }
        std::thread::sleep((start.elapsed() / 6).clamp(POLL_MIN, POLL_MAX));
    }
}

/// Returns a text field of an object, empty if it is missing: `text(&pod, "/status/podIP")`.
pub fn text(object: &Value, pointer: &str) -> String {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned()
}
