//! Listeners of the proxy in the network namespace of a pod.
//!
//! They use free ports, so that programs of the pod can use any well-known one. The rules of the
//! pod name these ports. A new proxy reads them there, and shares the ports with the old one.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use socket2::{Domain, Protocol, Socket, Type};

use crate::limits::{BACKLOG, LISTENER_PORTS};

/// State of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// Listens on the same port of all addresses, in the namespace of this thread. Prefers the port of
/// an `earlier` proxy.
pub(crate) fn open(addresses: &[IpAddr], earlier: Option<u16>) -> io::Result<(u16, Vec<OwnedFd>)> {
    // With a random order, a conflict with a program that starts later does not repeat in each pod.
    let mut ports = LISTENER_PORTS.collect::<Vec<_>>();
    let random = RandomState::new();
    ports.sort_by_cached_key(|port| random.hash_one(port));
    for port in earlier.into_iter().chain(ports) {
        let listen = |it: &IpAddr| listener(SocketAddr::new(*it, port), Some(port) == earlier);
        match addresses.iter().map(listen).collect::<io::Result<Vec<_>>>() {
            Ok(sockets) => return Ok((port, sockets)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::other(format!("the pod uses all ports in {LISTENER_PORTS:?}; leave two free")))
}

fn listener(address: SocketAddr, is_shared: bool) -> io::Result<OwnedFd> {
    let socket =
        Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
    // A program of the pod can set these options too, and would get a part of the connections.
    socket.set_reuse_address(is_shared)?;
    socket.set_reuse_port(is_shared)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into()).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot listen on {address} in the pod: {error}"))
    })?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Counts the IPv4 sockets that listen on a port in the namespace of this thread; 0 without a port.
pub(crate) fn count(port: Option<u16>) -> io::Result<usize> {
    let Some(port) = port else { return Ok(0) };
    let sockets = fs::read_to_string("/proc/thread-self/net/tcp")?;
    let suffix = format!(":{port:04X}");
    let listens = |line: &&str| {
        let mut fields = line.split_whitespace().skip(1);
        fields.next().is_some_and(|local| local.ends_with(&suffix))
            && fields.nth(1) == Some(LISTENING)
    };
    Ok(sockets.lines().filter(listens).count())
}
