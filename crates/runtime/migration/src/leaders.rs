//! Choice of the server that leads Consul during a switch that keeps its client agents.
//!
//! The limit on writes does not stop a leader from changing data in two ways, which clients would
//! see although the new servers lack them:
//!
//! - It ends the sessions whose renewals the limit refuses. A new leader starts all timers again
//!   with twice the TTL, so the switch causes an election before its last copy.
//! - It executes the writes that it admitted as a follower and is still repeating. So the
//!   leadership then returns to a server that has no such writes.
//!
//! Its other changes follow gossip or the clock, as the changes of the new leader do.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::limits::{
    EXIT_TIME, REPEAT_TIME, SWITCH_POLL_INTERVAL, TIMERS_REUSE_TIME, TRANSFERS_MAX,
};
use crate::servers_first::{OldServers, WriteProbe};
use crate::source::Source;

/// Knowledge about Consul's servers from the probes of a switch.
#[derive(Debug, Default)]
pub struct Leaders {
    servers: BTreeMap<String, Seen>,
    /// Last time at which the timers of the sessions were restarted.
    restarted: Option<Instant>,
}

#[derive(Debug, Default)]
struct Seen {
    has_led: bool,
    has_refused: bool,
    /// Last time at which it admitted writes as a follower.
    admitted: Option<Instant>,
}

impl Leaders {
    /// Records the result of a probe.
    pub fn note(&mut self, probe: &WriteProbe, now: Instant) {
        let seen = self.servers.entry(probe.node.clone()).or_default();
        seen.has_led |= probe.is_leader;
        // A single probe also misses the limit if the server is slow, or is just being elected.
        let has_refused = std::mem::replace(&mut seen.has_refused, probe.refuses_writes);
        if !(probe.is_leader || probe.refuses_writes || has_refused) {
            seen.admitted = Some(now);
        }
    }

    /// Returns the server that should lead: a voter that repeats no write, if possible the leader.
    #[must_use]
    pub fn choose<'p>(&self, probes: &'p [WriteProbe], now: Instant) -> Option<&'p WriteProbe> {
        let fits =
            |seen: &Seen| seen.has_led && seen.admitted.is_none_or(|at| now >= at + REPEAT_TIME);
        let fitting = probes.iter().filter(|it| self.servers.get(&it.node).is_some_and(fits));
        fitting.max_by_key(|it| it.is_leader)
    }

    /// Returns whether a session with this TTL could expire before a leader has exited that is told
    /// to leave now. Consul's timers run for twice the TTL.
    #[must_use]
    pub fn may_expire(&self, ttl: Duration, now: Instant) -> bool {
        self.restarted.is_none_or(|at| now + EXIT_TIME >= at + 2 * ttl)
    }

    /// Returns whether the timers must be restarted before another copy.
    #[must_use]
    pub fn has_old_timers(&self, now: Instant) -> bool {
        self.restarted.is_none_or(|at| now >= at + TIMERS_REUSE_TIME)
    }

    /// Records the start of the elections that have restarted the timers.
    pub fn note_restart(&mut self, at: Instant) {
        self.restarted = Some(at);
    }
}

impl Source {
    /// Makes a server the leader. With `needs_new_term`, a server that leads already hands over and
    /// takes the leadership back, unless it is the only voter or keeps refusing that.
    pub async fn elect(&self, node: &str, needs_new_term: bool) {
        let (mut first_term, mut refusals) = (None, 0);
        loop {
            let OldServers { leader, followers } = self.old_servers().await;
            if let Some(leader) = leader {
                let term = leader.agent.leading_term();
                let is_new = *first_term.get_or_insert(term) < term;
                if leader.name() != node {
                    if let Some(wanted) = followers.iter().find(|it| it.name() == node) {
                        let id = Some(wanted.agent.config.node_id.as_str());
                        // The next round shows the result.
                        let _ = leader.client.raft_transfer_leader(id).await;
                    }
                } else if is_new
                    || !needs_new_term
                    || leader.agent.is_only_voter()
                    || refusals == TRANSFERS_MAX
                {
                    return;
                } else if leader.client.raft_transfer_leader(None).await.is_err() {
                    refusals += 1;
                }
            }
            sleep(SWITCH_POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_copy_only_endangers_sessions_with_a_short_ttl() {
        let (mut leaders, start) = (Leaders::default(), Instant::now());
        let seconds = Duration::from_secs;
        assert!(leaders.may_expire(seconds(60), start), "the timers are unknown");
        leaders.note_restart(start);
        let may_expire = |ttl, copy| leaders.may_expire(seconds(ttl), start + seconds(copy));
        assert_eq!(
            [may_expire(10, 13), may_expire(10, 14), may_expire(15, 20)],
            [false, true, false]
        );
    }

    /// Probes the servers `a` and `b`, and returns the choice.
    fn probe(leaders: &mut Leaders, leader: &str, limited: &str, now: Instant) -> Option<String> {
        let probes = ["a", "b"].map(|node| WriteProbe {
            node: node.to_owned(),
            is_leader: node == leader,
            refuses_writes: limited.contains(node),
            last_index: 1,
        });
        probes.iter().for_each(|it| leaders.note(it, now));
        leaders.choose(&probes, now).map(|it| it.node.clone())
    }

    #[test]
    fn a_follower_that_has_admitted_writes_gives_the_leadership_back() {
        let (leaders, now) = (&mut Leaders::default(), Instant::now());
        probe(leaders, "a", "", now);
        assert_eq!(probe(leaders, "a", "ab", now).as_deref(), Some("a"));
        assert_eq!(probe(leaders, "b", "ab", now).as_deref(), Some("a"));
        assert_eq!(probe(leaders, "b", "ab", now + REPEAT_TIME).as_deref(), Some("b"));
    }

    #[test]
    fn after_an_election_without_limits_the_repeated_writes_must_end() {
        let (leaders, now) = (&mut Leaders::default(), Instant::now());
        probe(leaders, "a", "", now);
        probe(leaders, "b", "", now);
        assert_eq!(probe(leaders, "b", "ab", now), None);
        assert_eq!(probe(leaders, "b", "ab", now + REPEAT_TIME).as_deref(), Some("b"));
    }

    #[test]
    fn one_slow_probe_does_not_disqualify_a_limited_server() {
        let (leaders, now) = (&mut Leaders::default(), Instant::now());
        probe(leaders, "a", "", now);
        probe(leaders, "a", "ab", now);
        assert_eq!(probe(leaders, "b", "b", now).as_deref(), Some("a"));
        assert_eq!(probe(leaders, "b", "b", now), None, "the limit was removed");
    }
}
