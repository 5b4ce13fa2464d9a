//! Updates of network coordinates.

use std::sync::Arc;

use model::NodeCoordinate;

use crate::source::Table;
use crate::tables::Draft;

/// Writes the coordinates of registered nodes. The coordinates of unknown nodes are ignored,
/// because coordinates are deleted with their node.
pub(crate) fn apply_coordinates(draft: &mut Draft, index: u64, coordinates: Vec<NodeCoordinate>) {
    let mut is_changed = false;
    for coordinate in coordinates {
        if draft.tables.node(&coordinate.node).is_some() {
            draft.insert_coordinate(Arc::new(coordinate));
            is_changed = true;
        }
    }
    if is_changed {
        draft.bump(Table::Coordinates, index);
    }
}
