//! Task that drives a Raft node: it sends heartbeats, starts elections, makes a leader without a
//! majority step down, and publishes who leads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fault_injection::InjectedBug;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::VoteRequest;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::contact::Confirmation;
use crate::elections::{ElectionTimer, HALF_LIFE, Observation};
use crate::inbound::WRITE_TIME_MAX;
use crate::leadership::{LeaderState, Publisher, Route};
use crate::node::RaftNode;
use crate::settings::{READ_LEASE, Timeouts};
use crate::types::{LogId, PeerId, StoredMembership, Vote, log_id};

/// Interval of the warnings of a server that cannot fetch its state.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// Duration of one disk write after which a leader steps down.
const DISK_STALL_MAX: Duration = Duration::from_secs(10);

/// Part of openraft's metrics.
struct Sample {
    vote: Vote,
    state: ServerState,
    /// True if this server leads and is not stepping down.
    is_leader: bool,
    /// True if this server is the only voter.
    is_alone: bool,
    /// Send time of the last request that a majority has acknowledged.
    acknowledged: Option<Instant>,
    applied: Option<LogId>,
    members: Arc<StoredMembership>,
}

impl Sample {
    /// Returns whether this server leads a cluster without other members, and needs no timer.
    fn is_idle(&self) -> bool {
        self.is_leader && self.members.nodes().count() == 1 && self.is_alone
    }
}

struct Supervisor<'a> {
    node: &'a RaftNode,
    publisher: &'a Publisher,
    timeouts: Timeouts,
    timer: ElectionTimer,
    members: Arc<StoredMembership>,
    was_alone: bool,
    /// Vote with which this server led until it stepped down.
    resigned: Option<Vote>,
    /// Time until which this server leaves elections to the others.
    passive_until: Instant,
    campaign: Option<JoinHandle<()>>,
    heartbeat: Option<JoinHandle<()>>,
    reminded: Instant,
}

impl RaftNode {
    /// Starts the task, which runs until Raft stops.
    pub(crate) fn start_supervisor(&self, publisher: Publisher) {
        let node = self.clone();
        tokio::spawn(async move {
            let timeouts = Timeouts::new(node.settings.multiplier);
            let now = Instant::now();
            let supervisor = Supervisor {
                node: &node,
                publisher: &publisher,
                timeouts,
                timer: ElectionTimer::new(timeouts, now),
                members: Arc::default(),
                was_alone: false,
                resigned: None,
                passive_until: now,
                campaign: None,
                heartbeat: None,
                reminded: now,
            };
            tokio::select! {
                biased;
                () = supervisor.run() => {}
                () = node.find_routes(&publisher) => {}
            }
        });
    }
}

/// Starts a task unless the previous one still runs. The supervisor never waits for openraft, which
/// can be blocked by its disk.
fn start_once(slot: &mut Option<JoinHandle<()>>, task: impl Future<Output = ()> + Send + 'static) {
    if slot.as_ref().is_none_or(JoinHandle::is_finished) {
        *slot = Some(tokio::spawn(task));
    }
}

impl Supervisor<'_> {
    async fn run(mut self) {
        let mut roles = self.node.raft.server_metrics();
        let mut moves = self.node.directory.changes();
        let mut due = None;
        while let Some(mut sample) = self.sample() {
            let now = Instant::now();
            self.follow_members(&sample);
            self.confirm_own_leadership(&sample, now);
            self.elect(&sample, now, due.map_or(Duration::ZERO, |due| now.duration_since(due)));
            self.lead(&mut sample, now);
            self.publish(&sample);
            due = (!sample.is_idle())
                .then(|| self.timer.deadline().min(now + self.timeouts.heartbeat));
            self.node.contact.expect_wake_up(Instant::now(), due);
            tokio::select! {
                biased;
                changed = roles.changed() => if changed.is_err() { return },
                Ok(()) = moves.changed() => {}
                () = self.node.contact.news.notified() => {}
                // The long timeout lets the metric of the added time decay.
                () = sleep_until(due.unwrap_or(now + HALF_LIFE)) => {}
            }
        }
    }

    /// Returns the state of Raft; `None` if it has stopped.
    fn sample(&self) -> Option<Sample> {
        let role = self.node.raft.server_metrics().borrow_watched().clone();
        let metrics = self.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        // The role changes before the vote is stored.
        let is_elected =
            role.state == ServerState::Leader && role.vote.leader_id.voted_for == role.id;
        let vote = Vote { committed: role.vote.committed || is_elected, ..role.vote };
        let is_alone = role.membership_config.voter_ids().eq([role.id]);
        metrics.running_state.is_ok().then(|| Sample {
            vote,
            state: role.state,
            is_leader: is_elected && self.resigned != Some(vote),
            is_alone,
            acknowledged: metrics
                .last_quorum_acked
                .map(|at| Instant::now() - openraft::Instant::elapsed(&*at)),
            applied: metrics.last_applied,
            members: role.membership_config,
        })
    }

    /// Records the addresses in the configuration, and the servers that have left it.
    fn follow_members(&mut self, Sample { members, .. }: &Sample) {
        if Arc::ptr_eq(&self.members, members) {
            return;
        }
        let ids: BTreeSet<&PeerId> = members.nodes().map(|(id, _)| id).collect();
        let removed = self.members.nodes().filter(|(id, _)| !ids.contains(id));
        self.node.removals().extend(removed.map(|(id, _)| (id.0, Instant::now())));
        let addresses = members.nodes().map(|(id, peer)| (id.to_server_id(), peer.address));
        self.node.directory.update_from_configuration(addresses);
        self.members = members.clone();
    }

    fn confirm_own_leadership(&mut self, sample: &Sample, now: Instant) {
        let was_alone = std::mem::replace(&mut self.was_alone, sample.is_alone);
        if !sample.is_leader {
            return;
        }
        let contact = &self.node.contact;
        let vote = sample.vote;
        if contact.leader().is_none_or(|known| known.vote != vote) {
            // The election is the first confirmation.
            contact.confirm(Confirmation { vote, until: now, is_established: false });
            self.node.inbound().catch_up.lower_to(0);
        }
        let acknowledged =
            if sample.is_alone || was_alone { Some(now) } else { sample.acknowledged };
        let Some(acknowledged) = acknowledged else { return };
        let until = acknowledged + READ_LEASE;
        let own_entry = sample.applied.filter(|it| it.leader_id.term == vote.leader_id.term);
        let is_established = own_entry.is_some() && now < acknowledged + self.timeouts.lease;
        contact.confirm(Confirmation { vote, until, is_established });
        if let Some(applied) = own_entry {
            let certain = acknowledged + self.node.lease.time_in(vote.leader_id.term);
            contact.note_progress(applied, now.min(certain), sample.applied);
        }
    }

    /// Starts an election if one is due.
    fn elect(&mut self, sample: &Sample, now: Instant, late: Duration) {
        let node = self.node;
        let is_candidate = sample.state == ServerState::Candidate;
        let leader = node.contact.leader().filter(|leader| leader.vote == sample.vote);
        let seen = Observation {
            now,
            late,
            disk: node.log.take_longest_write(),
            vote: sample.vote,
            contact: node.contact.last_message(),
            rival: node.contact.take_pre_vote().then(|| node.log.vote_time()),
            is_leader: sample.is_leader,
            is_candidate,
            is_established: leader.is_some_and(|leader| leader.is_established),
        };
        let is_due = self.timer.is_due(seen, rand::random());
        let added = self.timer.added(now);
        crate::metrics::set_extra_election_timeout(added);
        // The only voter needs no timer.
        let may_lead = !node.is_rejoining() && !node.log.is_full();
        if sample.is_alone && may_lead && sample.state == ServerState::Follower {
            return self.start_election(sample);
        }
        if is_due && node.is_rejoining() && now.duration_since(self.reminded) >= REMINDER_INTERVAL {
            self.reminded = now;
            tracing::error!(
                target: "agent::server",
                "the Raft data of this server was damaged or removed, and there is no leader to fetch the state from. \
                 Start the other servers. If their data is lost too, stop this one and run `consul operator raft \
                 repair`, or start all servers with empty data directories and restore a snapshot"
            );
        }
        // A pending write may be a vote, which restarts the timer.
        let is_storing = node.log.pending_write() >= self.timeouts.heartbeat;
        if is_due
            && may_lead
            && !is_storing
            && !node.status_poll.lets_others_lead.load(Ordering::Relaxed)
            && now >= self.passive_until
            && !node.inbound().may_have_granted_lease()
        {
            self.start_election(sample);
        }
    }

    /// Starts an election with a pre-vote, unless Raft has begun a newer term than the sample has.
    ///
    /// openraft updates its metrics only when it has no request left, and stores a vote for each
    /// election. Requests that follow the metrics alone would never end on a slow disk.
    fn start_election(&mut self, sample: &Sample) {
        let is_voter = sample.members.voter_ids().any(|id| id.0 == self.node.settings.id);
        let term = sample.vote.leader_id.term;
        let raft = self.node.raft.clone();
        let candidate = self.node.settings.name.clone();
        start_once(&mut self.campaign, async move {
            let current = raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
            if !current.is_ok_and(|current| current <= term) {
                return;
            }
            // Only voters campaign. A server that waits for a cluster logs its own reason.
            if is_voter {
                tracing::warn!(target: "agent::server::raft", %candidate, "no contact with a leader, starting an election");
            }
            // An error means that Raft has stopped.
            drop(raft.trigger().elect(true).await);
        });
    }

    /// Sends a heartbeat, or steps down if this server cannot do the work of a leader.
    fn lead(&mut self, sample: &mut Sample, now: Instant) {
        if !sample.is_leader || sample.is_idle() {
            return;
        }
        let node = self.node;
        let raft = self.node.raft.clone();
        // The first acknowledgment needs a write on this server, and then one on a follower.
        let is_new = sample.applied.is_none_or(|it| it.leader_id.term < sample.vote.leader_id.term);
        let first_writes = if is_new { 2 * WRITE_TIME_MAX } else { Duration::ZERO };
        let silence_max = self.timeouts.doubt + self.timer.added(now) + first_writes;
        let is_cut_off = node.contact.overdue(sample.vote) >= silence_max;
        let is_stalled = node.log.pending_write() >= DISK_STALL_MAX && !node.log.is_full();
        let is_stuck = *node.status_poll.stuck.lock() == Some(sample.vote);
        if sample.is_alone
            || !(is_cut_off || is_stalled || is_stuck)
            || fault_injection::has(InjectedBug::EndlessLeader)
        {
            // An error means that Raft has stopped, which also ends this task.
            return start_once(&mut self.heartbeat, async move {
                drop(raft.trigger().heartbeat().await);
            });
        }
        let cause = if is_cut_off {
            "a majority of the servers does not respond"
        } else {
            // Its log is the longest, so it would win the next election.
            self.passive_until = now + 4 * self.timeouts.doubt + self.timer.added(now);
            if is_stalled {
                "its disk does not respond"
            } else {
                "its entries or other large packets are lost; check the MTU"
            }
        };
        tracing::warn!(target: "agent::server", "this server steps down as the leader: {cause}");
        let term = sample.vote.leader_id.term;
        node.lease.give_up(term);
        (self.resigned, sample.is_leader) = (Some(sample.vote), false);
        // openraft has no command for this. The server abstains in the next term instead, which
        // does not disturb a leader that the others elect in that term.
        let abstention = VoteRequest {
            vote: Vote::new(term + 1, PeerId(node.settings.id).nobody()),
            last_log_id: Some(log_id(term + 1, 0)),
            leadership_transfer_from: Some(sample.vote),
        };
        tokio::spawn(async move { raft.vote(abstention).await });
    }

    fn publish(&self, sample: &Sample) {
        let own = PeerId(self.node.settings.id);
        // On a full disk, the vote of the leader can be newer than the stored one.
        let confirmed = self.node.contact.leader().filter(|it| {
            it.vote >= sample.vote && (it.vote.leader_id.voted_for != own || sample.is_leader)
        });
        let id = confirmed.map(|it| it.vote.leader_id.voted_for);
        let leader = id.map(PeerId::to_server_id).and_then(|server| {
            let address = self.node.directory.address(&server)?;
            Some((server, address))
        });
        let term = confirmed.map_or(sample.vote, |it| it.vote).leader_id.term;
        let doubt = self.timeouts.doubt + self.timer.extra(Instant::now());
        let is_lasting = (sample.is_alone && sample.is_leader)
            || fault_injection::has(InjectedBug::EndlessLeader);
        let expires = confirmed.filter(|_| !is_lasting).map(|it| it.until + doubt);
        let state = LeaderState { leader, is_local: id == Some(own), term, route: Route::Direct };
        self.publisher.set_leader(state, expires);
    }
}
