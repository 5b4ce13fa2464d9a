//! Server side of one bidirectional gRPC stream: its requests, its responses and its final status.

use bytes::{Bytes, BytesMut};
use grpc::{FrameError, MEDIA_TYPE, MESSAGE, STATUS};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Response};
use prost::Message;
use xds::limits::REQUEST_BYTES_MAX;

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

impl From<FrameError> for Status {
    fn from(error: FrameError) -> Self {
        let code = match error {
            FrameError::Compressed => Code::Unimplemented,
            FrameError::TooLarge { .. } => Code::ResourceExhausted,
        };
        Self::new(code, error.to_string())
    }
}

/// Refuses a call before it has begun.
pub(crate) fn refuse(mut respond: SendResponse<Bytes>, status: &Status) {
    let mut response = Response::new(());
    response.headers_mut().insert(CONTENT_TYPE, MEDIA_TYPE);
    response.headers_mut().extend(status.trailers());
    // The connection may be gone.
    let _ = respond.send_response(response, true);
}

/// Accepts a call. Returns the stream for its responses; `None` if the connection is gone.
pub(crate) fn accept(mut respond: SendResponse<Bytes>) -> Option<Responses> {
    let mut response = Response::new(());
    response.headers_mut().insert(CONTENT_TYPE, MEDIA_TYPE);
    respond.send_response(response, false).ok().map(Responses)
}

/// The responses of a call.
pub(crate) struct Responses(SendStream<Bytes>);

impl Responses {
    /// Sends a message. It waits in memory until the client reads it, so callers limit how many are
    /// on their way.
    pub(crate) fn send(&mut self, message: &impl Message) -> Result<(), h2::Error> {
        self.0.send_data(grpc::encode(message), false)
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
            if let Some(message) = grpc::take_message(&mut self.buffer, REQUEST_BYTES_MAX)? {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_fits_into_headers() {
        let trailers = Status::new(Code::NotFound, "no \"ä\"\n100%").trailers();
        assert_eq!(
            (&trailers["grpc-status"], &trailers["grpc-message"]),
            (&"5".parse().unwrap(), &"no \" \" 100 ".parse().unwrap())
        );
    }
}
