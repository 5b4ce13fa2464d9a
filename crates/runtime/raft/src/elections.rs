//! Timer for elections and heartbeats. It replaces that of openraft, whose timeouts are constant
//! and which wakes five times per heartbeat.
//!
//! On a quiet machine, a follower starts an election after 0.9 to 1.2 s without a leader. A server
//! that has recently stalled itself, or has seen a slow leader return, waits longer. This only
//! affects when an election starts, and never the leader lease, so it has no effect on safety.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Raft, ServerState};
use tokio::time::{Instant, sleep_until, timeout};

use super::inbound::LastContact;
use super::log_store::LogStore;
use super::settings::Timeouts;
use super::state_machine::StateMachine;
use super::storage::rejoin::Rejoin;
use super::types::{TypeConfig, Vote};

/// Maximum time that is added to the election timeout. The sum is well below the time for which
/// requests wait for a leader.
const EXTRA_MAX: Duration = Duration::from_secs(3);

/// Time in which the added time halves without new delays.
const HALF_LIFE: Duration = Duration::from_secs(15);

/// Number of times that stalls of this server can postpone one election.
const POSTPONEMENTS_MAX: u32 = 3;

/// Interval of the warnings of a server that cannot fetch its state.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// State of the server at one check of the timer.
#[derive(Clone, Copy)]
struct Observation {
    now: Instant,
    /// Time by which the check is late.
    late: Duration,
    vote: Vote,
    /// Time of the last message from a leader.
    contact: Option<Instant>,
    is_leader: bool,
    is_candidate: bool,
}

/// Decision when to start an election.
struct ElectionTimer {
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
    fn new(timeouts: Timeouts, now: Instant) -> Self {
        let extra = (Duration::ZERO, now);
        Self {
            timeouts,
            extra,
            vote: None,
            contact: None,
            heard: None,
            deadline: now,
            postponements: 0,
        }
    }

    fn extra(&self, now: Instant) -> Duration {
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
    fn is_due(&mut self, seen: Observation, random: f64) -> bool {
        let Observation { now, vote, contact, .. } = seen;
        let Timeouts { lease, election, .. } = self.timeouts;
        let has_stalled = self.note_delay(seen.late, now);
        let (is_new_vote, is_new_contact) = (self.vote != Some(vote), self.contact != contact);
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
        let timeout = least + election.mul_f64(random) + self.extra(now);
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
        if now < self.deadline {
            return false;
        }
        self.deadline = now + timeout;
        true
    }
}

/// Starts elections and sends heartbeats until Raft stops.
pub(super) async fn run(
    raft: Raft<TypeConfig, StateMachine>,
    timeouts: Timeouts,
    last_contact: Arc<LastContact>,
    rejoin: Rejoin,
    log: LogStore,
) {
    let mut wake = Instant::now();
    let mut timer = ElectionTimer::new(timeouts, wake);
    let mut reminded = wake;
    let mut roles = raft.server_metrics();
    loop {
        // Changes after this point end the wait of a leader without other servers.
        drop(roles.borrow_and_update());
        let (now, contact) = (Instant::now(), last_contact.at());
        let (seen, is_alone, has_others) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            if metrics.running_state.is_err() {
                return;
            }
            let (is_leader, is_candidate) =
                (metrics.state == ServerState::Leader, metrics.state == ServerState::Candidate);
            let late = now.duration_since(wake);
            let seen =
                Observation { now, late, vote: metrics.vote, contact, is_leader, is_candidate };
            let members = &metrics.membership_config;
            (seen, members.voter_ids().eq([metrics.id]), members.nodes().count() > 1)
        };
        let is_rejoining = rejoin.is_active();
        // openraft elects the only voter without a delay.
        raft.runtime_config().elect(is_alone && !is_rejoining && !log.is_full());
        raft.runtime_config().tick(is_alone && !seen.is_leader);
        if seen.is_leader && has_others && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        let is_due = timer.is_due(seen, rand::random());
        super::metrics::set_extra_election_timeout(timer.extra(now));
        if is_due && is_rejoining && now.duration_since(reminded) >= REMINDER_INTERVAL {
            reminded = now;
            tracing::error!(
                target: "agent::server",
                "the Raft data of this server was damaged, and there is no leader to fetch the state from. Start the \
                 other servers; if their data is lost too, stop this one and run `consul operator raft repair`"
            );
        }
        let may_run = !is_rejoining && !is_alone && !log.is_full();
        if is_due && may_run && raft.trigger().elect(true).await.is_err() {
            return;
        }
        if seen.is_leader && !has_others {
            // The timeout lets the metric of the added time decay.
            if let Ok(Err(_)) = timeout(HALF_LIFE, roles.changed()).await {
                return;
            }
            wake = Instant::now();
        } else {
            wake = timer.deadline.min(now + timeouts.heartbeat);
            sleep_until(wake).await;
        }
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
            let (now, vote) = (Instant::now(), Vote::new_committed(1, PeerId::from(1)));
            let seen = Observation {
                now,
                late: Duration::ZERO,
                vote,
                contact: None,
                is_leader: false,
                is_candidate: false,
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
    fn constant_stalls_do_not_prevent_an_election() {
        let mut follower = Follower::new();
        assert!((0..=POSTPONEMENTS_MAX).any(|_| follower.check(900, false)));
    }
}
