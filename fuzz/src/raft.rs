//! Decoders for RPC between servers and for the Raft log.

use backend::transfer::{Pull, Push};
use bytes::{Bytes, BytesMut};
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use raft::codec::{get_append, put_append};
use raft::network::SnapshotPiece;
use raft::types::TypeConfig;
use raft::wal::files::LogDir;
use raft::wal::record::{Header, put_raw};
use raft::wal::recovery::recover;
use rpc::frame::{Frame, HANDSHAKE_RESPONSE_BYTES, HandshakeRequest, HandshakeResponse};
use rpc::limits::FRAME_TO_SERVER_MAX;
use rpc::message::{self, Method};
use server::request::Request;
use server_runtime::offer::Offer;

use super::parts;

/// Processes the frames of a connection and the messages of each method.
pub(super) fn rpc(bytes: &[u8]) {
    if let Some(handshake) = bytes.first_chunk() {
        let _ = HandshakeRequest::decode_after_first(*handshake);
    }
    if let Some(response) = bytes.first_chunk::<HANDSHAKE_RESPONSE_BYTES>() {
        let _ = HandshakeResponse::decode(*response);
    }
    let mut buffer = BytesMut::from(bytes);
    while let Ok(Some(frame)) = Frame::decode(&mut buffer, FRAME_TO_SERVER_MAX) {
        let payload = frame.payload;
        let _ = message::decode_response(&payload);
        match Method::from_byte(frame.method) {
            Some(
                Method::Request
                | Method::Forwarded
                | Method::Relayed
                | Method::Across
                | Method::ToPrimary,
            ) => {
                if let Ok((request, _trace)) = message::decode_request(&payload) {
                    let again = message::encode(&request);
                    assert!(message::decode::<Request>(&again).is_ok(), "a request can be sent on");
                    let _ = (message::time_limit(&request), message::is_read(&request));
                }
            }
            Some(Method::Offer) => drop(message::decode::<Offer>(&payload)),
            Some(Method::Append) => {
                if let Ok((request, overdue)) = get_append(payload) {
                    let (again, _) = get_append(put_append(&request, overdue))
                        .expect("what was read can be written and read again");
                    assert_eq!(again.entries, request.entries);
                }
            }
            Some(Method::Vote | Method::PreVote) => {
                drop(message::decode::<VoteRequest<TypeConfig>>(&payload));
            }
            Some(Method::TransferLeader) => {
                drop(message::decode::<TransferLeaderRequest<TypeConfig>>(&payload));
            }
            Some(Method::SnapshotPiece) => drop(message::decode::<SnapshotPiece>(&payload)),
            Some(Method::Pull) => drop(message::decode::<Pull>(&payload)),
            Some(Method::Push) => drop(message::decode::<Push>(&payload)),
            // `AutoConfig` requests are decoded by their handler.
            Some(Method::AutoConfig | Method::Ping | Method::Status) | None => {}
        }
    }
}

/// Reads a log of two files. The first byte is the number of records in the first one. The
/// checksums are valid, so that the code after their verification is covered.
pub(super) fn log(bytes: &[u8]) {
    const NONCE: u64 = 3;
    let Some((&first, bytes)) = bytes.split_first() else { return };
    let path = std::env::temp_dir().join(format!("concord-decoders-{}", std::process::id()));
    let dir = LogDir::open(&path).expect("a folder for temporary files");
    let mut files = [1, 2].map(|sequence| {
        Header { sequence, nonce: NONCE, has_durability_marker: false }.encode().to_vec()
    });
    for (number, part) in parts(bytes).enumerate() {
        let file = usize::from(number >= usize::from(first));
        put_raw(&mut files[file], NONCE, part);
    }
    for (sequence, bytes) in [1, 2].into_iter().zip(files) {
        std::fs::write(dir.segment(sequence), bytes).expect("room for temporary files");
    }
    if let Ok(found) = recover(&dir, 1000) {
        let next = found.marks.next;
        assert_eq!(
            next,
            found.marks.first() + found.positions.len() as u64,
            "every entry has its place"
        );
    }
    // Input that is not a valid record.
    let _ = raft::wal::record::get(&Bytes::copy_from_slice(bytes), NONCE);
    let _ = std::fs::remove_dir_all(path);
}
