//! Clients that write continuously. They record the acknowledged keys and the longest time without
//! an acknowledgment.
//!
//! `run` is the program inside the cluster's network: it writes until its stdin is closed and then
//! prints a report. `Load` is its handle.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use operator_api::names::PORT_HTTPS;
use serde::{Deserialize, Serialize};

use crate::http::request;
use crate::kubectl::wait_for;

const WRITERS: u32 = 4;
/// Prefix of the keys.
pub const PREFIX: &str = "load/";
/// Minimum interval between the requests of one writer, so that the writers do not use all CPU time
/// of the machine.
const INTERVAL: Duration = Duration::from_millis(40);
/// Interval with TLS, whose handshakes are expensive in debug builds.
const TLS_INTERVAL: Duration = Duration::from_millis(320);

/// Results of the clients.
#[derive(Debug, Deserialize, Serialize)]
pub struct Report {
    /// Keys whose write was acknowledged.
    pub acknowledged: BTreeSet<u64>,
    /// Number of failed writes, which may or may not have been applied.
    pub errors: u64,
    /// Longest time without an acknowledgment, in milliseconds.
    pub gap_ms: u64,
    /// Duration of the run, in milliseconds.
    pub ran_ms: u64,
    /// Examples of the errors.
    pub samples: BTreeSet<String>,
}

struct Shared {
    address: SocketAddr,
    start: Instant,
    /// First number of the keys, so that runs use different keys.
    base: u64,
    next: AtomicU64,
    stop: AtomicBool,
    report: Mutex<Report>,
    last_acknowledged: Mutex<Instant>,
}

/// Writes until stdin is closed. Prints "writing" after the first acknowledged write.
pub fn run(address: &str) -> Result<()> {
    let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
    let shared = Arc::new(Shared {
        address: address.parse()?,
        start: Instant::now(),
        base: u64::try_from(since_epoch.as_micros())?,
        next: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        report: Mutex::new(Report {
            acknowledged: BTreeSet::new(),
            errors: 0,
            gap_ms: 0,
            ran_ms: 0,
            samples: BTreeSet::new(),
        }),
        last_acknowledged: Mutex::new(Instant::now()),
    });
    let writers: Vec<_> = (0..WRITERS)
        .map(|number| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || write(&shared, number))
        })
        .collect();
    std::io::stdin().read_to_end(&mut Vec::new())?;
    shared.stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.join().map_err(|_| anyhow::anyhow!("a writer panicked"))?;
    }
    let mut report = shared.report.lock().map_err(|_| anyhow::anyhow!("a writer panicked"))?;
    let last = shared.last_acknowledged.lock().map_err(|_| anyhow::anyhow!("a writer panicked"))?;
    // The time since the last response also counts.
    report.gap_ms = report.gap_ms.max(milliseconds(last.elapsed()));
    report.ran_ms = milliseconds(shared.start.elapsed());
    println!("{}", serde_json::to_string(&*report)?);
    Ok(())
}

fn write(shared: &Shared, number: u32) {
    let interval = if shared.address.port() == PORT_HTTPS { TLS_INTERVAL } else { INTERVAL };
    let mut due = Instant::now() + interval * number / WRITERS;
    while !shared.stop.load(Ordering::Relaxed) {
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        due = Instant::now() + interval;
        let key = shared.base + shared.next.fetch_add(1, Ordering::Relaxed);
        let result =
            request("PUT", shared.address, &format!("/v1/kv/{PREFIX}{key}"), &key.to_string());
        let (Ok(mut report), Ok(mut last)) =
            (shared.report.lock(), shared.last_acknowledged.lock())
        else {
            return;
        };
        let problem = match result {
            Ok((200, body)) if body.trim() == "true" => {
                let gap = milliseconds(last.elapsed());
                // The first write has no predecessor to measure from.
                if !report.acknowledged.is_empty() {
                    report.gap_ms = report.gap_ms.max(gap);
                }
                *last = Instant::now();
                if report.acknowledged.is_empty() {
                    println!("writing");
                }
                report.acknowledged.insert(key);
                continue;
            }
            Ok((status, body)) => format!("{status}: {}", body.trim()),
            Err(error) => format!("{error:#}"),
        };
        report.errors += 1;
        if report.samples.len() < 8 {
            report.samples.insert(problem);
        }
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Handle of the writing clients.
pub struct Load {
    child: Child,
    output: BufReader<std::process::ChildStdout>,
    namespace: String,
    address: String,
}

impl Load {
    /// Starts the clients in a network namespace and waits for the first acknowledged write.
    pub fn start(namespace: &str, address: &str) -> Result<Self> {
        let mut child = inside(namespace, &["load", address])?
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start the writers")?;
        let stdout = child.stdout.take().context("the writers have no output")?;
        let mut load = Self {
            child,
            output: BufReader::new(stdout),
            namespace: namespace.to_owned(),
            address: address.to_owned(),
        };
        let mut line = String::new();
        load.output.read_line(&mut line)?;
        ensure!(line.trim() == "writing", "the writers ended before their first write: {line:?}");
        Ok(load)
    }

    /// Stops the clients and checks that every acknowledged key exists with its value.
    pub fn stop(mut self) -> Result<Report> {
        drop(self.child.stdin.take());
        let mut text = String::new();
        self.output.read_to_string(&mut text)?;
        self.child.wait()?;
        let report: Report =
            serde_json::from_str(text.trim()).context("the writers printed no report")?;
        let present = wait_for("the written keys", Duration::from_secs(20), || {
            present(&self.namespace, &self.address).map(Some)
        })?;
        let lost: Vec<u64> = report.acknowledged.difference(&present).copied().collect();
        if !lost.is_empty() {
            bail!(
                "{} of {} acknowledged writes are lost, for example {}",
                lost.len(),
                report.acknowledged.len(),
                lost[0]
            );
        }
        Ok(report)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // The process has ended if it was stopped. Otherwise, a test failed and the report is not
        // needed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the keys that exist with the value that was written.
fn present(namespace: &str, address: &str) -> Result<BTreeSet<u64>> {
    let rows = get(namespace, address, &format!("/v1/kv/{PREFIX}?recurse&consistent"))?;
    let rows: Vec<serde_json::Value> = serde_json::from_str(&rows)?;
    let key = |row: &serde_json::Value| {
        let key = row["Key"].as_str()?.strip_prefix(PREFIX)?.to_owned();
        let value = decode(row["Value"].as_str()?)?;
        (value == key).then(|| key.parse().ok())?
    };
    Ok(rows.iter().filter_map(key).collect())
}

fn decode(base64: &str) -> Option<String> {
    use base64::Engine;
    String::from_utf8(base64::engine::general_purpose::STANDARD.decode(base64).ok()?).ok()
}

/// Sends a GET request from inside the cluster's network and returns the body.
pub fn get(namespace: &str, address: &str, path: &str) -> Result<String> {
    let output =
        inside(namespace, &["http", "GET", address, path])?.stdin(Stdio::null()).output()?;
    if !output.status.success() {
        bail!("GET {path}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns a command that runs this program in a network namespace.
pub fn inside(namespace: &str, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net=/run/netns/{namespace}"))
        .arg("--")
        // Unlike the path of the program, this link survives a build during a long run.
        .arg(format!("/proc/{}/exe", std::process::id()))
        .args(arguments);
    Ok(command)
}
