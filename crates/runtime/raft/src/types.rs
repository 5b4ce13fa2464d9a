//! Type parameters for openraft. They are private to this crate.

use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use model::ServerId;
use openraft::impls::leader_id_std;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cluster_id::ClusterId;

openraft::declare_raft_types!(
    /// openraft configuration: opaque commands, servers identified by UUID, one leader per term.
    pub TypeConfig:
        D = Command,
        R = Applied,
        NodeId = PeerId,
        Node = Peer,
        LeaderId = leader_id_std::LeaderId<u64, PeerId>,
        AsyncRuntime = openraft::impls::TokioRuntime,
);

/// Log entry.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
type CommittedLeader = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
/// Term and index of an entry.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// Vote: term, candidate, and whether a majority has granted it.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// Voters and learners.
pub type Membership = openraft::Membership<PeerId, Peer>;
/// Membership with the log ID of its entry.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// Metadata of a snapshot.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// Server ID: the UUID of its agent.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct PeerId(pub Uuid);

impl PeerId {
    /// Returns an ID other than this one, for a vote that no server has requested.
    pub(crate) fn nobody(self) -> Self {
        Self(Uuid::from_u128(!self.0.as_u128()))
    }

    /// Converts the ID to the type used by the rest of the agent.
    #[must_use]
    pub fn to_server_id(self) -> ServerId {
        ServerId::from(self.0.to_string())
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl From<u64> for PeerId {
    fn from(number: u64) -> Self {
        Self(Uuid::from_u128(u128::from(number)))
    }
}

/// Server in the Raft configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// Node name.
    pub name: String,
    /// RPC address when the configuration was written. See `rpc::directory` for the current one.
    pub address: SocketAddr,
    /// Cluster of the server, which is the same for all members.
    pub cluster: ClusterId,
}

impl Default for Peer {
    fn default() -> Self {
        Self {
            name: String::new(),
            address: SocketAddr::from(([0, 0, 0, 0], 0)),
            cluster: ClusterId::default(),
        }
    }
}

/// Encoded command of the state store, which is opaque to Raft.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Command(pub Bytes);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// Result of applying an entry; `None` for Raft's internal entries. It is never serialized.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Applied(pub Option<state::Outcome>);

/// Returns the log ID with this term and index.
#[must_use]
pub fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: CommittedLeader::new(term), index }
}
