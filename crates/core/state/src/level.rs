//! Feature levels, which keep servers of different versions in the same state.
//!
//! The first byte of a command is the level that a server needs to apply it. The level of a cluster
//! is the highest one in its log. The leader raises it once all servers support the new level, and
//! proposes nothing above it.
//!
//! | level | meaning |
//! |---|---|
//! | 1 | a new cluster, until its leader has raised the level |
//! | 2 to 9 | unused |
//! | 10 | the baseline, which every supported program has |
//! | 11 and 12 | unused |
//! | 13 | API gateways and their routes have settings that Consul does not have |
//! | 14 | a session can be bound to its own critical check; a restore records the lineage of the state; a copy of keys matches whole path segments |
//! | 15 | deleted grants are recorded and stay deleted in a restore; a restore can keep tokens, raise the index to the clock, and begin a standby |
//! | 16 | the key history can be read by time |
//! | 17 | a restore raises only the fencing tokens to the clock, and no longer the index; compare-and-set accepts the index of the restore for a restored key; snapshots have the removed tombstones |
//! | 18 | deleted config entries and prepared queries are recorded; a restore can keep the current version of any object that decides about access, and revive single objects |
//!
//! A few commands have another effect at level 1: for example, revoked management tokens are not
//! recorded yet. These rules must stay, because each log begins at level 1, and a replay must
//! produce the same state on every version.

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
    /// Level of a new cluster, and of the commands that every version can apply.
    pub const FIRST: Self = Self(1);
    /// Level of the oldest supported program.
    pub const BASELINE: Self = Self(10);
    /// Level from which routes of API gateways can have redirects, mirrors and other backends.
    pub const ROUTE_EXTENSIONS: Self = Self(13);
    /// Level from which a session can be bound to the critical check that follows it.
    pub const OWN_SESSION_CHECKS: Self = Self(14);
    /// Level from which a restore records the states that the cluster has known.
    pub const LINEAGE: Self = Self(14);
    /// Level from which a copy of keys matches whole path segments, and keeps existing values.
    pub const SEGMENT_COPIES: Self = Self(14);
    /// Level from which all revocations are recorded, and a restore follows a plan of the leader.
    pub const REVOCATIONS: Self = Self(15);
    /// Level from which the key history records when each version ended.
    pub const KEY_HISTORY_TIMES: Self = Self(16);
    /// Level from which fencing tokens can be higher than indexes.
    pub const FENCING_OFFSET: Self = Self(17);
    /// Level from which a restore keeps all edits that took access away, and revives single objects.
    pub const RETAINED_EDITS: Self = Self(18);
    /// Highest level of this program.
    pub const SUPPORTED: Self = Self::RETAINED_EDITS;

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
