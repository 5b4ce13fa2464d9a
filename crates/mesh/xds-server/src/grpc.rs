//! gRPC over HTTP/2, as far as one bidirectional stream needs it: messages with a length prefix,
//! and a status at the end. See <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{HeaderMap, Response};
use prost::Message;
use xds::limits::REQUEST_BYTES_MAX;

/// Compression flag and length before each message.
const PREFIX_BYTES: usize = 5;
const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// End of a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Status {
    pub code: Code,
    pub message: String,
}

/// Status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    Ok = 0,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    Unimplemented = 12,
    Unavailable = 14,
}

impl Status {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns the status of a call that completed or that the client closed.
    pub(crate) fn ok() -> Self {
        Self::new(Code::Ok, "")
    }

    fn trailers(&self) -> HeaderMap {
        let mut trailers = HeaderMap::new();
        trailers.insert(STATUS, HeaderValue::from(self.code as u16));
        if !self.message.is_empty() {
            // Other characters must be percent-encoded; error texts do without them.
            let plain = |c: char| if (' '..='~').contains(&c) && c != '%' { c } else { ' ' };
            let message: String = self.message.chars().map(plain).collect();
            trailers.extend(HeaderValue::try_from(message).map(|message| (MESSAGE, message)));
        }
        trailers
    }
}

/// Refuses a call before it has begun.
pub(crate) fn refuse(mut respond: SendResponse<Bytes>, status: &Status) {
    let mut response = Response::new(());
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response.headers_mut().extend(status.trailers());
    // The connection may be gone.
    let _ = respond.send_response(response, true);
}

/// Accepts a call. Returns the stream for its responses; `None` if the connection is gone.
pub(crate) fn accept(mut respond: SendResponse<Bytes>) -> Option<Responses> {
    let mut response = Response::new(());
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    respond.send_response(response, false).ok().map(Responses)
}

/// The responses of a call.
pub(crate) struct Responses(SendStream<Bytes>);

impl Responses {
    /// Sends a message. It waits in memory until the client reads it, so callers limit how many are
    /// on their way.
    pub(crate) fn send(&mut self, message: &impl Message) -> Result<(), h2::Error> {
        let length = message.encoded_len();
        let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
        frame.put_u8(0);
        frame.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
        message.encode_raw(&mut frame);
        self.0.send_data(frame.freeze(), false)
    }

    /// Ends the call.
    pub(crate) fn end(mut self, status: &Status) {
        // The connection may be gone.
        let _ = self.0.send_trailers(status.trailers());
    }
}

/// The requests of a call.
pub(crate) struct Requests {
    stream: RecvStream,
    buffer: BytesMut,
}

impl Requests {
    pub(crate) fn new(stream: RecvStream) -> Self {
        Self { stream, buffer: BytesMut::new() }
    }

    /// Returns the next message; `None` after the last one. Nothing is lost if the future is
    /// dropped.
    pub(crate) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(message) = take_message(&mut self.buffer)? {
                if self.buffer.is_empty() {
                    // The first request of Envoy is a hundred times larger than the others. Its
                    // memory must not stay.
                    self.buffer = BytesMut::new();
                }
                let unreadable = |error| {
                    Status::new(Code::InvalidArgument, format!("unreadable request: {error}"))
                };
                return M::decode(message).map(Some).map_err(unreadable);
            }
            let Some(data) = self.stream.data().await else { return Ok(None) };
            let data = data.map_err(|error| Status::new(Code::Unavailable, error.to_string()))?;
            self.buffer.extend_from_slice(&data);
            // The error of a connection that is gone comes with the next read.
            let _ = self.stream.flow_control().release_capacity(data.len());
        }
    }
}

/// Takes a complete message from the buffer.
fn take_message(buffer: &mut BytesMut) -> Result<Option<Bytes>, Status> {
    let Some(&[compression, a, b, c, d]) = buffer.first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if compression != 0 {
        return Err(Status::new(Code::Unimplemented, "compressed messages are not supported"));
    }
    if length > REQUEST_BYTES_MAX {
        let text = format!("request of {length} bytes is larger than {REQUEST_BYTES_MAX} bytes");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    if buffer.len() < PREFIX_BYTES + length {
        return Ok(None);
    }
    buffer.advance(PREFIX_BYTES);
    Ok(Some(buffer.split_to(length).freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_taken_from_any_pieces() {
        let mut buffer = BytesMut::new();
        let mut taken = Vec::new();
        for byte in [0, 0, 0, 0, 2, 7, 8, 0, 0, 0, 0, 0, 0, 0] {
            buffer.put_u8(byte);
            taken.extend(take_message(&mut buffer).unwrap());
        }
        assert_eq!(taken, [&[7, 8][..], &[]]);
        assert_eq!(buffer.len(), 2);
    }

    #[test]
    fn wrong_prefixes_end_the_call() {
        let refused = |bytes: &[u8]| take_message(&mut BytesMut::from(bytes)).unwrap_err().code;
        assert_eq!(refused(&[1, 0, 0, 0, 0]), Code::Unimplemented);
        assert_eq!(refused(b"\0\xff\xff\xff\xff"), Code::ResourceExhausted);
    }

    #[test]
    fn a_status_fits_into_headers() {
        let trailers = Status::new(Code::NotFound, "no \"ä\"\n100%").trailers();
        assert_eq!(
            (&trailers["grpc-status"], &trailers["grpc-message"]),
            (&"5".parse().unwrap(), &"no \" \" 100 ".parse().unwrap())
        );
    }
}
