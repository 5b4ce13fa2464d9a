//! Encoding of the handshake and of frames.
//!
//! The client's handshake consists of the protocol byte, the version, the connection kind, 1 for a
//! server or 0, and the 16 bytes of the expected server ID (zeros for any server). The server
//! responds with the protocol byte, [`HandshakeResponse`] and two zero bytes. A frame consists of
//! the length of the rest (u32), the kind (u8), the method (u8), the call number (u64) and the
//! payload. All numbers are little-endian.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

/// First byte of an RPC connection. Consul uses 0 to 8 and, for TLS, 0x16.
pub const PROTOCOL_BYTE: u8 = 0xC0;

/// Version of the frame format and the methods. A server refuses agents with another version.
pub const VERSION: u8 = 2;

/// Length of the client's handshake, in bytes.
pub const HANDSHAKE_REQUEST_BYTES: usize = 20;

/// Length of the response to the handshake, in bytes.
pub const HANDSHAKE_RESPONSE_BYTES: usize = 4;

/// Length of the header between the length field and the payload, in bytes.
pub const HEADER_BYTES: usize = 10;

/// Number that no call has. A server that stops refuses it after the response to its last write: no
/// call without a response has changed anything, and none will.
pub(crate) const ALL_CALLS: u64 = 0;

/// Call number of a ping of the connection. A server answers with [`Kind::Ack`].
pub(crate) const PING_CALL: u64 = u64::MAX;

/// Purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConnectionKind {
    /// Requests from clients and other servers.
    Requests,
    /// Raft entries.
    Entries,
    /// Raft heartbeats, votes and leadership transfers.
    Heartbeats,
    /// Raft snapshots.
    Snapshots,
    /// Requests for `auto_encrypt` and `auto_config` from agents without a certificate.
    AutoConfig,
    /// Health checks of servers in other datacenters. On a shared connection, other calls would
    /// distort their round-trip times.
    Probes,
    /// Probes with large packets, which block their connection if they are lost. The server takes
    /// them for [`Self::Probes`].
    LargeProbes,
}

impl ConnectionKind {
    /// Returns whether the connection kind carries Raft messages, whose order must be preserved.
    #[must_use]
    pub fn is_of_raft(self) -> bool {
        matches!(self, Self::Entries | Self::Heartbeats | Self::Snapshots)
    }

    /// Returns the kind that the handshake names.
    #[must_use]
    pub fn announced(self) -> Self {
        if self == Self::LargeProbes { Self::Probes } else { self }
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [
            Self::Requests,
            Self::Entries,
            Self::Heartbeats,
            Self::Snapshots,
            Self::AutoConfig,
            Self::Probes,
        ]
        .into_iter()
        .find(|connection_kind| *connection_kind as u8 == byte)
    }
}

/// Handshake request of the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandshakeRequest {
    /// Purpose of the connection.
    pub connection_kind: ConnectionKind,
    /// ID of the expected server, because its address may have been reassigned. `None` accepts any
    /// server.
    pub server: Option<Uuid>,
    /// True if the client claims to be a server.
    pub is_from_server: bool,
}

/// Response to a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeResponse {
    /// The connection is accepted.
    Accepted,
    /// The server has another ID than expected.
    WrongServer,
    /// The version is not supported.
    WrongVersion,
    /// The server has too many connections.
    Full,
    /// The connection requires a server certificate, which the client does not have.
    NotAServer,
    /// The server only accepts TLS connections.
    WantsTls,
    /// Clients without a certificate can only use `auto_encrypt` and `auto_config` on this server.
    WantsCertificate,
    /// `auto_encrypt` and `auto_config` are disabled on this server or not available to this
    /// client.
    AutoConfigDisabled,
}

impl HandshakeResponse {
    fn from_byte(byte: u8) -> Option<Self> {
        use HandshakeResponse::{
            Accepted, AutoConfigDisabled, Full, NotAServer, WantsCertificate, WantsTls,
            WrongServer, WrongVersion,
        };
        [
            Accepted,
            WrongServer,
            WrongVersion,
            Full,
            NotAServer,
            WantsTls,
            WantsCertificate,
            AutoConfigDisabled,
        ]
        .into_iter()
        .find(|it| *it as u8 == byte)
    }

    /// Encodes the response.
    #[must_use]
    pub fn encode(self) -> [u8; HANDSHAKE_RESPONSE_BYTES] {
        [PROTOCOL_BYTE, self as u8, 0, 0]
    }

    /// Decodes a response.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a valid response.
    pub fn decode(bytes: [u8; HANDSHAKE_RESPONSE_BYTES]) -> Result<Self, FrameError> {
        match bytes {
            [PROTOCOL_BYTE, code, ..] => Self::from_byte(code).ok_or(FrameError::Handshake),
            _ => Err(FrameError::Handshake),
        }
    }
}

impl HandshakeRequest {
    /// Encodes the handshake.
    #[must_use]
    pub fn encode(self) -> [u8; HANDSHAKE_REQUEST_BYTES] {
        let mut bytes = [0; HANDSHAKE_REQUEST_BYTES];
        bytes[..4].copy_from_slice(&[
            PROTOCOL_BYTE,
            VERSION,
            self.connection_kind.announced() as u8,
            self.is_from_server.into(),
        ]);
        bytes[4..].copy_from_slice(self.server.unwrap_or(Uuid::nil()).as_bytes());
        bytes
    }

    /// Decodes a handshake without its protocol byte.
    ///
    /// # Errors
    /// Returns an error if the version or the connection kind is unknown.
    pub fn decode_after_first(
        bytes: [u8; HANDSHAKE_REQUEST_BYTES - 1],
    ) -> Result<Self, FrameError> {
        if bytes[0] != VERSION {
            return Err(FrameError::Version(bytes[0]));
        }
        let connection_kind = ConnectionKind::from_byte(bytes[1]).ok_or(FrameError::Handshake)?;
        let mut id = [0; 16];
        id.copy_from_slice(&bytes[3..]);
        let id = Uuid::from_bytes(id);
        Ok(Self {
            connection_kind,
            server: (!id.is_nil()).then_some(id),
            is_from_server: bytes[2] == 1,
        })
    }
}

/// Error in data from a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Invalid handshake.
    #[error("the peer did not send a valid greeting")]
    Handshake,
    /// Unsupported version.
    #[error("the peer uses version {0} of the protocol, this agent uses {VERSION}")]
    Version(u8),
    /// Frame that exceeds the size limit or is shorter than its header.
    #[error("the peer announced a frame of {0} bytes")]
    Length(usize),
    /// Unknown kind of frame.
    #[error("the peer sent a frame of unknown kind {0}")]
    Kind(u8),
}

/// Kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Call with its argument as the payload.
    Call,
    /// Response to the call with the same number.
    Reply,
    /// Cancellation of a call.
    Cancel,
    /// Rejection of a call because too many are in flight.
    Refused,
    /// First chunk of a large call or reply, after the length of the whole message (u32).
    Begin,
    /// Further chunk of the message with the same call number.
    Chunk,
    /// Answer to chunks and pings. The call number is the count of all received chunks, and the
    /// payload the time from the first to the last of them, in microseconds (u64).
    Ack,
    /// Report of a server that a call waits for a transfer that progresses.
    Progress,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        use Kind::{Ack, Begin, Call, Cancel, Chunk, Progress, Refused, Reply};
        [Call, Reply, Cancel, Refused, Begin, Chunk, Ack, Progress]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// Frame of an RPC connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Kind of the frame.
    pub kind: Kind,
    /// Method number; repeated in the response.
    pub method: u8,
    /// Call number, chosen by the client and unique on the connection.
    pub call: u64,
    /// Argument or result.
    pub payload: Bytes,
}

impl Frame {
    /// Creates a frame without a method and a payload.
    pub(crate) fn empty(kind: Kind, call: u64) -> Self {
        Self { kind, method: 0, call, payload: Bytes::new() }
    }

    /// Removes the length of the message from the payload of [`Kind::Begin`], and returns it.
    pub(crate) fn take_message_length(&mut self) -> Result<usize, FrameError> {
        let length =
            self.payload.try_get_u32_le().map_err(|it| FrameError::Length(it.available))?;
        Ok(length as usize)
    }

    /// Appends the encoded frame to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        out.reserve(4 + HEADER_BYTES + self.payload.len());
        self.encode_header(self.payload.len(), out);
        out.put_slice(&self.payload);
    }

    /// Appends the part of the frame that precedes a payload of `length` bytes.
    pub(crate) fn encode_header(&self, length: usize, out: &mut BytesMut) {
        out.put_u32_le((HEADER_BYTES + length) as u32);
        out.put_u8(self.kind as u8);
        out.put_u8(self.method);
        out.put_u64_le(self.call);
    }

    /// Removes the first frame from `buffer` and returns it, or `None` if it is incomplete. The
    /// payload shares memory with the buffer.
    ///
    /// # Errors
    /// Returns an error if the length is greater than `max` or less than the header length, or if
    /// the kind is unknown. The connection must then be closed.
    pub fn decode(buffer: &mut BytesMut, max: usize) -> Result<Option<Self>, FrameError> {
        let Some(length) = buffer.first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length < HEADER_BYTES || length > max {
            return Err(FrameError::Length(length));
        }
        if buffer.len() < 4 + length {
            return Ok(None);
        }
        buffer.advance(4);
        let mut body = buffer.split_to(length).freeze();
        let kind = body.get_u8();
        let kind = Kind::from_byte(kind).ok_or(FrameError::Kind(kind))?;
        Ok(Some(Self { kind, method: body.get_u8(), call: body.get_u64_le(), payload: body }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn greeting_round_trips() {
        for server in [None, Some(Uuid::from_u128(7))] {
            let handshake = HandshakeRequest {
                connection_kind: ConnectionKind::Snapshots,
                server,
                is_from_server: true,
            };
            let bytes = handshake.encode();
            assert_eq!(bytes[0], PROTOCOL_BYTE);
            let rest: [u8; HANDSHAKE_REQUEST_BYTES - 1] = bytes[1..].try_into().unwrap();
            assert_eq!(HandshakeRequest::decode_after_first(rest), Ok(handshake));
        }
        assert_eq!(
            HandshakeResponse::decode(HandshakeResponse::Full.encode()),
            Ok(HandshakeResponse::Full)
        );
        assert_eq!(HandshakeResponse::decode(*b"HTTP"), Err(FrameError::Handshake));
    }

    #[test]
    fn invalid_lengths_are_rejected_before_memory_is_allocated() {
        let mut buffer = BytesMut::from(&u32::MAX.to_le_bytes()[..]);
        assert_eq!(Frame::decode(&mut buffer, 1000), Err(FrameError::Length(u32::MAX as usize)));
        let mut buffer = BytesMut::from(&3u32.to_le_bytes()[..]);
        assert_eq!(Frame::decode(&mut buffer, 1000), Err(FrameError::Length(3)));
    }

    proptest! {
        #[test]
        fn frames_are_decoded_from_partial_reads(method: u8, call: u64, payload: Vec<u8>, cut in 0usize..64) {
            let frame = Frame { kind: Kind::Call, method, call, payload: payload.into() };
            let mut bytes = BytesMut::new();
            frame.encode(&mut bytes);
            frame.encode(&mut bytes);
            let cut = cut.min(bytes.len());
            let mut buffer = BytesMut::from(&bytes[..cut]);
            let mut found = Vec::new();
            while let Some(frame) = Frame::decode(&mut buffer, 1 << 20).unwrap() {
                found.push(frame);
            }
            buffer.extend_from_slice(&bytes[cut..]);
            while let Some(frame) = Frame::decode(&mut buffer, 1 << 20).unwrap() {
                found.push(frame);
            }
            prop_assert_eq!(found, vec![frame.clone(), frame]);
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let mut buffer = BytesMut::from(&bytes[..]);
            while let Ok(Some(_)) = Frame::decode(&mut buffer, 1 << 10) {}
        }
    }
}
