//! Queue for the TLS handshakes of client agents.
//!
//! After an outage, all agents connect at once. If their handshakes ran concurrently, they would
//! delay all requests, time out together, and begin again. So only a few begin in each pass of the
//! scheduler, and one that has waited too long is refused before it costs a signature.
//!
//! A saturated server makes only a few passes per second. Handshakes therefore also have a
//! guaranteed rate, so that the connected agents cannot starve the others.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::limits::{HANDSHAKE_INTERVAL, HANDSHAKE_QUEUE_WAIT, HANDSHAKES_PER_POLL};

/// Handshakes that wait to begin.
pub(crate) struct HandshakeQueue {
    /// Each permit is held for one pass of the scheduler, so slow peers cannot block the queue.
    permits: Semaphore,
    /// Time between two handshakes at the guaranteed rate.
    interval: Duration,
    /// Latest start time that a handshake has reserved.
    reserved_until: Mutex<Instant>,
}

impl HandshakeQueue {
    /// Creates the queue of a server with this number of worker threads.
    pub fn new(threads: usize) -> Self {
        Self {
            permits: Semaphore::new(HANDSHAKES_PER_POLL),
            interval: HANDSHAKE_INTERVAL / threads as u32,
            reserved_until: Mutex::new(Instant::now()),
        }
    }

    /// Waits until a handshake may begin. Returns false if it must be refused.
    pub async fn admit(&self) -> bool {
        let deadline = Instant::now() + HANDSHAKE_QUEUE_WAIT;
        let reserved = self.reserve(deadline);
        let permit = timeout_at(reserved.unwrap_or(deadline), self.permits.acquire()).await;
        if permit.is_ok() {
            tokio::task::yield_now().await;
        }
        permit.is_ok() || reserved.is_some()
    }

    /// Reserves the next start time at the guaranteed rate, unless it is after `deadline`.
    fn reserve(&self, deadline: Instant) -> Option<Instant> {
        let mut reserved_until = self.reserved_until.lock();
        let start = Instant::now().max(*reserved_until) + self.interval;
        if start > deadline {
            return None;
        }
        *reserved_until = start;
        Some(start)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    async fn admitted(queue: &HandshakeQueue, count: usize) -> usize {
        join_all((0..count).map(|_| queue.admit())).await.into_iter().filter(|it| *it).count()
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_server_admits_more_than_the_guaranteed_rate() {
        assert_eq!(admitted(&HandshakeQueue::new(1), 1000).await, 1000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_saturated_server_admits_the_guaranteed_rate_and_refuses_the_rest() {
        let queue = HandshakeQueue::new(2);
        // The current pass of the scheduler never ends.
        let _held = queue.permits.try_acquire_many(HANDSHAKES_PER_POLL as u32).unwrap();
        for _ in 0..2 {
            assert_eq!(admitted(&queue, 1000).await, 500);
        }
    }
}
