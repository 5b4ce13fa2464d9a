//! Types for restoring a snapshot through the Raft log. The snapshot is sent in chunks, possibly
//! between other commands, and replaces the state when the last step is applied.
//!
//! Until then, the chunks are part of the state, so that a server that receives a Raft snapshot
//! during a restore has them as well. The caller can move their bytes out of the memory, which must
//! hold the old and the new state.

use std::fmt::Debug;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use model::{EntryKind, Timestamp};
use serde::{Deserialize, Serialize};

use crate::level::Level;

/// Step of a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoreChange {
    /// ID of the restore: its start on the leader's clock, in nanoseconds since the Unix epoch. A
    /// new restore replaces an unfinished one. For a change of the standby, it is
    /// [`crate::Standby::since`].
    pub id: u64,
    /// Operation.
    pub step: RestoreStep,
}

/// Step of a [`RestoreChange`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Start a restore.
    Begin,
    /// Chunk of the snapshot.
    Chunk {
        /// Chunk number, starting with 0.
        number: u64,
        /// Data of the chunk.
        bytes: Bytes,
    },
    /// Replace the state. All chunks have been sent.
    Finish,
    /// Abort the restore and discard the chunks.
    Abort,
    /// Like `Finish`, and follow a plan.
    Replace(RestorePlan),
    /// Record whether the servers of the restored snapshot still respond.
    Original {
        /// True if one of them has responded.
        is_running: bool,
    },
    /// End the standby.
    TakeOver,
}

impl RestoreStep {
    /// Returns whether the step replaces the state.
    #[must_use]
    pub fn is_last(&self) -> bool {
        matches!(self, Self::Finish | Self::Replace(_))
    }
}

/// Decisions of the leader about a restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestorePlan {
    /// True to bring back the grants that were revoked after the snapshot.
    pub revives: bool,
    /// Accessor IDs of the tokens that stay as they are, with their roles and policies.
    pub kept_tokens: Vec<String>,
    /// True if a current server has the ID of a server that saved the snapshot.
    pub is_from_own_servers: bool,
    /// Time on the leader's clock.
    pub time: Timestamp,
    /// IDs of the policies that were narrowed after the snapshot. The state cannot parse rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub narrowed_policies: Vec<String>,
    /// Further objects that stay as they are in the replaced state, or stay deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<Retained>,
    /// Selectors of the single objects that get their version in the snapshot anyway.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revived: Vec<String>,
    /// Accessor IDs of newer tokens that are added. Unlike the kept ones, they only bring the roles
    /// and policies that the snapshot lacks, so that other tokens are not affected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub added_tokens: Vec<String>,
}

impl RestorePlan {
    /// Returns the level that a server needs to follow the plan.
    #[must_use]
    pub fn level(&self) -> Level {
        if self.retained.is_empty() && self.revived.is_empty() && self.added_tokens.is_empty() {
            Level::REVOCATIONS
        } else {
            Level::RETAINED_EDITS
        }
    }
}

/// Object in [`RestorePlan::retained`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Retained {
    /// Token with this accessor ID in the snapshot. Its current version has the same secret.
    Token(String),
    /// Role with this ID.
    Role(String),
    /// Auth method with this name.
    AuthMethod(String),
    /// Binding rule with this ID.
    BindingRule(String),
    /// Single intention.
    Intention {
        /// Name of its entry.
        destination: String,
        /// Name, peer and sameness group of its source.
        source: [String; 3],
    },
    /// `JWT` of the `service-intentions` entry with this name, without its intentions.
    IntentionsJwt(String),
    /// Whole config entry.
    Entry(EntryKind, String),
    /// Prepared query with this ID.
    Query(String),
    /// Peering with this name in the snapshot.
    Peering(String),
    /// Certificate authority of the mesh.
    Ca,
}

/// Chunks of a restore in progress.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Staged {
    pub(crate) id: u64,
    pub(crate) chunks: Vec<Chunk>,
}

/// Bytes of a chunk that are kept outside of the memory.
pub trait StoredChunk: Debug + Send + Sync {
    /// Returns the bytes.
    ///
    /// # Errors
    /// Returns an error if they are lost. The command that needed them then has another outcome
    /// than on other servers, so the store must not be published or used again.
    fn read(&self) -> io::Result<Bytes>;
}

/// Chunk of a restore in progress.
#[derive(Clone, Debug)]
pub(crate) enum Chunk {
    Held(Bytes),
    Stored(Arc<dyn StoredChunk>),
}

impl Chunk {
    pub(crate) fn bytes(&self) -> io::Result<Bytes> {
        match self {
            Self::Held(bytes) => Ok(bytes.clone()),
            Self::Stored(stored) => stored.read(),
        }
    }
}

impl PartialEq for Chunk {
    fn eq(&self, other: &Self) -> bool {
        matches!((self.bytes(), other.bytes()), (Ok(one), Ok(other)) if one == other)
    }
}

/// Effect of earlier restores on indexes. An index is the log index plus an offset. A restore from
/// a cluster with higher indexes increases the offset, so that indexes never decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restored {
    /// Offset between indexes and log indexes.
    pub(crate) offset: u64,
    /// Index of the last restore; 0 if there was none. No result has a lower index, so all blocking
    /// queries wake.
    pub(crate) index: u64,
    /// ID of the last restore. Unlike its index, it differs each time that emptied servers restore
    /// the same snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<u64>,
}

/// Reader over consecutive chunks.
pub(crate) struct Chunks<'a> {
    current: Bytes,
    rest: std::slice::Iter<'a, Chunk>,
}

impl<'a> Chunks<'a> {
    pub(crate) fn new(chunks: &'a [Chunk]) -> Self {
        Self { current: Bytes::new(), rest: chunks.iter() }
    }
}

impl Read for Chunks<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(next) = self.rest.next() else { return Ok(0) };
            self.current = next.bytes()?;
        }
        let count = self.current.len().min(buffer.len());
        self.current.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
