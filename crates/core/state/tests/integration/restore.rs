//! Tests of restores through the log: atomicity, increasing indexes, woken readers, and servers
//! that receive a Raft snapshot during a restore.

use model::{AclLink, AclToken, Blob, Key, KvChange, KvVerb, Token};
use proptest::prelude::*;
use state::{
    AclCommand, Command, Level, Outcome, RestoreChange, RestoreStep, Source, Store, Table,
};

fn put(store: &mut Store, index: u64, key: &str) -> Outcome {
    let value = Blob::new(key.as_bytes().to_vec());
    let change = KvChange { verb: KvVerb::Set, key: Key::from(key), value, ..KvChange::default() };
    store.apply(index, &Command::KvChange(change).encode())
}

fn step(store: &mut Store, index: u64, id: u64, step: RestoreStep) -> Outcome {
    store.apply(index, &Command::Restore(RestoreChange { id, step }).encode())
}

fn chunk(number: u64, bytes: &[u8]) -> RestoreStep {
    RestoreStep::Chunk { number, bytes: bytes.to_vec().into() }
}

fn keys(store: &Store) -> Vec<String> {
    store.reader().view().kv_under(&Key::from("")).map(|entry| entry.key.to_string()).collect()
}

fn written(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.snapshot().write_to(&mut bytes).expect("memory takes it");
    bytes
}

/// Returns a snapshot with the key `old` at a high index.
fn archive(index: u64) -> Vec<u8> {
    let mut store = Store::new();
    put(&mut store, index, "old");
    written(&store)
}

#[test]
fn a_restore_replaces_everything_and_indexes_increase() {
    for foreign in [3, 5000] {
        let bytes = archive(foreign);
        let mut store = Store::new();
        put(&mut store, 10, "new");
        store.publish();
        let view = store.reader().view();
        let watches = [
            Source::Key(&Key::from("new")),
            Source::Key(&Key::from("none")),
            Source::Tables(&[Table::Kv]),
        ]
        .map(|source| view.watches(source));
        let (first, rest) = bytes.split_at(7);
        assert_eq!(step(&mut store, 11, 1, RestoreStep::Begin), Outcome::Bool(true));
        assert_eq!(step(&mut store, 12, 1, chunk(0, first)), Outcome::Bool(true));
        put(&mut store, 13, "meanwhile");
        store.publish();
        assert_eq!(keys(&store), ["meanwhile", "new"]);
        assert_eq!(step(&mut store, 14, 1, chunk(1, rest)), Outcome::Bool(true));
        assert_eq!(step(&mut store, 15, 1, RestoreStep::Finish), Outcome::Bool(true));
        store.publish();
        assert_eq!(keys(&store), ["old"]);
        assert!(watches.iter().all(state::Watches::any_fired));
        let view = store.reader().view();
        let now = view.index();
        assert!(now >= 15 && now > foreign, "{now}");
        // `ModifyIndex` values stay the same, but the indexes for blocking queries are new.
        assert_eq!(view.kv(&Key::from("old")).expect("restored").modify_index, foreign);
        for source in [
            Source::Key(&Key::from("old")),
            Source::Key(&Key::from("none")),
            Source::Tables(&[Table::Nodes]),
        ] {
            assert_eq!(view.index_of(source), now);
        }
        put(&mut store, 16, "later");
        store.publish();
        let view = store.reader().view();
        assert_eq!(view.kv(&Key::from("later")).expect("written").modify_index, now + 1);
        assert_eq!(view.index_of(Source::Key(&Key::from("later"))), now + 1);
        // A server that starts from a snapshot behaves in the same way.
        let mut other = Store::new();
        other.restore(&*written(&store)).expect("it is whole");
        for store in [&mut store, &mut other] {
            put(store, 17, "last");
            store.advance(20);
        }
        assert_eq!(written(&store), written(&other));
    }
}

#[test]
fn an_incomplete_restore_changes_nothing() {
    let bytes = archive(3);
    let mut store = Store::new();
    put(&mut store, 1, "kept");
    let refused = |outcome: Outcome| assert!(matches!(outcome, Outcome::Error(_)), "{outcome:?}");
    refused(step(&mut store, 2, 1, chunk(0, &bytes)));
    refused(step(&mut store, 3, 1, RestoreStep::Finish));
    step(&mut store, 4, 1, RestoreStep::Begin);
    refused(step(&mut store, 5, 1, chunk(1, &bytes)));
    refused(step(&mut store, 6, 2, chunk(0, &bytes)));
    refused(step(&mut store, 7, 1, RestoreStep::Finish));
    step(&mut store, 8, 1, chunk(0, &bytes[..bytes.len() - 1]));
    refused(step(&mut store, 9, 1, RestoreStep::Finish));
    assert_eq!(store.snapshot().index(), 9);
    store.publish();
    assert_eq!(store.reader().view().staged_restore(), Some(1));
    step(&mut store, 10, 1, RestoreStep::Abort);
    refused(step(&mut store, 11, 1, RestoreStep::Finish));
    store.publish();
    assert_eq!(store.reader().view().staged_restore(), None);
    assert_eq!(keys(&store), ["kept"]);
}

#[test]
fn a_raft_snapshot_during_a_restore_includes_its_chunks() {
    let bytes = archive(900);
    for cut in 0..4_u64 {
        let mut leader = Store::new();
        put(&mut leader, 1, "kept");
        step(&mut leader, 2, 9, RestoreStep::Begin);
        let parts: Vec<&[u8]> = bytes.chunks(bytes.len() / 3 + 1).collect();
        let mut follower = Store::new();
        for (number, part) in (0..).zip(&parts) {
            if number == cut {
                follower.restore(&*written(&leader)).expect("it is whole");
            }
            for store in [&mut leader, &mut follower] {
                step(store, 3 + number, 9, chunk(number, part));
            }
        }
        if cut == 3 {
            follower.restore(&*written(&leader)).expect("it is whole");
        }
        for store in [&mut leader, &mut follower] {
            assert_eq!(step(store, 10, 9, RestoreStep::Finish), Outcome::Bool(true));
            store.publish();
        }
        assert_eq!(keys(&follower), ["old"]);
        assert_eq!(written(&leader), written(&follower));
    }
}

fn no_entries(
    _: &model::Json,
) -> Result<model::ConfigEntry, Box<dyn std::error::Error + Send + Sync>> {
    Err("none here".into())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_bytes_as_chunks_change_nothing(bytes: Vec<u8>) {
        let mut store = Store::new();
        put(&mut store, 1, "kept");
        step(&mut store, 2, 1, RestoreStep::Begin);
        step(&mut store, 3, 1, chunk(0, &bytes));
        prop_assert!(matches!(step(&mut store, 4, 1, RestoreStep::Finish), Outcome::Error(_)));
        store.publish();
        prop_assert_eq!(keys(&store), ["kept"]);
    }

    #[test]
    fn arbitrary_bytes_as_a_consul_state_never_panic(bytes: Vec<u8>) {
        let _ = state::Snapshot::read(&*bytes, no_entries);
        let header = [&b"\x81\xa9LastIndex\x05"[..], &bytes].concat();
        let _ = state::Snapshot::read(&*header, no_entries);
    }
}

#[test]
fn revocations_and_the_deletion_of_all_keys_are_recorded_from_their_level_on() {
    for (level, is_recorded) in [(Level::FIRST, false), (Level::BASELINE, true)] {
        let plain =
            AclToken { accessor_id: "a".into(), secret_id: Token::new("s"), ..AclToken::default() };
        let link = AclLink { id: model::MANAGEMENT_POLICY_ID.into(), name: String::new() };
        let commands = [
            Command::Checkpoint(level),
            Command::Acl(AclCommand::PutToken(
                AclToken { policies: vec![link], ..plain.clone() }.into(),
            )),
            Command::Acl(AclCommand::PutToken(plain.into())),
            Command::Acl(AclCommand::DeleteTokens(vec!["a".into()])),
            Command::KvChange(KvChange { verb: KvVerb::DeleteTree, ..KvChange::default() }),
        ];
        let mut store = Store::new();
        put(&mut store, 1, "p/a");
        for (index, command) in (2..).zip(commands) {
            store.apply(index, &command.encode());
        }
        store.restore(&*written(&store)).expect("its own snapshot");
        assert_eq!(store.reader().view().kv_since(&"p/".into(), 1).is_complete, !is_recorded);
        for (index, it) in
            (10..).zip([RestoreStep::Begin, chunk(0, &archive(3)), RestoreStep::Finish])
        {
            assert_eq!(step(&mut store, index, 1, it), Outcome::Bool(true));
        }
        store.publish();
        assert_eq!(store.reader().view().is_acl_secret_used(&Token::new("s")), is_recorded);
    }
}

#[test]
fn config_entries_of_a_lower_level_get_virtual_addresses_in_an_upgrade_and_in_a_restore() {
    let has_address = |store: &mut Store| {
        store.publish();
        store.reader().view().virtual_ips_of("api").is_some()
    };
    let fields = model::Json::Object(Default::default());
    let entry =
        model::ConfigEntry::from_fields(model::EntryKind::ServiceResolver, "api", &fields).unwrap();
    let mut store = Store::new();
    store.apply(1, &Command::Checkpoint(Level::FIRST).encode());
    store.apply(2, &Command::PutConfigEntry(state::PutConfigEntry { entry, cas: None }).encode());
    assert!(!has_address(&mut store), "a replay must produce the same state");
    let snapshot = written(&store);
    store.apply(3, &Command::Checkpoint(Level::BASELINE).encode());
    assert!(has_address(&mut store));
    for (index, next) in (4..).zip([RestoreStep::Begin, chunk(0, &snapshot), RestoreStep::Finish]) {
        assert_eq!(step(&mut store, index, 1, next), Outcome::Bool(true));
    }
    assert!(has_address(&mut store));
}
