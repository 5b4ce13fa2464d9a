//! Sets of entries: partitions, which share a rate limit, and topics, which blocks list.

use model::history::{ChangeKind, HistoryEntry, ObjectKind};

use crate::limits::PARTITIONS;
use crate::record::Record;

/// Objects of one kind whose service or top-level folder has the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub kind: ObjectKind,
    pub number: u8,
}

impl Partition {
    /// Returns the partition of an entry.
    pub fn of(entry: &HistoryEntry) -> Self {
        Self::of_object(entry.kind, entry.name.as_bytes(), &entry.service)
    }

    /// Returns the partition of a record.
    pub fn of_record(record: &Record<'_>) -> Self {
        Self::of_object(record.kind, record.name, &String::from_utf8_lossy(record.service))
    }

    fn of_object(kind: ObjectKind, name: &[u8], service: &str) -> Self {
        if kind.is_named_by_key() {
            Self::of_key(kind, name)
        } else {
            Self::of_service(kind, service)
        }
    }

    /// Returns the partition of a key or of its lock.
    pub fn of_key(kind: ObjectKind, key: &[u8]) -> Self {
        Self::hashed(kind, folder_of(key))
    }

    /// Returns the partition of the objects of a service; an empty name stands for no service.
    pub fn of_service(kind: ObjectKind, service: &str) -> Self {
        Self::hashed(kind, service.to_lowercase().as_bytes())
    }

    fn hashed(kind: ObjectKind, name: &[u8]) -> Self {
        Self { kind, number: (crc32fast::hash(name) % u32::from(PARTITIONS)) as u8 }
    }
}

/// Returns the top-level folder of a key without its slash; empty if the key is in no folder.
pub fn folder_of(key: &[u8]) -> &[u8] {
    &key[..key.iter().position(|byte| *byte == b'/').unwrap_or(0)]
}

/// Returns the FNV-1a hash of a number and of a text in lowercase. Files store these hashes.
pub fn stable_hash(number: u64, text: &[u8]) -> u64 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    let start = (BASIS ^ number).wrapping_mul(PRIME);
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(PRIME);
    if text.is_ascii() {
        text.iter().map(u8::to_ascii_lowercase).fold(start, step)
    } else {
        String::from_utf8_lossy(text).to_lowercase().bytes().fold(start, step)
    }
}

/// Hash of a set of entries that queries ask for. A collision only makes a query read more blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic(pub u32);

impl Topic {
    /// Returns the topic of all objects of a kind.
    pub fn kind(kind: ObjectKind) -> Self {
        Self::hashed(b"of kind", kind.as_str())
    }

    /// Returns the topic of the objects with this name, on all nodes.
    pub fn object(kind: ObjectKind, name: impl AsRef<[u8]>) -> Self {
        Self::hashed(kind.as_str().as_bytes(), name)
    }

    /// Returns the topic of one check.
    pub fn check(node: &[u8], id: &[u8]) -> Self {
        Self::hashed(node, id)
    }

    /// Returns the topic of the keys and locks in the top-level folder of a key.
    pub fn folder_of(key: impl AsRef<[u8]>) -> Self {
        Self::hashed(b"in folder", folder_of(key.as_ref()))
    }

    /// Returns the topic of the recursive deletions of a prefix.
    pub fn deleted_tree(prefix: impl AsRef<[u8]>) -> Self {
        Self::hashed(b"of tree", prefix)
    }

    /// Returns the topic of the instances of a service, their checks, and related entries.
    pub fn service(name: impl AsRef<[u8]>) -> Self {
        Self::hashed(b"of service", name)
    }

    /// Returns the topic of a node and its own checks.
    pub fn node(name: impl AsRef<[u8]>) -> Self {
        Self::hashed(b"of node", name)
    }

    /// Returns the topic of the instances on a node, and of their checks.
    pub fn instances_on(node: impl AsRef<[u8]>) -> Self {
        Self::hashed(b"on node", node)
    }

    /// Passes each topic of a record to a function.
    pub fn visit_all(record: &Record<'_>, visit: impl FnMut(Self)) {
        let Record { kind, change, name, node, service, .. } = *record;
        let own = [
            Some(Self::kind(kind)),
            Some(Self::object(kind, name)),
            kind.is_named_by_key().then(|| Self::folder_of(name)),
            (change == ChangeKind::DeletedTree).then(|| Self::deleted_tree(name)),
            (kind == ObjectKind::Check).then(|| Self::check(node, name)),
            (service.is_empty() && !node.is_empty()).then(|| Self::node(node)),
            (!service.is_empty()).then(|| Self::service(service)),
            (!service.is_empty()).then(|| Self::instances_on(node)),
        ];
        own.into_iter()
            .flatten()
            .chain(record.related_services().map(Self::service))
            .for_each(visit);
    }

    fn hashed(scope: &[u8], name: impl AsRef<[u8]>) -> Self {
        let hash = stable_hash(stable_hash(0, scope), name.as_ref());
        Self((hash ^ (hash >> 32)) as u32)
    }
}
