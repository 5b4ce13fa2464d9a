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
#[error(
    "cannot listen for DNS on {protocol} {address}: {source}; choose another address with -client or another port \
     with -dns-port"
)]
pub struct BindError {
    /// `udp` or `tcp`.
    pub protocol: &'static str,
    /// Requested address.
    pub address: SocketAddr,
    /// System error.
    pub source: io::Error,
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
        let udp = open_udp(wanted).map_err(|source| BindError {
            protocol: "udp",
            address: wanted,
            source,
        })?;
        let address = udp.local_addr().map_err(|source| BindError {
            protocol: "udp",
            address: wanted,
            source,
        })?;
        match listen::tcp(address) {
            Ok(tcp) => return Ok(Listener { address, udp, tcp }),
            Err(error) if tries > 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            Err(source) => return Err(BindError { protocol: "tcp", address, source }),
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
