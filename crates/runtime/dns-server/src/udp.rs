//! DNS over UDP. Responses are sent from the address that received the request, even if the socket
//! listens on all addresses.
//!
//! Threads wait on the socket itself. With the event loop, each request and each sent response would
//! wake a second thread. A thread takes the requests that have arrived with one system call, and
//! sends their responses with another one. It never waits to fill a batch.
//!
//! Responses stay in the socket's send buffer while a link is congested or a neighbor does not
//! respond. Half of that buffer is reserved for clients on this machine.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv6Addr, Shutdown, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use backend::failures::Failures;
use dns::Transport;
use futures::FutureExt as _;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, MultiHeaders, RecvMsg, SockaddrStorage,
    recvmmsg, sendmmsg,
};
use nix::{cmsg_space, libc};
use socket2::SockRef;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::limits::{
    UDP_BATCH_MAX, UDP_HOLD_MAX, UDP_REQUEST_BYTES_MAX, UDP_THREADS_MAX, UDP_WAITING_MAX,
};
use super::server::{Current, DnsServer};

/// Responses that were dropped because of a full send buffer, for all sockets together.
static DROPPED: Failures = Failures::new();

/// UDP socket with the limit for pending requests.
struct Socket {
    udp: UdpSocket,
    waiting: Arc<Semaphore>,
    is_closed: AtomicBool,
}

impl Socket {
    fn new(udp: UdpSocket) -> Arc<Self> {
        let waiting = Arc::new(Semaphore::new(UDP_WAITING_MAX));
        Arc::new(Self { udp, waiting, is_closed: false.into() })
    }
}

/// Addresses of the client and, for a wildcard socket, the one that received the request.
#[derive(Clone, Copy)]
struct Route {
    client: SocketAddr,
    destination: Option<Destination>,
}

impl Route {
    /// Returns whether the client is known to be on this machine.
    fn is_local(self) -> bool {
        let client = self.client.ip();
        let is_loopback = |ip: IpAddr| ip.to_canonical().is_loopback();
        is_loopback(client)
            || self.destination.is_some_and(|it| it.ip == client || is_loopback(it.ip))
    }
}

/// Address of this machine that received a request.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Destination {
    ip: IpAddr,
    /// Index of the interface for a link-local IPv6 address. For others it is 0, so that the
    /// routing table decides.
    interface: u32,
}

/// Request or response.
struct Packet {
    bytes: Vec<u8>,
    route: Route,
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
    let socket = Socket::new(udp);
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

/// Handles requests until the socket is closed.
fn respond(server: &Current, socket: &Arc<Socket>, stop: &CancellationToken) {
    let mut inbox = Inbox::new();
    while !socket.is_closed.load(Ordering::SeqCst) {
        match inbox.receive(&socket.udp) {
            Ok(requests) => handle_batch(&server.load_full(), socket, stop, requests),
            // It may belong to an earlier response that could not be delivered; the socket remains
            // usable.
            Err(error) => debug!("cannot read DNS requests: {error}"),
        }
    }
}

/// Handles requests in place if they can be answered immediately; others continue in a task.
fn handle_batch(
    server: &Arc<DnsServer>,
    socket: &Arc<Socket>,
    stop: &CancellationToken,
    requests: Vec<Packet>,
) {
    let (mut responses, received_at) = (Vec::with_capacity(requests.len()), Instant::now());
    for Packet { bytes, route } in requests {
        let server = Arc::clone(server);
        let mut answer = Box::pin(async move {
            let bytes = server.handle(&bytes, route.client.ip(), Transport::Udp).await?;
            Some(Packet { bytes, route })
        });
        // A panic must only affect its request, as in a task.
        if let Some(done) = AssertUnwindSafe(answer.as_mut()).catch_unwind().now_or_never() {
            responses.extend(done.unwrap_or_default());
        } else if let Ok(permit) = Arc::clone(&socket.waiting).try_acquire_owned() {
            let (socket, stop) = (Arc::clone(socket), stop.clone());
            tokio::spawn(async move {
                let _permit = permit;
                let response = stop.run_until_cancelled(answer).await.flatten();
                send(&socket.udp, Vec::from_iter(response));
            });
        }
        if received_at.elapsed() > UDP_HOLD_MAX {
            send(&socket.udp, std::mem::take(&mut responses));
        }
    }
    send(&socket.udp, responses);
}

/// Buffers for a batch of requests from one socket.
struct Inbox {
    buffers: Vec<[u8; UDP_REQUEST_BYTES_MAX]>,
    /// The system shortens their lengths to those of the last address and control message, which
    /// are the same for all packets of a socket.
    headers: MultiHeaders<SockaddrStorage>,
}

impl Inbox {
    fn new() -> Self {
        let control = cmsg_space!(libc::in6_pktinfo);
        Self {
            buffers: vec![[0; UDP_REQUEST_BYTES_MAX]; UDP_BATCH_MAX],
            headers: MultiHeaders::preallocate(UDP_BATCH_MAX, Some(control)),
        }
    }

    /// Waits for a request, and returns it with those that have arrived after it.
    fn receive(&mut self, socket: &UdpSocket) -> nix::Result<Vec<Packet>> {
        let mut parts = Vec::from_iter(self.buffers.iter_mut().map(|it| [IoSliceMut::new(it)]));
        let flags = MsgFlags::MSG_WAITFORONE;
        let messages = recvmmsg(socket.as_raw_fd(), &mut self.headers, &mut parts, flags, None)?;
        let packet = |message: RecvMsg<'_, '_, _>| {
            Some(Packet { route: route_of(&message)?, bytes: message.iovs().next()?.to_vec() })
        };
        Ok(messages.filter_map(packet).collect())
    }
}

fn route_of(message: &RecvMsg<'_, '_, SockaddrStorage>) -> Option<Route> {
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
    Some(Route { client, destination })
}

/// Sends responses without blocking. One that cannot be sent is dropped, and its client retries.
fn send(socket: &UdpSocket, mut responses: Vec<Packet>) {
    if responses.iter().any(|it| !it.route.is_local()) && is_half_full(socket) {
        for Packet { route, .. } in responses.extract_if(.., |it| !it.route.is_local()) {
            if let Some(dropped) = DROPPED.add(Instant::now()) {
                warn!(
                    target: "agent::dns", dropped, client = %route.client,
                    "dropping UDP responses because earlier ones are still waiting to be sent: look \
                     for a congested link or forged source addresses, or raise net.core.wmem_max"
                );
            }
        }
    }
    for mut rest in responses.chunk_by(|a, b| a.route.destination == b.route.destination) {
        while let Some(Packet { route, .. }) = rest.first() {
            let sent = send_from(socket, route.destination, rest).unwrap_or_else(|error| {
                debug!("cannot send a DNS response to {}: {error}", route.client);
                0
            });
            rest = &rest[sent.max(1)..];
        }
    }
}

/// Returns whether at least half of the send buffer is in use, which is when Linux stops reporting
/// a UDP socket as writable.
fn is_half_full(socket: &UdpSocket) -> bool {
    poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLOUT)], PollTimeout::ZERO) == Ok(0)
}

/// Sends responses until one fails. Returns their number, or the error of the first one.
fn send_from(
    socket: &UdpSocket,
    source: Option<Destination>,
    responses: &[Packet],
) -> nix::Result<usize> {
    let (v4, v6);
    let (control, space) = match source {
        None => None,
        Some(Destination { ip: IpAddr::V4(ip), .. }) => {
            let nowhere = libc::in_addr { s_addr: 0 };
            let source = libc::in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
            v4 = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: nowhere };
            Some((ControlMessage::Ipv4PacketInfo(&v4), cmsg_space!(libc::in_pktinfo)))
        }
        Some(Destination { ip: IpAddr::V6(ip), interface }) => {
            let source = libc::in6_addr { s6_addr: ip.octets() };
            v6 = libc::in6_pktinfo { ipi6_addr: source, ipi6_ifindex: interface };
            Some((ControlMessage::Ipv6PacketInfo(&v6), cmsg_space!(libc::in6_pktinfo)))
        }
    }
    .unzip();
    let clients = responses.iter().map(|it| Some(SockaddrStorage::from(it.route.client)));
    let clients = Vec::from_iter(clients);
    let parts = Vec::from_iter(responses.iter().map(|it| [IoSlice::new(&it.bytes)]));
    let mut headers = MultiHeaders::preallocate(responses.len(), space);
    let (socket, flags) = (socket.as_raw_fd(), MsgFlags::MSG_DONTWAIT);
    Ok(sendmmsg(socket, &mut headers, &parts, &clients, control.as_slice(), flags)?.count())
}

fn to_socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from((v4.ip(), v4.port())));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::tests::{WAIT, backend_with, question, server};

    fn local(last: u8) -> IpAddr {
        Ipv4Addr::new(127, 0, 0, last).into()
    }

    #[test]
    fn each_response_of_a_batch_has_the_addresses_of_its_request() {
        // The socket for IPv6 also receives IPv4, with mapped addresses.
        let sockets = ["0.0.0.0:0", "[::]:0"].map(|any| crate::bind(&[any.parse().unwrap()]));
        for listener in sockets.into_iter().flatten().flatten() {
            listener.udp.set_nonblocking(false).unwrap();
            let request = |number: u8| {
                let client = UdpSocket::bind((local(1), 0)).unwrap();
                client.set_read_timeout(Some(WAIT)).unwrap();
                client.connect((local(1 + number / 3), listener.address.port())).unwrap();
                client.send(&vec![number; usize::from(number) + 1]).unwrap();
                client
            };
            let clients = Vec::from_iter((0..40).map(request));
            let (mut inbox, mut packets) = (Inbox::new(), Vec::new());
            while packets.len() < clients.len() {
                packets.extend(inbox.receive(&listener.udp).unwrap());
            }
            send(&listener.udp, packets);
            for (number, client) in (0..).zip(clients) {
                let mut echo = [0; 64];
                let length = client.recv(&mut echo).unwrap();
                assert_eq!(echo[..length], vec![number; usize::from(number) + 1]);
            }
        }
    }

    #[test]
    fn a_response_that_cannot_be_sent_does_not_affect_its_batch() {
        let [server, client] = [1, 2].map(|last| UdpSocket::bind((local(last), 0)).unwrap());
        client.set_read_timeout(Some(WAIT)).unwrap();
        let port = client.local_addr().unwrap().port();
        // A forged request can come from port 0.
        let responses = [(0, 0), (1, port), (2, 0), (3, 0), (4, port)].map(|(number, port)| {
            let route = Route { client: (local(2), port).into(), destination: None };
            Packet { bytes: vec![number], route }
        });
        send(&server, responses.into());
        for expected in [1, 4] {
            let mut response = [0];
            client.recv(&mut response).unwrap();
            assert_eq!(response, [expected]);
        }
    }

    #[tokio::test]
    async fn a_slow_batch_does_not_hold_finished_responses() {
        let [udp, client] = [1, 2].map(|last| UdpSocket::bind((local(last), 0)).unwrap());
        client.set_read_timeout(Some(WAIT)).unwrap();
        let route = Route { client: client.local_addr().unwrap(), destination: None };
        let (is_first, (observer, observed)) = (AtomicBool::new(true), std::sync::mpsc::channel());
        // The first lookup is slow, and the second one lasts until the client has a response.
        let backend = backend_with(move || {
            if is_first.swap(false, Ordering::SeqCst) {
                std::thread::sleep(UDP_HOLD_MAX * 2);
            } else {
                observer.send(client.peek(&mut [0]).is_ok()).unwrap();
            }
        });
        let server = Arc::new(server(backend, Vec::new(), WAIT));
        let requests = ["0a000001.addr.consul.", "a.service.consul.", "b.service.consul."]
            .map(|name| Packet { bytes: question(1, name), route });
        handle_batch(&server, &Socket::new(udp), &CancellationToken::new(), requests.into());
        assert_eq!(observed.try_recv(), Ok(true));
    }
}
