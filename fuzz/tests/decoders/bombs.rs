//! Small compressed inputs that decode to millions of values. Random changes do not find them.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use gossip::wire::msgpack::Writer;
use gossip::wire::packet::deflate;
use gossip::wire::stream::Frame;
use gossip::wire::swim::Message;

const ELEMENTS: usize = 5_000_000;
const EMPTY_TEXT: u8 = 0xa0;

/// Returns the bombs for a decoder.
pub fn of(decoder: &str) -> Vec<Vec<u8>> {
    match decoder {
        "gossip_stream" => {
            let query = [&[4], &*list_field("Filters", EMPTY_TEXT)].concat();
            let key_response = [&[8], &*list_field("Keys", EMPTY_TEXT)].concat();
            // Each list is short, but the field is repeated.
            let mut state = Writer::message(2);
            state.map(ELEMENTS / 1000);
            for _ in 0..ELEMENTS / 1000 {
                state.text("LeftMembers").array(1000).append(&[EMPTY_TEXT; 1000]);
            }
            [query, key_response, state.finish()].map(gossip_stream).into()
        }
        "archive" => {
            let of_consul = [b"\x81\xa9LastIndex\x01\x02", &*list_field("Value", 0)].concat();
            let service = [b"\x81\xa7service", &*list_field("Tags", EMPTY_TEXT)].concat();
            let length = (service.len() as u32).to_le_bytes();
            let own = [&b"concord\0\x01"[..], &[0; 8], &[2], &length, &service].concat();
            vec![archive(&of_consul), archive(&own)]
        }
        _ => Vec::new(),
    }
}

/// Returns a MessagePack map whose only field is a long list.
fn list_field(name: &str, element: u8) -> Vec<u8> {
    let mut writer = Writer::new();
    writer.map(1).text(name).array(ELEMENTS).append(&vec![element; ELEMENTS]);
    writer.finish()
}

fn gossip_stream(serf_message: Vec<u8>) -> Vec<u8> {
    [vec![0], deflate(&Frame::Message(Message::User(serf_message)).encode())].concat()
}

fn archive(state: &[u8]) -> Vec<u8> {
    let mut header = tar::Header::new_ustar();
    header.set_path("state.bin").unwrap();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(state.len() as u64);
    header.set_cksum();
    let mut encoder = GzEncoder::new(vec![0], Compression::default());
    encoder.write_all(header.as_bytes()).unwrap();
    encoder.write_all(state).unwrap();
    encoder.finish().unwrap()
}
