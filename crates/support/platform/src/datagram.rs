//! UDP packets with the local address that received them (`IP_PKTINFO`, and RFC 3542 for IPv6), so
//! that a socket on all addresses can respond from the same one.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;

use nix::libc;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, RecvMsg, SockaddrStorage, setsockopt, sockopt,
};

/// Request or response.
#[derive(Debug)]
pub struct Packet {
    /// Payload.
    pub bytes: Vec<u8>,
    /// Addresses of both sides.
    pub route: Route,
}

/// Addresses of a request, and of its response.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// Address of the client.
    pub client: SocketAddr,
    /// Address that received the request; `None` unless the socket listens on all addresses.
    pub destination: Option<Destination>,
}

impl Route {
    /// Returns whether the client is known to be on this machine.
    #[must_use]
    pub fn is_local(self) -> bool {
        let client = self.client.ip();
        let is_loopback = |ip: IpAddr| ip.to_canonical().is_loopback();
        is_loopback(client)
            || self.destination.is_some_and(|it| it.ip == client || is_loopback(it.ip))
    }
}

/// Address of this machine that received a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination {
    ip: IpAddr,
    /// Index of the interface for a link-local IPv6 address. For others it is 0, so that the
    /// routing table decides.
    interface: u32,
}

/// Makes a socket report the [`Destination`] of each packet if `address` stands for all addresses.
///
/// # Errors
/// Fails if the system refuses the option.
pub fn report_destinations(socket: &impl AsFd, address: SocketAddr) -> nix::Result<()> {
    match address {
        _ if !address.ip().is_unspecified() => Ok(()),
        SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4PacketInfo, &true),
        SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true),
    }
}

/// Returns a received packet; `None` if it is empty or its addresses are incomplete.
pub(crate) fn packet_of(message: &RecvMsg<'_, '_, SockaddrStorage>) -> Option<Packet> {
    let client = to_socket_address(message.address.as_ref()?)?;
    let destination = message.cmsgs().ok()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(Destination { ip: info.ipi_addr.s_addr.to_ne_bytes().into(), interface: 0 })
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            let ip = Ipv6Addr::from(info.ipi6_addr.s6_addr);
            let interface = if ip.is_unicast_link_local() { info.ipi6_ifindex } else { 0 };
            Some(Destination { ip: ip.into(), interface })
        }
        _ => None,
    });
    Some(Packet { route: Route { client, destination }, bytes: message.iovs().next()?.to_vec() })
}

/// Calls `send` with the control message that sets the source address, if there is one.
pub(crate) fn with_source<T>(
    source: Option<Destination>,
    send: impl FnOnce(&[ControlMessage<'_>]) -> T,
) -> T {
    match source {
        None => send(&[]),
        Some(Destination { ip: IpAddr::V4(ip), .. }) => {
            let nowhere = libc::in_addr { s_addr: 0 };
            let source = libc::in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
            let info = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: nowhere };
            send(&[ControlMessage::Ipv4PacketInfo(&info)])
        }
        Some(Destination { ip: IpAddr::V6(ip), interface }) => {
            let source = libc::in6_addr { s6_addr: ip.octets() };
            let info = libc::in6_pktinfo { ipi6_addr: source, ipi6_ifindex: interface };
            send(&[ControlMessage::Ipv6PacketInfo(&info)])
        }
    }
}

fn to_socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from((v4.ip(), v4.port())));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
}
