//! Time at which an agent replaces a certificate from the servers.
//!
//! The clock of the agent or of the signing server can be wrong, and can be corrected later. The
//! agent cannot know which. It therefore replaces a certificate that is too old or not valid yet on
//! its own clock, but with a backoff if the replacement is no better. A timer that ignores the
//! clock also runs, so that a certificate never expires unnoticed.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use budget::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// Range of the fraction of its lifetime after which a certificate is renewed.
const RENEW_AFTER: Range<f64> = 0.6..0.9;
/// Interval at which the clock is read. Timers do not notice when it jumps.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);
/// Backoff while new certificates are due at once.
pub const RETRY: Backoff =
    Backoff::new(Duration::from_secs(5), Duration::from_mins(2)).with_jitter(0.5..1.0);

/// Schedule for the replacement of one certificate.
#[derive(Clone, Debug)]
pub struct Renewal {
    /// Time on the clock in which the certificate needs no replacement.
    period: Range<SystemTime>,
    /// Earliest and latest replacement, regardless of the clock.
    limits: Range<Instant>,
    /// Number of certificates in a row that were due at once.
    futile: u32,
}

impl Renewal {
    /// Schedules a certificate that arrives `now`. `previous` belongs to the one that it replaces.
    #[must_use]
    pub fn new(validity: &Range<SystemTime>, previous: Option<&Self>, now: SystemTime) -> Self {
        let life = validity.end.duration_since(validity.start).unwrap_or_default();
        let age_max = life.mul_f64(rand::random_range(RENEW_AFTER));
        let mut renewal = Self {
            period: validity.start..validity.start + age_max,
            limits: Instant::now()..Instant::now() + age_max.max(RETRY.max),
            futile: 0,
        };
        if !renewal.period.contains(&now) {
            renewal.futile = previous.map_or(0, |it| it.futile);
            renewal.postpone();
        }
        renewal
    }

    /// Returns whether the current certificate is at least as good as one that arrives `now`, and
    /// then postpones the next attempt. A useless change would reload the programs that use it.
    pub fn outlasts(&mut self, other: &Range<SystemTime>, now: SystemTime) -> bool {
        let is_as_good = now < self.period.start
            && self.period.start <= other.start
            && Instant::now() < self.limits.end;
        if is_as_good {
            self.postpone();
        }
        is_as_good
    }

    fn postpone(&mut self) {
        // The first one can be a stored certificate.
        if self.futile == 1 {
            tracing::warn!(
                target: "agent::certificates",
                "a new certificate is not valid yet, or too old: synchronize the clocks of this agent and the servers"
            );
        }
        self.limits.start = Instant::now() + RETRY.delay(self.futile);
        self.futile = self.futile.saturating_add(1);
    }

    /// Returns whether the certificate must be replaced.
    #[must_use]
    pub fn is_due(&self, now: SystemTime) -> bool {
        let instant = Instant::now();
        instant >= self.limits.end || instant >= self.limits.start && !self.period.contains(&now)
    }

    /// Waits until the certificate must be replaced. `wake` makes it read the clock.
    pub async fn due(&self, clock: impl Fn() -> SystemTime, wake: &Notify) {
        while !self.is_due(clock()) {
            let backoff = self.limits.start.checked_duration_since(Instant::now());
            let delay = backoff.filter(|it| !it.is_zero()).unwrap_or(CLOCK_INTERVAL);
            // Both results only mean that the clock is read again.
            let _ = timeout(delay, wake.notified()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    fn at(hours: u32) -> SystemTime {
        SystemTime::UNIX_EPOCH + HOUR * hours
    }

    fn signed_at(time: SystemTime) -> Range<SystemTime> {
        time - Duration::from_mins(1)..time + 72 * HOUR
    }

    /// Returns the requests and the replacements of an agent in one hour, given the start of its
    /// own clock and of the server's clock.
    async fn traffic(own: SystemTime, server: SystemTime) -> (u32, u32) {
        let (start, wake) = (Instant::now(), Notify::new());
        let clock = || own + start.elapsed();
        let mut renewal = Renewal::new(&signed_at(server), None, clock());
        let (mut requests, mut replacements) = (0, 0);
        while tokio::time::timeout_at(start + HOUR, renewal.due(clock, &wake)).await.is_ok() {
            let validity = signed_at(server + start.elapsed());
            requests += 1;
            if !renewal.outlasts(&validity, clock()) {
                renewal = Renewal::new(&validity, Some(&renewal), clock());
                replacements += 1;
            }
        }
        (requests, replacements)
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_with_a_wrong_clock_asks_rarely() {
        assert_eq!(traffic(at(100) - Duration::from_secs(50), at(100)).await, (0, 0));
        assert_eq!(traffic(at(102), at(100)).await, (0, 0));
        assert!(matches!(traffic(at(98), at(100)).await, (30..=66, 0)));
        for ahead in [70, 500] {
            assert!(matches!(traffic(at(100 + ahead), at(100)).await, (30..=66, _)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_certificate_is_due_when_the_clock_jumps_in_either_direction() {
        for jump in [98, 200] {
            let (now, wake) = (Cell::new(at(100)), Notify::new());
            let mut renewal = Renewal::new(&signed_at(at(100)), None, now.get());
            let mut due = Box::pin(renewal.due(|| now.get(), &wake));
            assert!(timeout(HOUR, &mut due).await.is_err());
            now.set(at(jump));
            assert!(timeout(2 * CLOCK_INTERVAL, due).await.is_ok());
            assert!(!renewal.outlasts(&signed_at(now.get()), now.get()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_certificate_is_replaced_before_its_end_if_the_clock_is_far_behind() {
        let mut renewal = Renewal::new(&signed_at(at(1000)), None, at(1));
        tokio::time::advance(66 * HOUR).await;
        assert!(renewal.is_due(at(67)) && !renewal.outlasts(&signed_at(at(1066)), at(67)));
    }
}
