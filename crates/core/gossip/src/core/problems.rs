//! Recent problems with other nodes, for the log and for `consul troubleshoot cluster`.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use super::peer::Swim;
use super::pending::StreamPurpose;
use super::{GossipCore, StreamId};
use crate::time::Time;

/// Maximum number of remembered problems.
const PROBLEMS_MAX: usize = 64;
/// Maximum length of a reason, which can quote the other node, in bytes.
const REASON_BYTES_MAX: usize = 300;
/// Minimum time between two log messages about one problem.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a refusal is reported. Agents retry their join more often.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(60);
/// Time for which a blocked port is reported unless it works again. In a large pool, a node rarely
/// contacts the same member.
const BLOCKED_AGE_MAX: Duration = Duration::from_secs(600);

/// Kind of problem with another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// Its messages do not match the encryption of this pool.
    Key,
    /// Its datacenter, name, ID or address is not accepted.
    Membership,
    /// It answers probes only over TCP.
    Udp,
    /// It is alive, but the exchange of states over TCP fails.
    Tcp,
}

/// Problem with another node.
#[derive(Clone, Debug)]
pub struct Problem {
    /// Kind of problem.
    pub kind: ProblemKind,
    /// Address of the node.
    pub address: SocketAddr,
    /// Name of a member with a blocked port; otherwise empty.
    pub member: String,
    /// Error message.
    pub reason: String,
    seen: Time,
    logged: Time,
}

impl GossipCore {
    /// Returns the current problems, each with the time since it was last seen.
    pub fn problems(&self, now: Time) -> Vec<(Problem, Duration)> {
        let is_current = |it: &&Problem| match it.kind {
            ProblemKind::Key | ProblemKind::Membership => now - it.seen < REFUSAL_AGE_MAX,
            ProblemKind::Udp | ProblemKind::Tcp => now - it.seen < BLOCKED_AGE_MAX,
        };
        self.problems.iter().filter(is_current).map(|it| (it.clone(), now - it.seen)).collect()
    }

    /// Records the error of an outgoing stream, or its success. Call it before [`Self::on_reply`].
    pub fn observe_stream(
        &mut self,
        now: Time,
        stream: StreamId,
        to: SocketAddr,
        error: Option<&str>,
    ) {
        self.now = now;
        let Some(error) = error else { return self.clear_problem(ProblemKind::Tcp, to) };
        if self.streams.get(&stream) == Some(&StreamPurpose::PushPull)
            && let Some(peer) =
                self.peers.values().find(|it| it.addr == to && it.swim == Swim::Alive)
        {
            let member = peer.name.clone();
            if self.record_problem(ProblemKind::Tcp, to, &member, &error) {
                tracing::error!(?member, peer = %to, error, "cannot exchange the state with a member over TCP");
            }
        }
    }

    /// Records a node that does not match the settings of this pool.
    pub(super) fn note_refusal(
        &mut self,
        kind: ProblemKind,
        from: SocketAddr,
        reason: &dyn Display,
    ) {
        if self.record_problem(kind, from, "", reason) {
            tracing::error!(%from, "refused a gossip peer: {reason}");
        }
    }

    /// Records a member that has answered a probe only over TCP.
    pub(super) fn note_blocked_udp(&mut self, member: &str, peer: SocketAddr) {
        if self.record_problem(ProblemKind::Udp, peer, member, &"probes are only answered over TCP")
        {
            tracing::warn!(member, %peer, "a member answers over TCP but not over UDP; allow UDP on the gossip port in both directions");
        }
    }

    pub(super) fn clear_problem(&mut self, kind: ProblemKind, address: SocketAddr) {
        self.problems.retain(|it| it.kind != kind || it.address != address);
    }

    /// Remembers a problem, and returns whether a log message is due.
    pub(super) fn record_problem(
        &mut self,
        kind: ProblemKind,
        address: SocketAddr,
        member: &str,
        reason: &dyn Display,
    ) -> bool {
        let now = self.now;
        let is_same = |it: &Problem| {
            it.kind == kind && it.address.ip() == address.ip() && it.member == member
        };
        if let Some(index) = self.problems.iter().position(is_same) {
            self.problems[index].seen = now;
            if now - self.problems[index].logged < LOG_INTERVAL {
                return false;
            }
            self.problems.remove(index);
        } else if self.problems.len() == PROBLEMS_MAX {
            // Forged packets replace each other, and not the problems of other kinds.
            let oldest = self.problems.iter().position(|it| it.kind == kind).unwrap_or_default();
            self.problems.remove(oldest);
        }
        let reason = reason.to_string();
        let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned();
        self.problems.push(Problem {
            kind,
            address,
            member: member.to_owned(),
            reason,
            seen: now,
            logged: now,
        });
        true
    }
}
