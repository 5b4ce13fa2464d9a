//! Kinds of services that are proxies or gateways.

/// Service kind of a sidecar proxy.
pub const CONNECT_PROXY: &str = "connect-proxy";
/// Service kind of a gateway to services outside of the mesh.
pub const TERMINATING_GATEWAY: &str = "terminating-gateway";
/// Service kind of a gateway into the mesh.
pub const INGRESS_GATEWAY: &str = "ingress-gateway";
/// Service kind of a gateway to other datacenters.
pub const MESH_GATEWAY: &str = "mesh-gateway";
/// Service kind of a gateway into the mesh whose routes are entries of their own.
pub const API_GATEWAY: &str = "api-gateway";
