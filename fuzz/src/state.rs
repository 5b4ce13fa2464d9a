//! Decoders for the replicated state: commands, snapshots and archives.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use state::{ReadLimits, Snapshot, Store};

use super::parts;

/// Limits of a restore on a server with little free memory.
const LIMITS: ReadLimits = ReadLimits { data_bytes: 16 << 20, memory_bytes: 32 << 20 };

/// Applies commands of the Raft log. The resulting state must survive a snapshot and its restore.
pub(super) fn command(bytes: &[u8]) {
    let mut store = Store::new();
    for (index, part) in (1..).zip(parts(bytes)) {
        store.apply(index, part);
    }
    store.publish();
    let mut retained = Vec::new();
    store.snapshot().write_to(&mut retained).expect("memory takes everything");
    let mut other = Store::new();
    other.restore(retained.as_slice()).expect("a snapshot of ours can be read");
    let mut again = Vec::new();
    other.snapshot().write_to(&mut again).expect("memory takes everything");
    assert!(retained == again, "a restored state is the same state");
}

/// Restores a snapshot, of this program or of Consul.
pub(super) fn snapshot(bytes: &[u8]) {
    if let Ok((snapshot, _)) = Snapshot::read_within(bytes, archive::read_entry, LIMITS) {
        let mut retained = Vec::new();
        snapshot.write_to(&mut retained).expect("memory takes everything");
        assert!(Store::new().restore(retained.as_slice()).is_ok(), "what was read can be restored");
    }
}

/// Reads an archive. The first byte decides whether the rest is already compressed, because a
/// fuzzer cannot guess gzip checksums.
pub(super) fn archive(bytes: &[u8]) {
    let Some((&kind, bytes)) = bytes.split_first() else { return };
    let packed;
    let input = if kind == 0 {
        bytes
    } else {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
        encoder.write_all(bytes).expect("memory takes everything");
        packed = encoder.finish().expect("memory takes everything");
        &packed
    };
    let meta = archive::read_meta(input).is_ok();
    let whole = archive::read_within(input, LIMITS).is_ok();
    assert!(meta || !whole, "an archive that can be restored can be looked at");
}
