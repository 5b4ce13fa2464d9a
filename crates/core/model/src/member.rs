//! Members of a gossip pool, in the format of `/v1/agent/members`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::TextMap;

/// Status of a member, with Serf's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberStatus {
    /// The member responds.
    Alive,
    /// The member has announced that it is leaving.
    Leaving,
    /// The member has left gracefully.
    Left,
    /// The member has stopped responding.
    Failed,
}

impl MemberStatus {
    /// Returns Serf's number: 1 alive, 2 leaving, 3 left, 4 failed.
    #[must_use]
    pub fn number(self) -> i32 {
        match self {
            Self::Alive => 1,
            Self::Leaving => 2,
            Self::Left => 3,
            Self::Failed => 4,
        }
    }

    /// Returns the name of the status.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }

    /// Returns the status with this Serf number, if it exists.
    #[must_use]
    pub fn from_number(number: i32) -> Option<Self> {
        [Self::Alive, Self::Leaving, Self::Left, Self::Failed]
            .into_iter()
            .find(|status| status.number() == number)
    }
}

/// Member, in the format of `/v1/agent/members`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentMember {
    /// Node name.
    pub name: String,
    /// Gossip address.
    pub addr: String,
    /// Gossip port.
    pub port: u16,
    /// Tags such as `role`, `dc`, `id`, `port` and `build`.
    pub tags: TextMap,
    /// Gossip status: 1 for alive, 2 for leaving, 3 for left, 4 for failed.
    pub status: i32,
    /// Minimum memberlist protocol version.
    pub protocol_min: u8,
    /// Maximum memberlist protocol version.
    pub protocol_max: u8,
    /// Current memberlist protocol version.
    pub protocol_cur: u8,
    /// Minimum Serf protocol version.
    pub delegate_min: u8,
    /// Maximum Serf protocol version.
    pub delegate_max: u8,
    /// Current Serf protocol version.
    pub delegate_cur: u8,
}
