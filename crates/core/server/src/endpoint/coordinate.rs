//! `/v1/coordinate`.

use std::sync::Arc;

use model::{DatacenterCoordinates, NodeCoordinate, NodeName};
use state::View;

use crate::leader::reconcile::CONSUL_SERVICE;
use crate::request::{RequestError, Rows};

pub(super) fn all(view: &View, segment: Option<&str>) -> Rows {
    let wanted = |row: &&Arc<NodeCoordinate>| segment.is_none_or(|segment| row.segment == segment);
    Rows::Coordinates(view.coordinates().filter(wanted).map(Arc::clone).collect())
}

/// Returns the coordinates of a node, with the name in the request's spelling.
pub(super) fn of_node(view: &View, node: &NodeName, segment: Option<&str>) -> Rows {
    let wanted = |row: &&Arc<NodeCoordinate>| segment.is_none_or(|segment| row.segment == segment);
    let named = |row: &Arc<NodeCoordinate>| {
        if row.node == *node {
            Arc::clone(row)
        } else {
            Arc::new(NodeCoordinate { node: node.clone(), ..NodeCoordinate::clone(row) })
        }
    };
    Rows::Coordinates(view.coordinates_of(node).filter(wanted).map(named).collect())
}

/// Returns the servers of the local datacenter with their coordinates. A server without a
/// coordinate is at the origin with the maximum error.
#[must_use]
pub fn datacenters(view: &View, datacenter: &str) -> Vec<DatacenterCoordinates> {
    let coordinate = |node: &NodeName| {
        let known = view.coordinates_of(node).next().map(|row| NodeCoordinate::clone(row));
        known.unwrap_or_else(|| NodeCoordinate { node: node.clone(), ..NodeCoordinate::default() })
    };
    let servers = view.instances_of(CONSUL_SERVICE);
    vec![DatacenterCoordinates {
        datacenter: datacenter.to_owned(),
        area_id: "wan".to_owned(),
        coordinates: servers.map(|server| coordinate(&server.node.node)).collect(),
    }]
}

/// Validates a coordinate before it is queued.
///
/// # Errors
/// Returns an error if the coordinate has other dimensions than the coordinates of the agents or is
/// otherwise invalid.
pub fn check_coordinate(given: &NodeCoordinate) -> Result<(), RequestError> {
    if given.coord.is_valid() {
        Ok(())
    } else {
        Err(RequestError::failed("incompatible coordinate"))
    }
}
