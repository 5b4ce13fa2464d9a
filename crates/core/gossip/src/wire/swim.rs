//! Messages of the SWIM layer below Serf: `ping`, `ack`, `alive`, `suspect` and `dead`.

use super::WireError;
use super::msgpack::{Reader, Writer};
use crate::limits::{META_BYTES_MAX, NAME_BYTES_MAX};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Message types, the first byte of each message.
pub mod kind {
    #![expect(missing_docs, reason = "the names are the documentation")]
    pub const PING: u8 = 0;
    pub const INDIRECT_PING: u8 = 1;
    pub const ACK: u8 = 2;
    pub const SUSPECT: u8 = 3;
    pub const ALIVE: u8 = 4;
    pub const DEAD: u8 = 5;
    pub const PUSH_PULL: u8 = 6;
    pub const COMPOUND: u8 = 7;
    pub const USER: u8 = 8;
    pub const COMPRESS: u8 = 9;
    pub const ENCRYPT: u8 = 10;
    pub const NACK: u8 = 11;
    pub const CHECKSUM: u8 = 12;
    pub const ERROR: u8 = 13;
    pub const LABEL: u8 = 244;
}

/// Protocol versions of a node: SWIM minimum, maximum, current, then Serf minimum, maximum,
/// current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions(pub [u8; 6]);

impl Versions {
    /// Protocol versions of this crate.
    pub const OURS: Versions = Versions([1, 5, 2, 2, 5, 4]);

    /// Returns whether both current versions are within their ranges and the ranges overlap with
    /// ours.
    pub fn understood(self) -> bool {
        let [pmin, pmax, pcur, dmin, dmax, dcur] = self.0;
        let ours = Versions::OURS.0;
        pmin <= pcur
            && pcur <= pmax
            && dmin <= dcur
            && dcur <= dmax
            && pcur >= ours[0]
            && pcur <= ours[1]
            && dcur >= ours[3]
            && dcur <= ours[4]
    }

    /// Returns whether the node supports nacks for indirect pings.
    pub fn nacks(self) -> bool {
        self.0[1] >= 4
    }
}

/// Request for an ack, which proves that a node is alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ping {
    /// Sequence number, repeated in the ack.
    pub seq: u32,
    /// Name of the target node; empty matches any node at that address.
    pub node: String,
}

/// Request to ping another node on behalf of the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndirectPing {
    /// Sequence number, repeated in the ack.
    pub seq: u32,
    /// Address of the target node.
    pub target: SocketAddr,
    /// Name of the target node.
    pub node: String,
    /// Request a nack if the target does not respond.
    pub nack: bool,
}

/// Response to a ping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// Sequence number of the ping.
    pub seq: u32,
    /// Payload for Serf: the sender's network coordinate.
    pub payload: Vec<u8>,
}

/// Contents of a `suspect` or `dead` message: a node did not respond to `from`, or is known to be
/// dead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureReport {
    /// Incarnation that did not respond.
    pub incarnation: u32,
    /// Name of the node.
    pub node: String,
    /// Name of the sender. If it equals `node` in a `dead` message, the node has left by itself.
    pub from: String,
}

/// Announcement that a node is alive, with its address and tags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alive {
    /// Incarnation number, incremented by the node itself to refute.
    pub incarnation: u32,
    /// Node name, unique in the cluster.
    pub node: String,
    /// Address for datagrams and streams.
    pub addr: SocketAddr,
    /// Encoded tags.
    pub meta: Vec<u8>,
    /// Protocol versions.
    pub versions: Versions,
}

/// One message of a datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is documented at its type")]
pub enum Message {
    Ping(Ping),
    IndirectPing(IndirectPing),
    Ack(Ack),
    Nack {
        seq: u32,
    },
    Suspect(FailureReport),
    Alive(Alive),
    Dead(FailureReport),
    /// Serf message.
    User(Vec<u8>),
    /// Error message, in streams only.
    Error(String),
}

impl Message {
    /// Decodes one message that is not an envelope.
    pub fn decode(bytes: &[u8]) -> Result<Message, WireError> {
        let (&head, body) = bytes.split_first().ok_or(WireError::Truncated)?;
        let mut reader = Reader::new(body);
        Ok(match head {
            kind::PING => Message::Ping(decode_ping(&mut reader)?),
            kind::INDIRECT_PING => Message::IndirectPing(decode_indirect(&mut reader)?),
            kind::ACK => Message::Ack(decode_ack(&mut reader)?),
            kind::NACK => Message::Nack { seq: decode_ack(&mut reader)?.seq },
            kind::SUSPECT => Message::Suspect(decode_failure_report(&mut reader)?),
            kind::ALIVE => Message::Alive(decode_node(&mut reader)?.0),
            kind::DEAD => Message::Dead(decode_failure_report(&mut reader)?),
            kind::USER => Message::User(body.to_vec()),
            kind::ERROR => Message::Error(decode_error(&mut reader)?),
            other => return Err(WireError::UnknownMessage(other)),
        })
    }

    /// Encodes the message, type byte first.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Message::Ping(ping) => {
                let mut w = Writer::message(kind::PING);
                w.map(2).text("SeqNo").unsigned(ping.seq.into()).text("Node").text(&ping.node);
                w.finish()
            }
            Message::IndirectPing(ping) => {
                let mut w = Writer::message(kind::INDIRECT_PING);
                w.map(5).text("SeqNo").unsigned(ping.seq.into());
                w.text("Target").raw(&ip_bytes(ping.target.ip()));
                w.text("Port").unsigned(ping.target.port().into());
                w.text("Node").text(&ping.node).text("Nack").boolean(ping.nack);
                w.finish()
            }
            Message::Ack(ack) => {
                let mut w = Writer::message(kind::ACK);
                w.map(2).text("SeqNo").unsigned(ack.seq.into()).text("Payload").slice(&ack.payload);
                w.finish()
            }
            Message::Nack { seq } => {
                let mut w = Writer::message(kind::NACK);
                w.map(1).text("SeqNo").unsigned((*seq).into());
                w.finish()
            }
            Message::Suspect(report) => encode_failure_report(kind::SUSPECT, report),
            Message::Dead(report) => encode_failure_report(kind::DEAD, report),
            Message::Alive(alive) => {
                let mut w = Writer::message(kind::ALIVE);
                w.map(6);
                write_alive(&mut w, "Node", alive);
                w.finish()
            }
            Message::User(payload) => {
                let mut bytes = Vec::with_capacity(payload.len() + 1);
                bytes.push(kind::USER);
                bytes.extend_from_slice(payload);
                bytes
            }
            Message::Error(text) => {
                let mut w = Writer::message(kind::ERROR);
                w.map(1).text("Error").text(text);
                w.finish()
            }
        }
    }
}

fn encode_failure_report(kind: u8, report: &FailureReport) -> Vec<u8> {
    let mut w = Writer::message(kind);
    w.map(3).text("Incarnation").unsigned(report.incarnation.into());
    w.text("Node").text(&report.node).text("From").text(&report.from);
    w.finish()
}

/// Writes the six fields of a node. The key of its name differs between push/pull and `alive`.
pub(super) fn write_alive(w: &mut Writer, name_key: &str, alive: &Alive) {
    w.text("Incarnation").unsigned(alive.incarnation.into());
    w.text(name_key).text(&alive.node);
    w.text("Addr").raw(&ip_bytes(alive.addr.ip()));
    w.text("Port").unsigned(alive.addr.port().into());
    w.text("Meta").slice(&alive.meta).text("Vsn").raw(&alive.versions.0);
}

fn decode_ping(r: &mut Reader<'_>) -> Result<Ping, WireError> {
    let mut ping = Ping { seq: 0, node: String::new() };
    for _ in 0..r.map()? {
        match r.raw()? {
            b"SeqNo" => ping.seq = r.u32()?,
            b"Node" => ping.node = decode_name(r)?,
            _ => r.skip()?,
        }
    }
    Ok(ping)
}

fn decode_indirect(r: &mut Reader<'_>) -> Result<IndirectPing, WireError> {
    let mut seq = 0;
    let mut ip = &[][..];
    let mut port = 0;
    let mut node = String::new();
    let mut nack = false;
    for _ in 0..r.map()? {
        match r.raw()? {
            b"SeqNo" => seq = r.u32()?,
            b"Target" => ip = r.raw()?,
            b"Port" => port = r.u16()?,
            b"Node" => node = decode_name(r)?,
            b"Nack" => nack = r.boolean()?,
            _ => r.skip()?,
        }
    }
    Ok(IndirectPing { seq, target: SocketAddr::new(parse_ip(ip)?, port), node, nack })
}

fn decode_ack(r: &mut Reader<'_>) -> Result<Ack, WireError> {
    let mut ack = Ack { seq: 0, payload: Vec::new() };
    for _ in 0..r.map()? {
        match r.raw()? {
            b"SeqNo" => ack.seq = r.u32()?,
            b"Payload" => ack.payload = r.raw()?.to_vec(),
            _ => r.skip()?,
        }
    }
    Ok(ack)
}

fn decode_error(r: &mut Reader<'_>) -> Result<String, WireError> {
    let mut text = String::new();
    for _ in 0..r.map()? {
        match r.raw()? {
            b"Error" => text = r.text()?,
            _ => r.skip()?,
        }
    }
    Ok(text)
}

fn decode_failure_report(r: &mut Reader<'_>) -> Result<FailureReport, WireError> {
    let mut report = FailureReport { incarnation: 0, node: String::new(), from: String::new() };
    for _ in 0..r.map()? {
        match r.raw()? {
            b"Incarnation" => report.incarnation = r.u32()?,
            b"Node" => report.node = decode_name(r)?,
            b"From" => report.from = decode_name(r)?,
            _ => r.skip()?,
        }
    }
    if report.node.is_empty() { Err(WireError::EmptyName) } else { Ok(report) }
}

/// Decodes a node of an `alive` message or of a push/pull. Also returns the raw push/pull state.
pub(super) fn decode_node(r: &mut Reader<'_>) -> Result<(Alive, u64), WireError> {
    let mut incarnation = 0;
    let mut node = String::new();
    let mut ip = &[][..];
    let mut port = 0;
    let mut meta = &[][..];
    let mut vsn = &[][..];
    let mut state = 0;
    for _ in 0..r.map()? {
        match r.raw()? {
            b"Incarnation" => incarnation = r.u32()?,
            b"Node" | b"Name" => node = decode_name(r)?,
            b"Addr" => ip = r.raw()?,
            b"Port" => port = r.u16()?,
            b"Meta" => meta = r.raw()?,
            b"Vsn" => vsn = r.raw()?,
            b"State" => state = r.unsigned()?,
            _ => r.skip()?,
        }
    }
    if node.is_empty() {
        return Err(WireError::EmptyName);
    }
    if meta.len() > META_BYTES_MAX {
        return Err(WireError::TooLong { what: "meta", max: META_BYTES_MAX });
    }
    let versions = Versions(<[u8; 6]>::try_from(vsn).map_err(|_| WireError::Version)?);
    let addr = SocketAddr::new(parse_ip(ip)?, port);
    Ok((Alive { incarnation, node, addr, meta: meta.to_vec(), versions }, state))
}

/// Decodes a name within the length limit; it may be empty.
pub(super) fn decode_name(r: &mut Reader<'_>) -> Result<String, WireError> {
    let name = r.text()?;
    if name.len() > NAME_BYTES_MAX {
        return Err(WireError::TooLong { what: "node name", max: NAME_BYTES_MAX });
    }
    Ok(name)
}

/// Parses an address as sent by Go: 4 or 16 bytes, IPv4 possibly mapped to IPv6.
pub(super) fn parse_ip(bytes: &[u8]) -> Result<IpAddr, WireError> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Ok(IpAddr::V4(Ipv4Addr::from(four)));
    }
    let sixteen = <[u8; 16]>::try_from(bytes).map_err(|_| WireError::Address(bytes.len()))?;
    Ok(Ipv6Addr::from(sixteen).to_canonical())
}

/// Encodes an address as expected by Go.
pub(super) fn ip_bytes(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}
