//! The parts of a push/pull that take time in proportion to the size of the pool.
//!
//! The core only copies a pointer for each member. The caller encodes, encrypts and compares the
//! state on another thread, while the core continues to answer probes.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use super::GossipCore;
use super::encryption::OpenedFrame;
use crate::limits::{BULK_MEMBERS, STATE_REUSE_MAX, STATE_REUSE_PER_MEMBER};
use crate::member::{Member, Status};
use crate::wire::serf::{LTime, SerfMessage, State};
use crate::wire::stream::{Frame, NodeReport, NodeState, encode_push_pull};

type Encode = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// Bytes of an outgoing frame, which are computed when they are first read. Clones share them.
#[derive(Clone)]
pub struct LazyFrame {
    bytes: Arc<LazyLock<Vec<u8>, Encode>>,
    is_bulk: bool,
}

impl LazyFrame {
    /// Returns whether the first read takes too long for a thread that serves other tasks.
    pub fn is_bulk(&self) -> bool {
        self.is_bulk
    }
}

impl From<Vec<u8>> for LazyFrame {
    fn from(bytes: Vec<u8>) -> Self {
        let encode: Encode = Box::new(move || bytes);
        Self { bytes: Arc::new(LazyLock::new(encode)), is_bulk: false }
    }
}

impl Deref for LazyFrame {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.bytes.as_slice()
    }
}

impl fmt::Debug for LazyFrame {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("LazyFrame").finish_non_exhaustive()
    }
}

/// State of all members at one time.
#[derive(Debug)]
pub struct StateSnapshot {
    own: Arc<str>,
    /// Members, sorted by name.
    entries: Vec<Entry>,
    /// Serf's clocks and events, without its lists of members.
    serf: State,
}

#[derive(Debug)]
struct Entry {
    member: Arc<Member>,
    state: Option<NodeState>,
    status_ltime: LTime,
}

impl StateSnapshot {
    /// Removes the parts of a received push/pull that would have no effect.
    pub fn remove_known(&self, frame: &mut OpenedFrame) {
        let Frame::PushPull(received) = &mut frame.0 else { return };
        received.nodes.retain(|NodeReport { alive, state }| {
            let is_known = |entry: &Entry| {
                entry.state == Some(NodeState::Alive)
                    && entry.member.addr == alive.addr
                    && entry.member.incarnation >= alive.incarnation
            };
            *state != NodeState::Alive || !self.other(&alive.node).is_some_and(is_known)
        });
        if let Ok(SerfMessage::State(mut serf)) = SerfMessage::decode(&received.user_state) {
            serf.status_ltimes
                .retain(|name, ltime| self.other(name).is_none_or(|it| it.status_ltime < *ltime));
            serf.left.retain(|name| serf.status_ltimes.contains_key(name));
            received.user_state = SerfMessage::State(serf).encode();
        }
    }

    /// Returns the entry of a member other than this node.
    fn other(&self, name: &str) -> Option<&Entry> {
        let index = self.entries.binary_search_by(|it| (*it.member.name).cmp(name)).ok()?;
        (name != &*self.own).then(|| &self.entries[index])
    }

    pub(super) fn serf_state(&self) -> Vec<u8> {
        let name = |entry: &Entry| entry.member.name.to_string();
        let left = self.entries.iter().filter(|it| it.member.status == Status::Left);
        let state = State {
            status_ltimes: self.entries.iter().map(|it| (name(it), it.status_ltime)).collect(),
            left: left.map(name).collect(),
            ..self.serf.clone()
        };
        SerfMessage::State(state).encode()
    }

    fn encode(&self, join: bool) -> Vec<u8> {
        let listed =
            Vec::from_iter(self.entries.iter().filter_map(|it| Some((&it.member, it.state?))));
        let nodes =
            listed.into_iter().map(|(member, state)| NodeReport { alive: member.alive(), state });
        encode_push_pull(join, nodes, &self.serf_state())
    }
}

impl GossipCore {
    /// Returns the current state of all members.
    pub fn state_snapshot(&self) -> StateSnapshot {
        let entries = self.peers.values().map(|peer| Entry {
            member: peer.member(),
            state: peer.node_state(),
            status_ltime: peer.status_ltime,
        });
        let serf = State {
            ltime: self.clocks.member.time(),
            event_ltime: self.clocks.event.time(),
            events: self.events.all(),
            query_ltime: self.clocks.query.time(),
            ..State::default()
        };
        StateSnapshot { own: self.name.clone(), entries: entries.collect(), serf }
    }

    /// Returns a small frame, encrypted if necessary.
    pub(super) fn seal_frame(&mut self, plain: Vec<u8>) -> LazyFrame {
        self.frame_cipher().seal(plain).into()
    }

    /// Returns a push/pull with the current state.
    pub(super) fn state_frame(&mut self, join: bool) -> LazyFrame {
        let snapshot = self.state_snapshot();
        let cipher = self.frame_cipher();
        let encode: Encode = Box::new(move || cipher.seal(snapshot.encode(join)));
        LazyFrame {
            bytes: Arc::new(LazyLock::new(encode)),
            is_bulk: self.peers.len() > BULK_MEMBERS,
        }
    }

    /// Returns the response to a push/pull. Nodes that join a large pool together share one, and
    /// learn about each other through gossip.
    pub(super) fn state_response(&mut self) -> LazyFrame {
        self.expire_state_response();
        if let Some((_, frame)) = &self.shared_response {
            return frame.clone();
        }
        let frame = self.state_frame(false);
        if frame.is_bulk {
            let reuse = (STATE_REUSE_PER_MEMBER * self.peers.len() as u32).min(STATE_REUSE_MAX);
            self.shared_response = Some((self.now + reuse, frame.clone()));
        }
        frame
    }

    pub(super) fn expire_state_response(&mut self) {
        self.shared_response.take_if(|(expires, _)| *expires <= self.now);
    }
}
