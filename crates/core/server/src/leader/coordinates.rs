//! Batching of coordinate updates. Agents send them often and single updates are not important, so
//! the leader collects them and writes them every few seconds with few commands.

use std::collections::BTreeMap;

use model::NodeCoordinate;
use state::{Command, View};

use crate::limits::{COORDINATES_PER_COMMAND_MAX, COORDINATES_WAITING_MAX, SEGMENTS};

/// Pending coordinates: the latest one of each node.
#[derive(Debug, Default)]
pub struct CoordinateBatch {
    waiting: BTreeMap<(String, String), NodeCoordinate>,
}

impl CoordinateBatch {
    /// Adds a coordinate. If too many are pending, it is dropped, because the node sends it again.
    pub fn push(&mut self, coordinate: NodeCoordinate) {
        let key = (coordinate.node.to_lowercase(), coordinate.segment.clone());
        let own = self.waiting.range((key.0.clone(), String::new())..);
        let segments = own.take_while(|((node, _), _)| *node == key.0).count() as u64;
        let has_capacity = self.waiting.len() < COORDINATES_WAITING_MAX && segments < SEGMENTS.max;
        if has_capacity || self.waiting.contains_key(&key) {
            self.waiting.insert(key, coordinate);
        }
    }

    /// Removes all pending coordinates and returns the commands for those that have changed.
    pub fn take(&mut self, view: &View) -> Vec<Command> {
        let waiting = std::mem::take(&mut self.waiting).into_values();
        let is_changed = |coordinate: &NodeCoordinate| {
            let mut known = view.coordinates_of(&coordinate.node);
            view.node(&coordinate.node).is_some() && !known.any(|known| **known == *coordinate)
        };
        let news: Vec<NodeCoordinate> = waiting.filter(is_changed).collect();
        news.chunks(COORDINATES_PER_COMMAND_MAX)
            .map(|part| Command::Coordinates(part.to_vec()))
            .collect()
    }
}
