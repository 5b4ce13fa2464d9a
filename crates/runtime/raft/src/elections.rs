//! Timer for elections. It replaces the timer of openraft, whose timeouts are constant and which
//! wakes five times per heartbeat.
//!
//! On a quiet machine, a follower starts an election after 0.9 to 1.2 s without a leader. A server
//! that has recently stalled itself, has a slow disk, or has seen a slow leader return, waits
//! longer. So does one that has seen elections fail. This only affects when an election starts, and
//! never the leader lease, so it has no effect on safety.

use std::time::Duration;

use fault_injection::InjectedBug;
use tokio::time::Instant;

use super::settings::Timeouts;
use super::types::Vote;

/// Maximum time that failed elections add to the election timeout.
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// Maximum time that delays add to the election timeout. The sum is well below the time for which
/// requests wait for a leader.
const EXTRA_MAX: Duration = Duration::from_secs(3);

/// Time in which the added time halves without new delays.
pub(crate) const HALF_LIFE: Duration = Duration::from_secs(15);

/// Number of times that stalls of this server, or other candidates, can postpone one election.
const POSTPONEMENTS_MAX: u32 = 3;

/// State of the server at one check of the timer.
#[derive(Clone, Copy)]
pub(crate) struct Observation {
    pub now: Instant,
    /// Time by which the check is late.
    pub late: Duration,
    /// Duration of the longest disk write since the last check.
    pub disk: Duration,
    pub vote: Vote,
    /// Time of the last accepted request of a leader or a candidate.
    pub contact: Option<Instant>,
    /// Time for storing a vote, if another server has got a pre-vote since the last check.
    pub rival: Option<Duration>,
    pub is_leader: bool,
    pub is_candidate: bool,
    /// True if the election of `vote` has led to a working leader.
    pub is_established: bool,
}

/// Decision when to start an election.
pub(crate) struct ElectionTimer {
    /// Number of terms since the last one with a working leader.
    attempts: u32,
    timeouts: Timeouts,
    /// Added time, and when it was set.
    extra: (Duration, Instant),
    vote: Option<Vote>,
    contact: Option<Instant>,
    /// Time of the last message from the leader of `vote`.
    heard: Option<Instant>,
    deadline: Instant,
    postponements: u32,
}

impl ElectionTimer {
    pub fn new(timeouts: Timeouts, now: Instant) -> Self {
        let extra = (Duration::ZERO, now);
        Self {
            attempts: 0,
            timeouts,
            extra,
            vote: None,
            contact: None,
            heard: None,
            deadline: now,
            postponements: 0,
        }
    }

    /// Returns the time of the next election.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the time that delays and failed elections add to the timeouts.
    pub fn added(&self, now: Instant) -> Duration {
        if fault_injection::has(InjectedBug::FixedTimeouts) {
            return Duration::ZERO;
        }
        let factor = 2_u32.saturating_pow(self.attempts.saturating_sub(1)) - 1;
        self.extra(now) + self.timeouts.lease.saturating_mul(factor).min(BACKOFF_MAX)
    }

    /// Returns the time that delays add to the timeouts.
    pub fn extra(&self, now: Instant) -> Duration {
        let (extra, since) = self.extra;
        extra.mul_f64(0.5_f64.powf(now.duration_since(since).div_duration_f64(HALF_LIFE)))
    }

    /// Records a delay of this server or its leader. Returns whether it was long enough to count.
    fn note_delay(&mut self, delay: Duration, now: Instant) -> bool {
        let counts = delay >= self.timeouts.election;
        if counts {
            self.extra = (self.extra(now).max(2 * delay).min(EXTRA_MAX), now);
        }
        counts
    }

    /// Returns whether an election must start now. `random` is between 0 and 1.
    pub fn is_due(&mut self, seen: Observation, random: f64) -> bool {
        let Observation { now, vote, contact, .. } = seen;
        let Timeouts { lease, election, .. } = self.timeouts;
        let has_stalled = self.note_delay(seen.late, now);
        self.note_delay(seen.disk, now);
        if seen.is_established {
            self.attempts = 0;
        } else if self.vote.is_some_and(|last| last.leader_id.term < vote.leader_id.term) {
            self.attempts = self.attempts.saturating_add(1);
        }
        let is_new_vote = self.vote != Some(vote);
        let is_new_contact = self.contact != contact;
        if is_new_vote {
            self.heard = None;
        } else if let Some((before, contact)) = self.heard.zip(contact) {
            // The leader was slow, and had not failed.
            self.note_delay(contact.duration_since(before), now);
        }
        if is_new_contact {
            self.heard = contact;
        }
        (self.vote, self.contact) = (Some(vote), contact);
        // A candidate waits until its requests for votes have timed out.
        let least = if seen.is_candidate { lease } else { election };
        let added = self.added(now);
        // Slow elections need a wider spread, so that they do not overlap.
        let spread = if vote.committed { election } else { election.max(added / 2) };
        let timeout = least + spread.mul_f64(random) + added;
        if is_new_vote || is_new_contact || seen.is_leader {
            let since = contact.filter(|_| is_new_contact && !has_stalled).unwrap_or(now);
            self.deadline = since + timeout + if vote.committed { lease } else { Duration::ZERO };
            self.postponements = 0;
            return false;
        }
        if has_stalled && self.postponements < POSTPONEMENTS_MAX {
            // Messages of the leader may be waiting to be read, or the leader may have stalled as
            // well.
            self.postponements += 1;
            self.deadline = self.deadline.max(now + election + election.mul_f64(random));
        }
        if let Some(vote_time) = seen.rival
            && now + vote_time > self.deadline
            && self.postponements < POSTPONEMENTS_MAX
        {
            // The other server stores its vote before it asks for this one. A second candidate in
            // that time would split the votes.
            self.postponements += 1;
            self.deadline = now + vote_time + election.mul_f64(random);
        }
        if now < self.deadline {
            return false;
        }
        self.deadline = now + timeout;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::PeerId;

    /// Follower whose timer is checked every 100 ms.
    struct Follower {
        timer: ElectionTimer,
        seen: Observation,
    }

    impl Follower {
        fn new() -> Self {
            let now = Instant::now();
            let vote = Vote::new_committed(1, PeerId::from(1));
            let seen = Observation {
                now,
                late: Duration::ZERO,
                vote,
                contact: None,
                rival: None,
                is_leader: false,
                is_candidate: false,
                disk: Duration::ZERO,
                is_established: true,
            };
            let mut follower = Self { timer: ElectionTimer::new(Timeouts::new(1), now), seen };
            follower.hear_leader(10);
            follower
        }

        fn check(&mut self, late_ms: u64, hears: bool) -> bool {
            self.seen.late = Duration::from_millis(late_ms);
            self.seen.now += Duration::from_millis(100 + late_ms);
            self.seen.contact = if hears { Some(self.seen.now) } else { self.seen.contact };
            self.timer.is_due(self.seen, 0.0)
        }

        fn hear_leader(&mut self, checks: u32) {
            assert!((0..checks).all(|_| !self.check(0, true)));
        }

        /// Returns the milliseconds until an election if the leader is silent from now on.
        fn failover_ms(&mut self) -> u64 {
            (1..100).find(|_| self.check(0, false)).expect("an election") * 100
        }
    }

    #[test]
    fn failovers_on_a_quiet_machine_stay_fast() {
        let mut follower = Follower::new();
        assert_eq!(follower.failover_ms(), 900);
        follower.seen.vote = Vote::new_committed(2, PeerId::from(2));
        follower.hear_leader(3);
        assert_eq!(follower.failover_ms(), 900);
    }

    #[test]
    fn a_stalled_server_listens_before_it_starts_an_election() {
        let mut follower = Follower::new();
        assert!(!follower.check(10_000, false));
        follower.hear_leader(1);
        assert_eq!(follower.failover_ms(), 3900);
    }

    #[test]
    fn a_slow_leader_gets_more_time_for_a_while() {
        let mut follower = Follower::new();
        assert!((0..6).all(|_| !follower.check(0, false)));
        follower.hear_leader(1);
        assert_eq!(follower.failover_ms(), 2300);
        follower.hear_leader(1200);
        assert_eq!(follower.failover_ms(), 1000);
    }

    #[test]
    fn failed_elections_lengthen_the_timeout_until_one_succeeds() {
        let mut follower = Follower::new();
        follower.seen.is_established = false;
        let timeouts = [2, 3, 4, 5].map(|term| {
            follower.seen.vote = Vote::new(term, PeerId::from(2));
            assert!(!follower.check(0, false));
            follower.failover_ms()
        });
        assert_eq!(timeouts, [300, 900, 2100, 4500]);
        (follower.seen.vote.committed, follower.seen.is_established) = (true, true);
        follower.hear_leader(1);
        assert_eq!(follower.failover_ms(), 900);
    }

    #[test]
    fn a_candidate_gets_the_time_to_store_its_vote_but_cannot_prevent_an_election() {
        let failover_ms = |vote_ms, pre_votes| {
            let mut follower = Follower::new();
            follower.seen.rival = Some(Duration::from_millis(vote_ms));
            assert!((0..pre_votes).all(|_| !follower.check(0, false)));
            follower.seen.rival = None;
            pre_votes * 100 + follower.failover_ms()
        };
        assert_eq!(failover_ms(3, 1), 900);
        assert_eq!(failover_ms(2000, 1), 2100);
        assert_eq!(failover_ms(2000, 20), 2300);
    }

    #[test]
    fn constant_stalls_do_not_prevent_an_election() {
        let mut follower = Follower::new();
        assert!((0..=POSTPONEMENTS_MAX).any(|_| follower.check(900, false)));
    }
}
