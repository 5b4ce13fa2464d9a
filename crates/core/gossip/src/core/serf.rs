//! The Serf layer: intents, statuses and user events, ordered by Lamport time.

use super::{GossipCore, Lifecycle};
use crate::intents::IntentKind;
use crate::member::{PoolEvent, Status};
use crate::wire::serf::{Intent, SerfMessage, UserEvent};
use crate::wire::swim::Message;
use std::collections::BTreeSet;
use std::sync::Arc;

impl GossipCore {
    pub(super) fn on_serf(&mut self, payload: &[u8]) {
        self.tally.received(payload.len());
        match SerfMessage::decode(payload) {
            Ok(SerfMessage::Join(intent)) => self.on_join_intent(&intent),
            Ok(SerfMessage::Leave(intent)) => self.on_leave_intent(&intent),
            Ok(SerfMessage::UserEvent(event)) => self.on_user_event(event),
            Ok(SerfMessage::Query(query)) => self.on_query(&query),
            Ok(SerfMessage::Relay { to, message, .. }) => self.on_relay(to, &message),
            Ok(SerfMessage::QueryResponse(response)) => self.on_query_response(response),
            // Push/pull states outside a push/pull, and messages that belong into queries and
            // responses.
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "unreadable Serf message"),
        }
    }

    /// Handles a member that became alive.
    pub(super) fn serf_join(&mut self, name: &Arc<str>, known: bool) {
        let intent = if known { None } else { self.intents.take(name) };
        let Some(peer) = self.peers.get_mut(name) else { return };
        peer.status = Status::Alive;
        if let Some((kind, ltime)) = intent {
            peer.status_ltime = ltime;
            if kind == IntentKind::Leave {
                peer.status = Status::Leaving;
            }
        }
        let member = peer.member();
        self.emit(PoolEvent::Join(member));
    }

    /// Handles a member that is no longer alive. `by_itself` means that the member sent the `dead`
    /// message itself: it has left, even if its leave intent was lost.
    pub(super) fn serf_gone(&mut self, name: &Arc<str>, by_itself: bool) {
        let now = self.now;
        let Some(peer) = self.peers.get_mut(name) else { return };
        peer.gone_since = now;
        let left = by_itself || peer.status == Status::Leaving;
        peer.status = if left { Status::Left } else { Status::Failed };
        let member = peer.member();
        let is_pruned = peer.prune_ltime == Some(peer.status_ltime);
        self.emit(if left { PoolEvent::Leave(member) } else { PoolEvent::Failed(member) });
        if is_pruned {
            self.prune(name);
        }
    }

    fn on_join_intent(&mut self, intent: &Intent) {
        if self.note_join(intent) {
            self.broadcast_intent(&SerfMessage::Join(intent.clone()));
        }
    }

    fn note_join(&mut self, intent: &Intent) -> bool {
        self.clocks.member.witness(intent.ltime);
        let Some(peer) = self.peers.get_mut(intent.node.as_str()) else {
            return self.intents.note(&intent.node, IntentKind::Join, intent.ltime, self.now);
        };
        if intent.ltime <= peer.status_ltime {
            return false;
        }
        peer.status_ltime = intent.ltime;
        if peer.status == Status::Leaving && *peer.name != *self.name {
            peer.status = Status::Alive;
            self.changed = true;
        }
        true
    }

    pub(super) fn on_leave_intent(&mut self, intent: &Intent) {
        if self.note_leave(intent) {
            self.broadcast_intent(&SerfMessage::Leave(intent.clone()));
        }
    }

    /// Applies a leave intent. Returns whether it is new.
    pub(super) fn note_leave(&mut self, intent: &Intent) -> bool {
        self.clocks.member.witness(intent.ltime);
        let Some(peer) = self.peers.get_mut(intent.node.as_str()) else {
            return self.intents.note(&intent.node, IntentKind::Leave, intent.ltime, self.now);
        };
        if intent.ltime <= peer.status_ltime {
            return false;
        }
        let name = peer.name.clone();
        if name == self.name && self.life == Lifecycle::Alive {
            // The intent is outdated or forged; a newer join overrides it.
            self.broadcast_join();
            return false;
        }
        peer.status_ltime = intent.ltime;
        self.changed = true;
        // A member that has just stopped is pruned when its failure is detected.
        peer.prune_ltime = intent.prune.then_some(intent.ltime);
        let before = peer.status;
        match before {
            Status::Alive => peer.status = Status::Leaving,
            Status::Failed => {
                peer.status = Status::Left;
                let member = peer.member();
                self.emit(PoolEvent::Leave(member));
            }
            Status::Leaving | Status::Left => {}
        }
        if intent.prune && before != Status::Alive {
            self.prune(&name);
        }
        before != Status::Left || intent.prune
    }

    /// Broadcasts a join intent for this node.
    pub(super) fn broadcast_join(&mut self) {
        let intent =
            Intent { ltime: self.clocks.member.tick(), node: self.name.to_string(), prune: false };
        self.me_mut().status_ltime = intent.ltime;
        self.broadcast_intent(&SerfMessage::Join(intent));
    }

    pub(super) fn broadcast_intent(
        &mut self,
        message: &SerfMessage,
    ) -> crate::broadcast::BroadcastId {
        let bytes = Message::User(message.encode()).encode();
        let id = self.queues.intents.push(None, bytes);
        self.arm_gossip();
        id
    }

    pub(super) fn on_user_event(&mut self, event: UserEvent) {
        self.clocks.event.witness(event.ltime);
        if !self.events.note(&event, self.clocks.event.time()) {
            return;
        }
        let bytes = Message::User(SerfMessage::UserEvent(event.clone()).encode()).encode();
        self.queues.events.push(None, bytes);
        self.arm_gossip();
        self.emit(PoolEvent::UserEvent(event));
    }

    /// Returns whether to handle a peer's report that a member has left. The peer may have received
    /// the next join intent of that member, but not yet its `alive` message. Its report then has
    /// the time of that join, and would leave a running member `leaving` until its next restart.
    fn may_have_left(&self, node: &str) -> bool {
        self.peers.get(node).is_some_and(|peer| !peer.swim.is_up() || peer.name == self.name)
    }

    /// Merges Serf's part of a push/pull. `joined` is true if this node sent it in order to join.
    pub(super) fn merge_serf(&mut self, user_state: &[u8], joined: bool) {
        let state = match SerfMessage::decode(user_state) {
            Ok(SerfMessage::State(state)) => state,
            Ok(_) => return,
            Err(error) => {
                tracing::debug!(%error, "unreadable Serf state in a push/pull");
                return;
            }
        };
        // The sender's clocks are one ahead of the last message it has seen.
        self.clocks.member.witness(state.ltime.saturating_sub(1));
        self.clocks.event.witness(state.event_ltime.saturating_sub(1));
        self.clocks.query.witness(state.query_ltime.saturating_sub(1));
        let left: BTreeSet<&str> = state.left.iter().map(String::as_str).collect();
        for (node, ltime) in &state.status_ltimes {
            let intent = Intent { ltime: *ltime, node: node.clone(), prune: false };
            if !left.contains(node.as_str()) {
                self.note_join(&intent);
            } else if self.may_have_left(node) {
                self.note_leave(&intent);
            }
        }
        // Ignore events from before this node joined. The others also reconnect to a restarted node
        // before it joins, and it would receive the events of its earlier process again.
        if joined || self.events.not_before == 0 {
            self.events.not_before = self.events.not_before.max(state.event_ltime);
        }
        for event in state.events {
            self.on_user_event(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Admission, CoreConfig, Time, Timing};

    fn node(name: &str, host: u8) -> GossipCore {
        let config = CoreConfig {
            name: name.to_owned(),
            advertise: ([10, 0, 0, host], 8301).into(),
            tags: Default::default(),
            timing: Timing::lan(),
            seed: 1,
            admission: Admission::Any,
        };
        GossipCore::new(&config, None, Time::ZERO).unwrap()
    }

    #[test]
    fn a_restarted_member_only_gets_later_events_from_a_peer_that_reconnects() {
        let (mut peer, mut restarted) = (node("peer", 1), node("restarted", 2));
        for name in ["earlier", "later"] {
            let ltime = peer.clocks.event.tick();
            let (name, payload) = (name.to_owned(), Vec::new());
            peer.on_user_event(UserEvent { ltime, name, payload, coalesce: false });
            restarted.merge_serf(&peer.state_snapshot().serf_state(), false);
        }
        let names = Vec::from_iter(restarted.events.all().into_iter().map(|event| event.name));
        assert_eq!(names, ["later"]);
    }

    #[test]
    fn a_restarted_member_stays_alive_if_a_peer_has_only_its_join_intent() {
        let mut late = node("late", 1);
        let alive = node("restarted", 2).me().alive();
        let intent = |ltime| Intent { ltime, node: "restarted".to_owned(), prune: false };
        late.on_alive(&alive);
        late.on_leave_intent(&intent(5));
        late.serf_gone(&"restarted".into(), true);
        late.on_join_intent(&intent(6));
        for is_known in [true, false] {
            let mut other = node("other", 3);
            if is_known {
                other.on_alive(&alive);
            }
            other.merge_serf(&late.state_snapshot().serf_state(), false);
            other.on_alive(&alive);
            other.on_join_intent(&intent(6));
            assert_eq!(other.member("restarted").unwrap().status, Status::Alive, "{is_known}");
        }
    }
}
