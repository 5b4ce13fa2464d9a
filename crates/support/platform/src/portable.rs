//! Implementation for macOS, with calls that Linux has too. All errors come from the system.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Seek as _, Write as _};
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::net::SocketAddr;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::Signal;
use nix::sys::socket::{MsgFlags, SockaddrStorage, recvmsg, sendmsg};
use nix::unistd::Pid;
use nix::{cmsg_space, libc};
use sysinfo::{ProcessRefreshKind, RefreshKind, System};
use tokio::net::TcpStream;

use crate::Process;
use crate::datagram::{Destination, Packet, packet_of, with_source};

/// Longest wait for a packet, in milliseconds.
const RECEIVE_MILLIS_MAX: u16 = 500;
/// Address for documentation (RFC 5737), to which only the default route leads.
const ELSEWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(203, 0, 113, 1), 9);

/// Signals outside of POSIX that end a process by default.
pub const OTHER_FATAL_SIGNALS: &[Signal] = &[];

/// Returns the numbers of the real-time signals, of which macOS has none.
pub fn real_time_signals() -> impl Iterator<Item = i32> {
    std::iter::empty()
}

/// Fails, because orphans always become children of the first process.
pub fn adopt_orphans() -> io::Result<()> {
    Err(needs_linux())
}

/// Returns the processes whose parents are known.
#[must_use]
pub fn processes() -> Vec<Process> {
    let parts =
        RefreshKind::nothing().with_processes(ProcessRefreshKind::nothing().without_tasks());
    let Ok(system) = System::new_with_specifics(parts) else { return Vec::new() };
    let pid = |id: sysinfo::Pid| Pid::from_raw(id.as_u32().cast_signed());
    let all = system.processes().values();
    all.filter_map(|it| Some(Process { id: pid(it.pid()), parent: pid(it.parent()?) })).collect()
}

/// Returns a file without a name, which the next program can read once as `/dev/fd/N`.
pub fn inherited_file(content: &[u8]) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    file.write_all(content)?;
    // On macOS, `/dev/fd/N` shares the position with the descriptor.
    file.rewind()?;
    fcntl(&file, FcntlArg::F_SETFD(FdFlag::empty()))?;
    Ok(file)
}

/// Fails, because Unix sockets have no abstract namespace.
pub fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(needs_linux())
}

fn needs_linux() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this needs Linux")
}

/// Returns the name of the interface with the default route for IPv4.
#[must_use]
pub fn default_interface() -> Option<String> {
    interface_toward(ELSEWHERE)
}

/// Returns the name of the interface with the source address for a target. It sends nothing.
pub(crate) fn interface_toward(target: (Ipv4Addr, u16)) -> Option<String> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(target).ok()?;
    let source = socket.local_addr().ok()?.ip();
    nix::ifaddrs::getifaddrs().ok()?.find_map(|entry| {
        (entry.address?.as_sockaddr_in()?.ip() == source).then_some(entry.interface_name)
    })
}

/// Keeps the system's limit on the time for which sent data can stay unacknowledged.
pub fn set_user_timeout(_stream: &TcpStream, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

/// Copies between two connections until both directions are closed. Returns the number of bytes
/// from the first to the second, and back.
pub async fn splice(first: &mut TcpStream, second: &mut TcpStream) -> io::Result<(u64, u64)> {
    tokio::io::copy_bidirectional(first, second).await
}

/// Buffers for one packet.
pub struct Inbox {
    buffer: Vec<u8>,
    control: Vec<u8>,
}

impl Inbox {
    /// Creates the buffers. Each packet is truncated to `bytes`.
    #[must_use]
    pub fn new(_packets: usize, bytes: usize) -> Self {
        Self { buffer: vec![0; bytes], control: cmsg_space!(libc::in6_pktinfo) }
    }

    /// Waits up to half a second for a packet. The result can be empty.
    pub fn receive(&mut self, socket: &UdpSocket) -> nix::Result<Vec<Packet>> {
        poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], RECEIVE_MILLIS_MAX)?;
        let mut parts = [IoSliceMut::new(&mut self.buffer)];
        let flags = MsgFlags::MSG_DONTWAIT;
        match recvmsg(socket.as_raw_fd(), &mut parts, Some(&mut self.control), flags) {
            Err(Errno::EAGAIN) => Ok(Vec::new()),
            message => Ok(Vec::from_iter(packet_of(&message?))),
        }
    }
}

/// Does nothing, because [`Inbox::receive`] returns by itself.
pub fn wake_receivers(_socket: &UdpSocket) {}

/// Sends the first packet of a list without blocking. Returns the number of sent packets.
pub fn send_from(
    socket: &UdpSocket,
    source: Option<Destination>,
    packets: &[Packet],
) -> nix::Result<usize> {
    let Some(Packet { bytes, route }) = packets.first() else { return Ok(0) };
    let parts = [IoSlice::new(bytes)];
    let client = SockaddrStorage::from(route.client);
    with_source(source, |control| {
        sendmsg(socket.as_raw_fd(), &parts, control, MsgFlags::MSG_DONTWAIT, Some(&client))
    })?;
    Ok(1)
}
