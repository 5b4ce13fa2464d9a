//! Decoders for all external input (network, files, command line), each as a function that accepts
//! arbitrary bytes. Decoders must not panic or take long, and their results for valid input must be
//! consistent.
//!
//! This crate does not run an agent; it is only used by fuzzers and tests. Add new decoders to the
//! table below.

mod gossip;
mod http;
mod peering;
mod raft;
#[expect(dead_code, reason = "only tests take orders")]
#[path = "../../crates/runtime/http-api/src/standalone.rs"]
mod standalone;
mod state;
mod text;

/// A decoder.
pub struct Decoder {
    /// Name of the decoder.
    pub name: &'static str,
    /// Decodes input. Panics only if a check fails.
    pub feed: fn(&[u8]),
}

/// All decoders.
pub static DECODERS: &[Decoder] = &[
    Decoder { name: "gossip_packet", feed: gossip::packet },
    Decoder { name: "gossip_sealed", feed: gossip::sealed },
    Decoder { name: "gossip_stream", feed: gossip::stream },
    Decoder { name: "rpc", feed: raft::rpc },
    Decoder { name: "peer_message", feed: peering::message },
    Decoder { name: "raft_log", feed: raft::log },
    Decoder { name: "command", feed: state::command },
    Decoder { name: "snapshot", feed: state::snapshot },
    Decoder { name: "archive", feed: state::archive },
    Decoder { name: "http", feed: http::request },
    Decoder { name: "http_body", feed: http::body },
    Decoder { name: "dns", feed: http::dns },
    Decoder { name: "config", feed: text::config },
    Decoder { name: "flags", feed: text::flags },
    Decoder { name: "filter", feed: text::filter },
    Decoder { name: "acl_rules", feed: text::acl_rules },
    Decoder { name: "jwt", feed: text::jwt },
    Decoder { name: "config_entry", feed: text::config_entry },
];

/// Splits input into parts. Each is preceded by its length in two bytes (little-endian); the last
/// one may be shorter.
fn parts(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (part, rest) = rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        bytes = rest;
        Some(part)
    })
}
