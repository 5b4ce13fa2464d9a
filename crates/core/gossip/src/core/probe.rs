//! Failure detection. Each interval, one member is probed directly, then through other members and
//! over TCP. If no ack arrives before the end of the interval (scaled by the health score), the
//! member becomes suspect.

use super::peer::Swim;
use super::pending::{Probe, Relay, StreamPurpose};
use super::{GossipCore, ProblemKind, Timer};
use crate::coordinate::Coordinate;
use crate::limits::{LAG_STEPS_PROBE, LAG_STEPS_SHORT, RELAYS_MAX};
use crate::wire::swim::{Ack, FailureReport, IndirectPing, Message, Ping};
use rand::seq::SliceRandom;
use std::net::SocketAddr;
use std::sync::Arc;

impl GossipCore {
    pub(super) fn probe_next(&mut self) {
        self.arm(self.timing.probe_interval, Timer::Probe);
        if self.probe.is_some() {
            return;
        }
        for _ in 0..=self.order.len() {
            if self.probe_at >= self.order.len() {
                self.forget_dead();
                let mut order = std::mem::take(&mut self.order);
                order.shuffle(&mut self.rng);
                self.order = order;
                self.probe_at = 0;
            }
            let Some(name) = self.order.get(self.probe_at).cloned() else { return };
            self.probe_at += 1;
            let up = self.peers.get(&name).is_some_and(|peer| peer.swim.is_up());
            if up && name != self.name {
                self.start_probe(name);
                return;
            }
        }
    }

    fn start_probe(&mut self, name: Arc<str>) {
        let Some(peer) = self.peers.get(&name) else { return };
        let to = peer.addr;
        let swim = peer.swim;
        let incarnation = peer.incarnation;
        let seq = self.next_sequence();
        let end = self.now
            + self.awareness.scale(self.timing.probe_interval)
            + self.lag.of(LAG_STEPS_PROBE);
        let timeout =
            (self.now + self.timing.probe_timeout + self.lag.of(LAG_STEPS_SHORT)).min(end);
        let mut messages = vec![Message::Ping(Ping { seq, node: name.to_string() })];
        if swim == Swim::Suspect {
            // Send the suspicion to the suspect first, so that it can refute it with its ack.
            let from = self.name.to_string();
            messages.push(Message::Suspect(FailureReport {
                incarnation,
                node: name.to_string(),
                from,
            }));
        }
        self.tally.degraded_probes += u64::from(self.awareness.score() > 0);
        self.probe = Some(Probe {
            seq,
            name,
            sent: self.now,
            timeout,
            end,
            nacks_expected: 0,
            nacks: 0,
            indirect: false,
            stream_answered: false,
        });
        self.send(to, &messages);
        self.timers.insert((timeout, Timer::ProbeTimeout(seq)));
        self.timers.insert((end, Timer::ProbeEnd(seq)));
    }

    pub(super) fn probe_indirectly(&mut self, seq: u32) {
        let Some((name, end)) =
            self.probe.as_ref().filter(|p| p.seq == seq).map(|p| (p.name.clone(), p.end))
        else {
            return;
        };
        let Some(target) = self.peers.get(&name).map(|peer| peer.addr) else { return };
        if end <= self.now {
            return;
        }
        let me = self.name.clone();
        let helpers = self.random_peers(self.timing.indirect_checks, |peer| {
            peer.swim == Swim::Alive
                && peer.name != me
                && peer.name != name
                && peer.versions.nacks()
        });
        if let Some(probe) = &mut self.probe {
            probe.nacks_expected = helpers.len() as u32;
            probe.indirect = true;
        }
        for helper in helpers {
            let node = name.to_string();
            self.send(
                helper,
                &[Message::IndirectPing(IndirectPing { seq, target, node, nack: true })],
            );
        }
        let ping = Message::Ping(Ping { seq, node: name.to_string() }).encode();
        let ping = self.seal_frame(ping);
        // A stream that outlives the probe would hide a dead host.
        self.connect(target, ping, end, StreamPurpose::Ping(seq));
    }

    pub(super) fn probe_failed(&mut self, seq: u32) {
        let Some(probe) = self.probe.take_if(|probe| probe.seq == seq) else { return };
        self.tally.probed(self.now - probe.sent);
        if probe.nacks_expected > 0 {
            self.awareness.increase(probe.nacks_expected.saturating_sub(probe.nacks));
        } else {
            self.awareness.increase(1);
        }
        let Some(peer) = self.peers.get(&probe.name) else { return };
        if probe.stream_answered {
            return self.note_blocked_udp(&probe.name, peer.addr);
        }
        tracing::info!(member = ?probe.name, peer = %peer.addr, "suspecting a member, because it has not answered a probe");
        let incarnation = peer.incarnation;
        let from = self.name.to_string();
        self.on_suspect(&FailureReport { incarnation, node: probe.name.to_string(), from });
    }

    /// Ends a probe without a verdict.
    pub(super) fn probe_abandoned(&mut self, seq: u32) {
        if self.probe.take_if(|probe| probe.seq == seq).is_some() {
            self.awareness.increase(1);
        }
    }

    pub(super) fn stream_ping_answered(&mut self, seq: u32, answered: u32) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.seq == seq && seq == answered)
        {
            probe.stream_answered = true;
        }
    }

    pub(super) fn on_ping(&mut self, from: SocketAddr, ping: &Ping) {
        if ping.node.is_empty() || *ping.node == *self.name {
            let ack = self.ack(ping.seq);
            self.send(from, &[Message::Ack(ack)]);
        }
    }

    pub(super) fn ack(&self, seq: u32) -> Ack {
        Ack { seq, payload: self.position.coordinate.encode_payload() }
    }

    pub(super) fn on_ack(&mut self, ack: &Ack) {
        if let Some(probe) = self.probe.take_if(|probe| probe.seq == ack.seq) {
            // An idle agent spends most of its CPU time on waking up.
            self.timers.remove(&(probe.timeout, Timer::ProbeTimeout(probe.seq)));
            self.timers.remove(&(probe.end, Timer::ProbeEnd(probe.seq)));
            self.awareness.improve();
            if !self.problems.is_empty()
                && let Some(peer) = self.peers.get(&probe.name)
            {
                self.clear_problem(ProblemKind::Udp, peer.addr);
            }
            self.tally.probed(self.now - probe.sent);
            if !probe.indirect
                && let Some(other) = Coordinate::decode_payload(&ack.payload)
                && let Some(peer) = self.peers.get_mut(&probe.name)
            {
                let rtt = self.now - probe.sent;
                let latency = peer.latency.get_or_insert_default();
                let before = self.position.coordinate.clone();
                self.position.observe(latency, other, rtt, &mut self.rng);
                self.tally.moved(before.distance(&self.position.coordinate));
            }
        } else if let Some(relay) = self.relays.remove(&ack.seq) {
            let response = Ack { seq: relay.requester_seq, payload: Vec::new() };
            self.send(relay.requester, &[Message::Ack(response)]);
        } else if let Some(ping) = self.absent_pings.remove(&ack.seq) {
            self.absent_node_answered(ping.name);
        } else {
            self.verification_answered(ack.seq);
        }
    }

    pub(super) fn on_nack(&mut self, seq: u32) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.seq == seq) {
            probe.nacks += 1;
        }
    }

    pub(super) fn on_indirect_ping(&mut self, from: SocketAddr, ping: &IndirectPing) {
        // Ping only members on behalf of others, so that this node cannot be used to send traffic
        // to arbitrary hosts.
        let known = self.peers.get(ping.node.as_str()).is_some_and(|peer| peer.addr == ping.target);
        if !known || self.relays.len() >= RELAYS_MAX {
            return;
        }
        let seq = self.next_sequence();
        self.relays
            .insert(seq, Relay { requester: from, requester_seq: ping.seq, nack: ping.nack });
        self.send(ping.target, &[Message::Ping(Ping { seq, node: ping.node.clone() })]);
        self.arm(self.timing.probe_timeout + self.lag.of(LAG_STEPS_SHORT), Timer::Relay(seq));
    }

    pub(super) fn relay_silent(&mut self, seq: u32) {
        if let Some(relay) = self.relays.remove(&seq)
            && relay.nack
        {
            self.send(relay.requester, &[Message::Nack { seq: relay.requester_seq }]);
        }
    }
}
