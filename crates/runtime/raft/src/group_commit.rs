//! Group commit: decides when the next batch of the log is synced. A disk needs the same time for
//! one entry as for a hundred, so the writer waits for clients that were just answered and will
//! probably write again.
//!
//! Without it, the writers would split into two halves that take turns, and each write would wait
//! for two syncs.

use std::time::{Duration, Instant};

/// Divisor for the maximum wait, relative to the duration of a sync.
const SYNC_DIVISOR: u32 = 2;
/// Maximum wait on slow disks.
const WAIT_MAX: Duration = Duration::from_millis(2);
/// Interval for checking for new entries.
const POLL_INTERVAL: Duration = Duration::from_micros(50);
/// Maximum number of batches without a wait after unsuccessful waits.
const SKIPS_MAX: u32 = 64;

/// Statistics of the writer thread about concurrent writes.
#[derive(Debug, Default)]
pub struct GroupCommit {
    /// Expected number of entries from the recent writers.
    expected: usize,
    /// Recent duration of a sync.
    sync: Duration,
    /// Number of batches to write without a wait.
    skips_left: u32,
    /// Number of skipped waits after the next unsuccessful one.
    next_skips: u32,
}

impl GroupCommit {
    /// Waits until the expected number of entries is `pending`, or the limit is reached.
    pub fn gather(&mut self, pending: impl Fn() -> usize) {
        let limit = self.limit(pending());
        let begun = Instant::now();
        let mut is_complete = limit.is_zero();
        while !is_complete && begun.elapsed() < limit {
            std::thread::sleep(POLL_INTERVAL);
            is_complete = pending() >= self.expected;
        }
        if !limit.is_zero() {
            self.adapt(pending() * 4 >= self.expected * 3);
        }
    }

    /// Returns the time to wait for more entries.
    fn limit(&mut self, pending: usize) -> Duration {
        if pending >= self.expected || self.expected <= 1 {
            return Duration::ZERO;
        }
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return Duration::ZERO;
        }
        (self.sync / SYNC_DIVISOR).min(WAIT_MAX)
    }

    /// Waits less often after unsuccessful waits, because the expected writers do not write again.
    fn adapt(&mut self, was_worth_it: bool) {
        self.next_skips = if was_worth_it { 0 } else { (self.next_skips * 2).clamp(1, SKIPS_MAX) };
        self.skips_left = self.next_skips;
    }

    /// Updates the statistics after a batch: the number of written entries, of entries that arrived
    /// meanwhile, and the duration.
    pub fn learn(&mut self, written: usize, pending: usize, took: Duration) {
        self.expected = written + pending;
        self.sync = (self.sync * 3 + took) / 4;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy() -> GroupCommit {
        let mut group_commit = GroupCommit::default();
        for _ in 0..20 {
            group_commit.learn(30, 34, Duration::from_millis(3));
        }
        group_commit
    }

    #[test]
    fn waits_briefly_for_recent_writers() {
        let mut group_commit = busy();
        assert_eq!(group_commit.limit(64), Duration::ZERO, "all are there");
        let limit = group_commit.limit(34);
        assert!(
            limit > Duration::from_millis(1) && limit < Duration::from_millis(2),
            "half a sync: {limit:?}"
        );
        group_commit.learn(30, 34, Duration::from_secs(1));
        assert_eq!(group_commit.limit(34), WAIT_MAX);
    }

    #[test]
    fn one_writer_alone_never_waits() {
        let mut group_commit = GroupCommit::default();
        group_commit.learn(1, 0, Duration::from_millis(3));
        assert_eq!(group_commit.limit(0), Duration::ZERO);
    }

    #[test]
    fn unsuccessful_waits_become_rare() {
        let mut group_commit = busy();
        let mut waits = 0;
        for _ in 0..1000 {
            if !group_commit.limit(1).is_zero() {
                waits += 1;
                group_commit.adapt(false);
            }
        }
        assert!((10..30).contains(&waits), "{waits}");
        group_commit.skips_left = 0;
        group_commit.adapt(true);
        assert!(!group_commit.limit(1).is_zero(), "a successful wait resets the skipped ones");
    }
}
