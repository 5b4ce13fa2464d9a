//! Streams: full state exchange (push/pull) when joining, periodically, and with failed members;
//! and the TCP ping as a fallback of a probe.

use super::peer::Swim;
use super::pending::StreamPurpose;
use super::{
    GossipCore, JoinCondition, LazyFrame, Lifecycle, OpenedFrame, Output, ProblemKind, StreamId,
    Timer,
};
use crate::limits::{BULK_MEMBERS, QUIET_JOIN_MEMBERS, STREAMS_MAX};
use crate::member::Status;
use crate::time::Time;
use crate::wire::stream::{Frame, NodeState, PushPull};
use crate::wire::swim::{FailureReport, Message};
use rand::RngExt;
use std::net::SocketAddr;

impl GossipCore {
    /// Starts to join through the node at `to`. [`Output::Joined`] returns the result.
    pub fn join(&mut self, now: Time, to: SocketAddr) -> StreamId {
        self.join_if(now, to, None)
    }

    /// Like [`GossipCore::join`], but the other pool never hears of this node unless it meets the
    /// condition.
    pub fn join_if(
        &mut self,
        now: Time,
        to: SocketAddr,
        condition: Option<JoinCondition>,
    ) -> StreamId {
        self.now = now;
        let stream = self.new_stream();
        if self.streams.len() >= STREAMS_MAX {
            let result = Err("too many streams are open; try again".to_owned());
            self.out.push(Output::Joined { stream, result });
        } else if condition.is_some() || self.needs_preflight() {
            self.join_conditions.extend(condition.map(|it| (stream, it)));
            self.preflight(stream, to);
        } else {
            self.announce_to(stream, to);
        }
        stream
    }

    /// Exchanges the state with the node at `to`, which makes this node a member.
    pub(super) fn announce_to(&mut self, stream: StreamId, to: SocketAddr) {
        let state = self.state_frame(true);
        self.connect_as(
            stream,
            to,
            state,
            self.now + self.timing.stream_timeout,
            StreamPurpose::Join,
        );
    }

    fn new_stream(&mut self) -> StreamId {
        self.next_stream += 1;
        StreamId(self.next_stream)
    }

    pub(super) fn connect(
        &mut self,
        to: SocketAddr,
        bytes: LazyFrame,
        deadline: Time,
        purpose: StreamPurpose,
    ) -> Option<StreamId> {
        if self.streams.len() >= STREAMS_MAX {
            return None;
        }
        let stream = self.new_stream();
        self.connect_as(stream, to, bytes, deadline, purpose);
        Some(stream)
    }

    /// Opens a stream with a given ID. The steps of a join share one.
    pub(super) fn connect_as(
        &mut self,
        stream: StreamId,
        to: SocketAddr,
        bytes: LazyFrame,
        deadline: Time,
        purpose: StreamPurpose,
    ) {
        self.streams.insert(stream, purpose);
        self.out.push(Output::Connect { stream, to, bytes, deadline });
    }

    /// Returns whether an open stream exchanges the whole state.
    #[must_use]
    pub fn is_state_exchange(&self, stream: StreamId) -> bool {
        matches!(self.streams.get(&stream), Some(StreamPurpose::Join | StreamPurpose::PushPull))
    }

    /// Handles the frame received for an [`Output::Connect`], or the error.
    pub fn on_reply(&mut self, now: Time, stream: StreamId, reply: Result<Frame, String>) {
        let reply = reply
            .and_then(|frame| self.frame_cipher().open(frame).map_err(|error| error.to_string()));
        self.on_opened_reply(now, stream, reply);
    }

    /// Like [`GossipCore::on_reply`], for a frame that the caller has decrypted.
    pub fn on_opened_reply(
        &mut self,
        now: Time,
        stream: StreamId,
        reply: Result<OpenedFrame, String>,
    ) {
        self.now = now;
        let Some(purpose) = self.streams.remove(&stream) else { return };
        let condition = self.join_conditions.remove(&stream);
        match (purpose, reply.map(|frame| frame.0)) {
            (StreamPurpose::Ping(seq), Ok(Frame::Message(Message::Ack(ack)))) => {
                self.stream_ping_answered(seq, ack.seq);
            }
            (StreamPurpose::Ping(_), _) => {}
            (StreamPurpose::PingTwin { twin, seq, .. }, Ok(Frame::Message(Message::Ack(ack))))
                if ack.seq == seq =>
            {
                self.on_original_found(stream, twin);
            }
            (StreamPurpose::PingTwin { to: Some(to), .. }, _) => self.announce_to(stream, to),
            (StreamPurpose::PingTwin { to: None, twin, .. }, _) => {
                let reason = format!(
                    "the pool has another agent with this node ID at {twin}, or rejects this agent"
                );
                self.out.push(Output::Joined { stream, result: Err(reason) });
            }
            (_, Ok(Frame::PushPull(state))) => {
                if let Some((member, rejection_reason)) = self.state_rejection_reason(&state) {
                    self.note_refusal(ProblemKind::Membership, member, &rejection_reason);
                    // A clone with another name is rejected for its ID.
                    let is_clone = matches!(purpose, StreamPurpose::Preflight(_))
                        && self.ping_twin(stream, None, &state);
                    if purpose != StreamPurpose::PushPull && !is_clone {
                        self.out.push(Output::Joined { stream, result: Err(rejection_reason) });
                    }
                    return;
                }
                if let Some(result @ Err(_)) = condition.map(|it| it.check(&state)) {
                    return self.out.push(Output::Joined { stream, result });
                }
                if let StreamPurpose::Preflight(to) = purpose {
                    return self.on_preflight(stream, to, &state);
                }
                self.merge(&state, purpose == StreamPurpose::Join);
                if purpose == StreamPurpose::Join {
                    self.broadcast_join();
                    self.out.push(Output::Joined { stream, result: Ok(()) });
                }
            }
            (StreamPurpose::Join | StreamPurpose::Preflight(_), response) => {
                let reason = match response {
                    Ok(Frame::Message(Message::Error(text))) => format!("peer refused: {text}"),
                    Ok(_) => "unexpected response from peer: expected its state".to_owned(),
                    Err(reason) => reason,
                };
                self.out.push(Output::Joined { stream, result: Err(reason) });
            }
            (StreamPurpose::PushPull, _) => {}
        }
    }

    /// Handles a frame received on a stream opened by a peer. Returns the response, after which the
    /// stream is closed.
    pub fn on_frame(&mut self, now: Time, from: SocketAddr, frame: Frame) -> Option<Vec<u8>> {
        match self.frame_cipher().open(frame) {
            Ok(frame) => self.on_opened_frame(now, from, frame).map(|response| response.to_vec()),
            Err(error) => Some(self.on_invalid_stream(now, from, &error)),
        }
    }

    /// Like [`GossipCore::on_frame`], for a frame that the caller has decrypted.
    pub fn on_opened_frame(
        &mut self,
        now: Time,
        from: SocketAddr,
        frame: OpenedFrame,
    ) -> Option<LazyFrame> {
        self.now = now;
        match frame.0 {
            Frame::PushPull(state) => {
                if let Some((_, rejection_reason)) = self.state_rejection_reason(&state) {
                    return Some(
                        self.refuse(ProblemKind::Membership, from, &rejection_reason).into(),
                    );
                }
                let response = self.state_response();
                self.merge(&state, false);
                Some(response)
            }
            Frame::Message(Message::Ping(ping)) => {
                if (!ping.node.is_empty() && *ping.node != *self.name) || self.is_own_ping(&ping) {
                    return None;
                }
                let ack = Message::Ack(self.ack(ping.seq)).encode();
                Some(self.seal_frame(ack))
            }
            Frame::Message(Message::User(payload)) => {
                self.on_serf(&payload);
                None
            }
            Frame::Message(_) | Frame::Sealed(_) => None,
        }
    }

    fn merge(&mut self, state: &PushPull, joined: bool) {
        // Gossiping the members of a large pool would make all of them read the list several times.
        let unknown = state.nodes.iter().filter(|it| !self.peers.contains_key(&*it.alive.node));
        let gossiped_max = if self.peers.len() == 1 { QUIET_JOIN_MEMBERS } else { BULK_MEMBERS };
        self.is_catching_up = unknown.count() > gossiped_max;
        if self.is_catching_up && self.life == Lifecycle::Alive {
            self.announce_self();
        }
        // Merge the state of this node last, because a refutation may be addressed to members from
        // the same message.
        let (own, others): (Vec<_>, Vec<_>) =
            state.nodes.iter().partition(|it| *it.alive.node == *self.name);
        for report in others.into_iter().chain(own) {
            let incarnation = report.alive.incarnation;
            let node = report.alive.node.clone();
            if *node == *self.name && report.alive.addr != self.me().addr {
                self.announce_address();
            }
            match report.state {
                NodeState::Alive => self.on_alive(&report.alive),
                NodeState::Left => {
                    let from = node.clone();
                    self.on_dead(&FailureReport { incarnation, node, from });
                }
                // A `dead` state from a third party only starts a suspicion, so that the member can
                // refute it.
                NodeState::Dead | NodeState::Suspect => {
                    let from = self.name.to_string();
                    self.on_suspect(&FailureReport { incarnation, node, from });
                }
            }
        }
        self.is_catching_up = false;
        self.merge_serf(&state.user_state, joined);
    }

    /// Starts a push/pull with a member, unless it is suspect or this node is leaving.
    pub fn push_pull(&mut self, now: Time, member: &str) {
        self.now = now;
        if let Some(peer) = self.peers.get(member)
            && peer.swim == Swim::Alive
            && peer.name != self.name
            && self.life == Lifecycle::Alive
        {
            self.push_pull_with(peer.addr, false);
        }
    }

    pub(super) fn push_pull_random(&mut self) {
        self.arm(self.timing.push_pull_scaled(self.order.len()), Timer::PushPull);
        let me = self.name.clone();
        let partner = self.random_peers(1, |peer| peer.swim == Swim::Alive && peer.name != me);
        if let (Some(to), Lifecycle::Alive) = (partner.first(), self.life) {
            self.push_pull_with(*to, false);
        }
    }

    pub(super) fn push_pull_with(&mut self, to: SocketAddr, join: bool) {
        let bytes = self.state_frame(join);
        let deadline = self.now + self.timing.stream_timeout;
        self.connect(to, bytes, deadline, StreamPurpose::PushPull);
    }

    /// Tries to reach one failed member from time to time, which heals partitions from both sides.
    pub(super) fn reconnect(&mut self) {
        self.arm(self.timing.reconnect_interval, Timer::Reconnect);
        let failed: Vec<SocketAddr> =
            self.peers.values().filter(|p| p.status == Status::Failed).map(|p| p.addr).collect();
        if failed.is_empty() || self.life != Lifecycle::Alive {
            return;
        }
        let alive = self.peers.values().filter(|p| p.status == Status::Alive).count().max(1);
        // The whole cluster together makes about one attempt per failed member and interval.
        let chance = failed.len() as f64 / alive as f64;
        if self.rng.random_range(0.0..1.0) < chance {
            let to = failed[self.rng.random_range(0..failed.len())];
            self.push_pull_with(to, true);
        }
    }
}
