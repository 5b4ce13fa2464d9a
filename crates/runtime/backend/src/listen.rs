//! Listening sockets of the interfaces for clients: HTTP, DNS and gRPC.
//!
//! As in Consul, `0.0.0.0` and `::` both mean all addresses of both families. Each family gets its
//! own socket, so that IPv4 clients keep their addresses in limits and access rules.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use config::UnixSockets;
use nix::sys::resource::{Resource, getrlimit};
use socket2::{Domain, SockAddr, Socket, Type};

use crate::failures::Failures;

/// Maximum number of connections that wait to be accepted. The kernel lowers it to
/// `net.core.somaxconn`, which Consul also uses.
pub const BACKLOG: i32 = 65_535;

/// Number of file descriptors that connections of clients leave free; at most a quarter of all.
const RESERVED_FILES: u64 = 256;

/// Delay after a failure to accept a connection, which usually lasts until a descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Failures to accept a connection, for all ports together.
static FAILURES: Failures = Failures::new();

/// Callers of a port. When few file descriptors are left, clients are refused first.
#[derive(Clone, Copy, Debug)]
pub enum Callers {
    /// Users of HTTP, DNS and gRPC.
    Clients,
    /// Other agents, which may use half of the reserve. The rest is for the files of this agent and
    /// its own connections.
    Agents,
}

impl Callers {
    /// Checks that a new connection does not use a descriptor of the reserve, without which Raft
    /// could not open its files.
    ///
    /// # Errors
    /// Returns an error if the connection must be closed.
    pub fn admit(self, connection: &impl AsRawFd) -> io::Result<()> {
        let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
        // The system assigns the lowest free number, so all below it are in use.
        if u64::from(connection.as_raw_fd().unsigned_abs()) < self.usable_files(limit) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "nearly all of the {limit} file descriptors are in use: raise the limit of open files"
        )))
    }

    /// Returns the number of file descriptors that these callers may use.
    ///
    /// # Errors
    /// Fails if the system does not report the limit of open files.
    pub fn files_max(self) -> io::Result<usize> {
        let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
        Ok(usize::try_from(self.usable_files(limit)).unwrap_or(usize::MAX))
    }

    fn usable_files(self, limit: u64) -> u64 {
        let reserve = RESERVED_FILES.min(limit / 4);
        match self {
            Self::Clients => limit - reserve,
            Self::Agents => limit - reserve / 2,
        }
    }

    /// Repeats `accept` until it returns a connection that is admitted. Failures are logged as
    /// summaries, with the `protocol` of the port. Canceling it loses no connection.
    pub async fn accept<S: AsRawFd, A, F: Future<Output = io::Result<(S, A)>>>(
        self,
        protocol: &'static str,
        accept: impl Fn() -> F,
    ) -> (S, A) {
        loop {
            let admit = |(stream, peer)| self.admit(&stream).map(|()| (stream, peer));
            let error = match accept().await.and_then(admit) {
                Ok(accepted) => return accepted,
                Err(error) => error,
            };
            if let Some(failures) = FAILURES.add(Instant::now()) {
                tracing::warn!(target: "agent::agent", %error, protocol, failures, "cannot accept connections");
            }
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
        }
    }
}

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

/// File of a Unix socket, removed when dropped.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Ignore errors: the file may have been removed already, and the next start replaces it.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Listens on a non-blocking Unix socket, and replaces one left by an earlier process.
///
/// # Errors
/// Fails if the path cannot be bound, or its owner or permissions cannot be set.
pub fn unix(path: &Path, permissions: &UnixSockets) -> io::Result<(UnixListener, SocketFile)> {
    if UnixStream::connect(path).is_ok() {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "another process listens there"));
    }
    match std::fs::symlink_metadata(path) {
        Ok(found) if !std::os::unix::fs::FileTypeExt::is_socket(&found.file_type()) => {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "there is a file that is no socket",
            ));
        }
        Ok(_) => std::fs::remove_file(path)?,
        Err(_) => {}
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    let file = SocketFile(path.to_owned());
    let user = number(&permissions.user, "/etc/passwd")?;
    let group = number(&permissions.group, "/etc/group")?;
    if user.is_some() || group.is_some() {
        chown(path, user, group)?;
    }
    if let Some(mode) = permissions.mode {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    }
    socket.set_nonblocking(true)?;
    // Listen last: a connection from before the change of permissions would stay open. Clients fail
    // instead of waiting if the queue is full, so it is as long as the system allows.
    socket.listen(BACKLOG)?;
    Ok((socket.into(), file))
}

/// Returns the ID of a user or group, given as a number or as a name in the system's list.
fn number(name: &str, list: &str) -> io::Result<Option<u32>> {
    if name.is_empty() {
        return Ok(None);
    }
    if let Ok(number) = name.parse() {
        return Ok(Some(number));
    }
    let text = std::fs::read_to_string(list)?;
    let found = text.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name)).then(|| fields.nth(1)?.parse().ok()).flatten()
    });
    found.map(Some).ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotFound, format!("{name:?} is not in {list}"))
    })
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn owners_are_numbers_or_names() {
        assert_eq!(number("", "/etc/passwd").expect("nothing asked"), None);
        assert_eq!(number("12", "/etc/passwd").expect("a number"), Some(12));
        assert_eq!(number("root", "/etc/passwd").expect("everywhere"), Some(0));
        number("nobody of this name", "/etc/passwd").expect_err("not there");
    }

    #[test]
    fn clients_are_refused_before_agents_and_both_before_the_limit() {
        let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        let is_admitted = |number: u64| {
            let descriptor = i32::try_from(number).unwrap();
            [Callers::Clients, Callers::Agents].map(|it| it.admit(&descriptor).is_ok())
        };
        assert_eq!(is_admitted(3), [true, true]);
        assert_eq!(is_admitted(Callers::Clients.usable_files(limit)), [false, true]);
        assert_eq!(is_admitted(limit - 1), [false, false]);
    }

    #[tokio::test]
    async fn failures_and_connections_in_the_reserve_are_skipped() {
        let results = [Err(io::ErrorKind::Other.into()), Ok((i32::MAX, "late")), Ok((3, "early"))];
        let results = Mutex::new(results.into_iter());
        let next = || std::future::ready(results.lock().next().unwrap());
        assert_eq!(Callers::Clients.accept("test", next).await, (3, "early"));
    }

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
