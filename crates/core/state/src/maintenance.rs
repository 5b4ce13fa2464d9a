//! IDs of the checks for maintenance mode.

/// ID of the check for node maintenance.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// Prefix of the check IDs for service maintenance, followed by the service ID.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";
