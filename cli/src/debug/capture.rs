//! Contents of a debug archive: data that is captured once, and data that is captured at each
//! interval.

use std::io;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use client::{Client, SaveError};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Job;
use super::bundle::Bundle;

/// Maximum size of the log of one interval, in bytes. The rest is dropped.
const LOG_BYTES_MAX: usize = 64 << 20;
/// Longest time that an agent may need to send a profile after it was recorded.
const RECORDING_REST_MAX: Duration = Duration::from_secs(30);

/// Captures all targets of the job for its duration.
pub(super) async fn capture_all(job: &Job, client: &Client, bundle: &mut Bundle) -> io::Result<()> {
    for (target, path, file) in [
        ("host", "/v1/agent/host", "host.json"),
        ("agent", "/v1/agent/self", "agent.json"),
        ("members", "/v1/agent/members?wan=1", "members.json"),
    ] {
        if job.wants(target) {
            fetch(client, bundle, path, file).await?;
        }
    }
    if !["metrics", "logs", "pprof"].iter().any(|target| job.wants(target)) {
        return Ok(());
    }
    let end = Instant::now() + job.duration;
    if !job.wants("pprof") {
        return intervals(job, client, bundle, end).await;
    }
    let (captured, profile) =
        tokio::join!(intervals(job, client, bundle, end), cpu_profile(client, end));
    match profile {
        Ok(bytes) => bundle.add("profile.prof", &bytes)?,
        Err(error) => bundle.miss("profile.prof", &error),
    }
    captured
}

/// Captures the dynamic targets at every interval.
async fn intervals(
    job: &Job,
    client: &Client,
    bundle: &mut Bundle,
    end: Instant,
) -> io::Result<()> {
    let mut number = 0;
    while Instant::now() < end {
        let now = SystemTime::now();
        println!(
            "==> Beginning capture interval {} ({number})",
            humantime::format_rfc3339_seconds(now)
        );
        let until = (Instant::now() + job.interval).min(end);
        interval(job, client, bundle, now, until).await?;
        sleep_until(until).await;
        number += 1;
    }
    Ok(())
}

/// Captures one interval: the current state, and the log until its end.
async fn interval(
    job: &Job,
    client: &Client,
    bundle: &mut Bundle,
    now: SystemTime,
    until: Instant,
) -> io::Result<()> {
    let dir = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs().to_string();
    if job.wants("metrics") {
        fetch(client, bundle, "/v1/agent/metrics", &format!("{dir}/metrics.json")).await?;
    }
    if job.wants("pprof") {
        profiles(client, bundle, &dir).await?;
    }
    if job.wants("logs") {
        let log = log(client, until).await;
        match log {
            Ok(log) => bundle.add(&format!("{dir}/consul.log"), &log)?,
            Err(error) => bundle.miss("consul.log", &error),
        }
    }
    Ok(())
}

/// Records the CPU profile until the end of the capture.
async fn cpu_profile(client: &Client, until: Instant) -> Result<Vec<u8>, client::Error> {
    let duration = until.saturating_duration_since(Instant::now());
    let seconds = duration.as_secs().max(1);
    let client = client.clone().with_stall_timeout(duration + RECORDING_REST_MAX);
    Ok(client.fetch(&format!("/debug/pprof/profile?seconds={seconds}")).await?.to_vec())
}

/// Captures the memory profile, and the agent's statistics, which are also available without
/// profiles.
async fn profiles(client: &Client, bundle: &mut Bundle, dir: &str) -> io::Result<()> {
    match client.fetch("/debug/pprof/heap?debug=0").await {
        Ok(bytes) => bundle.add(&format!("{dir}/heap.prof"), &bytes)?,
        Err(error) => {
            bundle.miss(
                "heap.prof",
                &format!("the agent gives no profile ({error}); see stats.json"),
            );
        }
    }
    match client.agent_self().await {
        Ok(facts) => {
            bundle.add_json(&format!("{dir}/stats.json"), facts["Stats"].to_string().as_bytes())
        }
        Err(error) => {
            bundle.miss("stats.json", &error);
            Ok(())
        }
    }
}

async fn fetch(client: &Client, bundle: &mut Bundle, path: &str, file: &str) -> io::Result<()> {
    match client.fetch(path).await {
        Ok(bytes) => bundle.add_json(file, &bytes),
        Err(error) => {
            bundle.miss(file, &error);
            Ok(())
        }
    }
}

/// Records the most detailed log until the end of the interval.
async fn log(client: &Client, until: Instant) -> Result<Vec<u8>, client::Error> {
    // A late interval still captures the lines that the agent sends immediately.
    let until = until.max(Instant::now() + Duration::from_millis(100));
    let mut log = Vec::new();
    let followed = client.monitor("DEBUG", false, |bytes| {
        if log.len() + bytes.len() <= LOG_BYTES_MAX {
            log.extend_from_slice(bytes);
        }
        Ok(())
    });
    let ended = timeout_at(until, followed).await;
    match ended {
        Err(_) | Ok(Ok(()) | Err(SaveError::Local(_))) => Ok(log),
        Ok(Err(SaveError::Agent(error))) => Err(error),
    }
}
