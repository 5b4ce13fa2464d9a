//! UDP and TCP sockets on the same address and port.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

use backend::listen;
use socket2::Type;

use super::limits::UDP_BUFFER_BYTES;

/// Number of attempts to find a port that is free for both UDP and TCP.
const PORT_TRIES: usize = 16;

/// Failure to listen on an address.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for DNS on {protocol} {address}: {cause}; {}", remedy(.cause))]
pub struct BindError {
    /// `udp` or `tcp`.
    pub protocol: &'static str,
    /// Requested address.
    pub address: SocketAddr,
    /// System error.
    pub cause: io::Error,
}

fn remedy(cause: &io::Error) -> &'static str {
    if cause.kind() == io::ErrorKind::PermissionDenied {
        "give the agent the capability CAP_NET_BIND_SERVICE, or choose a port above 1023 with -dns-port"
    } else {
        "choose another address with -client or another port with -dns-port"
    }
}

/// UDP and TCP socket of one address.
#[derive(Debug)]
pub struct Listener {
    /// Address of both sockets, with the actual port.
    pub address: SocketAddr,
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
}

/// Opens the sockets. With port 0 the system chooses a port.
///
/// # Errors
/// Returns the first address that cannot be used.
pub fn bind(addresses: &[SocketAddr]) -> Result<Vec<Listener>, BindError> {
    listen::addresses(addresses).into_iter().map(bind_both).collect()
}

fn bind_both(wanted: SocketAddr) -> Result<Listener, BindError> {
    let mut tries = if wanted.port() == 0 { PORT_TRIES } else { 1 };
    loop {
        tries -= 1;
        let udp = open_udp(wanted).map_err(|cause| BindError {
            protocol: "udp",
            address: wanted,
            cause,
        })?;
        let address = udp.local_addr().map_err(|cause| BindError {
            protocol: "udp",
            address: wanted,
            cause,
        })?;
        match listen::tcp(address) {
            Ok(tcp) => return Ok(Listener { address, udp, tcp }),
            Err(error) if tries > 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            Err(cause) => return Err(BindError { protocol: "tcp", address, cause }),
        }
    }
}

fn open_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = listen::socket(address, Type::DGRAM)?;
    // A smaller buffer than requested only drops packets earlier under load.
    let _ = socket.set_recv_buffer_size(UDP_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(UDP_BUFFER_BYTES);
    platform::report_destinations(&socket, address)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}
