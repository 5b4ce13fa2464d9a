//! Copies bytes between two connections.

use std::io;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

use crate::limits::{BUFFER_BYTES, KEEPALIVE};

/// Sends small packets at once, and notices a peer that is gone.
pub(crate) fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))
}

/// Copies in both directions until both are closed. When one side closes its direction, the other direction stays open. Returns
/// the number of bytes from the first to the second, and back.
pub(crate) async fn copy(
    first: &mut (impl AsyncRead + AsyncWrite + Unpin),
    second: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<(u64, u64)> {
    copy_bidirectional_with_sizes(first, second, BUFFER_BYTES, BUFFER_BYTES).await
}

/// Copies between two plain connections without passing the bytes through this program, until both directions are closed. Returns
/// the number of bytes from the first to the second, and back.
///
/// # Errors
/// Fails when a connection breaks.
pub async fn splice(first: &mut TcpStream, second: &mut TcpStream) -> io::Result<(u64, u64)> {
    tokio_splice::zero_copy_bidirectional(first, second).await
}
