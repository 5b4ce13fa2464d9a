//! Reader and writer of a connection, in plain text or with TLS.

use std::io;
use std::os::fd::AsFd as _;

use tokio::io::{DuplexStream, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::Handle;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

/// Reading half of a connection.
pub type Reader = Either<OwnedReadHalf, ReadHalf<Either<TlsStream<TcpStream>, DuplexStream>>>;
/// Writing half of a connection.
pub type Writer = Either<OwnedWriteHalf, WriteHalf<Either<TlsStream<TcpStream>, DuplexStream>>>;

/// Connection that is ready for the handshake.
pub struct Wire {
    /// Incoming data.
    pub reader: Reader,
    /// Outgoing data.
    pub writer: Writer,
}

impl Wire {
    /// Creates a plain-text connection.
    #[must_use]
    pub fn plain(stream: TcpStream) -> Self {
        let (reader, writer) = stream.into_split();
        Self { reader: Either::Left(reader), writer: Either::Left(writer) }
    }

    /// Creates a TLS connection, for the client or the server side.
    #[must_use]
    pub fn tls(stream: impl Into<TlsStream<TcpStream>>) -> Self {
        Self::split(Either::Left(stream.into()))
    }

    /// Creates a connection without a socket, for simulated links.
    #[must_use]
    pub fn in_memory(stream: DuplexStream) -> Self {
        Self::split(Either::Right(stream))
    }

    fn split(stream: Either<TlsStream<TcpStream>, DuplexStream>) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self { reader: Either::Right(reader), writer: Either::Right(writer) }
    }

    /// Registers the socket with another runtime, so that its events do not wait for the threads of
    /// the current one.
    pub(crate) fn move_to(self, runtime: &Handle) -> io::Result<Self> {
        let _entered = runtime.enter();
        match (self.reader, self.writer) {
            (Either::Left(reader), Either::Left(writer)) => {
                let stream = reader.reunite(writer).map_err(io::Error::other)?;
                Ok(Self::plain(TcpStream::from_std(stream.into_std()?)?))
            }
            (Either::Right(reader), Either::Right(writer)) => {
                let mut stream = reader.unsplit(writer);
                if let Either::Left(tls) = &mut stream {
                    let socket = tls.get_mut().0;
                    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
                }
                Ok(Self::split(stream))
            }
            _ => Err(io::Error::other("the halves belong to different connections")),
        }
    }
}
