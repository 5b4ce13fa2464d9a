//! The rows of results that callers see, and the header that reports hidden ones.

use model::{
    Blob, Coordinate, EntryKind, KvHistoryLimits, KvVerb, NodeCoordinate, TextMap, TxnRead,
};
use serde_json::json;
use server::acl::{Caller, rows};
use server::endpoint::{evaluate_page, parse_filter};
use server::request::{EntryScope, ExecuteQuery, MeshQuery, Page, Query, QueryChange, Rows, Write};
use state::Command;

use crate::common::{Fixture, kv};
use crate::permitted_requests::{SESSION, caller, entry, from};

/// Returns a state in which `web` has a proxy, an ingress gateway and a prepared query.
fn fixture() -> Fixture {
    let mut fixture = crate::permitted_requests::fixture();
    for service in [
        json!({"Service": "proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "db"}}),
        json!({"Service": "web", "ID": "edge", "Kind": "ingress-gateway", "Port": 1}),
    ] {
        fixture.register(json!({"Node": "n1", "Address": "a", "Service": service})).expect("valid");
    }
    let listeners =
        json!({"Listeners": [{"Port": 1, "Protocol": "tcp", "Services": [{"Name": "db"}]}]});
    let query = json!({"ID": SESSION, "Name": "q", "Service": {"Service": "db", "Tags": ["none"]}});
    for write in [
        entry(EntryKind::IngressGateway, &listeners),
        Write::PreparedQuery(Box::new(QueryChange::Create(from(query)))),
        position("n1", 0.0),
    ] {
        fixture.write(&write).expect("valid");
    }
    fixture
}

fn position(node: &str, at: f64) -> Write {
    let coord = Coordinate { vec: vec![at; Coordinate::DIMENSIONS], ..Coordinate::default() };
    Write::Coordinate(NodeCoordinate { node: node.into(), coord, ..NodeCoordinate::default() })
}

/// Returns the rows that a caller gets, and whether hidden ones are reported.
fn read(fixture: &Fixture, caller: &Caller, query: &Query, filter: &str) -> (Rows, bool) {
    let filter = parse_filter(query, filter).expect("a filter");
    evaluate_page(&fixture.reader.load(), caller, query, filter.as_ref(), &Page::default(), "dc1")
        .expect("permitted")
}

/// Returns the callers that lack one of the grants.
fn lacking(grants: &str) -> impl Iterator<Item = Caller> {
    grants.split(' ').map(|missing| caller(grants.split(' ').filter(|grant| *grant != missing)))
}

fn of_mesh() -> [Query; 3] {
    let (service, near, meta) = (|| "db".into(), model::NodeName::default, TextMap::new);
    [
        Query::MeshNodes { service: service(), tags: Vec::new(), near: near(), meta: meta() },
        Query::MeshHealth {
            service: service(),
            tags: Vec::new(),
            passing: false,
            near: near(),
            meta: meta(),
        },
        Query::IngressHealth {
            service: service(),
            tags: Vec::new(),
            passing: false,
            near: near(),
            meta: meta(),
        },
    ]
}

#[test]
fn rows_are_shown_with_their_grants_and_hidden_without_any_of_them() {
    let mut fixture = fixture();
    fixture.apply(&Command::KvHistory(KvHistoryLimits { versions: 9, bytes: 1 << 20 }).encode());
    let [nodes, health, ingress] = of_mesh();
    let of_proxy = "node:read:n1 service:read:db service:read:proxy";
    let cases = [
        (of_proxy, nodes),
        (of_proxy, health),
        ("node:read:n1 service:read:web service:read:db", ingress),
        (
            "node:read:n1 service:read:web service:read:db service:read:proxy",
            Query::NodeDump { node: "n1".into() },
        ),
        ("key:read:a/1", Query::Txn { operations: vec![TxnRead::KvGet { key: "a/1".into() }] }),
        (
            "key_prefix:read:a/",
            Query::Txn { operations: vec![TxnRead::KvTree { prefix: "a/".into() }] },
        ),
        (
            "service:read:web",
            Query::Mesh(MeshQuery::ConfigEntries {
                kind: Some(EntryKind::IngressGateway),
                scope: EntryScope::All,
            }),
        ),
    ];
    for (grants, query) in cases {
        let everything = fixture.rows(&query);
        assert_eq!(
            read(&fixture, &caller(grants.split(' ')), &query, ""),
            (everything.clone(), false),
            "{query:?}"
        );
        for caller in lacking(grants) {
            assert_ne!(read(&fixture, &caller, &query, "").0, everything, "{query:?}");
        }
    }
    let links = Query::Mesh(MeshQuery::GatewayServices { gateway: "web".into() });
    let with = |grants: &str| read(&fixture, &caller(grants.split(' ')), &links, "").0;
    assert_ne!(with("service:read:web service:read:db"), with("service:read:web"));
    assert_eq!(with("service:read:web"), Rows::Document(Some(json!([]))));

    fixture.put("a/1", "new");
    let history = Query::KvHistory { key: "a/1".into() };
    assert_eq!(read(&fixture, &caller(["key:read:a/1"]), &history, "").0, fixture.rows(&history));
}

#[test]
fn hidden_rows_are_reported_even_if_the_query_would_not_select_them() {
    let fixture = fixture();
    let [nodes, health, _] = of_mesh();
    let of_proxy = "node:read:n1 service:read:db service:read:proxy";
    let execution = ExecuteQuery { id_or_name: "q".to_owned(), ..ExecuteQuery::default() };
    let cases = [
        (of_proxy, nodes, "Address == none"),
        (of_proxy, health, "Node.Address == none"),
        ("node:read:n1", Query::Coordinates { segment: Some("none".to_owned()) }, ""),
        ("node:read:n1 service:read:db", Query::ExecuteQuery(execution), ""),
    ];
    for (grants, query, filter) in cases {
        assert!(!read(&fixture, &caller(grants.split(' ')), &query, filter).1, "{query:?}");
        assert!(
            lacking(grants).all(|caller| read(&fixture, &caller, &query, filter).1),
            "{query:?}"
        );
    }
    // A report would confirm the guessed address.
    let by_address = Query::NodesByAddress { address: "a".to_owned() };
    assert_eq!(read(&fixture, &caller([]), &by_address, ""), (Rows::Nodes(Vec::new()), false));
}

#[test]
fn a_hidden_node_without_services_is_reported() {
    let mut fixture = fixture();
    fixture.register(json!({"Node": "n2", "Address": "a"})).expect("registered");
    let query = Query::NodeServices { node: "n2".into() };
    assert_eq!(read(&fixture, &caller([]), &query, ""), (Rows::NodeServices(None), true));
    assert!(rows::retain_visible(&caller([]), &query, &mut fixture.rows(&query)));
}

#[test]
fn only_a_visible_node_is_the_origin_of_distances() {
    let mut fixture = fixture();
    for (node, at) in [("n2", 1.0), ("n3", 2.0)] {
        fixture.register(json!({"Node": node, "Address": "a"})).expect("registered");
        fixture.write(&position(node, at)).expect("valid");
    }
    let query = Query::Nodes { near: "n3".into(), meta: TextMap::new() };
    let order = |grants: &str| match read(&fixture, &caller(grants.split(' ')), &query, "").0 {
        Rows::Nodes(nodes) => nodes.iter().map(|it| it.node.to_string()).collect::<Vec<_>>(),
        other => panic!("not nodes: {other:?}"),
    };
    assert_eq!(order("node_prefix:read:"), ["n3", "n2", "n1"]);
    assert_eq!(order("node:read:n1 node:read:n2"), ["n1", "n2"]);
}

#[test]
fn changes_of_keys_are_incomplete_if_a_deletion_is_hidden() {
    let mut fixture = fixture();
    let query = Query::KvSince { prefix: "".into(), since: fixture.index, from: None };
    fixture.write(&kv(KvVerb::DeleteTree, "a/", Blob::default(), 0)).expect("deleted");
    for (grant, is_complete) in [("key_prefix:read:a/", true), ("key:read:a/1", false)] {
        let (Rows::KvSince(since), _) = read(&fixture, &caller([grant]), &query, "") else {
            panic!("not changes")
        };
        assert_eq!((since.is_complete, since.deleted.is_empty()), (is_complete, !is_complete));
    }
    // This deletion cannot have included a visible key.
    let (Rows::KvSince(since), _) = read(&fixture, &caller(["key_prefix:read:b/"]), &query, "")
    else {
        panic!("not changes")
    };
    assert!(since.is_complete && since.deleted.is_empty());
}

#[test]
fn a_transaction_of_reads_cannot_probe_hidden_keys() {
    let query = Query::Txn { operations: vec![TxnRead::KvAbsent { key: "missing".into() }] };
    let (Rows::Txn(response), _) = read(&fixture(), &caller([]), &query, "") else {
        panic!("not a transaction")
    };
    assert!(response.errors[0].what.starts_with("Permission denied"), "{response:?}");
}

#[test]
fn only_writers_of_a_check_see_the_secrets_in_its_definition() {
    let mut fixture = fixture();
    let definition = json!({"HTTP": "http://a/?key=hunter2", "Header": {"Key": ["hunter2"]}});
    let check = json!({"CheckID": "web", "ServiceID": "web", "Definition": definition});
    fixture.register(json!({"Node": "n1", "Address": "a", "Check": check})).expect("valid");
    let (near, meta) = (model::NodeName::default, TextMap::new);
    let of_checks = [
        Query::NodeChecks { node: "n1".into() },
        Query::NodeDump { node: "n1".into() },
        Query::ServiceChecks { service: "web".into(), near: near(), meta: meta() },
        Query::ChecksInState { state: "any".to_owned(), near: near(), meta: meta() },
        Query::Txn { operations: vec![TxnRead::Check { node: "n1".into(), id: "web".into() }] },
        Query::Ui(server::request::UiQuery::Nodes),
    ];
    let shows = |grants: &str, query: &Query| {
        let text = format!("{:?}", read(&fixture, &caller(grants.split(' ')), query, "").0);
        assert!(text.contains("http://a/"), "{text}");
        text.contains("hunter2")
    };
    for query in &of_checks {
        assert!(!shows("node:read:n1 service:read:web", query), "{query:?}");
        assert!(shows("node:read:n1 service:write:web", query), "{query:?}");
        assert!(shows("node:write:n1 service:read:web", query), "{query:?}");
    }
    assert!(!shows("node:write:n1 service:write:web", &crate::common::health("web", false)));
}
