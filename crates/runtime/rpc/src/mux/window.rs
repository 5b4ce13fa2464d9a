//! Flow control: the number of chunks that a sender may have in flight.
//!
//! A small message waits behind all chunks that are already in the buffers of sockets, relays and
//! routers. A fixed window is too large for a slow link or too small for a distant one, so this one
//! follows the queuing delay, as in LEDBAT (RFC 6817). The delay is measured one way, so that a
//! transfer in the other direction does not distort it.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{QUEUING_DELAY_TARGET, WINDOW_CHUNKS_MAX, WINDOW_CHUNKS_MIN, WINDOW_IDLE_MAX};

/// Send window of one connection.
#[derive(Default)]
pub(super) struct Window {
    /// Size in chunks; [`WINDOW_CHUNKS_MIN`] applies if that is more.
    size: usize,
    /// Time at which each unacknowledged chunk was sent.
    in_flight: VecDeque<Instant>,
    /// Number of acknowledged chunks since the start of the connection.
    acknowledged: u64,
    acknowledged_at: Option<Instant>,
    /// Departure and arrival of the fastest chunk since the connection was last idle. The arrival
    /// is on the peer's clock.
    fastest: Option<(Instant, Duration)>,
}

impl Window {
    /// Returns whether another chunk may be sent.
    pub fn is_open(&self) -> bool {
        self.in_flight.len() < self.size.max(WINDOW_CHUNKS_MIN)
    }

    /// Returns the time since which the sender waits for an acknowledgment, if it does.
    pub fn waiting_since(&self) -> Option<Instant> {
        Some(*self.in_flight.front()?).max(self.acknowledged_at)
    }

    /// Records a sent chunk.
    pub fn send(&mut self, now: Instant) {
        let was_idle = self.acknowledged_at.is_some_and(|at| now - at > WINDOW_IDLE_MAX);
        if self.in_flight.is_empty() && was_idle {
            // The link may have changed.
            *self = Self { acknowledged: self.acknowledged, ..Self::default() };
        }
        self.in_flight.push_back(now);
    }

    /// Records that `total` chunks have arrived, the last one at `arrival` on the peer's clock.
    /// Returns whether that is more than before.
    pub fn acknowledge(&mut self, total: u64, arrival: Duration, now: Instant) -> bool {
        let used = self.in_flight.len();
        let count = total.saturating_sub(self.acknowledged).min(used as u64) as usize;
        let Some(sent_at) = self.in_flight.drain(..count).next_back() else { return false };
        self.acknowledged += count as u64;
        self.acknowledged_at = Some(now);
        let delay = self
            .fastest
            .and_then(|(sent, arrived)| arrival.checked_sub(arrived + (sent_at - sent)));
        if delay.is_none() {
            self.fastest = Some((sent_at, arrival));
        }
        let size = if delay > Some(QUEUING_DELAY_TARGET) {
            // Halves the window in each round trip.
            self.size.saturating_sub((count + (self.acknowledged % 2) as usize) / 2)
        } else if 2 * used >= self.size {
            self.size + count
        } else {
            self.size
        };
        // A slow link delivers chunks one by one. If many are acknowledged at once, a busy receiver
        // has caused the delay, and a smaller window would only reduce the throughput.
        self.size = size.max(2 * count).min(WINDOW_CHUNKS_MAX);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_receiver_does_not_shrink_the_window_and_a_pause_restarts_it() {
        let mut window = Window::default();
        let start = Instant::now();
        let mut now = start;
        let mut round = |pause, delay| {
            now += pause;
            while window.is_open() {
                window.send(now);
            }
            let sent = window.in_flight.len();
            now += delay;
            // A peer gains nothing by acknowledging more than it was sent.
            assert!(
                window.acknowledge(u64::MAX, now - start, now)
                    && !window.acknowledge(u64::MAX, now - start, now)
            );
            sent
        };
        let sent = [0, 5, 5, 5, 5, 5, 5, 5, 5, 5]
            .map(|it| round(Duration::ZERO, it * QUEUING_DELAY_TARGET));
        assert_eq!((sent[0], sent[9]), (WINDOW_CHUNKS_MIN, WINDOW_CHUNKS_MAX));
        assert_eq!(round(2 * WINDOW_IDLE_MAX, Duration::ZERO), WINDOW_CHUNKS_MIN);
    }
}
