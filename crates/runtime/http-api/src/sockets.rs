//! Listening sockets of the HTTP server: TCP, TCP with TLS, and Unix sockets.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use backend::listen::{self, Callers, SocketFile};
use config::UnixSockets;
use rpc::tls::AgentTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// Connection of any type.
pub(super) trait Wire: AsyncRead + AsyncWrite + Unpin + Send + 'static {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Wire for T {}

/// Failure to listen on an address or path.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Listening on a TCP address failed.
    #[error(
        "cannot listen for HTTP on {address}: {reason}; choose another address with -client or another port with -http-port"
    )]
    Address {
        /// Address and port.
        address: SocketAddr,
        /// System error. It is not a `source`, because the message already contains it.
        reason: io::Error,
    },
    /// Listening on a Unix socket failed.
    #[error("cannot listen for HTTP on unix://{}: {reason}; see addresses.http and unix_sockets", path.display())]
    Path {
        /// Path of the socket.
        path: PathBuf,
        /// System error.
        reason: io::Error,
    },
}

/// Bound socket that is not served yet.
#[derive(Debug)]
pub enum Listener {
    /// TCP socket with optional TLS.
    Tcp(std::net::TcpListener, Option<Arc<AgentTls>>),
    /// Unix socket.
    Unix(std::os::unix::net::UnixListener, SocketFile),
}

/// Opens the TCP sockets. With port 0 the system chooses a port.
///
/// # Errors
/// If an address cannot be bound.
pub fn bind(
    addresses: &[SocketAddr],
    tls: Option<&Arc<AgentTls>>,
) -> Result<Vec<Listener>, BindError> {
    let open = |address| match listen::tcp(address) {
        Ok(socket) => Ok(Listener::Tcp(socket, tls.cloned())),
        Err(reason) => Err(BindError::Address { address, reason }),
    };
    listen::addresses(addresses).into_iter().map(open).collect()
}

/// Opens the Unix sockets and replaces those left by an earlier process.
///
/// # Errors
/// If a path cannot be bound, or its owner or permissions cannot be set.
pub fn bind_unix(paths: &[PathBuf], permissions: &UnixSockets) -> Result<Vec<Listener>, BindError> {
    let open = |path: &Path| {
        listen::unix(path, permissions).map(|(socket, file)| Listener::Unix(socket, file))
    };
    let failed = |path: &PathBuf, reason| BindError::Path { path: path.clone(), reason };
    paths.iter().map(|path| open(path).map_err(|reason| failed(path, reason))).collect()
}

impl Listener {
    /// Registers the socket with the runtime.
    pub(super) fn open(self) -> io::Result<OpenListener> {
        Ok(match self {
            Self::Tcp(listener, tls) => {
                listener.set_nonblocking(true)?;
                OpenListener::Tcp(TcpListener::from_std(listener)?, tls)
            }
            Self::Unix(listener, file) => {
                listener.set_nonblocking(true)?;
                OpenListener::Unix(UnixListener::from_std(listener)?, file)
            }
        })
    }

    /// Returns the address of a TCP socket.
    #[must_use]
    pub fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(listener, _) => listener.local_addr().ok(),
            Self::Unix(..) => None,
        }
    }
}

/// Socket that accepts connections.
pub(super) enum OpenListener {
    Tcp(TcpListener, Option<Arc<AgentTls>>),
    Unix(
        UnixListener,
        #[expect(dead_code, reason = "held for its drop, which removes the file")] SocketFile,
    ),
}

/// Accepted connection.
pub(super) enum Accepted {
    Tcp(TcpStream, SocketAddr, Option<Arc<AgentTls>>),
    Unix(UnixStream),
}

impl OpenListener {
    pub(super) async fn accept(&self) -> Accepted {
        match self {
            Self::Tcp(listener, tls) => {
                let (stream, peer) = Callers::Clients.accept("HTTP", || listener.accept()).await;
                Accepted::Tcp(stream, peer, tls.clone())
            }
            Self::Unix(listener, _) => {
                Accepted::Unix(Callers::Clients.accept("HTTP", || listener.accept()).await.0)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn an_address_in_use_is_named() {
        let any = "127.0.0.1:0".parse().expect("an address");
        let first = bind(&[any], None).expect("a free port");
        let address = first[0].local_addr().expect("bound");
        let error = bind(&[address], None).expect_err("taken");
        assert!(
            error.to_string().starts_with(&format!("cannot listen for HTTP on {address}: ")),
            "{error}"
        );
    }

    #[test]
    fn a_socket_replaces_a_dead_one_and_leaves_everything_else_alone() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("http.sock");
        let permissions = UnixSockets { mode: Some(0o640), ..UnixSockets::default() };
        drop(
            std::os::unix::net::UnixListener::bind(&path).expect("a socket nobody serves any more"),
        );
        let open =
            bind_unix(std::slice::from_ref(&path), &permissions).expect("the dead one is replaced");
        assert_eq!(std::fs::metadata(&path).expect("there").permissions().mode() & 0o777, 0o640);
        let error =
            bind_unix(std::slice::from_ref(&path), &permissions).expect_err("somebody listens");
        assert!(error.to_string().contains("another process listens there"), "{error}");
        drop(open);
        assert!(!path.exists(), "removed at the end");
        std::fs::write(&path, "precious").expect("written");
        bind_unix(std::slice::from_ref(&path), &permissions).expect_err("a file is in the way");
        assert_eq!(std::fs::read_to_string(&path).expect("still there"), "precious");
    }
}
