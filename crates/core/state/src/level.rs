//! Feature levels, which keep servers of different versions in the same state.
//!
//! The first byte of a command is the level that a server needs to apply it. The level of a cluster
//! is the highest one in its log. The leader raises it once all servers support the new level, and
//! proposes nothing above it.
//!
//! | level | adds |
//! |---|---|
//! | 1 | the commands of the programs before version 0.1 |
//! | 2 | [`crate::Command::Checkpoint`], [`crate::Command::PutDataId`]; all servers check the [`crate::Authorization`] of a command |
//! | 3 | [`model::MeshCa::vault_cert`] |
//! | 4 | [`crate::Command::Migration`] |
//! | 5 | a tombstone for the deletion of all keys; records of revoked management tokens; a new secret of the servers; all servers check the [`crate::Cost`] of a command that has a [`crate::Quota`] |
//! | 6 | [`crate::Command::NoteConfiguredEntry`]; the ID of the last restore |
//! | 7 | a session only changes the status and the output of the checks that follow it |
//! | 8 | [`crate::Command::Share`], [`crate::Command::ChangeChecks`]; the interval and the timeout of checks |
//! | 9 | [`crate::ImportServices::differences`]; an instance that moves to a new service changes the index of the service names |
//! | 10 | the cost of a transaction includes the tombstones of keys that it deletes and writes again |
//! | 11 | new ACL objects can use the reserve of the quota |

use std::fmt;

use serde::{Deserialize, Serialize};

/// Set of commands and fields that a server can apply. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u8);

/// Data of a level that this server does not support.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data has feature level {needed}, and this server supports levels up to {supported}: run the version of the \
     other servers, or see docs/operations/upgrading.md for the way back"
)]
pub struct UnsupportedLevel {
    needed: Level,
    supported: Level,
}

impl Level {
    /// Level of a new cluster, and of programs that know no levels.
    pub const FIRST: Self = Self(1);
    /// Level from which servers compare their states and check authorizations.
    pub const CHECKPOINTS: Self = Self(2);
    /// Level from which Vault can be the certificate authority of the mesh.
    pub const VAULT_CA: Self = Self(3);
    /// Level from which a cluster can follow a running Consul.
    pub const MIGRATION: Self = Self(4);
    /// Level from which the state has limits, and records more of what was deleted.
    pub const LIMITS: Self = Self(5);
    /// Level from which the state records the config entries that came from a configuration.
    pub const CONFIGURED_ENTRIES: Self = Self(6);
    /// Level from which a session cannot grow the checks that follow it.
    pub const SESSION_CHECKS: Self = Self(7);
    /// Level from which the cluster has shared registrations and runs checks.
    pub const AGENTLESS: Self = Self(8);
    /// Level from which imported services are updated with differences.
    pub const DIFFERENCES: Self = Self(9);
    /// Level from which the tombstones that a transaction leaves count toward its cost.
    pub const TOMBSTONE_COSTS: Self = Self(10);
    /// Level from which new tokens and other ACL objects can use the reserve of the quota.
    pub const ACL_RESERVE: Self = Self(11);
    /// Highest level of this program.
    pub const SUPPORTED: Self = Self::ACL_RESERVE;

    /// Returns the level of an encoded command.
    #[must_use]
    pub fn of(command: &[u8]) -> Self {
        command.first().copied().map_or(Self::FIRST, Self)
    }

    /// Checks that a server of this level can use data of the level `needed`.
    ///
    /// # Errors
    /// Returns an error if it cannot. It must stop then, because its state would differ if it
    /// skipped the data.
    pub fn admit(self, needed: Self) -> Result<(), UnsupportedLevel> {
        if needed <= self { Ok(()) } else { Err(UnsupportedLevel { needed, supported: self }) }
    }
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
