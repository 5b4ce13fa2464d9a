//! Network coordinates (Vivaldi with height and adjustment), as used by Serf.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

use crate::NodeName;

/// Network coordinate. The distance between two coordinates is the estimated round-trip time in
/// seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Coordinate {
    /// Eight components, in seconds.
    #[serde(serialize_with = "plain_numbers")]
    pub vec: Vec<f64>,
    /// Error estimate: 0 is the best value, 1.5 the initial one.
    #[serde(serialize_with = "plain_number")]
    pub error: f64,
    /// Offset learned from recent samples, in seconds.
    #[serde(serialize_with = "plain_number")]
    pub adjustment: f64,
    /// Latency of the node's access link in seconds, at least 10 microseconds.
    #[serde(serialize_with = "plain_number")]
    pub height: f64,
}

/// Maximum integer that JSON contains without a decimal point.
const WHOLE_MAX: f64 = 1e15;

/// Serializes integers without a decimal point, like Go.
fn plain_number<S: Serializer>(number: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() && number.fract() == 0.0 && number.abs() < WHOLE_MAX {
        return serializer.serialize_i64(*number as i64);
    }
    serializer.serialize_f64(*number)
}

fn plain_numbers<S: Serializer>(numbers: &[f64], serializer: S) -> Result<S::Ok, S::Error> {
    struct Plain(f64);
    impl Serialize for Plain {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            plain_number(&self.0, serializer)
        }
    }
    serializer.collect_seq(numbers.iter().map(|number| Plain(*number)))
}

impl Coordinate {
    /// Number of dimensions of the coordinate space.
    pub const DIMENSIONS: usize = 8;

    /// Returns whether the coordinate has the right number of dimensions and only finite numbers.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let rest = [self.error, self.adjustment, self.height];
        self.vec.len() == Self::DIMENSIONS
            && self.vec.iter().chain(&rest).all(|number| number.is_finite())
    }

    /// Returns the estimated round-trip time between two coordinates, in seconds.
    #[must_use]
    pub fn distance(&self, other: &Self) -> f64 {
        let squares = self.vec.iter().zip(&other.vec).map(|(a, b)| (a - b) * (a - b));
        let raw = squares.sum::<f64>().sqrt() + self.height + other.height;
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }
}

impl Default for Coordinate {
    fn default() -> Self {
        Self { vec: vec![0.0; 8], error: 1.5, adjustment: 0.0, height: 1.0e-5 }
    }
}

/// Coordinate of a node, in the format of `/v1/coordinate/nodes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeCoordinate {
    /// Node name.
    pub node: NodeName,
    /// Network segment. Always empty for agents of this project, which do not support segments.
    pub segment: String,
    /// Network coordinate.
    pub coord: Coordinate,
}

/// Servers of a datacenter with their coordinates, in the format of `/v1/coordinate/datacenters`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DatacenterCoordinates {
    /// Datacenter.
    pub datacenter: String,
    /// Always `wan`.
    #[serde(rename = "AreaID")]
    pub area_id: String,
    /// Coordinates of the servers.
    pub coordinates: Vec<NodeCoordinate>,
}
