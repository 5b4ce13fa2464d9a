//! Blocking queries of all kinds return exactly when a fresh evaluation has another result, and
//! unrelated writes do not wake them.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use model::{
    AclLink, AclPolicy, AclToken, Blob, ConfigEntry, EntryKind, IntentionSide, KvHistoryLimits,
    KvVerb, TextMap, Timestamp, Token,
};
use proptest::prelude::*;
use serde_json::{Value, json};
use server::ResultCache;
use server::acl::{AclQuery, AclSettings, Guard};
use server::blocking::{Reading, Requester, read, read_now};
use server::request::views::HeldView;
use server::request::{
    Body, EntryScope, Form, MeshQuery, MeshWrite, Query, ReadOptions, RequestError, UiQuery, Write,
};
use state::{AclCommand, Command, RestoreChange, RestoreStep};

use crate::common::{Fixture, get, health, keys, kv, list};
use crate::permitted_requests::from;

const HIDES_ROWS: &str = " and hidden rows";
pub const SECRET: &str = "reader";
const RULES: [&str; 3] = [
    "",
    r#"node "n1" { policy = "deny" } key_prefix "ab" { policy = "deny" }"#,
    r#"service "db" { policy = "deny" } key "a" { policy = "deny" }"#,
];

#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Server with ACLs that allow what no rule denies.
pub struct Server {
    pub fixture: Fixture,
    pub guard: Arc<Guard>,
}

/// Blocking query that only runs when it is woken.
pub struct Waiting {
    future: Pin<Box<dyn Future<Output = Result<Reading, RequestError>>>>,
    woken: Arc<Flag>,
}

impl Waiting {
    pub fn is_woken(&self) -> bool {
        self.woken.0.load(Ordering::SeqCst)
    }

    pub fn poll(&mut self) -> Option<Result<Reading, RequestError>> {
        while self.woken.0.swap(false, Ordering::SeqCst) {
            let waker = Waker::from(Arc::clone(&self.woken));
            if let Poll::Ready(found) = self.future.as_mut().poll(&mut Context::from_waker(&waker))
            {
                return Some(found);
            }
        }
        None
    }
}

impl Server {
    pub fn new(rules: &str) -> Self {
        let guard = Arc::new(Guard::new(AclSettings { enabled: true, ..AclSettings::off() }));
        let mut server = Self { fixture: Fixture::new(), guard };
        server.permit(rules);
        let policies = vec![AclLink { id: "p".into(), name: String::new() }];
        let token = AclToken {
            accessor_id: "t".into(),
            secret_id: Token::new(SECRET),
            policies,
            ..AclToken::default()
        };
        server.fixture.apply(&Command::Acl(AclCommand::PutToken(Box::new(token))).encode());
        server
    }

    pub fn permit(&mut self, rules: &str) {
        let policy = AclPolicy {
            id: "p".into(),
            name: "p".into(),
            rules: rules.into(),
            ..AclPolicy::default()
        };
        self.fixture.apply(&Command::Acl(AclCommand::PutPolicy(Box::new(policy))).encode());
    }

    pub fn restore(&mut self) {
        let mut bytes = Vec::new();
        self.fixture.store.snapshot().write_to(&mut bytes).expect("a snapshot");
        let (chunk, id) =
            (RestoreStep::Chunk { number: 0, bytes: bytes.into() }, self.fixture.index);
        for step in [RestoreStep::Begin, chunk, RestoreStep::Finish] {
            self.fixture.apply(&Command::Restore(RestoreChange { id, step }).encode());
        }
    }

    fn read_with(&self, cache: &ResultCache, query: &Query) -> Result<Reading, RequestError> {
        let requester =
            Requester { guard: &self.guard, token: &Token::new(SECRET), now: Timestamp::default };
        let options = ReadOptions { form: Form::Json, ..ReadOptions::default() };
        read_now(&self.fixture.reader, cache, requester, &options, query.clone())
    }

    pub fn read(&self, query: &Query) -> Result<Reading, RequestError> {
        self.read_with(&self.fixture.shared, query)
    }

    /// Creates a query that has not run yet.
    pub fn start(&self, query: &Query, options: ReadOptions) -> Waiting {
        let (reader, shared) = (self.fixture.reader.clone(), Arc::clone(&self.fixture.shared));
        let (guard, owned) = (Arc::clone(&self.guard), query.clone());
        let future = Box::pin(async move {
            let requester =
                Requester { guard: &guard, token: &Token::new(SECRET), now: Timestamp::default };
            read(&reader, &shared, requester, &options, owned, 0, |_| std::future::pending::<()>())
                .await
        });
        Waiting { future, woken: Arc::new(Flag(true.into())) }
    }

    /// Starts a blocking query, which must wait.
    pub fn wait(&self, query: &Query, options: ReadOptions) -> Waiting {
        let mut waiting = self.start(query, options);
        assert!(waiting.poll().is_none(), "{query:?}");
        waiting
    }

    /// Starts a blocking query for the next change of the current result.
    pub fn follow(&self, query: &Query, has_view: bool) -> Option<Waiting> {
        let min_index = self.read(query).ok()?.index;
        let view =
            has_view.then(|| Box::new(HeldView { bytes_max: usize::MAX, ..HeldView::default() }));
        Some(self.wait(
            query,
            ReadOptions { min_index, form: Form::Json, view, ..ReadOptions::default() },
        ))
    }
}

/// Returns the body of a response with the header for hidden rows, or its error.
pub fn outcome(found: Result<Reading, RequestError>) -> String {
    match found {
        Ok(Reading { body: Body::Json { found, json }, is_filtered, .. }) => {
            format!("{found} {json:?}{}", if is_filtered { HIDES_ROWS } else { "" })
        }
        other => format!("{other:?}"),
    }
}

pub fn entry(kind: EntryKind, name: &str, fields: &Value) -> Write {
    let entry = ConfigEntry::from_fields(kind, name, fields).expect("an entry");
    MeshWrite::PutEntry { entry, cas: None }.into()
}

pub fn intention(source: &str, destination: &str, action: &str) -> Write {
    MeshWrite::PutIntention(from(
        json!({"SourceName": source, "DestinationName": destination, "Action": action}),
    ))
    .into()
}

pub fn instance(node: &str, name: &str, status: &str, rack: &str) -> Write {
    let mut service = json!({"Service": name, "Port": 1, "Tags": [rack]});
    if name == "proxy" {
        service["Kind"] = json!("connect-proxy");
        service["Proxy"] = json!({"DestinationServiceName": "db"});
    }
    let check = json!({"CheckID": name, "ServiceID": name, "Status": status});
    Write::Register(from(
        json!({"Node": node, "Address": "a", "NodeMeta": {"rack": rack}, "Service": service, "Check": check}),
    ))
}

/// Returns queries that are only about the service `db` and the node `n1`.
fn narrow_queries() -> Vec<Query> {
    let (db, n1, near, meta) =
        (|| "db".into(), || "n1".into(), model::NodeName::default, TextMap::new);
    let matching = |side| MeshQuery::IntentionMatch { side, names: vec!["db".to_owned()] };
    vec![
        Query::ServiceChecks { service: db(), near: near(), meta: meta() },
        Query::NodeChecks { node: n1() },
        Query::NodeServices { node: n1() },
        Query::MeshHealth {
            service: db(),
            tags: Vec::new(),
            passing: false,
            near: near(),
            meta: meta(),
        },
        Query::Ui(UiQuery::Node { node: n1() }),
        Query::Mesh(MeshQuery::ConfigEntry { kind: EntryKind::ServiceDefaults, name: "db".into() }),
        Query::Mesh(MeshQuery::ConfigEntry { kind: EntryKind::ServiceResolver, name: "db".into() }),
        Query::Mesh(MeshQuery::Chain {
            service: db(),
            datacenter: "dc1".into(),
            overrides: Default::default(),
        }),
        Query::Mesh(matching(IntentionSide::Destination)),
        Query::Mesh(MeshQuery::ExactIntention { source: "web".into(), destination: "db".into() }),
        Query::Acl(AclQuery::CallerPermissions),
    ]
}

fn queries() -> Vec<Query> {
    let (near, rack) = (model::NodeName::default, || TextMap::from([("rack".into(), "1".into())]));
    let entries = |kind| MeshQuery::ConfigEntries { kind, scope: EntryScope::All };
    let others = [
        get("ab"),
        list("a"),
        list("ab"),
        keys("", "b"),
        health("db", false),
        health("db", true),
        Query::Nodes { near: near(), meta: rack() },
        Query::Services { meta: rack() },
        Query::AllHealth { tags: Vec::new(), passing: true, meta: rack() },
        Query::ChecksInState { state: "critical".into(), near: near(), meta: TextMap::new() },
        Query::ChecksInState { state: "any".into(), near: near(), meta: rack() },
        Query::ServiceNodes {
            service: "db".into(),
            tags: vec!["1".into()],
            near: near(),
            meta: TextMap::new(),
        },
        Query::IngressHealth {
            service: "db".into(),
            tags: Vec::new(),
            passing: false,
            near: near(),
            meta: rack(),
        },
        Query::Sessions,
        Query::NodeSessions { node: "n1".into() },
        Query::Ui(UiQuery::Services),
        Query::Mesh(entries(None)),
        Query::Mesh(entries(Some(EntryKind::ServiceResolver))),
        Query::Mesh(MeshQuery::Intentions),
        Query::Mesh(MeshQuery::IntentionMatch {
            side: IntentionSide::Source,
            names: vec!["web".into()],
        }),
        Query::Mesh(MeshQuery::GatewayServices { gateway: "web".into() }),
        Query::Mesh(MeshQuery::VirtualIp { service: "db".into() }),
    ];
    narrow_queries().into_iter().chain(others).collect()
}

#[derive(Clone, Debug)]
enum Event {
    Write(Write),
    Permit(usize),
    Restore,
}

fn events() -> impl Strategy<Value = Event> {
    let verbs = prop_oneof![6 => Just(KvVerb::Set), 2 => Just(KvVerb::Delete), 1 => Just(KvVerb::DeleteTree)];
    let kinds = [
        EntryKind::ServiceDefaults,
        EntryKind::ServiceResolver,
        EntryKind::ServiceIntentions,
        EntryKind::TerminatingGateway,
    ];
    let writes = prop_oneof![
        8 => ("n[12]", "db|web|proxy", "passing|critical", "[12]").prop_map(|(node, name, status, rack)| instance(&node, &name, &status, &rack)),
        2 => ("n[12]", "(db|web|proxy)?").prop_map(|(node, id)| Write::Deregister(from(json!({"Node": node, "ServiceID": id})))),
        6 => (verbs, "a[ab]{0,2}", any::<u8>()).prop_map(|(verb, key, value)| kv(verb, &key, Blob::new(vec![value]), 0)),
        4 => ("db|web|\\*", "db|web|\\*", "allow|deny").prop_map(|(from, to, action)| intention(&from, &to, &action)),
        2 => ("db|web", "tcp|http").prop_map(|(name, it)| entry(EntryKind::ServiceDefaults, &name, &json!({"Protocol": it}))),
        2 => ("db|web", "web|other").prop_map(|(name, to)| entry(EntryKind::ServiceResolver, &name, &json!({"Redirect": {"Service": to}}))),
        1 => "tcp|http".prop_map(|it| entry(EntryKind::ProxyDefaults, "global", &json!({"Config": {"protocol": it}}))),
        1 => "db|\\*".prop_map(|name| entry(EntryKind::TerminatingGateway, "web", &json!({"Services": [{"Name": name}]}))),
        1 => "db|other".prop_map(|name| {
            entry(EntryKind::IngressGateway, "web", &json!({"Listeners": [{"Port": 1, "Protocol": "tcp", "Services": [{"Name": name}]}]}))
        }),
        3 => (0..kinds.len(), "db|web").prop_map(move |(kind, name)| MeshWrite::DeleteEntry { kind: kinds[kind], name, cas: None }.into()),
        1 => ("n[12]", "11111111-0000-4000-8000-[0-9]{12}").prop_map(|(node, id)| Write::SessionCreate(from(json!({"ID": id, "Node": node})))),
    ];
    prop_oneof![
        60 => writes.prop_map(Event::Write),
        3 => (0..RULES.len()).prop_map(Event::Permit),
        1 => Just(Event::Restore),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_query_returns_exactly_when_a_fresh_one_differs(events in proptest::collection::vec(events(), 0..80)) {
        let mut server = Server::new(RULES[0]);
        let mut all = Vec::from_iter(queries().into_iter().map(|query| {
            (outcome(server.read(&query)), [false, true].map(|has_view| server.follow(&query, has_view)), query)
        }));
        for event in events {
            let version = server.fixture.reader.load().permission_version("t");
            match &event {
                // Random writes can be invalid.
                Event::Write(write) => drop(server.fixture.write(write)),
                Event::Permit(rules) => server.permit(RULES[*rules]),
                Event::Restore => server.restore(),
            }
            let wakes_all = matches!(event, Event::Restore) || version != server.fixture.reader.load().permission_version("t");
            let empty_cache = ResultCache::new("dc1");
            for (last, both, query) in &mut all {
                let fresh = outcome(server.read_with(&empty_cache, query));
                // A change of hidden rows alone ends no wait.
                let body = |text: &str| text.replace(HIDES_ROWS, "");
                let has_changed = wakes_all || body(last) != body(&fresh);
                for (waiting, has_view) in both.iter_mut().zip([false, true]) {
                    let answer = waiting.as_mut().map(Waiting::poll);
                    if let Some(answer) = &answer {
                        // A result gets its feed with its second row, and then another fingerprint.
                        let may_repeat = has_view && answer.is_some();
                        prop_assert!(answer.is_some() == has_changed || may_repeat, "{query:?} after {event:?}: {last}, {fresh}");
                    }
                    if let Some(Some(answer)) = answer.clone().filter(|_| !has_view) {
                        prop_assert_eq!(&outcome(answer), &fresh);
                    }
                    if !matches!(answer, Some(None)) {
                        *waiting = server.follow(query, has_view);
                    }
                }
                prop_assert_eq!(&outcome(server.read(query)), &fresh, "the cache of {:?}", query);
                *last = fresh;
            }
        }
    }
}

#[test]
fn writes_of_other_objects_wake_no_query() {
    let mut server = Server::new("");
    let writes = |name: &str, node: &str, status: &str, action: &str| {
        [
            instance(node, name, status, action),
            entry(EntryKind::ServiceDefaults, name, &json!({"ExternalSNI": action})),
            intention("web", name, action),
        ]
    };
    let first = [writes("db", "n1", "passing", "allow"), writes("api", "n2", "passing", "allow")];
    for write in first.iter().flatten().chain([&instance("n1", "proxy", "passing", "allow")]) {
        server.fixture.write(write).expect("valid");
    }
    let follow =
        |query| [false, true].map(|has_view| server.follow(query, has_view).expect("permitted"));
    let queries = narrow_queries();
    let all = Vec::from_iter(queries.iter().map(follow));
    for write in [writes("api", "n2", "critical", "deny"), writes("new", "n3", "passing", "deny")]
        .iter()
        .flatten()
    {
        server.fixture.write(write).expect("valid");
    }
    let token =
        AclToken { accessor_id: "u".into(), secret_id: Token::new("u"), ..AclToken::default() };
    server.fixture.apply(&Command::Acl(AclCommand::PutToken(Box::new(token))).encode());
    for (query, both) in queries.iter().zip(&all) {
        assert!(!both.iter().any(Waiting::is_woken), "{query:?}");
    }
}

#[test]
fn a_query_for_something_missing_sleeps_while_other_rows_change() {
    let mut server = Server::new(RULES[2]);
    let writes = |status: &str, value: u8| {
        [instance("n2", "web", status, "1"), kv(KvVerb::Set, "b", Blob::new(vec![value]), 0)]
    };
    for write in writes("passing", 0) {
        server.fixture.write(&write).expect("valid");
    }
    // The rules hide a service, so the header of the last query depends on the names of all checks.
    let critical =
        Query::ChecksInState { state: "critical".into(), near: "".into(), meta: TextMap::new() };
    let queries = [get("c"), list("c/"), health("api", false), Query::Sessions, critical];
    let all = queries.each_ref().map(|query| server.follow(query, false).expect("permitted"));
    for write in writes("passing", 1).into_iter().chain([instance("n2", "web", "passing", "2")]) {
        server.fixture.write(&write).expect("valid");
    }
    for (query, waiting) in queries.iter().zip(&all) {
        assert!(!waiting.is_woken(), "{query:?}");
    }
}

#[test]
fn the_list_of_services_has_the_current_tags() {
    let mut server = Server::new("");
    let gone = |node: &str| Write::Deregister(from(json!({"Node": node})));
    for (write, expected) in [
        (instance("n1", "db", "passing", "a"), json!({"db": ["a"]})),
        (instance("n2", "db", "passing", "b"), json!({"db": ["a", "b"]})),
        (instance("n1", "db", "passing", "c"), json!({"db": ["b", "c"]})),
        (instance("n1", "DB", "passing", "c"), json!({"DB": ["c"], "db": ["b"]})),
        (gone("n1"), json!({"db": ["b"]})),
        (gone("n2"), json!({})),
    ] {
        server.fixture.write(&write).expect("valid");
        let found = server.read(&Query::Services { meta: TextMap::new() }).expect("permitted");
        let Body::Json { json, .. } = found.body else { panic!("no JSON") };
        assert_eq!(serde_json::from_slice::<Value>(&json).expect("JSON"), expected);
    }
}

#[test]
fn deleted_versions_of_a_key_are_not_served_from_the_cache() {
    let mut server = Server::new("");
    let keep = |versions| Command::KvHistory(KvHistoryLimits { versions, bytes: 1 << 20 }).encode();
    server.fixture.apply(&keep(5));
    for value in ["secret", "public"] {
        server.fixture.put("a", value);
    }
    let history = Query::KvHistory { key: "a".into() };
    let secret = model::encode_base64(b"secret");
    assert!(outcome(server.read(&history)).contains(&secret));
    server.fixture.apply(&keep(0));
    assert!(!outcome(server.read(&history)).contains(&secret));
}

#[test]
fn a_lagging_server_does_not_take_its_own_result_for_that_of_the_caller() {
    let mut server = Server::new("");
    server.fixture.write(&instance("n1", "db", "critical", "1")).expect("valid");
    // The caller has seen the instance pass, on another server.
    let options = ReadOptions { min_index: server.fixture.index + 1, ..ReadOptions::default() };
    let mut waiting = server.wait(&health("db", true), options);
    for status in ["passing", "critical"] {
        server.fixture.write(&instance("n1", "db", status, "1")).expect("valid");
    }
    assert!(waiting.poll().is_some());
}

#[test]
fn a_read_can_wait_for_the_index_alone() {
    let mut server = Server::new("");
    server.fixture.write(&instance("n1", "db", "passing", "1")).expect("valid");
    let min_index = server.fixture.index;
    let options = ReadOptions { min_index, awaits_index: true, ..ReadOptions::default() };
    let queries = [Query::NodeChecks { node: "n1".into() }, health("missing", false)];
    let mut all = queries.map(|query| server.wait(&query, options.clone()));
    server.fixture.write(&instance("n2", "db", "passing", "1")).expect("valid");
    assert!(all.iter_mut().all(|waiting| waiting.poll().is_some()));
}

#[test]
fn the_list_of_services_signals_each_change_of_an_instance() {
    let mut server = Server::new("");
    server.fixture.write(&instance("n1", "db", "passing", "1")).expect("valid");
    let query = Query::Services { meta: TextMap::new() };
    let mut waiting = server.follow(&query, false).expect("permitted");
    server.fixture.write(&instance("n1", "db", "critical", "1")).expect("valid");
    assert!(!waiting.is_woken());
    server.fixture.write(&instance("n2", "db", "passing", "1")).expect("valid");
    assert!(waiting.poll().is_some());
}
