//! Growth of reads and writes: a small one visits at most twice as many rows in a state that is ten
//! times as large. Rows are counted, so the test needs no clock.

use model::{
    AclToken, Blob, ConfigEntry, EntryKind, IntentionSide, KvVerb, TextMap, Timestamp, Token,
    TxnRead, VirtualIpChange,
};
use serde_json::json;
use server::acl::{AclQuery, Caller};
use server::endpoint::evaluate_page;
use server::request::{
    ExecuteQuery, MeshQuery, MeshWrite, Page, Query, QueryChange, QuerySource, TargetQuery,
    UiQuery, Write,
};
use state::{AclCommand, Command};

use crate::common::{Fixture, get, health, keys, kv, list};
use crate::permitted_requests::from;

fn id(number: usize) -> String {
    format!("11111111-0000-4000-8000-{number:012}")
}

/// Returns a state with this number of objects of each kind. Only the first five are special.
fn state(size: usize) -> Fixture {
    let mut fixture = Fixture::new();
    for number in 0..size {
        let (node, name) = (format!("n{number:04}"), format!("s{number:04}"));
        let (rack, status) = if number < 5 { ("few", "critical") } else { ("many", "passing") };
        let proxy = json!({"DestinationServiceName": name});
        for service in [
            json!({"ID": name, "Service": name, "Address": format!("own-{number}")}),
            json!({"ID": "all", "Service": "all"}),
            json!({"ID": "proxy", "Service": format!("{name}-proxy"), "Kind": "connect-proxy", "Port": 1, "Proxy": proxy}),
        ] {
            let check =
                json!({"CheckID": service["ID"], "ServiceID": service["ID"], "Status": status});
            let registration = json!({"Node": node, "Address": format!("node-{number}"),
                "NodeMeta": {"rack": rack, "os": "linux"}, "Service": service, "Check": check});
            fixture.register(registration).expect("valid");
        }
        for folder in ["a", "b", "c"] {
            fixture.put(&format!("{folder}/{number:04}"), "");
        }
        let intention = json!({"ID": id(number), "SourceName": format!("caller{number}"), "DestinationName": name, "Action": "deny"});
        let entry =
            ConfigEntry::from_fields(EntryKind::ServiceDefaults, &name, &json!({})).expect("valid");
        let query = json!({"ID": id(number), "Name": name, "Service": {"Service": name}});
        for write in [
            MeshWrite::CreateIntention(from(intention)).into(),
            MeshWrite::PutEntry { entry, cas: None }.into(),
            Write::SessionCreate(from(json!({"ID": id(number), "Node": node}))),
            Write::PreparedQuery(Box::new(QueryChange::Create(from(query)))),
        ] {
            fixture.write(&write).expect("valid");
        }
        let token = AclToken {
            accessor_id: id(number),
            secret_id: Token::new(&name),
            ..AclToken::default()
        };
        fixture.apply(&Command::Acl(AclCommand::PutToken(Box::new(token))).encode());
    }
    fixture
}

fn meta(pairs: &[(&str, &str)]) -> TextMap {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn checks(state: &str, meta: TextMap) -> Query {
    Query::ChecksInState { state: state.to_owned(), near: "".into(), meta }
}

fn all_health(meta: TextMap) -> Query {
    Query::AllHealth { tags: Vec::new(), passing: false, meta }
}

/// Returns the queries whose whole results are small.
fn small_queries() -> Vec<Query> {
    let (service, node, near) = (|| "s0001".into(), || "n0001".into(), model::NodeName::default);
    let (name, few) = (|| "s0001".to_owned(), || meta(&[("os", "linux"), ("rack", "few")]));
    let matching =
        |side, name: &str| MeshQuery::IntentionMatch { side, names: vec![name.to_owned()] };
    let query_source =
        QuerySource { near: "_ip".to_owned(), ip: "none".to_owned(), ..QuerySource::default() };
    vec![
        get("a/0001"),
        list("a/000"),
        keys("", "/"),
        Query::KvSince { prefix: "a/000".into(), since: 0, from: None },
        Query::Txn { operations: vec![TxnRead::KvTree { prefix: "a/000".into() }] },
        Query::Nodes { near: near(), meta: few() },
        Query::Services { meta: few() },
        all_health(few()),
        Query::Targets(Box::new(TargetQuery { meta: few(), ..TargetQuery::default() })),
        Query::Targets(Box::new(TargetQuery {
            services: vec![service()],
            ..TargetQuery::default()
        })),
        checks("critical", meta(&[])),
        checks("critical", meta(&[("os", "linux")])),
        checks("any", few()),
        health("s0001", true),
        Query::ServiceNodes { service: service(), tags: Vec::new(), near: near(), meta: few() },
        Query::MeshHealth {
            service: service(),
            tags: Vec::new(),
            passing: false,
            near: near(),
            meta: few(),
        },
        Query::ServiceChecks { service: service(), near: near(), meta: meta(&[]) },
        Query::NodeServices { node: node() },
        Query::NodeChecks { node: node() },
        Query::NodeDump { node: node() },
        Query::NodeSessions { node: node() },
        Query::NodeCoordinates { node: node(), segment: None },
        Query::NodesByAddress { address: "node-1".to_owned() },
        Query::ServicesByAddress { address: "own-1".to_owned() },
        Query::Session { id: id(1).into() },
        Query::PreparedQuery { id: id(1) },
        Query::ExecuteQuery(ExecuteQuery {
            id_or_name: name(),
            query_source,
            ..ExecuteQuery::default()
        }),
        Query::Acl(AclQuery::Token { accessor: id(1) }),
        Query::Mesh(MeshQuery::ConfigEntry { kind: EntryKind::ServiceDefaults, name: name() }),
        Query::Mesh(MeshQuery::Intention { id: id(19) }),
        Query::Mesh(MeshQuery::Intention { id: "missing".to_owned() }),
        Query::Mesh(matching(IntentionSide::Source, "caller1")),
        Query::Mesh(matching(IntentionSide::Destination, "s0001")),
        Query::Mesh(MeshQuery::Chain {
            service: service(),
            datacenter: "dc1".to_owned(),
            overrides: Default::default(),
        }),
        Query::Mesh(MeshQuery::VirtualIp { service: service() }),
        Query::Ui(UiQuery::Node { node: node() }),
    ]
}

/// Returns the long lists, each with a cursor near its end.
fn long_queries(size: usize) -> Vec<(Query, String)> {
    let (near, late) = (model::NodeName::default, size - 10);
    let of_all = Query::ServiceNodes {
        service: "all".into(),
        tags: Vec::new(),
        near: near(),
        meta: meta(&[]),
    };
    let many = || meta(&[("rack", "many")]);
    vec![
        (list(""), format!("c/{late:04}")),
        (keys("b/", "/"), format!("b/{late:04}")),
        (Query::Nodes { near: near(), meta: meta(&[]) }, format!("n{late:04}")),
        (Query::Nodes { near: near(), meta: many() }, format!("n{late:04}")),
        (Query::Services { meta: meta(&[]) }, format!("s{late:04}")),
        (of_all, format!("all/n{late:04}/all")),
        (health("all", false), format!("all/n{late:04}/all")),
        (all_health(meta(&[])), format!("s{late:04}/gone/gone")),
        (all_health(many()), format!("s{late:04}/gone/gone")),
        (
            Query::ServiceChecks { service: "all".into(), near: near(), meta: meta(&[]) },
            format!("n{late:04}/all"),
        ),
        (checks("any", meta(&[])), format!("n{late:04}/all")),
        (checks("passing", many()), format!("n{late:04}/all")),
    ]
}

fn caller(rules: &str, default: acl::Default) -> Caller {
    Caller::with_rules(&[rules.to_owned(), "acl = \"write\"".to_owned()], "", default)
        .expect("rules")
}

#[track_caller]
fn compare(states: &[Fixture; 2], caller: &Caller, query: &Query, pages: [&Page; 2]) {
    let [small, large] = [0, 1].map(|at| {
        let start = state::visited_rows();
        evaluate_page(&states[at].reader.load(), caller, query, None, pages[at], "dc1")
            .unwrap_or_else(|error| panic!("{query:?}: {error}"));
        state::visited_rows() - start
    });
    assert!(large <= 2 * small, "{small} and {large} rows for {query:?}, {pages:?}");
}

#[test]
fn small_answers_cost_the_same_in_a_larger_state() {
    let sizes = [20, 200];
    let (states, whole) = (sizes.map(state), Page::default());
    let denials = r#"node "zz" { policy = "deny" } service "zz" { policy = "deny" } key "zz" { policy = "deny" }"#;
    for caller in [
        Caller::everything(),
        caller("", acl::Default::Allow),
        caller(denials, acl::Default::Allow),
    ] {
        for query in small_queries() {
            compare(&states, &caller, &query, [&whole; 2]);
        }
        let [small, large] = sizes.map(long_queries);
        for ((query, one), (_, other)) in small.into_iter().zip(large) {
            let [one, other] =
                [one, other].map(|after| Page { limit: Some(3), after, ..Page::default() });
            compare(&states, &caller, &query, [&one, &other]);
        }
        let top = Page { depth: Some(1), ..Page::default() };
        compare(&states, &caller, &keys("", ""), [&top; 2]);
        compare(&states, &caller, &list(""), [&top; 2]);
    }
    // The service `all` grows, but its tags are only collected once.
    let first = Page { limit: Some(1), ..Page::default() };
    for fixture in &states {
        fixture.rows(&Query::Services { meta: meta(&[]) });
    }
    compare(&states, &Caller::everything(), &Query::Services { meta: meta(&[]) }, [&first; 2]);
    let start = state::visited_rows();
    states[1].rows(&list("a/"));
    assert!(state::visited_rows() - start >= 200, "the rows of a long list are counted");
    // These lists are short because the rules hide most rows.
    let rule = |(resource, name)| format!("{resource}_prefix {name:?} {{ policy = \"read\" }}\n");
    let rules = [("node", "n000"), ("session", "n000"), ("service", "s000"), ("key", "c/000")];
    let caller = caller(&rules.map(rule).concat(), acl::Default::Deny);
    for query in long_queries(20).into_iter().map(|it| it.0).chain([Query::Sessions]) {
        compare(&states, &caller, &query, [&whole; 2]);
    }
}

fn put_entry(kind: EntryKind, name: &str, fields: &serde_json::Value) -> Write {
    let entry = ConfigEntry::from_fields(kind, name, fields).expect("valid");
    MeshWrite::PutEntry { entry, cas: None }.into()
}

fn small_writes() -> Vec<Write> {
    let register = |service| {
        Write::Register(from(json!({"Node": "new", "Address": "10.0.0.1", "Service": service})))
    };
    let proxy = json!({"DestinationServiceName": "meshed"});
    let addresses = VirtualIpChange {
        service: "s0002".into(),
        addresses: ["10.9.9.9".to_owned()].into(),
        taken_from: [].into(),
    };
    let query = json!({"ID": id(9999), "Name": "new", "Service": {"Service": "new"}});
    let intention = json!({"SourceName": "web", "DestinationName": "called", "Action": "allow"});
    let kind = EntryKind::ServiceDefaults;
    vec![
        register(json!({"Service": "all", "Tags": ["new"]})),
        register(json!({"Service": "proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy})),
        put_entry(kind, "s0001", &json!({"MaxInboundConnections": 5})),
        put_entry(kind, "new", &json!({"Protocol": "http"})),
        MeshWrite::DeleteEntry { kind, name: "new".to_owned(), cas: None }.into(),
        MeshWrite::PutIntention(from(intention)).into(),
        MeshWrite::DeleteIntention { id: id(3) }.into(),
        MeshWrite::AssignVirtualIps(addresses).into(),
        Write::PreparedQuery(Box::new(QueryChange::Create(from(query)))),
        Write::SessionCreate(from(json!({"ID": id(9999), "Node": "n0001"}))),
        Write::SessionDestroy(id(9999).as_str().into()),
        kv(KvVerb::Set, "a/new/key", Blob::default(), 0),
        kv(KvVerb::DeleteTree, "a/new/", Blob::default(), 0),
        Write::Deregister(from(json!({"Node": "n0008", "ServiceID": "all"}))),
        Write::Deregister(from(json!({"Node": "n0009"}))),
    ]
}

#[test]
fn small_writes_cost_the_same_in_a_larger_state() {
    let mut states = [20, 200].map(|size| {
        let mut fixture = state(size);
        for number in 0..size {
            let redirect = json!({"Redirect": {"Service": format!("s{number:04}")}});
            let write = put_entry(EntryKind::ServiceResolver, &format!("r{number}"), &redirect);
            fixture.write(&write).expect("valid");
        }
        fixture
    });
    for write in small_writes() {
        let [small, large] = states.each_mut().map(|fixture| {
            let (start, index) = (state::visited_rows(), fixture.index);
            fixture.answer(&write).expect("valid");
            assert!(fixture.index > index, "no command for {write:?}");
            state::visited_rows() - start
        });
        assert!(large <= 2 * small, "{small} and {large} rows for {write:?}");
    }
}

#[test]
fn expired_tokens_are_found_without_the_others() {
    let [small, large] = [20, 200].map(|size| {
        let mut fixture = state(size);
        // Two tokens expire in the opposite order of their IDs, and one is deleted before.
        for (number, time) in [(1, 300), (2, 200), (3, 100), (4, 301)] {
            let token = AclToken {
                accessor_id: id(1000 + number),
                secret_id: Token::new(id(2000 + number)),
                expiration_time: Some(Timestamp(time)),
                ..AclToken::default()
            };
            fixture.apply(&Command::Acl(AclCommand::PutToken(Box::new(token))).encode());
        }
        fixture.apply(&Command::Acl(AclCommand::DeleteTokens(vec![id(1003)])).encode());
        let start = state::visited_rows();
        let reaped = server::acl::write::reap(&fixture.reader.load(), Timestamp(300));
        assert!(matches!(reaped, Some(AclCommand::DeleteTokens(it)) if it == [id(1002), id(1001)]));
        state::visited_rows() - start
    });
    assert!(large <= 2 * small, "{small} and {large} rows");
}
