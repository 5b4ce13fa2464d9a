//! Sorting of rows by round-trip time between nodes, estimated from network coordinates.

use std::sync::Arc;

use model::{Coordinate, NodeCoordinate};
use state::{Instance, View};

/// Returns instances sorted by distance from a node. An empty node name keeps the order.
pub(crate) fn sorted<'v>(
    view: &'v View,
    near: &str,
    instances: impl Iterator<Item = &'v Arc<Instance>>,
) -> impl Iterator<Item = &'v Arc<Instance>> {
    Near::new(view, near).sort(instances.collect(), |instance| &instance.node.node).into_iter()
}

/// Node from which distances are measured.
pub(crate) struct Near<'a> {
    view: &'a View,
    from: Option<&'a NodeCoordinate>,
}

impl<'a> Near<'a> {
    /// Creates a sorter for a node. If the name is empty or the node has no coordinate, rows are
    /// not sorted.
    pub(crate) fn new(view: &'a View, node: &str) -> Self {
        let from =
            if node.is_empty() { None } else { view.coordinates_of(node).next().map(Arc::as_ref) };
        Self { view, from }
    }

    /// Sorts rows by distance. Rows at the same distance keep their order, and those without a
    /// coordinate come last.
    pub(crate) fn sort<T>(&self, rows: Vec<T>, node_of: impl Fn(&T) -> &str) -> Vec<T> {
        let Some(from) = self.from else { return rows };
        let mut measured: Vec<(f64, T)> =
            rows.into_iter().map(|row| (self.distance(from, node_of(&row)), row)).collect();
        measured.sort_by(|a, b| a.0.total_cmp(&b.0));
        measured.into_iter().map(|(_, row)| row).collect()
    }

    fn distance(&self, from: &NodeCoordinate, node: &str) -> f64 {
        let mut coordinates = self.view.coordinates_of(node);
        let to = coordinates.find(|coordinate| coordinate.segment == from.segment);
        to.map_or(f64::INFINITY, |to| Coordinate::distance(&from.coord, &to.coord))
    }
}
