//! Copies bytes between two connections.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

use crate::limits::{BUFFER_BYTES, KEEPALIVE};

/// Sends small packets at once, and notices a peer that is gone.
///
/// # Errors
/// Fails when the connection is broken.
pub fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))
}

/// Copies in both directions until both are closed. When one side closes its direction, the other
/// direction stays open. Returns the number of bytes from the first to the second, and back.
///
/// # Errors
/// Fails when a connection breaks, after all that it has received is copied.
pub async fn copy(
    first: &mut (impl AsyncRead + AsyncWrite + Unpin),
    second: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<(u64, u64)> {
    let mut first = Draining::new(first);
    let mut second = Draining::new(second);
    copy_bidirectional_with_sizes(&mut first, &mut second, BUFFER_BYTES, BUFFER_BYTES).await
}

/// Chooses whether closing a connection resets it, or ends it after the remaining data.
pub fn reset_on_close(stream: &TcpStream, resets: bool) {
    // It only fails for a connection that has ended.
    let _ = SockRef::from(stream).set_linger(resets.then_some(Duration::ZERO));
}

/// Prepares closing both connections after [`copy`]: if one was reset or has timed out, the other
/// one is reset too.
pub fn pass_on_end<const N: usize>(copied: &io::Result<(u64, u64)>, streams: [&TcpStream; N]) {
    let is_broken = copied.as_ref().is_err_and(|error| !follows_close(error));
    for stream in streams {
        reset_on_close(stream, is_broken);
    }
}

/// Returns whether an error means that the peer has closed the connection, so that its data is
/// complete. Some proxies do so without ending TLS first.
fn follows_close(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::BrokenPipe
            | ErrorKind::NotConnected
            | ErrorKind::UnexpectedEof
            | ErrorKind::WriteZero
    )
}

/// A connection that reports a failed write only after all received data is read. A server can
/// respond and close during a request.
struct Draining<'a, S> {
    stream: &'a mut S,
    failure: Option<io::Error>,
    is_drained: bool,
}

impl<'a, S> Draining<'a, S> {
    fn new(stream: &'a mut S) -> Self {
        Self { stream, failure: None, is_drained: false }
    }

    /// Writes, or discards the data after a failure: the sender may only read when it has sent
    /// everything.
    fn write<T>(
        &mut self,
        discarded: T,
        write: impl FnOnce(&mut S) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.failure.is_none() {
            match ready!(write(self.stream)) {
                Err(error) if !self.is_drained => self.failure = Some(error),
                written => return Poll::Ready(written),
            }
        }
        Poll::Ready(Ok(discarded))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Draining<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut *self.stream).poll_read(context, buffer));
        self.is_drained = buffer.filled().len() == before;
        let is_drained = self.is_drained;
        // The kernel reports a reset only once, to a read or a write.
        let reset = self.failure.take_if(|_| is_drained).filter(|failure| !follows_close(failure));
        Poll::Ready(reset.map_or(read, Err))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Draining<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.write(bytes.len(), |stream| Pin::new(stream).poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write((), |stream| Pin::new(stream).poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write((), |stream| Pin::new(stream).poll_shutdown(context))
    }
}
