//! Framing of gRPC: messages with a length prefix, and the status in headers or trailers. Callers
//! own the HTTP/2 connection. See <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.
//!
//! Start reading at [`encode`] and [`take_message`].

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue, TE};
use http::{HeaderMap, Request};
use percent_encoding::percent_decode;
use prost::Message;

/// Size of the compression flag and the length before each message.
pub const PREFIX_BYTES: usize = 5;
/// Content type of requests and responses.
pub const MEDIA_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");
/// Header or trailer with the status code.
pub const STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// Header or trailer with the percent-encoded error message.
pub const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
/// Status code for errors without a more specific code.
const UNKNOWN: usize = 2;

/// Reason why a message is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The message is compressed.
    #[error("compressed messages are not supported")]
    Compressed,
    /// The message exceeds the limit.
    #[error("message of {length} bytes is larger than {limit} bytes")]
    TooLarge {
        /// Announced size in bytes.
        length: usize,
        /// Maximum size in bytes.
        limit: usize,
    },
}

/// Status of a failed call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("status {code}: {message}")]
pub struct CallError {
    /// Status code.
    pub code: usize,
    /// Error message of the server.
    pub message: String,
}

/// Begins the request for a call. The path of `url` names the service and the method.
pub fn request(url: &str) -> http::request::Builder {
    Request::post(url).header(CONTENT_TYPE, MEDIA_TYPE).header(TE, "trailers")
}

/// Encodes a message with its prefix.
#[must_use]
pub fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    message.encode_raw(&mut frame);
    frame.freeze()
}

/// Removes the first message from the buffer and returns it without its prefix; `None` while it is
/// incomplete.
///
/// # Errors
/// Fails as soon as the prefix announces a compressed message, or one of more than `limit` bytes.
pub fn take_message(buffer: &mut BytesMut, limit: usize) -> Result<Option<Bytes>, FrameError> {
    let Some(&[compression, length @ ..]) = buffer.first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(length) as usize;
    if compression != 0 {
        return Err(FrameError::Compressed);
    }
    if length > limit {
        return Err(FrameError::TooLarge { length, limit });
    }
    if buffer.len() - PREFIX_BYTES < length {
        return Ok(None);
    }
    buffer.advance(PREFIX_BYTES);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// Checks the headers or trailers of a response. A response without a message has its status in the
/// headers.
///
/// # Errors
/// Fails if they contain a status other than success.
pub fn check_status(headers: &HeaderMap) -> Result<(), CallError> {
    let Some(code) = headers.get(STATUS).filter(|code| *code != "0") else { return Ok(()) };
    let message = headers.get(MESSAGE).map(HeaderValue::as_bytes).unwrap_or_default();
    Err(CallError {
        code: code.to_str().ok().and_then(|code| code.parse().ok()).unwrap_or(UNKNOWN),
        message: percent_decode(message).decode_utf8_lossy().into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_a_prefix() {
        assert_eq!(encode(&String::new())[..], [0, 0, 0, 0, 0]);
        assert_eq!(encode(&"ab".to_owned())[..], [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
    }

    #[test]
    fn messages_are_taken_from_any_pieces() {
        let mut buffer = BytesMut::new();
        let mut taken = Vec::new();
        for byte in [0, 0, 0, 0, 2, 7, 8, 0, 0, 0, 0, 0, 0, 0] {
            buffer.put_u8(byte);
            taken.extend(take_message(&mut buffer, 2).unwrap());
        }
        assert_eq!(taken, [&[7, 8][..], &[]]);
        assert_eq!(buffer.len(), 2);
    }

    #[test]
    fn compressed_and_large_messages_are_refused() {
        let refused = |bytes: &[u8]| take_message(&mut BytesMut::from(bytes), 2).unwrap_err();
        assert_eq!(refused(&[1, 0, 0, 0, 0]), FrameError::Compressed);
        assert_eq!(refused(&[0, 0, 0, 0, 3]), FrameError::TooLarge { length: 3, limit: 2 });
    }

    #[test]
    fn a_status_other_than_success_is_an_error() {
        let check = |code, message| {
            let headers = [(STATUS, code), (MESSAGE, message)];
            let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
            check_status(&headers.into_iter().collect()).map_err(|error| error.to_string())
        };
        assert_eq!(check_status(&HeaderMap::new()), Ok(()));
        assert_eq!(check("0", ""), Ok(()));
        assert_eq!(check("5", "a%20b%zz%"), Err("status 5: a b%zz%".to_owned()));
        assert_eq!(check("x", ""), Err("status 2: ".to_owned()));
    }
}
