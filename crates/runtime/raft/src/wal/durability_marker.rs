//! Durability marker of the log: a small separate file that states how much of the log is durable.
//!
//! The log alone cannot distinguish a damaged last record from an interrupted write, or a shortened
//! file from a short one. The writer updates the marker after each sync of the log and before it
//! acknowledges anything. Everything that the marker covers must therefore be readable. The
//! marker also repeats the vote, which a server needs after it has lost its log.
//!
//! The marker is overwritten in place, within one sector. It is synced with each vote, new segment
//! and purge, when the log is closed, and once per second in the background, but not with each
//! write. After a power failure it can thus be behind the log, and never ahead of it.

use std::path::Path;

use rpc::message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::WalError;
use super::files::failed;
use crate::cluster_id::ClusterId;
use crate::types::{LogId, Membership, Vote};

/// Size of a marker, in bytes. It is constant and less than a sector, so that an update is atomic.
const MARKER_BYTES: usize = 448;

/// Durable state of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DurabilityMarker {
    /// Sequence number of the last segment; 0 before the first one.
    pub sequence: u64,
    /// Nonce of this segment.
    pub nonce: u64,
    /// End of the synced records in this segment.
    pub offset: u64,
    /// Greatest log ID that was ever synced.
    pub last: Option<LogId>,
    /// Last vote.
    pub vote: Option<Vote>,
    /// Server that the log belongs to; `None` until it is part of a cluster.
    pub owner: Option<Owner>,
    /// Boot ID of the operating system that wrote the marker.
    pub boot: Option<Uuid>,
    /// True if the log was closed.
    pub is_closed: bool,
}

/// Server that a log belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Server ID.
    pub id: Uuid,
    /// True if its cluster has other voters.
    pub has_peers: bool,
    /// Its cluster; `None` if the configuration has no members.
    pub cluster: Option<ClusterId>,
    /// Number of voters of that cluster.
    pub voters: usize,
}

impl Owner {
    /// Returns the owner of a log with this configuration.
    pub(crate) fn new(id: Uuid, members: &Membership) -> Self {
        let has_peers = members.voter_ids().any(|voter| voter.0 != id);
        Self { id, has_peers, cluster: ClusterId::of(members), voters: members.voter_ids().count() }
    }
}

impl DurabilityMarker {
    /// Reads a marker. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or is damaged.
    pub fn read(path: &Path) -> Result<Option<Self>, WalError> {
        read_checked(path)
    }

    /// Encodes the marker.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = encode_checked(self);
        bytes.resize(MARKER_BYTES.max(bytes.len()), 0);
        bytes
    }

    /// Returns whether the marker covers everything that was acknowledged: no power failure can
    /// have undone an update.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.is_closed || (self.boot.is_some() && self.boot == boot_id())
    }
}

/// Returns an ID that changes when the operating system restarts; `None` if the system has none.
pub(super) fn boot_id() -> Option<Uuid> {
    if fault_injection::is_simulated() {
        return Some(Uuid::from_u128(fault_injection::power_failures().into()));
    }
    Uuid::try_parse(std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim()).ok()
}

/// Encodes a value as its length (u32), its checksum (u32) and MessagePack.
pub(crate) fn encode_checked(value: &impl Serialize) -> Vec<u8> {
    let body = message::encode(value);
    [&(body.len() as u32).to_le_bytes()[..], &crc32fast::hash(&body).to_le_bytes(), &body].concat()
}

/// Reads a file in the format of [`encode_checked`]. Returns `None` if it does not exist.
pub(crate) fn read_checked<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, WalError> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(failed("read", path))?,
    };
    let decode = || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
        (crc32fast::hash(body).to_le_bytes() == *checksum).then(|| message::decode(body).ok())?
    };
    decode().map(Some).ok_or_else(|| WalError::damaged(path, 0, "its checksum does not match"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{PeerId, log_id};

    #[test]
    fn the_largest_marker_has_the_constant_size() {
        let marker = DurabilityMarker {
            sequence: u64::MAX,
            nonce: u64::MAX,
            offset: u64::MAX,
            last: Some(log_id(u64::MAX, u64::MAX)),
            vote: Some(Vote::new(u64::MAX, PeerId(Uuid::max()))),
            owner: Some(Owner {
                id: Uuid::max(),
                has_peers: true,
                voters: usize::MAX,
                cluster: Some(ClusterId::random()),
            }),
            boot: Some(Uuid::max()),
            is_closed: true,
        };
        assert_eq!(marker.encode().len(), MARKER_BYTES);
    }
}
