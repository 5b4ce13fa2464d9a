//! Evidence about the leader, and about the age of this server's state.
//!
//! A leader is certain of its role until its lease ends. Each append request says for how long the
//! lease has been over, so that a follower is never more certain than its leader.

use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::types::{LogId, Vote};

/// Age of a state that no leader has confirmed since the server started. It exceeds each limit that
/// is meant as one, and is below the ten years of the default `dns_config.max_stale`.
const UNKNOWN_AGE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Delay of a timer from which this server counts as having stalled.
const STALL_MIN: Duration = Duration::from_millis(200);

/// Time after a stall in which a server reads the requests that have waited in its sockets.
const BACKLOG_TIME: Duration = Duration::from_millis(100);

/// Evidence that a server was the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    /// Vote of the leader.
    pub vote: Vote,
    /// Time up to which there was no newer leader. It is in the future during this server's lease.
    pub until: Instant,
    /// True if the leader has committed an entry.
    pub is_established: bool,
}

#[derive(Default)]
struct Evidence {
    leader: Option<Confirmation>,
    /// Time of the last accepted request of a leader or a candidate.
    message: Option<Instant>,
    /// True if this server has granted a pre-vote since the last check of its timer.
    has_granted_pre_vote: bool,
    /// Time at which the state had all acknowledged writes.
    complete: Option<Instant>,
    /// Next value of `complete`, once this entry is applied.
    awaited: Option<(LogId, Instant)>,
    /// Newest entry that is known to be committed.
    committed: Option<LogId>,
    /// Newest committed entry in a request that this server has sent with this vote.
    sent: Option<(Vote, Option<LogId>)>,
    /// Start and planned end of the supervisor's sleep.
    sleep: Option<Range<Instant>>,
    /// Last time in which this server did not run.
    stall: Option<Range<Instant>>,
}

impl Evidence {
    fn detect_stall(&mut self, now: Instant) {
        if let Some(sleep) = self.sleep.take_if(|sleep| now >= sleep.end + STALL_MIN) {
            self.stall = Some(sleep.start..now);
        }
    }
}

/// Contact of this server with the leader, or of the leader with a majority.
#[derive(Default)]
pub(crate) struct Contact {
    evidence: Mutex<Evidence>,
    /// Notified if evidence arrives while its leader is not published.
    pub news: Notify,
}

impl Contact {
    /// Returns the evidence about the newest leader.
    pub fn leader(&self) -> Option<Confirmation> {
        self.evidence.lock().leader
    }

    /// Adds evidence about a leader. Returns whether the leader is new.
    pub fn confirm(&self, new: Confirmation) -> bool {
        match &mut self.evidence.lock().leader {
            Some(known) if known.vote == new.vote => {
                known.until = known.until.max(new.until);
                known.is_established |= new.is_established;
                false
            }
            Some(known) if known.vote > new.vote => false,
            known => {
                *known = Some(new);
                true
            }
        }
    }

    /// Returns the time since the lease of this server, the leader with this vote, has ended.
    pub fn overdue(&self, vote: Vote) -> Duration {
        self.leader().filter(|it| it.vote == vote).map_or(Duration::ZERO, |it| it.until.elapsed())
    }

    /// Like [`Self::overdue`], for a request that is sent now. A server with a full disk cannot
    /// store a newer vote, and keeps sending requests after it has heard of its successor.
    pub fn overdue_for_request(&self, vote: Vote) -> Duration {
        let is_replaced = self.leader().is_some_and(|known| known.vote > vote);
        if is_replaced { UNKNOWN_AGE } else { self.overdue(vote) }
    }

    /// Returns the committed entry for a request that is sent now. A follower takes it to be
    /// current, but openraft reads it before it waits for a retry.
    pub fn newest_commit(&self, vote: Vote, committed: Option<LogId>) -> Option<LogId> {
        match &mut self.evidence.lock().sent {
            Some((known, newest)) if *known == vote => {
                *newest = committed.max(*newest);
                *newest
            }
            Some((known, _)) if *known > vote => committed,
            sent => sent.insert((vote, committed)).1,
        }
    }

    /// Records when the supervisor runs next, unless this server stalls.
    pub fn expect_wake_up(&self, now: Instant, due: Option<Instant>) {
        let mut evidence = self.evidence.lock();
        evidence.detect_stall(now);
        evidence.sleep = due.map(|due| now..due.max(now));
    }

    /// Returns the earliest arrival of a request that is read now. After a stall, it can be from a
    /// leader that was replaced long ago.
    pub fn arrival(&self, now: Instant) -> Instant {
        let mut evidence = self.evidence.lock();
        evidence.detect_stall(now);
        evidence.stall.as_ref().filter(|it| now < it.end + BACKLOG_TIME).map_or(now, |it| it.start)
    }

    /// Records a request that postpones the next election.
    pub fn note_message(&self) {
        self.evidence.lock().message = Some(Instant::now());
    }

    /// Returns the time of the last such request.
    pub fn last_message(&self) -> Option<Instant> {
        self.evidence.lock().message
    }

    /// Records that this server has granted a pre-vote.
    pub fn note_pre_vote(&self) {
        self.evidence.lock().has_granted_pre_vote = true;
    }

    /// Returns whether this server has granted a pre-vote since the last call.
    pub fn take_pre_vote(&self) -> bool {
        std::mem::take(&mut self.evidence.lock().has_granted_pre_vote)
    }

    /// Records that no entry after `committed` was acknowledged at the time `at`.
    pub fn note_progress(&self, committed: LogId, at: Instant, applied: Option<LogId>) {
        let mut evidence = self.evidence.lock();
        // The request was delayed, or comes from a replaced leader.
        if Some(committed) < evidence.committed {
            return;
        }
        evidence.committed = Some(committed);
        let reached = evidence.awaited.take_if(|(awaited, _)| applied >= Some(*awaited));
        evidence.complete = evidence.complete.max(reached.map(|(_, at)| at));
        if applied >= Some(committed) {
            evidence.complete = evidence.complete.max(Some(at));
        } else {
            evidence.awaited.get_or_insert((committed, at));
        }
    }

    /// Returns the time since the state was last known to have all acknowledged writes.
    pub fn state_age(&self, applied: Option<LogId>) -> Duration {
        let evidence = self.evidence.lock();
        let reached = evidence.awaited.filter(|(awaited, _)| applied >= Some(*awaited));
        evidence.complete.max(reached.map(|(_, at)| at)).map_or(UNKNOWN_AGE, |at| at.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn an_older_commit_does_not_confirm_the_state() {
        let contact = Contact::default();
        let applied = Some(log_id(2, 66));
        contact.note_progress(log_id(3, 70), Instant::now(), applied);
        contact.note_progress(log_id(2, 66), Instant::now(), applied);
        assert_eq!(contact.state_age(applied), UNKNOWN_AGE);
    }

    #[test]
    fn requests_that_waited_during_a_stall_are_as_old_as_the_stall() {
        let contact = Contact::default();
        let start = Instant::now();
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        contact.expect_wake_up(start, Some(at(100)));
        assert_eq!(contact.arrival(at(110)), at(110));
        assert_eq!(contact.arrival(at(9000)), start);
        contact.expect_wake_up(at(9001), Some(at(9101)));
        assert_eq!(contact.arrival(at(9002)), start);
        assert_eq!(contact.arrival(at(9100)), at(9100));
    }

    #[test]
    fn heartbeats_do_not_refresh_a_state_that_lacks_entries() {
        let contact = Contact::default();
        let now = Instant::now();
        let hour = Duration::from_secs(3600);
        let at = |index| log_id(1, index);
        assert_eq!(contact.state_age(Some(at(5))), UNKNOWN_AGE);
        contact.note_progress(at(5), now - hour, Some(at(5)));
        contact.note_progress(at(6), now, Some(at(5)));
        assert!((hour..UNKNOWN_AGE).contains(&contact.state_age(Some(at(5)))));
        assert!(contact.state_age(Some(at(6))) < hour);
    }
}
