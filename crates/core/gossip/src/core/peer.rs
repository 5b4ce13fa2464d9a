//! State of a node in the pool, including this one.

use crate::coordinate::LatencySamples;
use crate::member::{Member, Status};
use crate::suspicion::Suspicion;
use crate::time::Time;
use crate::wire::serf::LTime;
use crate::wire::stream::NodeState;
use crate::wire::swim::{Alive, Versions};
use crate::wire::tags::Tags;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// State in the SWIM layer, below Serf's [`Status`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Swim {
    Alive,
    Suspect,
    Dead,
    Left,
    /// Dead for a long time. The Serf layer still keeps the member, the SWIM layer does not, so it
    /// may return with any incarnation and address.
    Gone,
}

impl Swim {
    pub(super) fn is_up(self) -> bool {
        matches!(self, Swim::Alive | Swim::Suspect)
    }
}

/// State of a member. Its public part is shared with readers and copied on write if they still use
/// the old one.
#[derive(Debug)]
pub(super) struct Peer {
    member: Arc<Member>,
    pub(super) swim: Swim,
    /// Time of the last change of `swim`.
    pub(super) since: Time,
    pub(super) suspicion: Option<Box<Suspicion>>,
    /// Sequence number of the last verification of a failure.
    pub(super) verification: Option<u32>,
    pub(super) status_ltime: LTime,
    /// Time of the last intent to prune the member. Any later intent cancels it.
    pub(super) prune_ltime: Option<LTime>,
    /// Time at which the member failed or left.
    pub(super) gone_since: Time,
    pub(super) conflict_logged: Option<Time>,
    pub(super) latency: Option<Box<LatencySamples>>,
}

impl Deref for Peer {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.member
    }
}

impl DerefMut for Peer {
    fn deref_mut(&mut self) -> &mut Member {
        Arc::make_mut(&mut self.member)
    }
}

impl Member {
    pub(super) fn alive(&self) -> Alive {
        Alive {
            incarnation: self.incarnation,
            node: self.name.to_string(),
            addr: self.addr,
            meta: self.tags.as_bytes().to_vec(),
            versions: self.versions,
        }
    }
}

impl Peer {
    /// Creates a node that has not been seen alive yet.
    pub(super) fn new(name: Arc<str>, addr: SocketAddr, now: Time) -> Peer {
        let tags = Tags::default();
        let status = Status::Failed;
        let versions = Versions::OURS;
        let member = Member { name, addr, tags, status, versions, incarnation: 0 };
        Peer::known(Arc::new(member), Swim::Gone, now)
    }

    pub(super) fn known(member: Arc<Member>, swim: Swim, now: Time) -> Peer {
        Peer {
            member,
            swim,
            since: now,
            suspicion: None,
            verification: None,
            status_ltime: 0,
            prune_ltime: None,
            gone_since: now,
            conflict_logged: None,
            latency: None,
        }
    }

    pub(super) fn member(&self) -> Arc<Member> {
        self.member.clone()
    }

    pub(super) fn set_swim(&mut self, swim: Swim, now: Time) {
        if self.swim != swim {
            self.swim = swim;
            self.since = now;
        }
    }

    /// Returns the state for a push/pull, or `None` if the SWIM layer has removed the node.
    pub(super) fn node_state(&self) -> Option<NodeState> {
        match self.swim {
            Swim::Alive => Some(NodeState::Alive),
            Swim::Suspect => Some(NodeState::Suspect),
            Swim::Dead => Some(NodeState::Dead),
            Swim::Left => Some(NodeState::Left),
            Swim::Gone => None,
        }
    }
}

/// Returns whether both sets of tags have the same node ID, which identifies a node at any address.
pub(super) fn same_id(a: &Tags, b: &Tags) -> bool {
    matches!((a.get("id"), b.get("id")), (Some(a), Some(b)) if a == b && !a.is_empty())
}
