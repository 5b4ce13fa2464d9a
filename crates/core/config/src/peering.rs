//! The settings of cluster peering, read from the merged values.

use std::net::{IpAddr, SocketAddr};

use crate::read::Reader;
use crate::xds::{TLS_ADDRESSES, TLS_PORT, listen_addresses};

/// Default port for gRPC with TLS on servers.
const DEFAULT_PORT: u16 = 8503;

/// Cluster peering.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peering {
    /// Enable cluster peering.
    pub enabled: bool,
    /// Addresses on which a server accepts connections of other clusters; empty if it accepts none.
    pub addrs: Vec<SocketAddr>,
    /// The port was configured explicitly, so the agent must not start without it.
    pub is_port_given: bool,
}

/// Reads the peering settings. `has_mesh` is true if the Connect CA is enabled, which peers
/// require.
pub(crate) fn peering(reader: &mut Reader<'_>, client_addrs: &[IpAddr], has_mesh: bool) -> Peering {
    let enabled = reader.flag("peering.enabled");
    let is_port_given = reader.is_set(TLS_PORT);
    let port = if is_port_given { reader.port(TLS_PORT) } else { Some(DEFAULT_PORT) };
    let port = port.filter(|port| *port > 0 && enabled && has_mesh && reader.flag("server"));
    let addrs = listen_addresses(reader, TLS_ADDRESSES, port, client_addrs);
    Peering { enabled, addrs, is_port_given }
}
