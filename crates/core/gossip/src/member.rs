//! Public view of a pool: members and events.

use crate::wire::serf::UserEvent;
use crate::wire::swim::Versions;
use crate::wire::tags::Tags;
use std::net::SocketAddr;
use std::sync::Arc;

/// State of a member, in Serf's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    /// Responds to probes.
    Alive,
    /// Has announced its leave and still responds.
    Leaving,
    /// Has left or was forced out.
    Left,
    /// Does not respond.
    Failed,
}

impl Status {
    /// Returns the status as shown by `consul members`.
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Alive => "alive",
            Status::Leaving => "leaving",
            Status::Left => "left",
            Status::Failed => "failed",
        }
    }
}

/// One node of the pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Node name, unique in the pool.
    pub name: Arc<str>,
    /// Gossip address.
    pub addr: SocketAddr,
    /// Tags of the member.
    pub tags: Tags,
    /// Status as seen by this node.
    pub status: Status,
    /// Membership and Serf protocol versions.
    pub versions: Versions,
    /// Incarnation number, incremented by the member with every change.
    pub incarnation: u32,
}

/// Membership change or user event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PoolEvent {
    /// A member has joined, or returned after it failed or left.
    Join(Arc<Member>),
    /// A member's tags, versions or address have changed.
    Update(Arc<Member>),
    /// A member has left gracefully or was forced out.
    Leave(Arc<Member>),
    /// A member has stopped responding.
    Failed(Arc<Member>),
    /// A member was removed: it failed or left too long ago, or was pruned.
    Reap(Arc<Member>),
    /// Another live node at a different address claims the name of this member.
    Conflict {
        /// The existing member, which is kept.
        known: Arc<Member>,
        /// Address of the other node.
        claimed: SocketAddr,
    },
    /// Another node has this node's name, and most members confirm the other one: this node should
    /// leave.
    NameLost {
        /// Address of the other node.
        rival: SocketAddr,
    },
    /// A running node has this node's name and ID. This node has not joined, and should stop.
    Cloned {
        /// Address of the other node.
        original: SocketAddr,
    },
    /// User event, delivered once.
    UserEvent(UserEvent),
}
