//! Locality of a node or service instance.

use serde::{Deserialize, Serialize};

use crate::{CheckServiceNode, Json};

/// Region and zone of a node or service instance, as cloud providers name them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Locality {
    /// Region, such as `us-west-1`.
    #[serde(alias = "region")]
    pub region: String,
    /// Zone within the region.
    #[serde(alias = "zone")]
    pub zone: String,
}

/// Distance between two localities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proximity {
    /// Same region and zone.
    Zone,
    /// Same region.
    Region,
    /// Another or an unknown region.
    Elsewhere,
}

impl Locality {
    /// Returns the distance to an instance, which is where its node is unless it has its own locality.
    #[must_use]
    pub fn proximity(&self, row: &CheckServiceNode) -> Proximity {
        match row.service.locality.as_ref().or(row.node.locality.as_ref()) {
            Some(other) if self.region.is_empty() || other.region != self.region => Proximity::Elsewhere,
            Some(other) if !self.zone.is_empty() && other.zone == self.zone => Proximity::Zone,
            Some(_) => Proximity::Region,
            None => Proximity::Elsewhere,
        }
    }
}

/// `PrioritizeByLocality` of a `service-resolver` or `proxy-defaults` entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Mode", rename_all = "lowercase")]
pub enum LocalityPolicy {
    /// All instances are equal.
    None,
    /// Callers use the nearest healthy instances.
    Failover,
}

impl LocalityPolicy {
    /// Name of the field in the entries.
    pub const FIELD: &str = "PrioritizeByLocality";

    /// Reads the field; `None` if it is not set.
    #[must_use]
    pub fn read(field: Option<&Json>) -> Option<Self> {
        Self::deserialize(field?).ok()
    }
}
