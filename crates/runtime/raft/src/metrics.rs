//! Raft metrics with Consul's names, and trace spans.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use telemetry::traces::{self, Kind, Span};
use telemetry::{Counter, Timer};

use super::types::PeerId;

/// Leadership checks.
pub(super) static VERIFIED: Counter = Counter::new("raft.verify_leader");
/// Processed `AppendEntries` requests.
pub(super) static APPENDED: Timer = Timer::new("raft.rpc.appendEntries");
/// Processed heartbeats.
pub(super) static HEARTBEAT: Timer = Timer::new("raft.rpc.processHeartbeat");
/// Processed vote requests.
pub(super) static VOTED: Timer = Timer::new("raft.rpc.requestVote");
/// Created snapshots, including the time to write them.
pub(super) static TAKEN: Timer = Timer::new("raft.snapshot.takeSnapshot");
/// Snapshots of the leader that were installed.
pub(super) static INSTALLED: Timer = Timer::new("raft.rpc.installSnapshot");
/// Written snapshots.
pub(super) static PERSISTED: Timer = Timer::new("raft.snapshot.persist");

/// Damage that was found in the Raft files.
pub(super) static DAMAGED: Counter = Counter::new("raft.storage.damaged");

static DISPATCHED: Timer = Timer::new("raft.leader.dispatchLog");
static STORED: Timer = Timer::new("raft.rpc.appendEntries.storeLogs");

/// True if this process is the leader, which determines the metric names of log writes.
static LEADS: AtomicBool = AtomicBool::new(false);
/// Number of entries in the last batch that a leader wrote.
static LAST_DISPATCH: AtomicU64 = AtomicU64::new(0);

/// Maximum number of applied entries remembered for traces.
const APPLIED_MAX: usize = 4096;
static APPLIED: Mutex<VecDeque<(u64, SystemTime, Duration)>> = Mutex::new(VecDeque::new());

/// Time that is added to the election timeout, in milliseconds.
static EXTRA_ELECTION_TIMEOUT: AtomicU64 = AtomicU64::new(0);

pub(super) fn set_extra_election_timeout(extra: Duration) {
    EXTRA_ELECTION_TIMEOUT.store(extra.as_millis() as u64, Ordering::Relaxed);
}

/// Returns the time that is added to the election timeout because of recent stalls, in
/// milliseconds.
#[must_use]
pub fn extra_election_timeout_ms() -> u64 {
    EXTRA_ELECTION_TIMEOUT.load(Ordering::Relaxed)
}

/// Time that loading the last Raft snapshot took, in milliseconds.
static LAST_RESTORE: AtomicU64 = AtomicU64::new(0);

pub(super) fn restored(started: Instant) {
    LAST_RESTORE.store(started.elapsed().as_millis() as u64, Ordering::Relaxed);
}

/// Returns the time that loading the last Raft snapshot took, in milliseconds; 0 before the first.
#[must_use]
pub fn last_restore_ms() -> u64 {
    LAST_RESTORE.load(Ordering::Relaxed)
}

/// Records that a follower has answered the last chunk of a snapshot.
pub(super) fn sent_snapshot(peer: PeerId, started: Instant) {
    let peer = peer.to_string();
    telemetry::measure(
        "raft.replication.installSnapshot",
        &[("peer_id", &peer)],
        started.elapsed(),
    );
}

/// Sets whether this server is the leader.
pub fn lead(leads: bool) {
    LEADS.store(leads, Ordering::Relaxed);
}

/// Returns the number of entries in the last batch that a leader wrote.
#[must_use]
pub fn last_dispatch() -> u64 {
    LAST_DISPATCH.load(Ordering::Relaxed)
}

/// Records that entries were durably written to the log.
pub(super) fn stored(entries: usize, started: Instant) {
    if entries == 0 {
        return;
    }
    if LEADS.load(Ordering::Relaxed) {
        DISPATCHED.since(started);
        LAST_DISPATCH.store(entries as u64, Ordering::Relaxed);
    } else {
        STORED.since(started);
    }
}

/// Records the response of a follower. Consul 1.8 has the follower's ID in the metric name, later
/// versions in a label.
pub(super) fn replicated(peer: PeerId, entries: usize, started: Instant) {
    let took = started.elapsed();
    let peer = peer.to_string();
    let name = if entries == 0 {
        "raft.replication.heartbeat"
    } else {
        "raft.replication.appendEntries.rpc"
    };
    telemetry::measure(name, &[("peer_id", &peer)], took);
    telemetry::measure(&format!("{name}.{peer}"), &[], took);
    if entries > 0 {
        let name = "raft.replication.appendEntries.logs";
        telemetry::add(name, &[("peer_id", &peer)], entries as u64);
        telemetry::add(&format!("{name}.{peer}"), &[], entries as u64);
    }
}

/// Records the duration of applying an entry, if tracing is enabled.
pub(super) fn applied(index: u64, took: Duration) {
    if traces::is_on() {
        let mut all = APPLIED.lock();
        if all.len() == APPLIED_MAX {
            all.pop_front();
        }
        all.push_back((index, SystemTime::now() - took, took));
    }
}

/// Adds the duration of applying an entry to the current span.
pub(super) fn trace_applied(index: u64) {
    if !traces::is_on() {
        return;
    }
    let span = Span::part("raft.apply", Kind::Internal);
    let all = APPLIED.lock();
    let found = all.iter().rev().find(|(other, ..)| *other == index).copied();
    drop(all);
    match found {
        Some((_, started, took)) => span.end_between(started, started + took),
        None => span.discard(),
    }
}
