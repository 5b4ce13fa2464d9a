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

use tokio::time::{Instant, sleep};

use encode::{Contents, Row, ValueType};
use usage::TICK_NANOS;

/// Maximum duration of a CPU profile.
pub const DURATION_MAX: Duration = Duration::from_secs(3600);
/// Minimum interval between two readings.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Maximum number of readings of one profile.
const READINGS_MAX: u32 = 600;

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
    let started = Instant::now();
    let interval = INTERVAL_MIN.max(duration / READINGS_MAX);
    let mut before = usage::threads()?;
    let mut total = BTreeMap::new();
    // Repeated readings include the threads that end before the profile does.
    while started.elapsed() < duration {
        sleep(interval).await;
        let now = usage::threads()?;
        for (id, thread) in &now {
            let earlier = before.get(id).map_or(0, |earlier| earlier.cpu_nanos);
            *total.entry(thread.name.clone()).or_default() +=
                thread.cpu_nanos.saturating_sub(earlier);
        }
        before = now;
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

#[cfg(test)]
mod tests;
