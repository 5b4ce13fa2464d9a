//! Reader and writer of a connection, in plain text or with TLS.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// Reading half of a connection.
pub type Reader = Box<dyn AsyncRead + Send + Unpin>;
/// Writing half of a connection.
pub type Writer = Box<dyn AsyncWrite + Send + Unpin>;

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
        Self { reader: Box::new(reader), writer: Box::new(writer) }
    }

    /// Creates a TLS connection, for the client or the server side.
    #[must_use]
    pub fn tls(stream: impl Into<TlsStream<TcpStream>>) -> Self {
        let (reader, writer) = tokio::io::split(stream.into());
        Self { reader: Box::new(reader), writer: Box::new(writer) }
    }
}
