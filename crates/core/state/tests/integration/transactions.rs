//! Tests of transactions: atomicity, visibility and watches.

use model::{
    Blob, HealthCheck, Key, KvChange, KvCopy, KvVerb, Node, NodeService, ObjectVerb, TxnOp,
    TxnRead, TxnResponse,
};
use state::{Command, Outcome, Source, Store};

fn key(verb: KvVerb, key: &str, value: &str, index: u64) -> TxnOp {
    TxnOp::Kv(KvChange {
        verb,
        key: Key::from(key),
        value: Blob::new(value.as_bytes().to_vec()),
        index,
        ..KvChange::default()
    })
}

fn apply(store: &mut Store, index: u64, operations: Vec<TxnOp>) -> TxnResponse {
    let outcome = store.apply(index, &Command::Txn(operations).encode());
    store.publish();
    match outcome {
        Outcome::Txn(response) => response,
        other => panic!("no answer to a transaction: {other:?}"),
    }
}

fn value(store: &Store, key: &str) -> Option<Vec<u8>> {
    store.reader().view().kv(&Key::from(key)).map(|entry| entry.value.0.to_vec())
}

#[test]
fn a_failed_transaction_changes_nothing_and_fires_no_watch() {
    let mut store = Store::new();
    apply(
        &mut store,
        1,
        vec![key(KvVerb::Set, "a/1", "one", 0), key(KvVerb::Set, "a/2", "two", 0)],
    );
    let (prefix, one) = (Key::from("a/"), Key::from("a/1"));
    let view = store.reader().view();
    let watches = [Source::Prefix(&prefix), Source::Key(&one)].map(|source| view.watches(source));
    let node = Node { node: "n".into(), address: "x".into(), ..Node::default() };
    let failing = vec![
        key(KvVerb::Set, "a/1", "changed", 0),
        key(KvVerb::DeleteTree, "a/", "", 0),
        TxnOp::Node { verb: ObjectVerb::Set, node },
        key(KvVerb::Cas, "a/2", "late", 7),
        TxnOp::Read(TxnRead::KvGet { key: one }),
    ];
    let response = apply(&mut store, 2, failing);
    let positions: Vec<usize> = response.errors.iter().map(|error| error.op_index).collect();
    assert_eq!((positions, response.results.len()), (vec![3, 4], 0));
    assert_eq!(value(&store, "a/1").as_deref(), Some(&b"one"[..]));
    assert!(store.reader().view().node("n").is_none());
    assert!(
        watches.iter().all(|watches| watches.are_fresh()),
        "what was undone must not wake anybody"
    );
    assert_eq!(store.reader().view().index_of(Source::Prefix(&prefix)), 1);

    // The rolled-back transaction did not use up the watches, so they fire for later changes.
    apply(&mut store, 3, vec![key(KvVerb::Cas, "a/1", "three", 1)]);
    assert!(watches.iter().all(|watches| watches.any_fired()));
}

#[test]
fn operations_see_the_effects_of_previous_ones() {
    let mut store = Store::new();
    let response = apply(
        &mut store,
        5,
        vec![
            key(KvVerb::Cas, "k", "first", 0),
            TxnOp::Read(TxnRead::KvIndex { key: Key::from("k"), index: 5 }),
            key(KvVerb::Cas, "k", "second", 5),
            key(KvVerb::Delete, "k", "", 0),
            TxnOp::Read(TxnRead::KvAbsent { key: Key::from("k") }),
        ],
    );
    assert_eq!((response.errors.len(), response.results.len()), (0, 3));
    assert_eq!(value(&store, "k"), None);
}

#[test]
fn failed_index_checks_report_the_current_index() {
    let mut store = Store::new();
    apply(&mut store, 4, vec![key(KvVerb::Set, "k", "v", 0)]);
    let response =
        store.reader().view().read_txn(&[TxnRead::KvIndex { key: Key::from("k"), index: 9 }]);
    assert_eq!(
        response.errors[0].what,
        "failed index check for key \"k\", current modify index 4 != 9"
    );
}

#[test]
fn a_node_its_service_and_its_check_are_registered_together() {
    let mut store = Store::new();
    let node = Node { node: "n".into(), address: "x".into(), ..Node::default() };
    let service = NodeService { id: "w".into(), service: "web".into(), ..NodeService::default() };
    let check = HealthCheck {
        node: "n".into(),
        check_id: "c".into(),
        service_id: "w".into(),
        status: "passing".into(),
        ..HealthCheck::default()
    };
    let verb = ObjectVerb::Cas;
    let operations = vec![
        TxnOp::Node { verb, node },
        TxnOp::Service { verb, node: "n".into(), service: service.clone() },
        TxnOp::Check { verb, check },
    ];
    assert_eq!(apply(&mut store, 1, operations).errors, []);
    let view = store.reader().view();
    assert!(
        view.instances_of("web")
            .all(|instance| instance.checks.len() == 1 && instance.is_passing())
    );
    let again = apply(&mut store, 2, vec![TxnOp::Service { verb, node: "n".into(), service }]);
    assert_eq!(again.errors[0].what, "failed to set service \"w\" on node \"n\", index is stale");
}

#[test]
fn copies_match_whole_segments_and_replace_values_only_on_request() {
    const BEFORE: &str = "a=1 a/a/x=2 a/x=3 ab/x=4 b/x=5 c/x=3";
    for (from, to, is_move, overwrites, wanted) in [
        ("a", "d", true, false, Ok("ab/x=4 b/x=5 c/x=3 d=1 d/a/x=2 d/x=3")),
        ("a/", "d", true, false, Ok("a=1 ab/x=4 b/x=5 c/x=3 d/a/x=2 d/x=3")),
        ("b", "bb/", true, false, Ok("a=1 a/a/x=2 a/x=3 ab/x=4 bb/x=5 c/x=3")),
        ("a/x", "c/x", true, false, Ok("a=1 a/a/x=2 ab/x=4 b/x=5 c/x=3")),
        ("b", "c", true, true, Ok("a=1 a/a/x=2 a/x=3 ab/x=4 c/x=5")),
        // The key a/x is replaced, but has moved itself.
        ("a/", "", true, false, Ok("a=1 a/x=2 ab/x=4 b/x=5 c/x=3 x=3")),
        ("a", "b", true, false, Err("\"b/x\" exists")),
        ("a", "b", false, false, Err("\"b/x\" exists")),
        ("a/", "", false, false, Err("\"a/x\" exists")),
        ("a/x", "d/", true, false, Err("is a folder")),
        ("a/", "a", true, true, Err("a part of it")),
    ] {
        let mut store = Store::new();
        let pairs = BEFORE.split(' ').filter_map(|pair| pair.split_once('='));
        apply(&mut store, 1, pairs.map(|(name, value)| key(KvVerb::Set, name, value, 0)).collect());
        let copy =
            KvCopy { from: from.into(), to: to.into(), is_move, overwrites, ..KvCopy::default() };
        let outcome = store.apply(2, &Command::KvCopy(copy.by_segment()).encode());
        store.publish();
        let (view, all) = (store.reader().view(), Key::default());
        let keys =
            view.kv_under(&all).map(|it| format!("{}={}", it.key, it.value.0.escape_ascii()));
        assert_eq!(Vec::from_iter(keys).join(" "), wanted.unwrap_or(BEFORE), "{from} {to}");
        match (outcome, wanted) {
            (Outcome::Bool(true), Ok(_)) => {}
            (Outcome::Error(text), Err(part)) if text.contains(part) => {}
            other => panic!("{from} {to}: {other:?}"),
        }
    }
}

#[test]
fn trees_are_copied_and_moved_as_one_change() {
    let mut store = Store::new();
    apply(
        &mut store,
        1,
        vec![key(KvVerb::Set, "a/1", "one", 0), key(KvVerb::Set, "a/b/2", "two", 0)],
    );
    let mut copy = |index: u64, from: &str, to: &str, is_move: bool| {
        let copy =
            KvCopy { from: Key::from(from), to: Key::from(to), is_move, ..KvCopy::default() };
        let outcome = store.apply(index, &Command::KvCopy(copy).encode());
        store.publish();
        let view = store.reader().view();
        let keys: Vec<String> =
            view.kv_under(&Key::default()).map(|entry| entry.key.to_string()).collect();
        (outcome, keys.join(" "))
    };
    assert_eq!(copy(2, "a/", "c/", false), (Outcome::Bool(true), "a/1 a/b/2 c/1 c/b/2".to_owned()));
    assert_eq!(copy(3, "c/b/", "a/", true), (Outcome::Bool(true), "a/1 a/2 a/b/2 c/1".to_owned()));
    assert_eq!(
        copy(4, "a/b/", "a/b/c/", false),
        (Outcome::Bool(true), "a/1 a/2 a/b/2 a/b/c/2 c/1".to_owned())
    );
    assert_eq!(copy(5, "none/", "x/", true).0, Outcome::Bool(false));
    let (refused, keys) = copy(6, "a/", "a/b/", true);
    assert_eq!(
        refused,
        Outcome::Error("cannot move \"a/\" to \"a/b/\", which is a part of it".to_owned())
    );
    assert_eq!(keys, "a/1 a/2 a/b/2 a/b/c/2 c/1");
    assert_eq!(
        copy(7, "c/1", "", true).0,
        Outcome::Error("the key \"c/1\" would have no name".to_owned())
    );
}

/// Otherwise, memory would grow with the product of instances and node checks, which no quota
/// counts.
#[test]
fn instances_and_their_rows_share_the_list_of_node_checks() {
    let mut store = state::Store::new();
    for (id, is_service) in [("m", true), ("1", false), ("z", true), ("2", false), ("a", true)] {
        let service_id = if is_service { id } else { "" }.into();
        let service =
            model::NodeService { id: id.into(), service: "web".into(), ..Default::default() };
        let check = model::HealthCheck {
            node: "n".into(),
            check_id: id.into(),
            service_id,
            ..Default::default()
        };
        let registration = model::Registration {
            node: "n".into(),
            address: "10.0.0.1".to_owned(),
            service: is_service.then_some(service),
            checks: vec![check],
            ..Default::default()
        };
        store.apply(store.index() + 1, &state::Command::Register(registration).encode());
    }
    store.publish();
    let rows = Vec::from_iter(store.reader().view().instances().map(|it| it.row().checks));
    assert_eq!(Vec::from_iter(rows.iter().map(model::InstanceChecks::len)), [3; 3]);
    assert!(rows.iter().all(|it| std::sync::Arc::ptr_eq(it.shared(), rows[0].shared())));
}
