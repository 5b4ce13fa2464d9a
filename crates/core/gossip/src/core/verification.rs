//! Verification of failures by the servers of a large pool.
//!
//! One member that misses a refutation is enough to declare a healthy node dead, and that is likely
//! while thousands of joins fill the broadcast queues. The leader would then end the node's
//! sessions. A server therefore pings the node itself before it accepts the failure.

use super::peer::Swim;
use super::pending::Verification;
use super::{Admission, GossipCore, Timer};
use crate::limits::{LAG_STEPS_SHORT, QUIET_JOIN_MEMBERS, VERIFICATION_PINGS};
use crate::wire::packet::encode_compound;
use crate::wire::swim::{FailureReport, Message, Ping};

impl GossipCore {
    pub(super) fn verifies_failures(&self) -> bool {
        matches!(self.admission, Admission::Server(_) | Admission::MigratingServer(_))
            && self.peers.len() > QUIET_JOIN_MEMBERS
    }

    /// Starts to verify a report, or adds it to the member's verification in progress.
    pub(super) fn verify_failure(&mut self, report: &FailureReport) {
        let seq = self.next_sequence();
        let Some(peer) = self.peers.get_mut(report.node.as_str()) else { return };
        if let Some(running) = peer.verification.and_then(|it| self.verifications.get_mut(&it)) {
            running.report.incarnation = running.report.incarnation.max(report.incarnation);
            return;
        }
        peer.verification = Some(seq);
        self.verifications.insert(seq, Verification { report: report.clone(), unanswered: 0 });
        self.continue_verification(seq, false);
    }

    /// Sends the next ping, or accepts the failure. `is_unanswered` is false for the first ping, and
    /// if this node has stalled and may have missed the response.
    pub(super) fn continue_verification(&mut self, seq: u32, is_unanswered: bool) {
        let Some(mut verification) = self.verifications.remove(&seq) else { return };
        let report = &verification.report;
        let Some(peer) = self.peers.get(report.node.as_str()) else { return };
        if report.incarnation < peer.incarnation || !peer.swim.is_up() {
            return;
        }
        verification.unanswered += u32::from(is_unanswered);
        if verification.unanswered >= VERIFICATION_PINGS {
            return self.mark_dead(report);
        }
        // The suspicion comes first, so that the ack carries the refutation.
        let suspect = Message::Suspect(report.clone()).encode();
        let ping = Message::Ping(Ping { seq, node: report.node.clone() }).encode();
        self.put_datagram(peer.addr, encode_compound(&[suspect, ping]));
        self.verifications.insert(seq, verification);
        self.arm(
            self.timing.probe_timeout + self.lag.of(LAG_STEPS_SHORT),
            Timer::Verification(seq),
        );
    }

    /// Discards the failure of a member that has answered.
    pub(super) fn verification_answered(&mut self, seq: u32) {
        if let Some(verification) = self.verifications.remove(&seq)
            && let Some(peer) = self.peers.get_mut(verification.report.node.as_str())
            && peer.swim.is_up()
        {
            peer.suspicion = None;
            peer.set_swim(Swim::Alive, self.now);
        }
    }
}
