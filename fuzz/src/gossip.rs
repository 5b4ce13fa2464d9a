//! Decoders for gossip: datagrams, with and without encryption, and streams.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use gossip::limits::MEMBERS_MAX;
use gossip::wire::packet::decode_packet;
use gossip::wire::stream::{Frame, FrameReader};
use gossip::wire::swim::Message;
use gossip::{Admission, CoreConfig, Encryption, GossipCore, Keyring, Output, Time, Timing};

use super::parts;

const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(127, 9, 0, 2)), 8301);
/// Simulated time between two datagrams.
const STEP: Duration = Duration::from_millis(150);

fn keyring(seed: u8) -> Keyring {
    Keyring::new(&[vec![7; 16]], [seed; 32]).expect("a key of 16 bytes")
}

fn core(encrypted: bool) -> GossipCore {
    let config = CoreConfig {
        name: "s1".to_owned(),
        advertise: SocketAddr::from(([127, 9, 0, 1], 8301)),
        tags: BTreeMap::from([("id".to_owned(), "mine".to_owned())]),
        timing: Timing::lan(),
        seed: 5,
        admission: Admission::Any,
    };
    let encryption = encrypted.then(|| Encryption {
        keyring: keyring(1),
        verify_incoming: true,
        verify_outgoing: true,
    });
    GossipCore::new(&config, encryption, Time::ZERO).expect("a good configuration")
}

/// Checks that all outgoing messages are valid and that memory usage is limited.
fn check(core: &mut GossipCore, encrypted: bool) {
    for output in core.drain() {
        if let Output::Datagram { bytes, .. } = output
            && !encrypted
        {
            assert_eq!(decode_packet(&bytes).1, None, "only what can be read is sent");
        }
    }
    assert!(core.members().len() <= MEMBERS_MAX);
}

/// Processes a sequence of datagrams.
pub(super) fn packet(bytes: &[u8]) {
    let (mut core, mut now) = (core(false), Time::ZERO);
    for part in parts(bytes) {
        for message in decode_packet(part).0 {
            let again = Message::decode(&message.encode());
            assert_eq!(again.as_ref(), Ok(&message), "what was read can be written and read again");
        }
        // Invalid datagrams must only return an error.
        let _ = core.on_datagram(now, PEER, part);
        now = now + STEP;
        core.on_timer(now);
        check(&mut core, false);
    }
}

/// Processes datagrams that are encrypted with the correct key, because their content may still be
/// malicious.
pub(super) fn sealed(bytes: &[u8]) {
    let (mut core, mut now, mut writer) = (core(true), Time::ZERO, keyring(2));
    assert!(core.on_datagram(now, PEER, bytes).is_err(), "nobody guesses a seal");
    for part in parts(bytes) {
        let _ = core.on_datagram(now, PEER, &writer.seal_datagram(part));
        if let Ok(Some(frame)) = FrameReader::new().push(&writer.seal_frame(part)) {
            core.on_frame(now, ([127, 0, 0, 9], 8301).into(), frame);
        }
        now = now + STEP;
        core.on_timer(now);
        check(&mut core, true);
    }
}

/// Processes a stream that arrives in two parts; the first byte determines where it is split.
pub(super) fn stream(bytes: &[u8]) {
    let Some((&cut, bytes)) = bytes.split_first() else { return };
    let whole = FrameReader::new().push(bytes);
    let (first, second) = bytes.split_at(usize::from(cut).min(bytes.len()));
    let mut reader = FrameReader::new();
    let pieces = match reader.push(first) {
        Ok(None) => reader.push(second),
        early => early,
    };
    assert_eq!(whole, pieces, "where a stream is cut does not matter");
    let Ok(Some(frame)) = whole else { return };
    if !matches!(frame, Frame::Sealed(_)) {
        assert_eq!(Frame::decode(&frame.encode()).as_ref(), Ok(&frame));
    }
    let mut core = core(false);
    if let Some(response) = core.on_frame(Time::ZERO, ([127, 0, 0, 9], 8301).into(), frame) {
        assert!(
            matches!(FrameReader::new().push(&response), Ok(Some(_))),
            "answers are whole frames"
        );
    }
    check(&mut core, false);
}
