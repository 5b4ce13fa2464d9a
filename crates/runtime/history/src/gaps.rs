//! Periods for which the history is incomplete.

use model::Timestamp;
use model::history::{HistoryGap, ObjectKind};
use serde::{Deserialize, Serialize};

use crate::limits::{GAP_MERGE_DISTANCE, GAPS_MAX};
use crate::topic::Partition;

/// Reason for a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    Missed,
    Overload,
    /// Eviction from the groups that the file lists.
    Thinned,
    Expired,
    DiskFull,
    Damaged,
    Unavailable,
    OtherLog,
}

impl Reason {
    /// Returns the explanation for people.
    pub fn text(self) -> &'static str {
        match self {
            Self::Missed => "the server was absent or not recording",
            Self::Overload => "too many changes at once, so only some were recorded",
            Self::Thinned => {
                "the history reached history.max_bytes, so the busiest parts were shortened"
            }
            Self::Expired => "older than history.retention",
            Self::DiskFull => "the disk of the server was nearly full",
            Self::Damaged => "the history file was damaged, and was set aside",
            Self::Unavailable => "the history file could not be used; see the log of the server",
            Self::OtherLog => "the Raft log was replaced, so the earlier history was set aside",
        }
    }
}

/// Period in which changes are missing.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// Start; 0 if the gap includes all earlier times.
    pub from: Timestamp,
    pub until: Timestamp,
    pub reason: Reason,
    /// Affected kind; `None` for all.
    kind: Option<ObjectKind>,
    /// One bit for each affected partition of that kind.
    partitions: u64,
}

impl Gap {
    /// Creates a gap that affects all objects.
    pub fn new(from: Timestamp, until: Timestamp, reason: Reason) -> Self {
        Self { from, until, reason, kind: None, partitions: u64::MAX }
    }

    /// Restricts the gap to one partition.
    pub fn within(self, partition: Partition) -> Self {
        Self { kind: Some(partition.kind), partitions: 1 << partition.number, ..self }
    }

    /// Returns whether changes of a partition may be missing.
    pub fn affects(&self, partition: Partition) -> bool {
        self.kind.is_none_or(|kind| kind == partition.kind)
            && self.partitions & (1 << partition.number) != 0
    }
}

impl From<Gap> for HistoryGap {
    fn from(Gap { from, until, reason, kind, .. }: Gap) -> Self {
        Self { from: (from.0 > 0).then_some(from), until, kind, reason: reason.text().to_owned() }
    }
}

/// Bounded list of gaps. Merging only widens gaps, so it never hides one.
#[derive(Default, Serialize, Deserialize)]
pub struct Gaps(pub Vec<Gap>);

impl Gaps {
    /// Adds a gap, or extends a similar one.
    pub fn add(&mut self, gap: Gap) {
        let is_full = self.0.len() >= GAPS_MAX;
        match self.0.iter_mut().rfind(|it| it.reason == gap.reason && it.kind == gap.kind) {
            Some(last) if is_full || gap.from <= last.until.plus(GAP_MERGE_DISTANCE) => {
                last.from = last.from.min(gap.from);
                last.until = last.until.max(gap.until);
                last.partitions |= gap.partitions;
            }
            _ => self.0.push(gap),
        }
    }

    /// Replaces the gaps that have ended by a time with one gap for everything until then.
    pub fn expire(&mut self, until: Timestamp) {
        self.0.retain(|gap| gap.until > until);
        self.add(Gap::new(Timestamp(0), until, Reason::Expired));
    }
}
