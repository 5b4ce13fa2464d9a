//! Time for which a request is retried (`performance.rpc_hold_timeout`).

use std::time::Duration;

use server::request::Request;
use tokio::time::Instant;

use crate::limits::ROUTE_CHECK_INTERVAL;
use crate::message;

/// End of the retries of one request. A blocking query can outlast several faults, and gets the
/// whole time for each.
#[derive(Debug)]
pub struct Hold {
    time: Duration,
    end: Option<Instant>,
    /// End of a blocking query without faults.
    renewable_until: Option<Instant>,
}

impl Hold {
    /// Creates the hold of a request that begins now.
    #[must_use]
    pub fn new(time: Duration, request: &Request) -> Self {
        let until = || Instant::now() + message::time_limit(request);
        Self { time, end: None, renewable_until: request.action.blocks().then(until) }
    }

    /// Returns the end of the retries. They count from the first call after the start or a renewal.
    pub fn end(&mut self) -> Instant {
        *self.end.get_or_insert_with(|| Instant::now() + self.time)
    }

    /// Returns whether the time is over.
    pub fn is_over(&mut self) -> bool {
        let end = self.end();
        Instant::now() >= end
    }

    /// Records that the last fault of a blocking query has ended.
    pub fn renew(&mut self) {
        if self.renewable_until.is_some_and(|until| Instant::now() < until) {
            self.end = None;
        }
    }

    /// Renews the hold if an attempt has waited on a working server since `start`.
    pub fn renew_after(&mut self, start: Instant) {
        if start.elapsed() > ROUTE_CHECK_INTERVAL {
            self.renew();
        }
    }
}
