//! Property tests for costs. The commands share few names, have parts of very different sizes, and
//! cause cascades: checks end sessions, and sessions change checks and release locks.

use model::{
    Blob, Deregistration, HealthCheck, Key, KvChange, KvCopy, KvVerb, Node, NodeService,
    ObjectVerb, Registration, Session, SessionBehavior, SessionId, TxnOp,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::{Command, Level, Quota, Store};

fn one_of(texts: &'static [&'static str]) -> impl Strategy<Value = String> {
    select(texts).prop_map(String::from)
}

fn text() -> impl Strategy<Value = String> {
    (select(&["x", "<"]), select(&[0, 3, 900])).prop_map(|(part, count)| part.repeat(count))
}

fn node_name() -> impl Strategy<Value = String> {
    one_of(&["a", "a", "a", "A", "b"])
}

fn service_id() -> impl Strategy<Value = String> {
    one_of(&["s", "s", "S", "t"])
}

fn check_id() -> impl Strategy<Value = String> {
    one_of(&["c", "C", "d", "e"])
}

fn session_name() -> impl Strategy<Value = String> {
    select(&[1, 1, 300]).prop_map(|count| "<".repeat(count))
}

fn session_id() -> impl Strategy<Value = SessionId> {
    (0..3_u8).prop_map(|it| SessionId::new(format!("11111111-2222-3333-4444-5555555555{it:02}")))
}

fn key() -> impl Strategy<Value = Key> {
    let long = "k".repeat(700);
    select(vec![String::new(), "k".to_owned(), "l".to_owned(), long])
        .prop_map(|it| Key::from(it.as_str()))
}

prop_compose! {
    fn node()(name in node_name(), id in 0..4_u8, address in text()) -> Node {
        let id = if id < 2 { format!("77777777-2222-3333-4444-5555555555{id:02}") } else { String::new() };
        Node { id: id.as_str().into(), node: name.as_str().into(), address, ..Node::default() }
    }
}

prop_compose! {
    fn service()(
        id in service_id(),
        length in select(&[1, 2, 500]),
        tags in vec(text(), 0..4),
        is_proxy in any::<bool>(),
    ) -> NodeService {
        let name = "n".repeat(length);
        let mut service = NodeService {
            id: id.as_str().into(),
            service: name.as_str().into(),
            tags,
            ..NodeService::default()
        };
        if is_proxy {
            service.kind = "connect-proxy".into();
            service.proxy.destination_service_name = name.as_str().into();
        }
        service
    }
}

prop_compose! {
    fn check()(
        node in node_name(),
        id in check_id(),
        service in proptest::option::weighted(0.8, service_id()),
        status in one_of(&["passing", "passing", "critical", ""]),
        output in text(),
        tags in vec(text(), 0..2),
        session in proptest::option::of(session_name()),
    ) -> HealthCheck {
        let mut check = HealthCheck {
            node: node.as_str().into(),
            check_id: id.as_str().into(),
            service_id: service.unwrap_or_default().as_str().into(),
            service_tags: tags,
            status: status.as_str().into(),
            output,
            ..HealthCheck::default()
        };
        if let Some(name) = session {
            check.kind = "session".into();
            check.definition.session_name = name;
        }
        check
    }
}

prop_compose! {
    fn registration()(
        node in node(),
        service in proptest::option::weighted(0.8, service()),
        checks in vec(check(), 0..3),
        skip_node_update in any::<bool>(),
    ) -> Registration {
        let on_node = |check| HealthCheck { node: node.node.clone(), ..check };
        let checks = checks.into_iter().map(on_node).collect();
        Registration { service, checks, skip_node_update, ..crate::apply::registration_of(&node) }
    }
}

prop_compose! {
    fn session()(
        id in session_id(),
        node in node_name(),
        name in session_name(),
        checks in vec(check_id(), 0..2),
        behavior in select(&[SessionBehavior::Release, SessionBehavior::Delete]),
        lock_delay in 0..2_i64,
    ) -> Session {
        let node_checks = Some(checks.iter().map(|it| it.as_str().into()).collect());
        let node = node.as_str().into();
        Session { id, node, name, node_checks, behavior, lock_delay, ..Session::default() }
    }
}

prop_compose! {
    fn change()(
        verb in select(&[
            KvVerb::Set, KvVerb::Lock, KvVerb::Lock, KvVerb::Unlock, KvVerb::Delete, KvVerb::DeleteTree,
        ]),
        key in key(),
        value in text(),
        session in session_id(),
        ttl in 0..2_u64,
    ) -> KvChange {
        let value = Blob::new(value.into_bytes());
        KvChange { verb, key, value, session, ttl, index: u64::MAX, ..KvChange::default() }
    }
}

fn operation() -> impl Strategy<Value = TxnOp> {
    let verb = || select(&[ObjectVerb::Set, ObjectVerb::Set, ObjectVerb::Delete]);
    prop_oneof![
        change().prop_map(TxnOp::Kv),
        (verb(), node()).prop_map(|(verb, node)| TxnOp::Node { verb, node }),
        (verb(), node_name(), service()).prop_map(|(verb, node, service)| {
            TxnOp::Service { verb, node: node.as_str().into(), service }
        }),
        (verb(), check()).prop_map(|(verb, check)| TxnOp::Check { verb, check }),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        4 => registration().prop_map(Command::Register),
        1 => vec(registration(), 2).prop_map(Command::RegisterAll),
        3 => session().prop_map(Command::SessionCreate),
        1 => session_id().prop_map(|id| Command::SessionDestroy { id }),
        2 => change().prop_map(Command::KvChange),
        3 => vec(operation(), 1..4).prop_map(Command::Txn),
        1 => (node_name(), check_id()).prop_map(|(node, id)| {
            let (node, check_id) = (node.as_str().into(), id.as_str().into());
            Command::Deregister(Deregistration { node, check_id, ..Deregistration::default() })
        }),
        1 => (key(), key(), any::<bool>()).prop_map(|(from, to, is_move)| {
            Command::KvCopy(KvCopy { from, to, is_move, ..KvCopy::default() })
        }),
    ]
}

/// Applies a command with a quota. Returns by how much the state has grown.
fn apply(store: &mut Store, command: &Command) -> u64 {
    let before = store.reader().view().size();
    store.apply(store.index() + 1, &Quota::UNLIMITED.attach(&command.encode()));
    store.publish();
    store.reader().view().size().saturating_sub(before)
}

fn store_at(level: Level) -> Store {
    let mut store = Store::new();
    apply(&mut store, &Command::Checkpoint(level));
    store
}

/// Returns by how much the end of a session grows the state, after the service of a check that
/// follows the session has got more tags.
fn growth_by_session(level: Level) -> u64 {
    let mut store = store_at(level);
    let mut follower = HealthCheck {
        node: "a".into(),
        check_id: "c".into(),
        service_id: "s".into(),
        kind: "session".into(),
        ..HealthCheck::default()
    };
    follower.definition.session_name = "name".to_owned();
    let register = |tags, checks| {
        let service =
            NodeService { id: "s".into(), service: "s".into(), tags, ..Default::default() };
        let (node, service) = ("a".into(), Some(service));
        Command::Register(Registration { node, service, checks, ..Registration::default() })
    };
    let id = SessionId::new("11111111-2222-3333-4444-555555555555");
    let session = Session {
        id: id.clone(),
        node: "a".into(),
        name: "name".to_owned(),
        node_checks: Some(Vec::new()),
        ..Session::default()
    };
    apply(&mut store, &register(Vec::new(), vec![follower]));
    apply(&mut store, &Command::SessionCreate(session));
    apply(&mut store, &register(vec!["tag".to_owned(); 4000], Vec::new()));
    let growth = apply(&mut store, &Command::SessionDestroy { id });
    assert!(store.snapshot().tables().check("a", "c").is_some_and(|it| it.is_critical()));
    growth
}

#[test]
fn a_session_copies_tags_into_checks_only_in_the_logs_of_earlier_levels() {
    assert_eq!(growth_by_session(Level::SUPPORTED), 0);
    assert!(growth_by_session(Level::FIRST) > 100_000);
}

const HOLDER: &str = "11111111-2222-3333-4444-555555555555";

fn kv(verb: KvVerb, key: &str, bytes: usize) -> TxnOp {
    let (value, session) = (Blob::new(vec![0_u8; bytes]), SessionId::new(HOLDER));
    TxnOp::Kv(KvChange { verb, key: Key::from(key), value, session, ..KvChange::default() })
}

/// Returns the growth and the cost of a transaction on the keys `free` and `held`, which have 200
/// bytes each. The end of a session on the node `a` deletes the second one.
fn growth_and_cost(level: Level, operations: Vec<TxnOp>) -> (u64, u64) {
    let mut store = store_at(level);
    let session = Session {
        id: SessionId::new(HOLDER),
        node: "a".into(),
        node_checks: Some(Vec::new()),
        behavior: SessionBehavior::Delete,
        ..Session::default()
    };
    apply(&mut store, &Command::Register(Registration { node: "a".into(), ..Default::default() }));
    apply(&mut store, &Command::SessionCreate(session));
    let keys = vec![kv(KvVerb::Set, "free", 200), kv(KvVerb::Lock, "held", 200)];
    assert!(apply(&mut store, &Command::Txn(keys)) > 0);
    let command = Command::Txn(operations);
    let cost = store.reader().view().cost(&command).expect("a small command");
    (apply(&mut store, &command), cost.growth())
}

#[test]
fn a_key_that_is_deleted_and_written_again_pays_for_its_tombstones() {
    let round = |prefix| [kv(KvVerb::DeleteTree, prefix, 0), kv(KvVerb::Set, "free", 0)];
    for operations in [
        vec![kv(KvVerb::Delete, "free", 0), kv(KvVerb::Set, "free", 200)],
        vec![kv(KvVerb::DeleteTree, "f", 0), kv(KvVerb::Cas, "free", 200)],
        vec![kv(KvVerb::Delete, "held", 0), kv(KvVerb::Lock, "held", 200)],
        vec![
            kv(KvVerb::DeleteTree, "fa", 0),
            kv(KvVerb::DeleteTree, "f", 0),
            kv(KvVerb::Set, "free", 200),
        ],
        ["f", "fr", "fre"].into_iter().flat_map(round).collect(),
    ] {
        let (growth, cost) = growth_and_cost(Level::SUPPORTED, operations.clone());
        assert!((1..=cost).contains(&growth), "{growth} bytes for {cost}: {operations:?}");
        let earlier = growth_and_cost(Level::FIRST, operations);
        assert_eq!(earlier, (growth, 0), "a replay repeats the original decisions");
    }
}

#[test]
fn only_keys_that_a_transaction_can_delete_pay_for_a_tombstone() {
    let cost = |first, key, bytes| {
        growth_and_cost(Level::SUPPORTED, vec![first, kv(KvVerb::Set, key, bytes)]).1
    };
    let node = Node { node: "a".into(), ..Node::default() };
    let end_of_session = TxnOp::Node { verb: ObjectVerb::Delete, node };
    assert_eq!(cost(end_of_session.clone(), "held", 200), crate::size::of_tombstone(4));
    assert_eq!(cost(end_of_session, "free", 200), 0);
    assert_eq!(cost(kv(KvVerb::Delete, "held", 0), "free", 200), 0);
    assert_eq!(cost(kv(KvVerb::Delete, "free", 0), "free", 0), 0, "it shrinks by more");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_cascade_adds_more_than_the_cost_of_its_command(commands in vec(command(), 0..60)) {
        let mut store = store_at(Level::SUPPORTED);
        for command in commands {
            let Ok(cost) = store.reader().view().cost(&command) else { continue };
            let growth = apply(&mut store, &command);
            prop_assert!(growth <= cost.growth(), "{growth} bytes, {cost:?}, {command:?}");
        }
    }
}
