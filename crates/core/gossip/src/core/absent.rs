//! Pings of nodes that failure detection does not cover, because they are unknown or have failed.
//!
//! A response does not make an unknown node a member. Its address may come from the snapshot of
//! another cluster, and a join would merge the two. So would the broadcasts that the node appends to
//! its ack, which announce the members of its own pool.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use super::GossipCore;
use super::pending::{AbsentPing, StreamPurpose};
use crate::member::Status;
use crate::time::Time;
use crate::wire::packet::encode_compound;
use crate::wire::swim::{Ack, FailureReport, Message, Ping};

impl GossipCore {
    /// Pings nodes by name and address. [`GossipCore::take_responders`] returns the result.
    pub fn ping_absent(&mut self, now: Time, nodes: &[(Arc<str>, SocketAddr)]) {
        self.now = now;
        self.absent_pings.retain(|_, ping| now - ping.sent < self.timing.stream_timeout);
        for (name, to) in nodes {
            if !self.allows(to.ip()) {
                continue;
            }
            let seq = self.next_sequence();
            self.absent_pings.insert(seq, AbsentPing { name: name.clone(), sent: now });
            let mut parts = Vec::new();
            if let Some(peer) = self.peers.get(name).filter(|it| it.status == Status::Failed) {
                // The suspicion comes first, so that the ack carries the refutation.
                let (node, from) = (name.to_string(), self.name.to_string());
                let report = FailureReport { incarnation: peer.incarnation, node, from };
                parts.push(Message::Suspect(report).encode());
            }
            parts.push(Message::Ping(Ping { seq, node: name.to_string() }).encode());
            self.put_datagram(*to, encode_compound(&parts));
        }
    }

    /// Returns the nodes that have answered [`GossipCore::ping_absent`] since the last call.
    pub fn take_responders(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.responders)
    }

    /// Returns whether a message is the ack of a node that is not a member.
    pub(super) fn is_ack_of_stranger(&self, from: SocketAddr, message: &Message) -> bool {
        let Message::Ack(Ack { seq, .. }) = message else { return false };
        if let Some(ping) = self.absent_pings.get(seq) {
            return self.peers.get(&ping.name).is_none_or(|peer| peer.addr != from);
        }
        let is_awaited = self.probe.as_ref().is_some_and(|probe| probe.seq == *seq)
            || self.relays.contains_key(seq)
            || self.verifications.contains_key(seq);
        // The ping of a late or repeated ack is no longer known.
        !is_awaited && !self.peers.values().any(|peer| peer.addr == from)
    }

    pub(super) fn absent_node_answered(&mut self, name: Arc<str>) {
        // A failed member does not repeat a refutation that this node has missed.
        if let Some(peer) = self.peers.get(&name).filter(|it| it.status == Status::Failed)
            && !self.streams.values().any(|purpose| *purpose == StreamPurpose::PushPull)
        {
            self.push_pull_with(peer.addr, true);
        }
        self.responders.insert(name);
    }
}
