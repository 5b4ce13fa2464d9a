//! Summaries of frequent failures, so that they do not flood the log.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Minimum interval between warnings about one kind of failure.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Counter of the failures of one kind since the last warning.
#[derive(Debug, Default)]
pub struct Failures(Mutex<Unreported>);

#[derive(Debug, Default)]
struct Unreported {
    count: u64,
    warned_at: Option<Instant>,
}

impl Failures {
    /// Creates a counter whose first failure is reported at once.
    #[must_use]
    pub const fn new() -> Self {
        Self(Mutex::new(Unreported { count: 0, warned_at: None }))
    }

    /// Counts a failure. Returns the number to report if a warning is due.
    pub fn add(&self, now: Instant) -> Option<u64> {
        let mut unreported = self.0.lock();
        unreported.count += 1;
        if unreported.warned_at.is_some_and(|at| now.duration_since(at) < WARNING_INTERVAL) {
            return None;
        }
        unreported.warned_at = Some(now);
        Some(std::mem::take(&mut unreported.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_reported_at_once_and_then_as_summaries() {
        let (failures, start) = (Failures::new(), Instant::now());
        let reported = [0, 1, 9, 10, 11].map(|at| failures.add(start + Duration::from_secs(at)));
        assert_eq!(reported, [Some(1), None, None, Some(3), None]);
    }
}
