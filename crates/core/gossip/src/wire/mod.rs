//! Encoding and decoding of messages. The functions of this module are pure: they convert bytes to
//! a message or an error, or the reverse, and know nothing about the cluster.

pub mod msgpack;
pub mod packet;
pub mod serf;
pub mod stream;
pub mod swim;
pub mod tags;

/// Reason for rejecting bytes from a peer. Rejected bytes do not change any state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The input ends in the middle of a value.
    #[error("message is truncated")]
    Truncated,
    /// A msgpack value does not have the type of its field.
    #[error("expected {expected}, found msgpack byte 0x{found:02x}")]
    Type {
        /// Expected type of the field.
        expected: &'static str,
        /// First byte of the value.
        found: u8,
    },
    /// A number does not fit its field.
    #[error("number out of range")]
    Range,
    /// Text is not valid UTF-8.
    #[error("text is not UTF-8")]
    NotUtf8,
    /// A value exceeds a limit of this crate.
    #[error("{what} is longer than {max}")]
    TooLong {
        /// Name of the value.
        what: &'static str,
        /// Limit in bytes or entries.
        max: usize,
    },
    /// The message type is unknown or not allowed here.
    #[error("unknown message type {0}: this port may not be the one for gossip (8301 by default)")]
    UnknownMessage(u8),
    /// An address has neither 4 nor 16 bytes.
    #[error("address has {0} bytes")]
    Address(usize),
    /// The six version bytes are missing, are no valid range, or exclude our version.
    #[error("protocol versions are missing or not supported")]
    Version,
    /// A required name is empty.
    #[error("name is empty")]
    EmptyName,
    /// Envelopes are nested too deeply.
    #[error("envelopes nested too deeply")]
    Depth,
    /// A compound message has an empty part.
    #[error("compound message with an empty part")]
    EmptyPart,
    /// The message has a cluster label, but this pool has none.
    #[error("packet has a cluster label, but this pool has none")]
    Label,
    /// The message is encrypted, but there is no keyring.
    #[error("message is encrypted, but this pool has no keys")]
    Encrypted,
    /// The message is not encrypted, but the pool requires encryption.
    #[error("message is not encrypted, but this pool requires it")]
    NotEncrypted,
    /// No key decrypts the message.
    #[error("no key of this pool's keyring decrypts the message")]
    Undecipherable,
    /// The checksum does not match.
    #[error("checksum does not match")]
    Checksum,
    /// The compressed data is invalid.
    #[error("compressed data is invalid")]
    Compression,
}
