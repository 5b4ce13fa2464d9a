//! Escaping of `:path` before the HTTP library parses it; see [`super::super::raw_target`].
//!
//! curl selects HTTP/2 on its own for HTTPS, and sends `?filter=Node=="n1"` as it is. Only a path
//! that the client keeps out of the dynamic table (RFC 7541, section 6.2.2) is escaped, so the
//! compression state of both sides stays the same. A path in that table must keep its length. Its
//! `#` becomes a space, so that the library rejects the path instead of cutting it. Everything else
//! is passed on unchanged, and the library decides whether it is valid.

use std::io;

use budget::Charge;
use bytes::{BufMut as _, Bytes, BytesMut};
use futures::StreamExt as _;
use httlib_huffman::DecoderSpeed;
use tokio_util::codec::{Decoder, FramedRead};
use tokio_util::io::StreamReader;

use super::super::raw_target::is_refused;
use super::PREFACE;
use super::backlog::Backlog;
use crate::limits::{HTTP2_TRAILER_BYTES_MAX, HTTP2_TURN_BYTES, HTTP2_TURN_FRAMES};
use crate::sockets::Wire;

const FRAME_HEAD_BYTES: usize = 9;
/// Maximum size of a frame's payload; the server does not raise the default.
const PAYLOAD_BYTES_MAX: usize = 16_384;
const TYPE_DATA: u8 = 0;
const TYPE_HEADERS: u8 = 1;
const TYPE_PUSH_PROMISE: u8 = 5;
const TYPE_CONTINUATION: u8 = 9;
const FLAG_END_HEADERS: u8 = 0x04;
const FLAG_PADDED: u8 = 0x08;
const FLAG_PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// Indexes of `:path` in the static table.
const PATH_INDEXES: [usize; 2] = [4, 5];

/// Returns the connection with escaped paths. `received` was already read from it. `memory` is
/// charged while a head of at most `head_bytes_max` waits for further frames.
pub(super) fn escaping<S: Wire>(
    stream: S,
    received: &[u8],
    memory: Charge,
    head_bytes_max: usize,
    backlog: Backlog,
) -> impl Wire + use<S> {
    let (reader, writer) = tokio::io::split(stream);
    let mut frames = FramedRead::new(
        reader,
        Frames {
            unchanged: PREFACE.len(),
            memory,
            head_bytes_max,
            ends_head: false,
            backlog,
            last_stream: 0,
        },
    );
    frames.read_buffer_mut().extend_from_slice(received);
    tokio::io::join(StreamReader::new(frames.enumerate().then(pace).boxed()), writer)
}

/// Interrupts the library, which decodes all available frames before it hands over a request.
async fn pace((number, piece): (usize, io::Result<Bytes>)) -> io::Result<Bytes> {
    let piece = piece?;
    if piece.len() >= HTTP2_TURN_BYTES || (number + 1).is_multiple_of(HTTP2_TURN_FRAMES) {
        // Yielding is not enough, because the library polls again for each request.
        tokio::spawn(async {}).await?;
    }
    Ok(piece)
}

/// Decoder that finds the `HEADERS` frames.
struct Frames {
    /// Number of bytes before the next frame.
    unchanged: usize,
    memory: Charge,
    head_bytes_max: usize,
    /// True if these bytes complete a head of several frames.
    ends_head: bool,
    backlog: Backlog,
    /// Highest ID of a request.
    last_stream: u32,
}

impl Frames {
    /// Records the stream of a `HEADERS` frame. Returns whether it had one before.
    fn is_trailer(&mut self, frame: &[u8]) -> bool {
        let stream = u32::from_be_bytes([frame[5] & 0x7F, frame[6], frame[7], frame[8]]);
        let is_known = stream <= self.last_stream;
        self.last_stream = self.last_stream.max(stream);
        is_known
    }
}

impl Decoder for Frames {
    type Item = Bytes;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<Bytes>> {
        if self.unchanged == 0 {
            let Some(&[high, middle, low, kind, flags, ..]) = input.get(..FRAME_HEAD_BYTES) else {
                return Ok(None);
            };
            // Clients cannot push (RFC 9113, section 8.4), but the library stores the head first.
            if kind == TYPE_PUSH_PROMISE {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let payload = u32::from_be_bytes([0, high, middle, low]) as usize;
            let length = FRAME_HEAD_BYTES + payload;
            let is_escaped = kind == TYPE_HEADERS && payload <= PAYLOAD_BYTES_MAX;
            if is_escaped && input.len() < length {
                return Ok(None);
            }
            let is_last = flags & FLAG_END_HEADERS != 0;
            let is_short = is_last && payload <= HTTP2_TRAILER_BYTES_MAX;
            if (kind == TYPE_HEADERS && self.is_trailer(input) && !is_short)
                || (kind == TYPE_DATA && payload > 0 && !self.backlog.add())
            {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            // Compression lets a small frame fill the whole list of fields.
            if kind == TYPE_HEADERS && !is_last && !self.memory.add(3 * self.head_bytes_max) {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            self.ends_head = kind == TYPE_CONTINUATION && is_last;
            if is_escaped {
                let frame = input.split_to(length).freeze();
                return Ok(Some(with_escaped_path(&frame).unwrap_or(frame)));
            }
            self.unchanged = length;
        }
        let length = self.unchanged.min(input.len());
        self.unchanged -= length;
        if self.unchanged == 0 && self.ends_head {
            self.memory.release();
        }
        Ok((length > 0).then(|| input.split_to(length).freeze()))
    }
}

/// Returns a `HEADERS` frame with its path escaped, or `None` if it stays as it is.
fn with_escaped_path(frame: &[u8]) -> Option<Bytes> {
    let flags = frame[4];
    let padding_length = usize::from(flags & FLAG_PADDED != 0);
    let priority = if flags & FLAG_PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
    let mut rest = frame.get(FRAME_HEAD_BYTES + padding_length + priority..)?;
    let is_indexed = skip_to_path(&mut rest)?;
    let before = &frame[..frame.len() - rest.len()];
    let mut path = Vec::new();
    match string(&mut rest)? {
        (true, coded) => httlib_huffman::decode(coded, &mut path, DecoderSpeed::FourBits).ok()?,
        (false, plain) => path.extend_from_slice(plain),
    }
    let must_change = |byte: u8| if is_indexed { byte == b'#' } else { is_refused(byte) };
    if !path.iter().copied().any(must_change) {
        return None;
    }
    let escape = |byte: u8| match must_change(byte) {
        true if is_indexed => vec![b' '],
        true => format!("%{byte:02X}").into_bytes(),
        false => vec![byte],
    };
    let mut changed = BytesMut::from(before);
    put_string(&mut changed, &path.into_iter().flat_map(escape).collect::<Vec<u8>>());
    changed.put_slice(rest);
    let payload = changed.len() - FRAME_HEAD_BYTES;
    changed[..3].copy_from_slice(&u32::try_from(payload).ok()?.to_be_bytes()[1..]);
    (payload <= PAYLOAD_BYTES_MAX).then(|| changed.freeze())
}

/// Moves to the value of a literal `:path` (RFC 7541, section 6). Returns whether it is added to the
/// dynamic table.
fn skip_to_path(block: &mut &[u8]) -> Option<bool> {
    loop {
        let (bits, is_literal) = match block.first()? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(block, bits)?;
        if is_literal && PATH_INDEXES.contains(&index) {
            return Some(bits == 6);
        }
        if is_literal {
            if index == 0 {
                string(block)?;
            }
            string(block)?;
        }
    }
}

/// Reads an integer with a prefix of this many bits (RFC 7541, section 5.1).
fn integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let full = (1 << bits) - 1;
    let mut value = usize::from(*block.split_off_first()?) & full;
    if value < full {
        return Some(value);
    }
    // Larger values do not fit into a frame.
    for shift in [0, 7, 14] {
        let byte = *block.split_off_first()?;
        value += usize::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Reads a string (RFC 7541, section 5.2). Returns whether it has Huffman coding, and its bytes.
fn string<'b>(block: &mut &'b [u8]) -> Option<(bool, &'b [u8])> {
    let is_coded = *block.first()? >= 0x80;
    let length = integer(block, 7)?;
    Some((is_coded, block.split_off(..length)?))
}

/// Appends a string without Huffman coding.
fn put_string(block: &mut BytesMut, bytes: &[u8]) {
    block.put_u8(bytes.len().min(0x7F) as u8);
    if let Some(mut rest) = bytes.len().checked_sub(0x7F) {
        while rest >= 0x80 {
            block.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        block.put_u8(rest as u8);
    }
    block.put_slice(bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).expect("short").to_be_bytes();
        [&length[1..], &[kind, 0x05, 0, 0, 0, 1], payload].concat()
    }

    /// Returns a request with a path that starts with this byte, between other fields.
    fn block(first: u8, path: &[u8], is_coded: bool) -> Vec<u8> {
        let mut block = BytesMut::from(&b"\x20\x82\x41\x01h\x00\x01\x04\x01\x04"[..]);
        block.put_u8(first);
        let (start, mut coded) = (block.len(), Vec::new());
        httlib_huffman::encode(path, &mut coded).expect("any bytes");
        put_string(&mut block, if is_coded { &coded } else { path });
        block[start] |= u8::from(is_coded) << 7;
        block.put_slice(b"\x87");
        block.to_vec()
    }

    fn passed(input: &[u8], piece: usize) -> Vec<u8> {
        let memory = budget::MemoryBudget::new(usize::MAX, usize::MAX).open(None);
        let (mut frames, mut buffer) = (
            Frames {
                unchanged: 0,
                memory,
                head_bytes_max: 0,
                ends_head: false,
                backlog: Backlog::new(None),
                last_stream: 0,
            },
            BytesMut::new(),
        );
        let mut output = Vec::new();
        for bytes in input.chunks(piece) {
            buffer.extend_from_slice(bytes);
            while let Some(bytes) = frames.decode(&mut buffer).expect("no errors") {
                output.extend_from_slice(&bytes);
            }
        }
        output
    }

    #[test]
    fn only_paths_outside_of_the_dynamic_table_are_escaped() {
        let path = format!("/{}?filter=N==\"n1\"", "x".repeat(300));
        let escaped = frame(TYPE_HEADERS, &block(0x04, path.replace('"', "%22").as_bytes(), false));
        for (is_coded, piece) in [(false, 1), (true, 7), (true, 4096)] {
            let raw = block(0x04, path.as_bytes(), is_coded);
            let data = frame(0, &frame(TYPE_HEADERS, &raw));
            let mut indexed = frame(TYPE_HEADERS, &block(0x44, path.as_bytes(), is_coded));
            // The next stream.
            indexed[8] = 3;
            let input = [&data[..], &frame(TYPE_HEADERS, &raw), &indexed].concat();
            assert_eq!(passed(&input, piece), [&data[..], &escaped, &indexed].concat());
        }
    }

    #[test]
    fn an_indexed_path_is_not_cut_at_a_number_sign() {
        let invalid = b"/v1/kv/a x?cas=9";
        assert!(http::uri::PathAndQuery::try_from(&invalid[..]).is_err());
        for is_coded in [false, true] {
            let input = frame(TYPE_HEADERS, &block(0x44, b"/v1/kv/a#x?cas=9", is_coded));
            assert_eq!(passed(&input, 7), frame(TYPE_HEADERS, &block(0x44, invalid, false)));
        }
    }

    proptest! {
        #[test]
        fn any_block_gives_one_complete_frame(first in 0..8_u8, rest: Vec<u8>) {
            let output = passed(&frame(TYPE_HEADERS, &[&[first], &rest[..]].concat()), 5);
            let length = u32::from_be_bytes([0, output[0], output[1], output[2]]);
            prop_assert_eq!(length as usize + FRAME_HEAD_BYTES, output.len());
        }
    }
}
