//! Encoding of log entries, which is the same in log files and on the network. Commands are copied
//! without encoding them again.
//!
//! An entry consists of the term (u64), the index (u64), the kind (u8: 0 blank, 1 command, 2
//! membership) and the payload. An append request consists of a MessagePack envelope and the
//! entries, each with its length. All numbers are little-endian.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use rpc::message;
use serde::{Deserialize, Serialize};

use super::types::{Command, Entry, LogId, Membership, TypeConfig, Vote, log_id};

/// Length of an entry's header, in bytes.
pub const ENTRY_HEADER_BYTES: usize = 17;

/// Error while decoding an entry or an append request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The data is shorter than announced.
    #[error("unexpected end of data")]
    Short,
    /// Unknown kind of entry.
    #[error("unknown kind of entry {0}; it was written by a newer version")]
    Kind(u8),
    /// Invalid MessagePack data.
    #[error("invalid message: {0}")]
    Message(String),
}

/// Appends an encoded entry.
pub fn put_entry(out: &mut impl BufMut, entry: &Entry) {
    out.put_u64_le(entry.log_id.leader_id.term);
    out.put_u64_le(entry.log_id.index);
    match &entry.payload {
        EntryPayload::Blank => out.put_u8(0),
        EntryPayload::Normal(Command(bytes)) => {
            out.put_u8(1);
            out.put_slice(bytes);
        }
        EntryPayload::Membership(membership) => {
            out.put_u8(2);
            out.put_slice(&message::encode(membership));
        }
    }
}

/// Returns the approximate memory size of an entry, in bytes.
#[must_use]
pub fn entry_size(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(Command(bytes)) => bytes.len(),
        EntryPayload::Membership(_) => 512,
    };
    ENTRY_HEADER_BYTES + payload + 64
}

/// Decodes an entry. A command shares memory with the input.
///
/// # Errors
/// See [`CodecError`].
pub fn get_entry(mut bytes: Bytes) -> Result<Entry, CodecError> {
    if bytes.len() < ENTRY_HEADER_BYTES {
        return Err(CodecError::Short);
    }
    let term = bytes.get_u64_le();
    let index = bytes.get_u64_le();
    let kind = bytes.get_u8();
    let payload = match kind {
        0 => EntryPayload::Blank,
        1 => EntryPayload::Normal(Command(bytes)),
        2 => {
            let membership: Membership =
                message::decode(&bytes).map_err(|error| CodecError::Message(error.to_string()))?;
            EntryPayload::Membership(membership)
        }
        kind => return Err(CodecError::Kind(kind)),
    };
    Ok(Entry { log_id: log_id(term, index), payload })
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    vote: Vote,
    prev_log_id: Option<LogId>,
    leader_commit: Option<LogId>,
    overdue_ms: u32,
}

/// Encodes an append request. `overdue` is the time since the leader's lease has ended.
#[must_use]
pub fn put_append(request: &AppendEntriesRequest<TypeConfig>, overdue: Duration) -> Bytes {
    let envelope = message::encode(&Envelope {
        vote: request.vote,
        prev_log_id: request.prev_log_id,
        leader_commit: request.leader_commit,
        overdue_ms: u32::try_from(overdue.as_millis()).unwrap_or(u32::MAX),
    });
    let size: usize = request.entries.iter().map(entry_size).sum();
    let mut out = BytesMut::with_capacity(8 + envelope.len() + size);
    out.put_u32_le(envelope.len() as u32);
    out.put_slice(&envelope);
    out.put_u32_le(request.entries.len() as u32);
    for entry in &request.entries {
        let at = out.len();
        out.put_u32_le(0);
        put_entry(&mut out, entry);
        let length = (out.len() - at - 4) as u32;
        out[at..at + 4].copy_from_slice(&length.to_le_bytes());
    }
    out.freeze()
}

/// Decodes the arguments of [`put_append`].
///
/// # Errors
/// See [`CodecError`].
pub fn get_append(
    mut bytes: Bytes,
) -> Result<(AppendEntriesRequest<TypeConfig>, Duration), CodecError> {
    let envelope = take(&mut bytes)?;
    let envelope: Envelope =
        message::decode(&envelope).map_err(|error| CodecError::Message(error.to_string()))?;
    if bytes.len() < 4 {
        return Err(CodecError::Short);
    }
    let count = bytes.get_u32_le() as usize;
    // Each entry needs at least a length and a header, so an invalid count cannot reserve more
    // memory than the request has.
    let mut entries = Vec::with_capacity(count.min(bytes.len() / (4 + ENTRY_HEADER_BYTES)));
    for _ in 0..count {
        entries.push(get_entry(take(&mut bytes)?)?);
    }
    let Envelope { vote, prev_log_id, leader_commit, overdue_ms } = envelope;
    let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
    Ok((request, Duration::from_millis(overdue_ms.into())))
}

/// Removes a length-prefixed part from the front.
fn take(bytes: &mut Bytes) -> Result<Bytes, CodecError> {
    if bytes.len() < 4 {
        return Err(CodecError::Short);
    }
    let length = bytes.get_u32_le() as usize;
    if bytes.len() < length {
        return Err(CodecError::Short);
    }
    Ok(bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::super::types::{Peer, PeerId};
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn append_requests_round_trip() {
        let voters = std::collections::BTreeSet::from([PeerId::from(1)]);
        let nodes = std::collections::BTreeMap::from([(PeerId::from(1), Peer::default())]);
        let membership = Membership::new(vec![voters], nodes).unwrap();
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(3, PeerId::from(1)),
            prev_log_id: Some(log_id(2, 9)),
            entries: vec![
                Entry { log_id: log_id(3, 10), payload: EntryPayload::Blank },
                Entry {
                    log_id: log_id(3, 11),
                    payload: EntryPayload::Normal(Command(Bytes::from_static(b"x"))),
                },
                Entry { log_id: log_id(3, 12), payload: EntryPayload::Membership(membership) },
            ],
            leader_commit: None,
        };
        let (back, overdue) = get_append(put_append(&request, Duration::from_secs(2))).unwrap();
        assert_eq!(overdue.as_secs(), 2);
        assert_eq!(
            (back.vote, back.prev_log_id, back.entries, back.leader_commit),
            (request.vote, request.prev_log_id, request.entries, request.leader_commit)
        );
    }

    proptest! {
        #[test]
        fn garbage_is_an_error(bytes: Vec<u8>) {
            // Must neither panic nor allocate memory for data that was only announced.
            let _ = get_entry(bytes.clone().into());
            let _ = get_append(bytes.into());
        }
    }
}
