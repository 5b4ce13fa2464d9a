//! Statistics since the last read, for metrics.

use std::time::Duration;

/// Maximum number of stored durations; further ones are dropped.
const TIMES_MAX: usize = 64;
/// Maximum number of stored sizes; further ones are dropped.
const SIZES_MAX: usize = 256;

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
    /// Number of probes that got more time, because this node seems to be slow.
    pub degraded_probes: u64,
    /// Sizes of the Serf messages that were gossiped, in bytes.
    pub sent_sizes: Vec<u32>,
    /// Sizes of the received Serf messages, in bytes.
    pub received_sizes: Vec<u32>,
}

impl Statistics {
    pub(crate) fn sent(&mut self, bytes: usize) {
        if self.sent_sizes.len() < SIZES_MAX {
            self.sent_sizes.push(bytes as u32);
        }
    }

    pub(crate) fn received(&mut self, bytes: usize) {
        if self.received_sizes.len() < SIZES_MAX {
            self.received_sizes.push(bytes as u32);
        }
    }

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
