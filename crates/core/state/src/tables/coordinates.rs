//! Network coordinates of nodes, by node and segment.

use std::sync::Arc;

use model::NodeCoordinate;

use super::Draft;
use crate::key::key;
use crate::source::Table;

impl Draft {
    /// Adds a coordinate to its tree. Indexes do not change.
    pub(crate) fn insert_coordinate(&mut self, coordinate: Arc<NodeCoordinate>) {
        let entry_key = key([&coordinate.node, &coordinate.segment]);
        self.tables.coordinates.insert(&entry_key, coordinate, &mut self.changes);
    }

    /// Removes the coordinates of a deleted node.
    pub(crate) fn delete_coordinates(&mut self, index: u64, node: &str) {
        if self.tables.coordinates.remove_prefix(&key([node]), &mut self.changes) > 0 {
            self.bump(Table::Coordinates, index);
        }
    }
}
