//! Listening sockets of the interfaces for clients: HTTP, DNS and gRPC.
//!
//! As in Consul, `0.0.0.0` and `::` both mean all addresses of both families. Each family gets its
//! own socket, so that IPv4 clients keep their addresses in limits and access rules.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use socket2::{Domain, Socket, Type};

/// Maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// Returns whether an address stands for both families. Two sockets cannot share a port that the
/// system chooses.
fn is_wildcard(address: SocketAddr) -> bool {
    address.ip().is_unspecified() && address.port() != 0
}

/// Returns the addresses to bind for the configured ones.
#[must_use]
pub fn addresses(configured: &[SocketAddr]) -> Vec<SocketAddr> {
    let has_ipv6 = || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    let mut all = Vec::new();
    for &address in configured {
        let ipv4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
        if !is_wildcard(address) {
            all.push(address);
        } else if !all.contains(&ipv4) {
            all.push(ipv4);
            all.extend(
                has_ipv6().then(|| SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()))),
            );
        }
    }
    all
}

/// Creates a non-blocking socket for one of the [`addresses`], without binding it.
///
/// # Errors
/// Returns the error of the system.
pub fn socket(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() && is_wildcard(address) {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

/// Listens on one of the [`addresses`].
///
/// # Errors
/// Returns the error of the system.
pub fn tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket(address, Type::STREAM)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wildcard_stands_for_one_socket_of_each_family() {
        let bound = |texts: &[&str]| {
            addresses(&texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<_>>())
        };
        let both = bound(&["0.0.0.0:80"]);
        assert_eq!(both.len(), 1 + usize::from(UdpSocket::bind("[::]:0").is_ok()));
        assert_eq!(
            (bound(&["[::]:80"]), bound(&["0.0.0.0:80", "[::]:80"])),
            (both.clone(), both.clone())
        );
        assert_eq!(bound(&["127.0.0.1:80", "0.0.0.0:0"]).len(), 2);
        if let Some(ipv6) = both.get(1) {
            assert!(socket(*ipv6, Type::STREAM).unwrap().only_v6().unwrap());
        }
    }
}
