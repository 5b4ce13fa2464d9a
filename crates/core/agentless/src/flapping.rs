//! Damping of flapping checks. Each status change adds a penalty that decays exponentially. While
//! the penalty is high, the worst status of that period is reported, so that an unstable instance
//! gets no traffic until it is stable. Disabled unless `check_flap_half_life` is set.

use std::time::{Duration, Instant};

use model::Status;

/// Penalty of one status change.
const PER_CHANGE: f64 = 1.0;
/// Penalty above which improvements are suppressed.
const HOLD_FROM: f64 = 2.5;
/// Penalty below which improvements are reported again.
const RELEASE_BELOW: f64 = 1.5;
/// Maximum penalty. It limits the suppression after the last change to two half-lives, regardless
/// of how long the check was flapping.
const PENALTY_MAX: f64 = 6.0;

/// Damping state of one check.
#[derive(Clone, Debug)]
pub struct FlapDamper {
    half_life: Duration,
    penalty: f64,
    at: Instant,
    last: Option<Status>,
    /// Worst status since suppression started; `None` if it is inactive.
    held: Option<Status>,
}

impl FlapDamper {
    /// Creates the state of a new check. Without a half-life, damping is disabled.
    #[must_use]
    pub fn new(half_life: Duration, now: Instant) -> Self {
        Self { half_life, penalty: 0.0, at: now, last: None, held: None }
    }

    /// Returns the status to report after this result.
    pub fn take(&mut self, status: Status, now: Instant) -> Status {
        if self.half_life.is_zero() {
            return status;
        }
        let halvings =
            now.saturating_duration_since(self.at).as_secs_f64() / self.half_life.as_secs_f64();
        self.at = now;
        self.penalty *= (-halvings).exp2();
        if self.last.replace(status).is_some_and(|last| last != status) {
            self.penalty = (self.penalty + PER_CHANGE).min(PENALTY_MAX);
        }
        if self.penalty >= HOLD_FROM || (self.held.is_some() && self.penalty >= RELEASE_BELOW) {
            let worst = self.held.unwrap_or(status).max(status);
            self.held = Some(worst);
            return worst;
        }
        self.held = None;
        status
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HALF_LIFE: Duration = Duration::from_secs(60);
    const STATUSES: [Status; 3] = [Status::Passing, Status::Warning, Status::Critical];

    #[test]
    fn a_flapping_check_stays_critical_until_it_is_stable() {
        let start = Instant::now();
        let mut damper = FlapDamper::new(HALF_LIFE, start);
        let second = Duration::from_secs(1);
        let mut reported = Vec::new();
        for at in 0..6 {
            reported
                .push(damper.take(STATUSES[if at % 2 == 0 { 0 } else { 2 }], start + second * at));
        }
        let good = Status::Passing;
        let bad = Status::Critical;
        assert_eq!(reported, [good, bad, good, bad, bad, bad], "three changes are let through");
        assert_eq!(damper.take(good, start + HALF_LIFE), bad);
        assert_eq!(damper.take(good, start + 3 * HALF_LIFE), good);
    }

    proptest! {
        #[test]
        fn it_never_reports_better_than_the_actual_status_and_recovers(
            history in prop::collection::vec((0usize..3, 1u64..120), 1..80),
            last in 0usize..3,
        ) {
            let mut now = Instant::now();
            let mut damper = FlapDamper::new(HALF_LIFE, now);
            for (status, pause) in history {
                now += Duration::from_secs(pause);
                prop_assert!(damper.take(STATUSES[status], now) >= STATUSES[status]);
                prop_assert!((0.0..=PENALTY_MAX).contains(&damper.penalty));
            }
            damper.take(STATUSES[last], now);
            // After two half-lives the maximum penalty has decayed to the release threshold; one
            // more second is below it.
            now += HALF_LIFE * 2 + Duration::from_secs(1);
            prop_assert_eq!(damper.take(STATUSES[last], now), STATUSES[last]);
        }

        #[test]
        fn a_check_that_changes_rarely_is_not_damped(statuses in prop::collection::vec(0usize..3, 1..40)) {
            let mut now = Instant::now();
            let mut damper = FlapDamper::new(HALF_LIFE, now);
            for status in statuses {
                now += HALF_LIFE * 2;
                prop_assert_eq!(damper.take(STATUSES[status], now), STATUSES[status]);
            }
        }

        #[test]
        fn without_a_half_life_damping_is_disabled(statuses in prop::collection::vec(0usize..3, 1..40)) {
            let now = Instant::now();
            let mut damper = FlapDamper::new(Duration::ZERO, now);
            for status in statuses {
                prop_assert_eq!(damper.take(STATUSES[status], now), STATUSES[status]);
            }
        }
    }
}
