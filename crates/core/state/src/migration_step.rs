//! Progress of a migration from Consul, and the commands that change it.

use model::MigrationPhase;
use serde::{Deserialize, Serialize};

/// Progress of a migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Migration {
    /// Phase.
    pub phase: MigrationPhase,
    /// Index of Consul's state at the last update.
    pub source_index: u64,
    /// Number of updates. A step that was computed for another version of the copy changes nothing.
    pub version: u64,
}

/// Step of a migration. Its outcome is `false` if it does not fit the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationStep {
    /// Start a migration in a new cluster.
    Begin,
    /// Apply the [`crate::Records::delta`] that was staged as the chunks of a restore.
    Update {
        /// ID of the restore.
        staged: u64,
        /// Version of the copy that was compared.
        version: u64,
        /// Index of Consul's state.
        source_index: u64,
    },
    /// Stop following.
    Abort,
    /// Follow again after [`Self::Abort`].
    Resume,
    /// Take the state over.
    Switch {
        /// Version of the copy that equals Consul's state.
        version: u64,
        /// Index of Consul's state.
        source_index: u64,
    },
}
