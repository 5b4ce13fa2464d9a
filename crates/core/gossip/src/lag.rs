//! Lateness of this node's timers, which shows that its machine is overloaded.
//!
//! Responses are then late too, and each false suspicion is gossiped to all members, which adds to
//! the load. So a late node waits longer for responses and gossips less often. Unlike Lifeguard's
//! health score, this takes effect before a probe has failed.

use std::time::Duration;

use crate::limits::{LAG_MAX, LAG_MIN};

/// Divisor for the weight of the newest timer. A single stall is forgotten after a few seconds.
const SMOOTHING: u32 = 8;

/// Moving average of the time by which timers are late.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lag(Duration);

impl Lag {
    pub(crate) fn observe(&mut self, late: Duration) {
        self.0 = (self.0 * (SMOOTHING - 1) + late.min(LAG_MAX)) / SMOOTHING;
    }

    /// Returns the time to add for a number of steps that each wait for a busy machine; zero on a
    /// quiet one.
    pub(crate) fn of(self, steps: u32) -> Duration {
        self.0.saturating_sub(LAG_MIN) * steps
    }
}
