//! Views of client agents: after each update, a view equals the ordinary result of the same server.

use std::sync::Arc;

use model::{AclLink, AclPolicy, AclToken, Blob, EntryKind, KvVerb, TextMap, Timestamp, Token};
use proptest::prelude::*;
use serde_json::json;
use server::ResultCache;
use server::acl::{AclSettings, Caller, Guard};
use server::blocking::{Reading, Requester, read_now};
use server::endpoint::Prepared;
use server::request::views::{Base, Delta, HeldView};
use server::request::{Body, Form, Query, ReadOptions, RequestError, Rows, Write};
use server::views::LocalView;
use state::{AclCommand, Command, RestoreChange, RestoreStep};

use crate::common::{Fixture, health, keys, kv, list};
use crate::permitted_requests::{entry, from};

const PEER: &str = "east";
const SECRET: &str = "reader";
/// Rules of the token. Everything else is allowed.
const RULES: [&str; 4] = [
    "",
    r#"node "n2" { policy = "read" } service "db" { policy = "read" } node "n1" { policy = "deny" } key_prefix "ab" { policy = "deny" }"#,
    r#"service "db" { policy = "deny" } key "a" { policy = "deny" }"#,
    r#"service "web" { policy = "deny" } key_prefix "" { policy = "deny" }"#,
];

struct Server {
    fixture: Fixture,
    guard: Guard,
}

impl Server {
    fn new() -> Self {
        let guard = Guard::new(AclSettings { enabled: true, ..AclSettings::off() });
        Self { fixture: Fixture::new(), guard }
    }

    fn read(&self, options: &ReadOptions, query: &Query) -> Result<Reading, RequestError> {
        let token = &Token::new(SECRET);
        let requester = Requester { guard: &self.guard, token, now: Timestamp::default };
        read_now(&self.fixture.reader, &self.fixture.shared, requester, options, query.clone())
    }
}

/// A leader, and a follower that applies the log later.
struct Cluster {
    servers: [Server; 2],
    log: Vec<Vec<u8>>,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { servers: [Server::new(), Server::new()], log: Vec::new() };
        cluster.permit(RULES[0]);
        let peering = model::Peering {
            id: PEER.into(),
            name: PEER.into(),
            state: model::PeeringState::Active,
            ..model::Peering::default()
        };
        cluster
            .commit(Command::PutPeering(state::PutPeering { peering, expected_index: 0 }).encode());
        cluster
    }

    fn commit(&mut self, command: Vec<u8>) {
        self.servers[0].fixture.apply(&command);
        self.log.push(command);
    }

    fn write(&mut self, write: &Write) {
        // Random writes can be invalid.
        if let Ok(Prepared::Propose(command, _)) =
            self.servers[0].fixture.prepare(&Caller::everything(), write)
        {
            self.commit(command);
        }
    }

    fn permit(&mut self, rules: &str) {
        let policy = AclPolicy {
            id: "p".into(),
            name: "p".into(),
            rules: rules.into(),
            ..AclPolicy::default()
        };
        let policies = vec![AclLink { id: "p".into(), name: String::new() }];
        let token = AclToken {
            accessor_id: "t".into(),
            secret_id: Token::new(SECRET),
            policies,
            ..AclToken::default()
        };
        self.commit(Command::Acl(AclCommand::PutPolicy(Box::new(policy))).encode());
        self.commit(Command::Acl(AclCommand::PutToken(Box::new(token))).encode());
    }

    /// Imports instances of `db` from the peer, by node and port, in any order.
    fn import(&mut self, rows: &[(u8, u8)]) {
        let instances = Vec::from_iter(rows.iter().map(|(node, port)| model::CheckServiceNode {
            node: Arc::new(from(json!({"Node": format!("n{node}")}))),
            service: Arc::new(from(json!({"ID": "db", "Service": "db", "Port": port}))),
            checks: Vec::new().into(),
        }));
        let mesh_instances = instances.iter().skip(1).cloned().collect();
        let service = model::ImportedService {
            service: "db".into(),
            instances,
            mesh_instances,
            ..Default::default()
        };
        let import = state::ImportServices {
            name: PEER.into(),
            id: PEER.into(),
            services: vec![service],
            ..Default::default()
        };
        self.commit(Command::ImportServices(import).encode());
    }

    fn catch_up(&mut self) {
        for command in self.log.drain(..) {
            self.servers[1].fixture.apply(&command);
        }
    }

    /// Restores the state of the follower on the leader.
    fn restore(&mut self) {
        let mut bytes = Vec::new();
        self.servers[1].fixture.store.snapshot().write_to(&mut bytes).expect("a snapshot");
        let chunk = RestoreStep::Chunk { number: 0, bytes: bytes.into() };
        for step in [RestoreStep::Begin, chunk, RestoreStep::Finish] {
            self.commit(Command::Restore(RestoreChange { id: 1, step }).encode());
        }
    }
}

struct Subscriber {
    query: Query,
    options: ReadOptions,
    view: LocalView,
}

impl Subscriber {
    fn new(query: Query, form: Form, filter: &str) -> Self {
        let options = ReadOptions { form, filter: filter.into(), ..ReadOptions::default() };
        Self { view: LocalView::new(&query, form), query, options }
    }

    fn ask(&self, server: &Server, with_summary: bool) -> Result<Reading, RequestError> {
        let (version, summary) = (self.view.version(), with_summary.then(|| self.view.summary()));
        let held = HeldView { version, summary, bytes_max: usize::MAX, permissions: None };
        server
            .read(&ReadOptions { view: Some(Box::new(held)), ..self.options.clone() }, &self.query)
    }

    /// Updates the view, and compares it with the ordinary result. Returns the delta, if any.
    fn update(&mut self, server: &Server, with_summary: bool) -> Option<Delta> {
        let mut found = self.ask(server, with_summary);
        let delta = found.as_ref().ok().and_then(delta_of);
        if let (Some(delta), Ok(found)) = (&delta, &mut found) {
            if delta.base == Base::Unknown && !with_summary {
                return self.update(server, true);
            }
            assert_eq!(self.view.apply(delta.clone()), Ok(true), "{:?}", self.query);
            found.body = self.view.body();
        }
        let comparable = |it: Reading| {
            let body = rmp_serde::to_vec_named(&it.body).expect("a body");
            (it.index, it.is_filtered, it.fencing_token, bytes::Bytes::from(body))
        };
        let expected = server.read(&self.options, &self.query);
        assert_eq!(found.map(comparable), expected.map(comparable), "{:?}", self.query);
        delta
    }
}

fn delta_of(reading: &Reading) -> Option<Delta> {
    let Body::Rows(Rows::Delta(delta)) = &reading.body else { return None };
    Some((**delta).clone())
}

fn imported(query: Query) -> Query {
    Query::Imported { peer: PEER.into(), query: Box::new(query) }
}

fn subscribers() -> Vec<Subscriber> {
    let (db, near, meta) = (|| "db".into(), model::NodeName::default, TextMap::new);
    let (tags, rack) = (|| vec!["T1".to_owned()], || TextMap::from([("rack".into(), "1".into())]));
    let queries = [
        (health("db", false), ""),
        (health("DB", true), "Service.Port != 2"),
        (Query::AllHealth { tags: tags(), passing: false, meta: rack() }, ""),
        (
            Query::MeshHealth {
                service: db(),
                tags: Vec::new(),
                passing: false,
                near: near(),
                meta: meta(),
            },
            "",
        ),
        (
            Query::IngressHealth {
                service: db(),
                tags: Vec::new(),
                passing: true,
                near: near(),
                meta: meta(),
            },
            "",
        ),
        (Query::MeshNodes { service: db(), tags: Vec::new(), near: near(), meta: rack() }, ""),
        (
            Query::ServiceNodes { service: db(), tags: tags(), near: near(), meta: meta() },
            "ServicePort != 2",
        ),
        (Query::Nodes { near: near(), meta: rack() }, "Node != n2"),
        (Query::NodeChecks { node: "n1".into() }, ""),
        (Query::ServiceChecks { service: db(), near: near(), meta: meta() }, "Status != warning"),
        (Query::ChecksInState { state: "critical".into(), near: near(), meta: meta() }, ""),
        (Query::KvList { prefix: "ab".into(), times: true }, ""),
        (imported(health("DB", true)), "Service.Port != 2"),
        (
            imported(Query::MeshHealth {
                service: db(),
                tags: Vec::new(),
                passing: false,
                near: near(),
                meta: meta(),
            }),
            "",
        ),
        (
            imported(Query::ServiceNodes {
                service: db(),
                tags: Vec::new(),
                near: near(),
                meta: meta(),
            }),
            "",
        ),
        (list(""), ""),
        (keys("a", ""), ""),
    ];
    let all = queries.into_iter().map(|(query, filter)| Subscriber::new(query, Form::Json, filter));
    all.chain([Subscriber::new(health("db", false), Form::Rows, "")]).collect()
}

fn instance(node: usize, id: usize, kind: usize, variant: usize) -> Write {
    let mut service = match kind {
        0 => json!({"Service": "db"}),
        1 => json!({"Service": "web"}),
        _ => {
            json!({"Service": "proxy", "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "db"}})
        }
    };
    let (id, status) = (format!("s{id}"), ["passing", "warning", "critical"][variant % 3]);
    service["ID"] = json!(id);
    service["Port"] = json!(1 + variant % 5);
    service["Tags"] = json!([format!("t{}", variant % 2)]);
    let check = json!({"CheckID": id, "ServiceID": if variant == 5 { "" } else { &id }, "Status": status,
        "Definition": {"HTTP": if variant == 7 { "http://a/?key=1" } else { "" }}});
    Write::Register(from(json!({"Node": format!("n{node}"), "Address": "10.0.0.1",
        "NodeMeta": {"rack": (variant / 4).min(1).to_string()}, "Service": service, "Check": check})))
}

fn writes() -> impl Strategy<Value = Write> {
    let verbs = prop_oneof![6 => Just(KvVerb::Set), 2 => Just(KvVerb::Delete), 1 => Just(KvVerb::DeleteTree)];
    prop_oneof![
        6 => (0..4_usize, 0..3_usize, 0..3_usize, 0..12_usize).prop_map(|(node, id, kind, variant)| instance(node, id, kind, variant)),
        1 => ("n[0-3]", "(s[0-2])?").prop_map(|(node, id)| Write::Deregister(from(json!({"Node": node, "ServiceID": id})))),
        6 => (verbs, "a?[ab]{0,3}", any::<u8>()).prop_map(|(verb, key, value)| kv(verb, &key, Blob::new(vec![value]), 0)),
        1 => (any::<bool>(), "db|other").prop_map(|(is_ingress, name)| {
            let services = json!([{"Name": name}]);
            if is_ingress {
                entry(EntryKind::IngressGateway, &json!({"Listeners": [{"Port": 1, "Protocol": "tcp", "Services": services}]}))
            } else {
                entry(EntryKind::TerminatingGateway, &json!({"Services": services}))
            }
        }),
    ]
}

#[derive(Clone, Debug)]
enum Event {
    Write(Write),
    Import(Vec<(u8, u8)>),
    Permit(usize),
    Revoke,
    Restore,
    CatchUp,
    Sweep(usize),
    Restart(usize),
    LostReply(usize),
    Read(usize, bool),
}

fn events() -> impl Strategy<Value = Event> {
    let server = || prop_oneof![3 => Just(0_usize), 1 => Just(1_usize)];
    prop_oneof![
        60 => writes().prop_map(Event::Write),
        5 => (0..RULES.len()).prop_map(Event::Permit),
        8 => proptest::collection::vec((0..6_u8, 1..4_u8), 0..6).prop_map(Event::Import),
        1 => Just(Event::Revoke),
        2 => Just(Event::Restore),
        6 => Just(Event::CatchUp),
        4 => server().prop_map(Event::Sweep),
        1 => server().prop_map(Event::Restart),
        4 => server().prop_map(Event::LostReply),
        20 => (server(), any::<bool>()).prop_map(|(server, summary)| Event::Read(server, summary)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn each_view_equals_a_fresh_query(events in proptest::collection::vec(events(), 0..150)) {
        let (mut cluster, mut subscribers) = (Cluster::new(), subscribers());
        cluster.catch_up();
        for event in events {
            run(event, &mut cluster, &mut subscribers);
        }
    }
}

fn run(event: Event, cluster: &mut Cluster, subscribers: &mut [Subscriber]) {
    match event {
        Event::Write(write) => cluster.write(&write),
        Event::Permit(rules) => cluster.permit(RULES[rules]),
        Event::Revoke => {
            cluster.commit(Command::Acl(AclCommand::DeleteTokens(vec!["t".into()])).encode());
        }
        Event::Import(rows) => cluster.import(&rows),
        Event::Restore => cluster.restore(),
        Event::CatchUp => cluster.catch_up(),
        Event::Sweep(at) => {
            cluster.servers[at].fixture.shared.sweep(&cluster.servers[at].fixture.reader);
        }
        Event::Restart(at) => {
            cluster.servers[at].fixture.shared = Arc::new(ResultCache::new("dc1"));
        }
        Event::LostReply(at) => {
            subscribers.iter().for_each(|it| drop(it.ask(&cluster.servers[at], false)));
        }
        Event::Read(at, summary) => {
            subscribers.iter_mut().for_each(|it| drop(it.update(&cluster.servers[at], summary)));
        }
    }
}

/// Returns a cluster with 300 instances, and a subscriber that has them.
fn large() -> (Cluster, Subscriber) {
    let mut cluster = Cluster::new();
    (0..300).for_each(|node| cluster.write(&instance(node, 0, 0, 0)));
    cluster.catch_up();
    let mut subscriber = Subscriber::new(health("db", false), Form::Json, "");
    assert_eq!(subscriber.update(&cluster.servers[0], false).expect("a view").changes.len(), 300);
    (cluster, subscriber)
}

#[test]
fn only_few_rows_are_sent_also_by_another_server_and_after_a_restore() {
    let (mut cluster, mut subscriber) = large();
    for variant in 1..4 {
        cluster.write(&instance(7, 0, 0, variant));
        subscriber.ask(&cluster.servers[0], false).expect("a reply");
    }
    let mut sent =
        |server: &Server| subscriber.update(server, false).expect("a view").changes.len();
    assert_eq!(sent(&cluster.servers[0]), 1);
    cluster.restore();
    assert_eq!(sent(&cluster.servers[0]), 1);
    cluster.write(&instance(8, 0, 0, 1));
    cluster.catch_up();
    assert!((1..12).contains(&sent(&cluster.servers[1])));
}

#[test]
fn a_change_of_a_hidden_row_does_not_reveal_its_name() {
    let (mut cluster, mut subscriber) = large();
    cluster.permit(RULES[1]);
    subscriber.update(&cluster.servers[0], false);
    for write in [instance(1, 1, 0, 1), Write::Deregister(from(json!({"Node": "n1"})))] {
        cluster.write(&write);
        assert_eq!(subscriber.update(&cluster.servers[0], false).expect("a view").changes, []);
    }
}

#[test]
fn an_overtaken_delta_changes_nothing() {
    let (mut cluster, mut subscriber) = large();
    cluster.write(&instance(1, 0, 0, 1));
    let late = delta_of(&subscriber.ask(&cluster.servers[0], false).expect("a reply"));
    cluster.write(&instance(2, 0, 0, 1));
    subscriber.update(&cluster.servers[0], false);
    assert_eq!(subscriber.view.apply(late.expect("a delta")), Ok(false));
    assert_eq!(subscriber.update(&cluster.servers[0], false).expect("a view").changes, []);
}

#[test]
fn feeds_stay_within_their_memory_release_old_rows_and_expire() {
    let (mut cluster, _) = large();
    let shared = Arc::new(ResultCache::new("dc1").with_result_bytes_max(2 << 20));
    cluster.servers[0].fixture.shared = Arc::clone(&shared);
    let has_feed = |number: &usize| {
        let query = Query::Nodes { near: "".into(), meta: TextMap::new() };
        let mut subscriber = Subscriber::new(query, Form::Json, &format!("Node != x{number}"));
        subscriber.update(&cluster.servers[0], false).is_some()
    };
    assert!((5..25).contains(&(0..25).filter(has_feed).count()));
    assert!(shared.feed_bytes() <= 1 << 20);
    let reader = cluster.servers[0].fixture.reader.clone();
    let node = Arc::downgrade(reader.load().node("n1").expect("a node"));
    cluster.write(&Write::Deregister(from(json!({"Node": "n1"}))));
    shared.sweep(&reader);
    assert_eq!(node.strong_count(), 0);
    (0..server::limits::FEED_IDLE_SWEEPS).for_each(|_| shared.sweep(&reader));
    assert_eq!(shared.feed_bytes(), 0);
}

/// Uses the limit of a server with 512 MiB, and rows like those of the pods in a mesh.
#[test]
fn a_change_among_ten_thousand_pods_sends_one_row() {
    let mut cluster = Cluster::new();
    let shared = ResultCache::new("dc1").with_result_bytes_max((512 << 20) / 10);
    cluster.servers[0].fixture.shared = Arc::new(shared);
    let meta = TextMap::from_iter((0..16).map(|it| (format!("key-{it}"), "v".repeat(24))));
    let pod = |number: usize, port: u16| {
        let id = format!("{number:050}");
        let service = json!({"ID": id, "Service": "web", "Port": port, "Meta": meta});
        let node = format!("n{}", number / 40);
        Write::Register(from(json!({"Node": node, "Address": "10.0.0.1", "Service": service})))
    };
    (0..10_000).for_each(|number| cluster.write(&pod(number, 80)));
    let mut subscriber = Subscriber::new(health("web", false), Form::Rows, "");
    assert_eq!(
        subscriber.update(&cluster.servers[0], false).expect("a view").changes.len(),
        10_000
    );
    assert!(subscriber.view.bytes() > 32 << 20, "{}", subscriber.view.bytes());
    cluster.write(&pod(7, 81));
    assert_eq!(subscriber.update(&cluster.servers[0], false).expect("a view").changes.len(), 1);
}

#[test]
fn a_change_of_an_imported_instance_sends_one_row() {
    let mut cluster = Cluster::new();
    let mut subscriber = Subscriber::new(imported(health("db", false)), Form::Json, "");
    for (port, rows) in [(1, 3), (2, 1)] {
        cluster.import(&[(0, 1), (1, port), (2, 1)]);
        assert_eq!(
            subscriber.update(&cluster.servers[0], false).expect("a view").changes.len(),
            rows
        );
    }
}

#[test]
fn a_read_does_not_wait_if_the_permissions_have_changed_since_its_view() {
    let mut cluster = Cluster::new();
    cluster.catch_up();
    let subscriber = Subscriber::new(health("db", false), Form::Json, "");
    let first = subscriber.ask(&cluster.servers[0], false).expect("a reply");
    cluster.permit(RULES[1]);
    let (version, permissions) = (subscriber.view.version(), first.permissions);
    let held = HeldView { version, summary: None, bytes_max: 0, permissions };
    let options =
        ReadOptions { min_index: u64::MAX, view: Some(Box::new(held)), ..ReadOptions::default() };
    // The follower still has the old permissions.
    for (Server { fixture, guard }, waits) in cluster.servers.iter().zip([false, true]) {
        let requester = Requester { guard, token: &Token::new(SECRET), now: Timestamp::default };
        let (query, sleep) = (health("db", false), |_| std::future::pending::<()>());
        let read = server::blocking::read(
            &fixture.reader,
            &fixture.shared,
            requester,
            &options,
            query,
            0,
            sleep,
        );
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert_eq!(std::pin::pin!(read).poll(&mut context).is_pending(), waits);
    }
}
