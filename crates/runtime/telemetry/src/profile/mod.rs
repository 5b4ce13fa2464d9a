//! Profiles of the running agent in the format of `go tool pprof`: CPU time by thread, and memory
//! by mapping.
//!
//! They come from the kernel's counters and have no call stacks, because those need signal handlers
//! or a custom allocator, which safe Rust cannot provide.

mod encode;
mod usage;

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, SystemTime};

use serde_json::json;
use tokio::time::{Instant, sleep};

use encode::{Contents, Row, ValueType};
use usage::{TICK_NANOS, Thread};

/// Maximum duration of a CPU profile or timeline.
pub const DURATION_MAX: Duration = Duration::from_secs(3600);
/// Minimum interval between two readings.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Maximum number of readings of one profile.
const READINGS_MAX: u32 = 600;

/// CPU time of one interval in nanoseconds, by thread name.
struct Reading {
    at: Duration,
    nanos: BTreeMap<String, u64>,
}

/// Reads the CPU time of all threads at intervals.
async fn record(duration: Duration) -> io::Result<Vec<Reading>> {
    let (started, interval) = (Instant::now(), INTERVAL_MIN.max(duration / READINGS_MAX));
    let (mut before, mut readings) = (usage::threads()?, Vec::new());
    while readings.is_empty() || started.elapsed() < duration {
        sleep(interval).await;
        let (now, mut nanos) = (usage::threads()?, BTreeMap::new());
        for (id, thread) in &now {
            let used = thread
                .cpu_nanos
                .saturating_sub(before.get(id).map_or(0, |earlier| earlier.cpu_nanos));
            *nanos.entry(thread.name.clone()).or_default() += used;
        }
        readings.push(Reading { at: started.elapsed(), nanos });
        before = now;
    }
    Ok(readings)
}

/// Encodes a profile with one type of values.
fn encoded(
    kind: &'static [ValueType; 1],
    values: BTreeMap<String, u64>,
    period: u64,
    duration: Duration,
) -> Vec<u8> {
    let rows = values.into_iter().map(|(name, value)| Row { name, values: vec![value] }).collect();
    encode::profile(&Contents {
        values: kind,
        rows,
        period: (kind[0], period),
        duration,
        time: SystemTime::now(),
    })
}

/// Records the CPU time of each group of threads.
///
/// # Errors
/// If `/proc` cannot be read.
pub async fn cpu(duration: Duration) -> io::Result<Vec<u8>> {
    let mut total = BTreeMap::new();
    for (name, nanos) in record(duration).await?.into_iter().flat_map(|reading| reading.nanos) {
        *total.entry(name).or_default() += nanos;
    }
    Ok(encoded(&[ValueType("cpu", "nanoseconds")], total, TICK_NANOS, duration))
}

/// Returns the resident memory of each mapping.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn memory() -> io::Result<Vec<u8>> {
    Ok(encoded(&[ValueType("inuse_space", "bytes")], usage::memory()?, 1, Duration::ZERO))
}

/// Returns the number of threads by name and state.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn threads() -> io::Result<Vec<u8>> {
    let mut counts = BTreeMap::new();
    for Thread { name, state, .. } in usage::threads()?.into_values() {
        *counts.entry(format!("{name}: {state}")).or_default() += 1;
    }
    Ok(encoded(&[ValueType("threads", "count")], counts, 1, Duration::ZERO))
}

/// Returns one line for each thread.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn threads_as_text() -> io::Result<String> {
    let line = |(id, Thread { name, state, cpu_nanos })| {
        format!("thread {id} ({name}): {state}, CPU time {:?}\n", Duration::from_nanos(cpu_nanos))
    };
    Ok(usage::threads()?.into_iter().map(line).collect())
}

/// Records the CPU time of each group of threads over time, as counters in the trace event format
/// of Perfetto.
///
/// # Errors
/// If `/proc` cannot be read.
pub async fn timeline(duration: Duration) -> io::Result<Vec<u8>> {
    let event = |Reading { at, nanos }| json!({"ph": "C", "name": "CPU nanoseconds", "pid": 1, "ts": at.as_micros() as u64, "args": nanos});
    let events: Vec<_> = record(duration).await?.into_iter().map(event).collect();
    Ok(json!({"displayTimeUnit": "ms", "traceEvents": events}).to_string().into_bytes())
}

#[cfg(test)]
mod tests;
