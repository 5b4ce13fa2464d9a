//! Leader lease. While it is valid, a default read neither sends a message to the Raft task nor
//! switches tasks.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics, ServerState};
use server::request::Consistency;

use super::types::TypeConfig;

/// Leader lease. While it is valid, this server can answer reads because no other server can be
/// elected.
#[derive(Debug)]
pub struct Lease {
    /// Duration of the lease after the last contact with a majority.
    time: Duration,
    /// Term whose leadership was transferred, even if the transfer failed. The next leader does not
    /// wait for the lease to expire.
    given_up: AtomicU64,
}

impl Lease {
    /// Creates a lease with this duration.
    #[must_use]
    pub fn new(time: Duration) -> Self {
        Self { time, given_up: AtomicU64::new(u64::MAX) }
    }

    /// Ends the lease for a term. This must happen before the leader asks another server to take
    /// over.
    pub fn give_up(&self, term: u64) {
        self.given_up.store(term, Ordering::SeqCst);
    }

    /// Returns the time after a contact with a majority in which no other server can lead.
    pub(crate) fn time_in(&self, term: u64) -> Duration {
        if self.given_up.load(Ordering::SeqCst) == term { Duration::ZERO } else { self.time }
    }

    /// Returns whether this leader can answer reads without contacting the other servers: its lease
    /// is valid, and it has applied all acknowledged writes, including the writes of earlier
    /// leaders, which precede the first entry of its term.
    ///
    /// A consistent read must not depend on clocks, so the lease only applies to it if this server
    /// is the only voter. Other servers cannot be elected until this server has committed a
    /// configuration that contains them, and this method sees such a configuration before it is
    /// proposed.
    #[must_use]
    pub fn holds(&self, metrics: &RaftMetrics<TypeConfig>, consistency: Consistency) -> bool {
        let term = metrics.current_term;
        metrics.state == ServerState::Leader
            && metrics.running_state.is_ok()
            && metrics.last_applied.is_some_and(|applied| applied.leader_id.term == term)
            && self.given_up.load(Ordering::SeqCst) != term
            && (consistency != Consistency::Consistent || is_alone(metrics))
            && !self.is_cut_off(metrics)
    }

    /// Returns whether this server is a leader that has not heard from a majority within the lease.
    fn is_cut_off(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let last_contact = metrics.last_quorum_acked;
        metrics.state == ServerState::Leader
            && !is_alone(metrics)
            && last_contact.is_none_or(|contact| contact.into_inner().elapsed() >= self.time)
    }
}

fn is_alone(metrics: &RaftMetrics<TypeConfig>) -> bool {
    matches!(metrics.membership_config.get_joint_config().as_slice(), [voters] if voters.len() == 1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use openraft::metrics::SerdeInstant;
    use uuid::Uuid;

    use super::super::types::{LogId, Membership, Peer, PeerId, StoredMembership};
    use super::*;

    type Instant = openraft::alias::InstantOf<TypeConfig>;

    const TIME: Duration = Duration::from_secs(60);

    /// Returns the metrics of a leader of term 3 that has applied an entry of `applied_term`.
    fn leader(
        voters: u64,
        applied_term: u64,
        last_contact: Option<Instant>,
    ) -> RaftMetrics<TypeConfig> {
        let ids: BTreeSet<PeerId> = (1..=voters).map(PeerId::from).collect();
        let nodes = ids.iter().map(|id| (*id, Peer::default()));
        let membership =
            Membership::new(vec![ids.clone()], nodes.collect::<std::collections::BTreeMap<_, _>>());
        let mut metrics = RaftMetrics::new_initial(PeerId(Uuid::nil()));
        metrics.state = ServerState::Leader;
        metrics.current_term = 3;
        metrics.last_applied = Some(LogId::new_term_index(applied_term, 9));
        metrics.membership_config =
            std::sync::Arc::new(StoredMembership::new(None, membership.expect("nodes for all")));
        metrics.last_quorum_acked = last_contact.map(SerdeInstant::new);
        metrics
    }

    #[test]
    fn holds_while_the_last_contact_with_a_majority_is_recent() {
        let lease = Lease::new(TIME);
        let now = Instant::now();
        assert!(lease.holds(&leader(3, 3, Some(now)), Consistency::Default));
        assert!(!lease.holds(&leader(3, 3, None), Consistency::Default), "nobody was heard yet");
        assert!(
            !lease.holds(&leader(3, 3, Some(now - TIME)), Consistency::Default),
            "too long ago"
        );
        assert!(
            lease.holds(&leader(1, 3, None), Consistency::Default),
            "a server alone has nobody to hear"
        );
    }

    #[test]
    fn only_a_single_server_answers_consistent_reads_without_contacting_others() {
        let lease = Lease::new(TIME);
        assert!(!lease.holds(&leader(3, 3, Some(Instant::now())), Consistency::Consistent));
        assert!(lease.holds(&leader(1, 3, None), Consistency::Consistent));
    }

    #[test]
    fn does_not_hold_before_the_first_entry_of_the_term_is_applied() {
        assert!(!Lease::new(TIME).holds(&leader(3, 2, Some(Instant::now())), Consistency::Default));
        assert!(!Lease::new(TIME).holds(&leader(1, 2, None), Consistency::Default));
    }

    #[test]
    fn does_not_hold_after_a_leadership_transfer() {
        let lease = Lease::new(TIME);
        lease.give_up(3);
        assert!(!lease.holds(&leader(3, 3, Some(Instant::now())), Consistency::Default));
    }
}
