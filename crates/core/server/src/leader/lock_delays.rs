//! Expiration of lock-delays.
//!
//! The state contains the index at which a delay started, and each server records when it first saw
//! this index. A server that started later saw it later, so a delay may last longer than requested
//! but never shorter.

use std::collections::VecDeque;
use std::time::Duration;

use model::LockDelay;
use parking_lot::Mutex;
use state::{Command, Source, Table, View};

use crate::limits::{LOCK_DELAY_GRANULARITY, LOCK_DELAY_RETENTION};

/// Start times of lock-delays, as seen by one server.
#[derive(Debug, Default)]
pub struct LockClock(Mutex<VecDeque<DelayStart>>);

/// Time at which all delays up to an index had started. Both values increase.
#[derive(Clone, Copy, Debug)]
struct DelayStart {
    index: u64,
    at: Duration,
}

impl LockClock {
    /// Creates an empty clock.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Records new delays. Call this whenever the delays change. `now` is a monotonic time.
    pub fn observe(&self, now: Duration, view: &View) {
        let newest = view.index_of(Source::Tables(&[Table::LockDelays]));
        let mut seen = self.0.lock();
        // Entries of this age are longer than the maximum delay.
        while seen.front().is_some_and(|first| first.at + LOCK_DELAY_RETENTION < now)
            && seen.len() > 1
        {
            seen.pop_front();
        }
        let before = seen
            .len()
            .checked_sub(2)
            .and_then(|at| seen.get(at))
            .map_or(Duration::ZERO, |seen| seen.at);
        match seen.back_mut() {
            Some(last) if last.index >= newest => {}
            // The later time replaces the earlier one, which slightly extends the delays before it.
            Some(last) if now < before + LOCK_DELAY_GRANULARITY => {
                *last = DelayStart { index: newest, at: now }
            }
            _ => seen.push_back(DelayStart { index: newest, at: now }),
        }
    }

    /// Returns whether a delay has expired.
    #[must_use]
    pub fn is_over(&self, now: Duration, delay: &LockDelay) -> bool {
        let seen = self.0.lock();
        let first = seen.partition_point(|seen| seen.index < delay.index);
        seen.get(first).is_some_and(|seen| seen.at + Duration::from_nanos(delay.nanos) <= now)
    }

    /// Returns the command that deletes expired delays, if there are any.
    #[must_use]
    pub fn reap(&self, now: Duration, view: &View) -> Option<Command> {
        let oldest = view.lock_delays().map(|delay| delay.index).min()?;
        let seen = self.0.lock();
        let long_ago =
            seen.iter().take_while(|seen| seen.at + LOCK_DELAY_RETENTION <= now).last()?;
        (long_ago.index >= oldest).then_some(Command::ReapLockDelays { index: long_ago.index })
    }
}
