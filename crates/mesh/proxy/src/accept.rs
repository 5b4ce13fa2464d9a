//! Accepts connections, for all listeners.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::limits::{ACCEPT_RETRY_DELAY, CONNECTIONS_MAX};

/// Accepts connections until `stop` is cancelled. Each is handled in a separate task, and at most
/// [`CONNECTIONS_MAX`] are open at a time.
pub async fn accept<F>(
    connections: &TaskTracker,
    socket: &TcpListener,
    stop: &CancellationToken,
    handle: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = tokio::select! {
            Ok(permit) = Arc::clone(&permits).acquire_owned() => permit,
            () = stop.cancelled(), if permits.available_permits() == 0 => return,
        };
        let accepted = tokio::select! {
            accepted = socket.accept() => accepted,
            // The system resets connections that wait when a listener is closed.
            () = stop.cancelled() => match next_waiting(socket) {
                Some(accepted) => accepted,
                None => return,
            },
        };
        match accepted {
            Ok((stream, address)) => {
                let handled = handle(stream, address);
                connections.spawn(async move {
                    let _permit = permit;
                    handled.await;
                });
            }
            Err(error) => {
                // Out of file descriptors, most likely: without a delay this loop would spin.
                tracing::warn!(target: "agent::proxy", %error, "cannot accept a connection");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Returns a connection that waits to be accepted, if any.
fn next_waiting(socket: &TcpListener) -> Option<io::Result<(TcpStream, SocketAddr)>> {
    let (stream, address) = SockRef::from(socket).accept().ok()?;
    let accepted = || {
        stream.set_nonblocking(true)?;
        let address = address.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok((TcpStream::from_std(stream.into())?, address))
    };
    Some(accepted())
}
