//! Implementation for Linux. All errors come from the system.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut, Write as _};
use std::net::{Shutdown, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;
use std::time::Duration;

use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::Signal;
use nix::sys::socket::{
    ControlMessage, MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg,
};
use nix::unistd::Pid;
use nix::{cmsg_space, libc};
use socket2::SockRef;
use tokio::net::TcpStream;

use crate::Process;
use crate::datagram::{Destination, Packet, packet_of, with_source};

/// Signals outside of POSIX that end a process by default.
pub const OTHER_FATAL_SIGNALS: &[Signal] = &[Signal::SIGPWR, Signal::SIGSTKFLT];

/// Returns the numbers of the real-time signals.
pub fn real_time_signals() -> impl Iterator<Item = i32> {
    libc::SIGRTMIN()..=libc::SIGRTMAX()
}

/// Makes this process the parent of its descendants whose own parent exits.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(nix::sys::prctl::set_child_subreaper(true)?)
}

/// Returns all processes; none if `/proc` is missing or has the IDs of another namespace.
#[must_use]
pub fn processes() -> Vec<Process> {
    if !fs::read_link("/proc/self").is_ok_and(|own| own.as_os_str() == &*Pid::this().to_string()) {
        return Vec::new();
    }
    let read = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        // The name of the program precedes the other fields, and can contain any bytes.
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let parent = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
        Some(Process { id: Pid::from_raw(id), parent: Pid::from_raw(parent) })
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
}

/// Returns a file without a name, which the next program can read as `/dev/fd/N`. It is in memory.
pub fn inherited_file(content: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create(c"concord", MFdFlags::empty())?);
    file.write_all(content)?;
    Ok(file)
}

/// Returns the address of a Unix socket in the abstract namespace.
pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Returns the name of the interface with the default route for IPv4.
#[must_use]
pub fn default_interface() -> Option<String> {
    let table = fs::read_to_string("/proc/net/route").ok()?;
    let mut routes = table.lines().skip(1).map(|line| line.split_whitespace());
    routes.find_map(|mut fields| {
        let name = fields.next()?;
        let destination = fields.next()?;
        (destination == "00000000").then(|| name.to_owned())
    })
}

/// Closes a connection when sent data stays unacknowledged for this time (RFC 5482).
pub fn set_user_timeout(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    SockRef::from(stream).set_tcp_user_timeout(Some(timeout))
}

/// Copies between two connections in the kernel, until both directions are closed. Returns the
/// number of bytes from the first to the second, and back.
pub async fn splice(first: &mut TcpStream, second: &mut TcpStream) -> io::Result<(u64, u64)> {
    tokio_splice::zero_copy_bidirectional(first, second).await
}

/// Buffers for a batch of packets from one socket.
pub struct Inbox {
    buffers: Vec<Vec<u8>>,
    /// The system shortens their lengths to the lengths of the last address and control message,
    /// which are the same for all packets of a socket.
    headers: MultiHeaders<SockaddrStorage>,
}

impl Inbox {
    /// Creates buffers for a number of packets. Each packet is truncated to `bytes`.
    #[must_use]
    pub fn new(packets: usize, bytes: usize) -> Self {
        let headers = MultiHeaders::preallocate(packets, Some(cmsg_space!(libc::in6_pktinfo)));
        Self { buffers: vec![vec![0; bytes]; packets], headers }
    }

    /// Waits for a packet on a blocking socket, and returns it with those that have arrived after
    /// it. The result can be empty.
    pub fn receive(&mut self, socket: &UdpSocket) -> nix::Result<Vec<Packet>> {
        let mut parts = Vec::from_iter(self.buffers.iter_mut().map(|it| [IoSliceMut::new(it)]));
        let flags = MsgFlags::MSG_WAITFORONE;
        let messages = recvmmsg(socket.as_raw_fd(), &mut self.headers, &mut parts, flags, None)?;
        Ok(messages.filter_map(|message| packet_of(&message)).collect())
    }
}

/// Makes all current and later calls of [`Inbox::receive`] return.
pub fn wake_receivers(socket: &UdpSocket) {
    // This works although it returns an error for a socket without a peer.
    let _ = SockRef::from(socket).shutdown(Shutdown::Read);
}

/// Sends some packets from the start of a list without blocking. Returns their number, or the error
/// of the first one.
pub fn send_from(
    socket: &UdpSocket,
    source: Option<Destination>,
    packets: &[Packet],
) -> nix::Result<usize> {
    let clients = packets.iter().map(|it| Some(SockaddrStorage::from(it.route.client)));
    let clients = Vec::from_iter(clients);
    let parts = Vec::from_iter(packets.iter().map(|it| [IoSlice::new(&it.bytes)]));
    with_source(source, |control| {
        let space = control.first().map(|message| match message {
            ControlMessage::Ipv4PacketInfo(_) => cmsg_space!(libc::in_pktinfo),
            _ => cmsg_space!(libc::in6_pktinfo),
        });
        let mut headers = MultiHeaders::preallocate(packets.len(), space);
        let socket = socket.as_raw_fd();
        let flags = MsgFlags::MSG_DONTWAIT;
        Ok(sendmmsg(socket, &mut headers, &parts, &clients, control, flags)?.count())
    })
}
