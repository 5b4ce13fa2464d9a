//! Statistics since the last read, for metrics.

use std::time::Duration;

/// Maximum number of stored durations; further ones are dropped.
const TIMES_MAX: usize = 64;

/// Counters and durations since the last read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Statistics {
    /// Number of `alive` messages accepted, including those about this node.
    pub alive: u64,
    /// Number of `suspect` messages accepted.
    pub suspect: u64,
    /// Number of `dead` messages accepted.
    pub dead: u64,
    /// Response times of probes, including timeouts.
    pub probes: Vec<Duration>,
    /// Movements of this node in the coordinate space, in seconds.
    pub moves: Vec<f64>,
}

impl Statistics {
    pub(crate) fn probed(&mut self, took: Duration) {
        if self.probes.len() < TIMES_MAX {
            self.probes.push(took);
        }
    }

    pub(crate) fn moved(&mut self, seconds: f64) {
        if self.moves.len() < TIMES_MAX {
            self.moves.push(seconds);
        }
    }
}
