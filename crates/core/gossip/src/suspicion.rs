//! Suspicion timeout: it starts long and decreases with each independent confirmation.

use crate::time::Time;
use std::collections::BTreeSet;
use std::time::Duration;

/// Suspicion timer of one member.
#[derive(Clone, Debug)]
pub(crate) struct Suspicion {
    started: Time,
    min: Duration,
    max: Duration,
    /// Number of confirmations that reduce the timeout to `min`.
    wanted: usize,
    reporters: BTreeSet<String>,
}

impl Suspicion {
    pub(crate) fn new(
        now: Time,
        from: &str,
        wanted: usize,
        min: Duration,
        max: Duration,
    ) -> Suspicion {
        Suspicion { started: now, min, max, wanted, reporters: BTreeSet::from([from.to_owned()]) }
    }

    /// Adds a confirmation. Returns whether `from` is new, in which case the timeout may be shorter
    /// and the message should be forwarded.
    pub(crate) fn confirm(&mut self, from: &str) -> bool {
        self.reporters.len() <= self.wanted && self.reporters.insert(from.to_owned())
    }

    pub(crate) fn deadline(&self) -> Time {
        if self.wanted == 0 {
            return self.started + self.min;
        }
        let confirmations = (self.reporters.len() - 1) as f64;
        let share = (confirmations + 1.0).ln() / (self.wanted as f64 + 1.0).ln();
        let span = self.max.saturating_sub(self.min);
        self.started + self.max.saturating_sub(span.mul_f64(share.clamp(0.0, 1.0))).max(self.min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmations_shorten_the_wait_down_to_the_minimum() {
        let min = Duration::from_secs(2);
        let max = Duration::from_secs(30);
        let mut suspicion = Suspicion::new(Time::ZERO, "a", 3, min, max);
        assert_eq!(suspicion.deadline().as_duration().as_secs(), 30);
        assert!(!suspicion.confirm("a"), "the first accuser is no confirmation");
        let expected = [16, 7, 2];
        for (from, seconds) in ["b", "c", "d"].into_iter().zip(expected) {
            assert!(suspicion.confirm(from));
            assert_eq!(suspicion.deadline().as_duration().as_secs(), seconds);
        }
        assert!(!suspicion.confirm("e"), "enough accusers");
    }
}
