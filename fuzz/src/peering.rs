//! Decoders for messages of peered clusters.

use model::{Peering, PeeringState};
use rpc::message::{decode, encode};
use server::peering::{self, PeerCall, PeerMessage};
use state::Store;

/// Processes a message of a cluster that dials this one. The exported services must survive a
/// snapshot and its restore.
pub(super) fn message(bytes: &[u8]) {
    let Ok(call) = decode::<PeerCall>(bytes) else { return };
    assert!(decode::<PeerCall>(&encode(&call)).is_ok(), "a message can be passed on to the leader");
    let peering =
        Peering { name: "west".to_owned(), state: PeeringState::Active, ..Peering::default() };
    let _ = peering::admit(&peering, &call);
    let PeerMessage::Push(exports) = call.message else { return };
    let mut store = Store::new();
    store.apply(1, &peering::put(&store.reader().view(), peering.clone()).encode());
    store.publish();
    for (command, index) in
        peering::import(&store.reader().view(), &peering, exports, state::Quota::UNLIMITED)
            .commands
            .iter()
            .zip(2..)
    {
        store.apply(index, &command.encode());
    }
    store.publish();
    let mut retained = Vec::new();
    store.snapshot().write_to(&mut retained).expect("memory takes everything");
    Store::new().restore(retained.as_slice()).expect("a snapshot of ours can be read");
}
