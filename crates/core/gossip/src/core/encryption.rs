//! Encryption and decryption of packets and streams, and handling of invalid ones. Two switches
//! allow a running pool to enable encryption: first no node verifies or encrypts, then all encrypt,
//! then all verify.

use super::{GossipCore, Output, ProblemKind};
use crate::keyring::{FrameVerifier, Keyring, SEAL_OVERHEAD};
use crate::limits::DATAGRAM_BYTES_MAX;
use crate::time::Time;
use crate::wire::WireError;
use crate::wire::stream::{Frame, SEAL_HEAD};
use crate::wire::swim::{Message, kind};
use std::borrow::Cow;
use std::net::SocketAddr;

/// Encryption settings of a pool.
#[derive(Debug)]
pub struct Encryption {
    /// Gossip encryption keys.
    pub keyring: Keyring,
    /// Reject unencrypted messages.
    pub verify_incoming: bool,
    /// Encrypt outgoing messages.
    pub verify_outgoing: bool,
}

impl GossipCore {
    /// Returns the number of payload bytes that fit into a datagram.
    pub(super) fn datagram_capacity(&self) -> usize {
        let seals = self.encryption.as_ref().is_some_and(|encryption| encryption.verify_outgoing);
        DATAGRAM_BYTES_MAX - if seals { SEAL_OVERHEAD } else { 0 }
    }

    /// Decrypts a datagram if necessary.
    pub(super) fn open_datagram<'a>(&self, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, WireError> {
        let Some(encryption) = &self.encryption else { return Ok(Cow::Borrowed(bytes)) };
        match encryption.keyring.open(&[], bytes) {
            Ok(plain) => Ok(Cow::Owned(plain)),
            Err(_) if !encryption.verify_incoming => Ok(Cow::Borrowed(bytes)),
            Err(error) => Err(error),
        }
    }

    /// Checks the first byte of an incoming stream, so that a frame that cannot be accepted is
    /// never decoded.
    pub fn check_stream_start(&self, first: u8) -> Result<(), WireError> {
        match &self.encryption {
            None if first == kind::ENCRYPT => Err(WireError::Encrypted),
            Some(encryption) if encryption.verify_incoming && first != kind::ENCRYPT => {
                Err(WireError::NotEncrypted)
            }
            _ => Ok(()),
        }
    }

    /// Returns a verifier for encrypted frames; `None` without encryption.
    pub fn frame_verifier(&self) -> Option<FrameVerifier> {
        self.encryption.as_ref().map(|encryption| encryption.keyring.verifier())
    }

    /// Rejects an incoming stream. Returns the response for the peer.
    pub fn on_invalid_stream(&mut self, now: Time, from: SocketAddr, error: &WireError) -> Vec<u8> {
        self.now = now;
        self.refuse(ProblemKind::Key, from, error)
    }

    /// Decrypts a stream frame if necessary.
    pub(super) fn open_frame(&self, frame: Frame) -> Result<Frame, WireError> {
        match (&self.encryption, frame) {
            (None, Frame::Sealed(_)) => Err(WireError::Encrypted),
            (Some(encryption), Frame::Sealed(bytes)) => {
                let (head, body) = bytes.split_at_checked(SEAL_HEAD).ok_or(WireError::Truncated)?;
                Frame::decode(&encryption.keyring.open(head, body)?)
            }
            (Some(encryption), _) if encryption.verify_incoming => Err(WireError::NotEncrypted),
            (_, plain) => Ok(plain),
        }
    }

    /// Encrypts a stream frame if necessary.
    pub(super) fn seal_frame(&mut self, plain: Vec<u8>) -> Vec<u8> {
        match &mut self.encryption {
            Some(encryption) if encryption.verify_outgoing => encryption.keyring.seal_frame(&plain),
            _ => plain,
        }
    }

    /// Queues a datagram and encrypts it if necessary.
    pub(super) fn put_datagram(&mut self, to: SocketAddr, plain: Vec<u8>) {
        let bytes = match &mut self.encryption {
            Some(encryption) if encryption.verify_outgoing => {
                encryption.keyring.seal_datagram(&plain)
            }
            _ => plain,
        };
        self.out.push(Output::Datagram { to, bytes });
    }

    /// Rejects a stream: logs the error and returns it as a message for the peer.
    pub(super) fn refuse(
        &mut self,
        kind: ProblemKind,
        from: SocketAddr,
        error: &dyn std::fmt::Display,
    ) -> Vec<u8> {
        self.note_refusal(kind, from, error);
        let response = Message::Error(error.to_string()).encode();
        self.seal_frame(response)
    }
}
