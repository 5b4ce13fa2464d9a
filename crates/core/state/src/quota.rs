//! Quota for the size of the state.
//!
//! The leader writes its quota into each command of a client. So all servers decide alike, whatever
//! their settings are, and a replay repeats the original decisions.

use crate::command::{HEADER, with_field};
use crate::limits::{RESERVE_BYTES_MIN, RESERVE_PART};

/// First key in the map of a limited command, and the marker of its 64-bit value.
const FIELD: &[u8] = b"\xa4$max\xcf";

/// Size up to which writes can grow the state, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota(pub u64);

impl Quota {
    /// Quota that is never reached.
    pub const UNLIMITED: Self = Self(u64::MAX);

    /// Returns the size of the reserve for essential writes, in bytes.
    #[must_use]
    pub fn reserve(self) -> u64 {
        (self.0 / RESERVE_PART).max(RESERVE_BYTES_MIN)
    }

    /// Adds the quota to an encoded command. All servers then check its cost when they apply it.
    #[must_use]
    pub fn attach(self, command: &[u8]) -> Vec<u8> {
        with_field(command, FIELD, &self.0.to_be_bytes())
    }

    /// Returns the quota of an encoded command, if it has one, and the fields that follow.
    pub(crate) fn split(command: &[u8]) -> (Option<Self>, &[u8]) {
        let mut fields = command.get(HEADER..).unwrap_or_default();
        if rmp::decode::read_map_len(&mut fields).is_err() {
            return (None, &[]);
        }
        match fields.strip_prefix(FIELD).and_then(<[u8]>::split_first_chunk) {
            Some((bytes, rest)) => (Some(Self(u64::from_be_bytes(*bytes))), rest),
            None => (None, fields),
        }
    }
}
