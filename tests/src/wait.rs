//! Polling for results of other processes.

use std::time::{Duration, Instant};

/// Minimum interval between two checks.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Maximum interval between two checks.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Repeats `check` until it returns a value.
///
/// # Panics
/// Panics after `limit`, with `what` and the last error.
pub fn eventually<T>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> Result<T, String>,
) -> T {
    let start = Instant::now();
    loop {
        match check() {
            Ok(value) => return value,
            Err(reason) => {
                assert!(start.elapsed() < limit, "{what}: not within {limit:?}: {reason}");
            }
        }
        std::thread::sleep((start.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
