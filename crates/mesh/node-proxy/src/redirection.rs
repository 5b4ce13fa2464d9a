//! Descriptions of the connections that are redirected to the proxy.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Addresses of pods and Services.
pub(crate) type Addresses = Arc<BTreeSet<IpAddr>>;

/// Destinations of the mesh.
#[derive(Clone, Default)]
pub(crate) struct Destinations {
    pub addresses: Addresses,
    /// The `mesh` entry is known, and allows other destinations.
    pub allows_others: bool,
}

/// Rules for the outgoing connections of a pod.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct Redirection {
    /// Ports to which no connection is redirected.
    pub direct: Vec<u16>,
    /// Only connections to the addresses of the mesh are redirected.
    pub is_selective: bool,
    pub has_ipv6: bool,
}

/// A change of the addresses in a pod.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct Change {
    /// Removes all addresses first.
    pub clears: bool,
    pub added: Vec<IpAddr>,
    pub removed: Vec<IpAddr>,
    pub has_ipv6: bool,
}
