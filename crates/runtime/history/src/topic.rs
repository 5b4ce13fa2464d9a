//! Sets of entries: partitions, which share the capacity, and topics, which the index lists.

use model::history::{HistoryEntry, ObjectKind};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use crate::limits::PARTITIONS;

/// Unit of fairness: the objects of one kind whose service or top-level folder has the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Partition {
    pub kind: ObjectKind,
    pub number: u8,
}

impl Partition {
    /// Returns the partition of an entry.
    pub fn of(entry: &HistoryEntry) -> Self {
        if entry.kind.is_named_by_key() {
            Self::of_key(entry.kind, &entry.name)
        } else {
            Self::of_service(entry.kind, &entry.service)
        }
    }

    /// Returns the partition of a key or of its lock.
    pub fn of_key(kind: ObjectKind, key: &str) -> Self {
        Self::hashed(kind, key.split_once('/').map_or("", |(folder, _)| folder))
    }

    /// Returns the partition of the objects of a service; an empty name stands for no service.
    pub fn of_service(kind: ObjectKind, service: &str) -> Self {
        Self::hashed(kind, &service.to_lowercase())
    }

    fn hashed(kind: ObjectKind, name: &str) -> Self {
        Self { kind, number: (crc32fast::hash(name.as_bytes()) % u32::from(PARTITIONS)) as u8 }
    }
}

/// Key of a list of entries in the index. It is a cryptographic hash, so that a caller cannot
/// choose a name that shares the limit of another object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic(pub u64);

impl Topic {
    /// Returns the topic of one object. Without a node, it has the objects with this name on all nodes.
    pub fn object(kind: ObjectKind, node: &str, name: &str) -> Self {
        if kind.is_named_by_key() {
            Self::hashed(&[kind.as_str(), name])
        } else {
            Self::hashed(&[kind.as_str(), &node.to_lowercase(), &name.to_lowercase()])
        }
    }

    /// Returns the topic of the instances of a service, and of their checks.
    pub fn service(name: &str) -> Self {
        Self::hashed(&["of service", &name.to_lowercase()])
    }

    /// Returns the topic of a node and its own checks.
    pub fn node(name: &str) -> Self {
        Self::hashed(&["of node", &name.to_lowercase()])
    }

    /// Returns the topic of the instances on a node, and of their checks.
    pub fn instances_on(node: &str) -> Self {
        Self::hashed(&["on node", &node.to_lowercase()])
    }

    /// Returns the topic of all entries in a partition.
    pub fn partition(partition: Partition) -> Self {
        Self::hashed(&["partition", partition.kind.as_str(), &partition.number.to_string()])
    }

    /// Returns the topics of an entry. The first one is its object.
    pub fn all_of(entry: &HistoryEntry) -> Vec<Self> {
        let HistoryEntry { kind, name, node, service, .. } = entry;
        let mut all = vec![Self::object(*kind, node, name), Self::partition(Partition::of(entry))];
        if !node.is_empty() {
            all.push(Self::object(*kind, "", name));
            if service.is_empty() {
                all.push(Self::node(node));
            } else {
                all.extend([Self::service(service), Self::instances_on(node)]);
            }
        }
        all
    }

    fn hashed(parts: &[&str]) -> Self {
        let mut context = Context::new(&SHA256);
        for part in parts {
            context.update(part.as_bytes());
            // No text contains this byte.
            context.update(&[0xff]);
        }
        Self(context.finish().as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes))
    }
}
