//! Summaries of frequent failures, so that they do not flood the log.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Minimum interval between warnings about one kind of failure.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of addresses in [`RecentRefusals`].
const REFUSALS_MAX: usize = 32;
/// Maximum length of the reason for a refusal, in bytes.
const REASON_BYTES_MAX: usize = 300;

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

/// Last refusal of each recently refused address, for `consul troubleshoot cluster`.
#[derive(Debug, Default)]
pub struct RecentRefusals(Mutex<Vec<(IpAddr, String, Instant)>>);

impl RecentRefusals {
    /// Remembers a refusal, if necessary in place of the oldest one.
    pub fn note(&self, address: IpAddr, reason: &str) {
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        let mut all = self.0.lock();
        all.retain(|(other, ..)| *other != address);
        all.insert(0, (address, reason.to_owned(), Instant::now()));
        all.truncate(REFUSALS_MAX);
    }

    /// Forgets the refusal of an address that has now been accepted.
    pub fn clear(&self, address: IpAddr) {
        self.0.lock().retain(|(other, ..)| *other != address);
    }

    /// Returns the address, reason and age of each refusal that is younger than `age_max`.
    pub fn within(&self, age_max: Duration) -> Vec<(IpAddr, String, Duration)> {
        let all = self.0.lock();
        let aged = all.iter().map(|(address, reason, at)| (*address, reason.clone(), at.elapsed()));
        aged.filter(|(.., age)| *age < age_max).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_reported_at_once_and_then_as_summaries() {
        let failures = Failures::new();
        let start = Instant::now();
        let reported = [0, 1, 9, 10, 11].map(|at| failures.add(start + Duration::from_secs(at)));
        assert_eq!(reported, [Some(1), None, None, Some(3), None]);
    }
}
