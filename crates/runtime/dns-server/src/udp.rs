//! DNS over UDP. Responses are sent from the address that received the request, even if the socket
//! listens on all addresses.
//!
//! Threads wait on the socket itself. With the event loop, each request and each sent response would
//! wake a second thread.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Shutdown, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dns::Transport;
use futures::FutureExt as _;
use nix::errno::Errno;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg,
};
use nix::{cmsg_space, libc};
use socket2::SockRef;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::limits::{UDP_REQUEST_BYTES_MAX, UDP_THREADS_MAX, UDP_WAITING_MAX};
use super::server::Current;

/// UDP socket with the limit for pending requests.
struct Socket {
    udp: UdpSocket,
    is_wildcard: bool,
    waiting: Arc<Semaphore>,
    is_closed: AtomicBool,
}

/// Addresses of the client and, for a wildcard socket, the one that received the request.
#[derive(Clone, Copy)]
struct Route {
    client: SocketAddr,
    destination: Option<IpAddr>,
}

/// Ends the threads of a socket when it is dropped.
struct Closing(Arc<Socket>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::SeqCst);
        // This wakes all readers, although it returns an error for a socket without a peer.
        let _ = SockRef::from(&self.0.udp).shutdown(Shutdown::Read);
    }
}

/// Starts to serve a socket. The future ends after `stop` is canceled.
pub(super) fn serve(
    server: &Arc<Current>,
    udp: UdpSocket,
    stop: CancellationToken,
) -> io::Result<impl Future<Output = ()> + use<>> {
    udp.set_nonblocking(false)?;
    let is_wildcard = udp.local_addr()?.ip().is_unspecified();
    let waiting = Arc::new(Semaphore::new(UDP_WAITING_MAX));
    let socket = Arc::new(Socket { udp, is_wildcard, waiting, is_closed: false.into() });
    let mut threads = JoinSet::new();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    for _ in 0..(cores / 2).clamp(1, UDP_THREADS_MAX) {
        let (server, socket, stop) = (Arc::clone(server), Arc::clone(&socket), stop.clone());
        threads.spawn_blocking(move || respond(&server, &socket, &stop));
    }
    let closing = Closing(socket);
    Ok(async move {
        stop.cancelled().await;
        drop(closing);
        while threads.join_next().await.is_some() {}
    })
}

/// Handles requests until the socket is closed. Requests that can be answered immediately are
/// handled in place; others continue in a task.
fn respond(server: &Current, socket: &Arc<Socket>, stop: &CancellationToken) {
    let mut buffer = vec![0; UDP_REQUEST_BYTES_MAX];
    let mut control = cmsg_space!(libc::in_pktinfo, libc::in6_pktinfo);
    // The memory of a completed future is used for the next one.
    let mut spare = None;
    while !socket.is_closed.load(Ordering::SeqCst) {
        let (length, route) = match socket.receive(&mut buffer, &mut control) {
            Ok(received) => received,
            Err(error) => {
                // The error may belong to an earlier response that could not be delivered; the
                // socket remains usable.
                debug!("cannot read a DNS request: {error}");
                continue;
            }
        };
        let (server, packet) = (server.load_full(), buffer[..length].to_vec());
        let answer = async move { server.handle(&packet, route.client.ip(), Transport::Udp).await };
        let mut answer = match spare.take() {
            None => Box::pin(answer),
            Some(mut spare) => {
                Pin::set(&mut spare, answer);
                spare
            }
        };
        // A panic must only affect its request, as in a task.
        if let Some(response) = AssertUnwindSafe(answer.as_mut()).catch_unwind().now_or_never() {
            socket.send(response.unwrap_or_default(), route, MsgFlags::empty());
            spare = Some(answer);
        } else if let Ok(permit) = Arc::clone(&socket.waiting).try_acquire_owned() {
            let (socket, stop) = (Arc::clone(socket), stop.clone());
            tokio::spawn(async move {
                let _permit = permit;
                let response = stop.run_until_cancelled(answer).await.flatten();
                // A task must not block. If the buffer is full, the client retries.
                socket.send(response, route, MsgFlags::MSG_DONTWAIT);
            });
        }
    }
}

impl Socket {
    fn receive(&self, buffer: &mut [u8], control: &mut [u8]) -> io::Result<(usize, Route)> {
        if self.is_wildcard {
            return receive_with_destination(&self.udp, buffer, control);
        }
        let (length, client) = self.udp.recv_from(buffer)?;
        Ok((length, Route { client, destination: None }))
    }

    fn send(&self, response: Option<Vec<u8>>, route: Route, flags: MsgFlags) {
        let Some(response) = response else { return };
        let Route { client, destination } = route;
        let sent = match destination {
            Some(source) => send_from(&self.udp, &response, source, client, flags),
            None => {
                SockRef::from(&self.udp).send_to_with_flags(&response, &client.into(), flags.bits())
            }
        };
        if let Err(error) = sent {
            debug!("cannot send a DNS response to {client}: {error}");
        }
    }
}

fn receive_with_destination(
    socket: &UdpSocket,
    buffer: &mut [u8],
    control: &mut [u8],
) -> io::Result<(usize, Route)> {
    let mut parts = [IoSliceMut::new(buffer)];
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut parts,
        Some(control),
        MsgFlags::empty(),
    )?;
    let client = message.address.as_ref().and_then(to_socket_address).ok_or(Errno::EAFNOSUPPORT)?;
    let destination = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(IpAddr::from(info.ipi_addr.s_addr.to_ne_bytes()))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
        _ => None,
    });
    Ok((message.bytes, Route { client, destination }))
}

fn send_from(
    socket: &UdpSocket,
    response: &[u8],
    source: IpAddr,
    client: SocketAddr,
    flags: MsgFlags,
) -> io::Result<usize> {
    let (v4, v6);
    let control = match source {
        IpAddr::V4(ip) => {
            let nowhere = libc::in_addr { s_addr: 0 };
            let source = libc::in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
            v4 = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: nowhere };
            ControlMessage::Ipv4PacketInfo(&v4)
        }
        IpAddr::V6(ip) => {
            v6 = libc::in6_pktinfo {
                ipi6_addr: libc::in6_addr { s6_addr: ip.octets() },
                ipi6_ifindex: 0,
            };
            ControlMessage::Ipv6PacketInfo(&v6)
        }
    };
    let client = SockaddrStorage::from(client);
    let parts = [IoSlice::new(response)];
    Ok(sendmsg(socket.as_raw_fd(), &parts, &[control], flags, Some(&client))?)
}

fn to_socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from((v4.ip(), v4.port())));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
}
