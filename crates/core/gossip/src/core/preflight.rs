//! First step of a join, which asks for the members of a pool without announcing this node.
//!
//! A peer accepts a joining node before that node can reject the peer. A server would then already
//! be known to the servers of Consul, and a clone would already have taken the name of its
//! original.

use std::net::SocketAddr;
use std::sync::Arc;

use rand::RngExt as _;

use super::admission::Admission;
use super::pending::StreamPurpose;
use super::{GossipCore, Output, StreamId};
use crate::member::{Member, PoolEvent, Status};
use crate::wire::stream::{Frame, NodeReport, NodeState, PushPull};
use crate::wire::swim::{Message, Ping};
use crate::wire::tags::Tags;

type Check = dyn Fn(&[Arc<Member>]) -> Result<(), String> + Send + Sync;

/// Condition for a join. It gets the live members of the other pool, sorted by name, and returns
/// the reason to stay away. It must not call the core.
#[derive(Clone)]
pub struct JoinCondition(pub Arc<Check>);

impl std::fmt::Debug for JoinCondition {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("JoinCondition")
    }
}

impl JoinCondition {
    pub(super) fn check(&self, state: &PushPull) -> Result<(), String> {
        let member = |NodeReport { alive, .. }: &NodeReport| {
            Some(Arc::new(Member {
                name: alive.node.as_str().into(),
                addr: alive.addr,
                tags: Tags::read(&alive.meta).ok()?,
                status: Status::Alive,
                versions: alive.versions,
                incarnation: alive.incarnation,
            }))
        };
        let live = state
            .nodes
            .iter()
            .filter(|it| matches!(it.state, NodeState::Alive | NodeState::Suspect));
        let mut members = Vec::from_iter(live.filter_map(member));
        members.sort_by(|a, b| a.name.cmp(&b.name));
        (self.0)(&members)
    }
}

impl GossipCore {
    /// Returns whether a join starts with a preflight request. It doubles the traffic of a join, so
    /// new clients omit it.
    pub(super) fn needs_preflight(&self) -> bool {
        match self.admission {
            Admission::Server(_) | Admission::MigratingServer(_) => true,
            Admission::ReturningClient(_) => !self.has_live_peers(),
            Admission::Any | Admission::Datacenter(_) | Admission::Servers => false,
        }
    }

    /// Asks the node at `to` for its state.
    pub(super) fn preflight(&mut self, stream: StreamId, to: SocketAddr) {
        let empty =
            Frame::PushPull(PushPull { join: false, nodes: Vec::new(), user_state: Vec::new() });
        let bytes = self.seal_frame(empty.encode());
        self.connect_as(
            stream,
            to,
            bytes,
            self.now + self.timing.stream_timeout,
            StreamPurpose::Preflight(to),
        );
    }

    /// Continues a join after the preflight request.
    pub(super) fn on_preflight(&mut self, stream: StreamId, to: SocketAddr, state: &PushPull) {
        if !self.ping_twin(stream, Some(to), state) {
            self.announce_to(stream, to);
        }
    }

    /// Pings the node that has the ID of this one at another address, and returns whether there is
    /// one. This node has either moved from there or is a clone. Without a response, the join
    /// continues with `to`, or fails.
    pub(super) fn ping_twin(
        &mut self,
        stream: StreamId,
        to: Option<SocketAddr>,
        state: &PushPull,
    ) -> bool {
        let me = self.me();
        let is_twin = |report: &&NodeReport| {
            let has_same_id =
                |tags: Tags| tags.get("id").is_some() && tags.get("id") == me.tags.get("id");
            report.alive.addr != me.addr
                && matches!(report.state, NodeState::Alive | NodeState::Suspect)
                && Tags::read(&report.alive.meta).is_ok_and(has_same_id)
        };
        let twin = state.nodes.iter().find(is_twin).map(|report| &report.alive);
        let Some(twin) = twin.filter(|twin| !self.has_live_peers() && self.allows(twin.addr.ip()))
        else {
            return false;
        };
        let (twin, node) = (twin.addr, twin.node.clone());
        let seq = self.rng.random();
        let ping = Frame::Message(Message::Ping(Ping { seq, node }));
        let purpose = StreamPurpose::PingTwin { to, twin, seq };
        let bytes = self.seal_frame(ping.encode());
        self.connect_as(stream, twin, bytes, self.now + self.timing.probe_timeout, purpose);
        true
    }

    /// Returns whether a ping is this node's own, because its former address still leads to it.
    pub(super) fn is_own_ping(&self, ping: &Ping) -> bool {
        self.streams.values().any(
            |purpose| matches!(purpose, StreamPurpose::PingTwin { seq, .. } if *seq == ping.seq),
        )
    }

    /// Ends a join because the node at `original` is running.
    pub(super) fn on_original_found(&mut self, stream: StreamId, original: SocketAddr) {
        let reason = format!("the agent at {original} has the same node ID");
        self.out.push(Output::Joined { stream, result: Err(reason) });
        self.emit(PoolEvent::Cloned { original });
    }
}
