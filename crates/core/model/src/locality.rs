//! Locality of a node or service instance.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CheckServiceNode;

/// Region and zone of a node or service instance, as cloud providers name them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
    /// Returns the distance to an instance, which is where its node is unless it has its own
    /// locality.
    #[must_use]
    pub fn proximity(&self, row: &CheckServiceNode) -> Proximity {
        match row.service.locality.as_ref().or(row.node.locality.as_ref()) {
            Some(other) if self.region.is_empty() || other.region != self.region => {
                Proximity::Elsewhere
            }
            Some(other) if !self.zone.is_empty() && other.zone == self.zone => Proximity::Zone,
            Some(_) => Proximity::Region,
            None => Proximity::Elsewhere,
        }
    }
}

crate::field::keywords! {
    /// Preference of callers for near instances.
    LocalityPolicy {
        /// All instances are equal.
        None = "none",
        /// Callers use the nearest healthy instances.
        Failover = "failover",
    }
}
