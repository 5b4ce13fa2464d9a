//! Contents of snapshots, and errors while reading them. They are shared by the readers for our own
//! snapshots and Consul's snapshots.

use std::collections::BTreeMap;
use std::io;

use crate::limits::SNAPSHOT_RECORD_BYTES_MAX;

/// Reason why a snapshot cannot be restored. Nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The input failed or ended prematurely.
    #[error("the snapshot cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The input is not a snapshot, or its beginning is missing.
    #[error("the input is not a snapshot of this program")]
    NotASnapshot,
    /// The snapshot has a newer format.
    #[error("unknown snapshot format {0}: upgrade this server")]
    UnknownFormat(u8),
    /// The snapshot contains a newer type of record.
    #[error("unknown record type {0} in the snapshot: upgrade this server")]
    UnknownRecord(u8),
    /// The snapshot has a newer feature level.
    #[error(transparent)]
    Level(#[from] crate::UnsupportedLevel),
    /// A record has an invalid length.
    #[error(
        "record {number} of the snapshot claims {length} bytes, more than the limit of {SNAPSHOT_RECORD_BYTES_MAX}"
    )]
    TooLong {
        /// Number of the record, starting with 0.
        number: u64,
        /// Length in its header.
        length: u32,
    },
    /// The content of a record does not match its type.
    #[error("failed to decode record {number} of the snapshot: {source}")]
    Malformed {
        /// Number of the record, starting with 0.
        number: u64,
        /// Cause of the error.
        source: msgpack::Error,
    },
    /// The content of a record from a Consul server does not match its type.
    #[error("failed to decode record {number} (type {kind}) of the Consul snapshot: {source}")]
    Foreign {
        /// Number of the record, starting with 0.
        number: u64,
        /// Type of the record.
        kind: u8,
        /// Cause of the error.
        source: io::Error,
    },
    /// The data is larger than the reader allows.
    #[error(
        "state quota exceeded: the data of the snapshot needs more than {0} bytes; raise limits.state_max_bytes and the memory of all servers"
    )]
    TooLarge(u64),
    /// Decoding needs more memory than the reader allows.
    #[error("not enough memory: reading the snapshot takes more than {0} bytes")]
    OutOfMemory(u64),
    /// The records are inconsistent.
    #[error("the snapshot is inconsistent: {0}")]
    Inconsistent(String),
    /// The checksum does not match.
    #[error("the checksum of the snapshot does not match its content: save or download it again")]
    Checksum,
}

/// Contents of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Records by type.
    pub rows: BTreeMap<&'static str, InventoryRow>,
    /// True if Consul has written the snapshot.
    pub is_from_consul: bool,
}

/// All records of one type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InventoryRow {
    /// Number of records.
    pub count: u64,
    /// Total size in bytes.
    pub bytes: u64,
    /// True if the type is not supported. A restore skips these records.
    pub is_left_out: bool,
}

impl Inventory {
    pub(crate) fn note(&mut self, name: &'static str, bytes: u64, is_left_out: bool) {
        let row = self.rows.entry(name).or_default();
        row.count += 1;
        row.bytes += bytes;
        row.is_left_out |= is_left_out;
    }
}
