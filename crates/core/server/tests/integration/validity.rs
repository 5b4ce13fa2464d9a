//! Invalid IDs, names, ports and addresses: writes refuse them, and stored ones can be removed.

use model::{ConfigEntry, EntryKind, ObjectVerb, TxnOp};
use serde_json::{Value, json};
use server::request::{ErrorKind, MeshWrite, QueryChange, Write};
use server::validity::invalid_rows;
use state::Command;

use crate::permitted_requests::{fixture, from};

const PATH: &str = "../../kv/prod/config";

/// Returns all ways to write a service.
fn service_writes(service: &Value) -> [Write; 3] {
    let registration = json!({"Node": "n1", "Address": "a", "Service": service});
    let operation =
        TxnOp::Service { verb: ObjectVerb::Set, node: "n1".into(), service: from(service.clone()) };
    [
        Write::Register(from(registration.clone())),
        Write::RegisterAll(vec![from(registration)]),
        Write::Txn(vec![operation]),
    ]
}

#[test]
fn no_kind_of_write_stores_an_invalid_value() {
    let mut services = vec![
        json!({"Service": "a", "Port": 70_000}),
        json!({"Service": "a", "TaggedAddresses": {"wan": {"Address": "a", "Port": 70_000}}}),
        json!({"Service": "a", "Ports": [{"Name": "a", "Port": -2}]}),
        json!({"Service": "a", "Address": "a\nb"}),
    ];
    let mut writes = Vec::new();
    for text in [PATH, "..", "./ok", "ok/.", "a\u{1b}[2J"] {
        services.extend([json!({"Service": text, "ID": "a"}), json!({"Service": "a", "ID": text})]);
        let (node, check) =
            (json!({"Node": text, "Address": "a"}), json!({"Node": "n1", "Name": text}));
        let query = json!({"ID": text, "Name": "q", "Service": {"Service": "a"}});
        let intention =
            json!({"ID": text, "SourceName": "a", "DestinationName": "b", "Action": "deny"});
        let entry = ConfigEntry::from_fields(EntryKind::ServiceDefaults, text, &json!({})).unwrap();
        writes.extend([
            Write::Register(from(node.clone())),
            Write::Register(from(json!({"Node": "n1", "Address": "a", "Check": check}))),
            Write::Txn(vec![TxnOp::Node { verb: ObjectVerb::Cas, node: from(node) }]),
            Write::Txn(vec![TxnOp::Check { verb: ObjectVerb::Set, check: from(check) }]),
            Write::SessionCreate(from(json!({"ID": text, "Node": "n1"}))),
            Write::PreparedQuery(Box::new(QueryChange::Create(from(query)))),
            MeshWrite::PutIntention(from(intention)).into(),
            MeshWrite::PutEntry { entry, cas: None }.into(),
        ]);
    }
    let mut fixture = fixture();
    for write in writes.into_iter().chain(services.iter().flat_map(service_writes)) {
        let kind = fixture.answer(&write).err().map(|error| error.kind);
        assert_eq!(kind, Some(ErrorKind::BadRequest), "{write:?}");
    }
}

#[test]
fn unusual_values_are_stored_without_the_fields_of_peers() {
    let (name, connect) = (".a/a b/é..", json!({"PeerMeta": {"SNI": ["a"]}}));
    let service = json!({"Service": name, "Address": "https://a/", "Port": -1, "PeerName": "east", "Connect": connect});
    for write in service_writes(&service) {
        let mut fixture = fixture();
        fixture.answer(&write).expect("valid");
        let view = fixture.reader.view();
        let stored = &view.instance("n1", name).expect("stored").service;
        assert_eq!((stored.peer_name.as_str(), stored.peer_server_name()), ("", None));
    }
}

#[test]
fn stored_invalid_rows_load_are_reported_follow_their_health_and_can_be_deleted() {
    let mut fixture = fixture();
    let registration = |status: &str| {
        let service = json!({"ID": "a", "Service": "a", "Port": 70_000});
        let check = json!({"Node": PATH, "CheckID": PATH, "Status": status});
        json!({"Node": PATH, "Address": "a", "Service": service, "Checks": [check]})
    };
    for command in [
        Command::Register(from(registration("passing"))),
        Command::SessionCreate(from(json!({"ID": PATH, "Node": "n1"}))),
        Command::PreparedQuery(from(json!({"ID": PATH, "Name": "q"}))),
    ] {
        fixture.apply(&command.encode());
    }
    let mut snapshot = Vec::new();
    fixture.store.snapshot().write_to(&mut snapshot).expect("written");
    fixture.store.restore(snapshot.as_slice()).expect("restored");
    let view = fixture.reader.view();
    let kinds: Vec<_> = invalid_rows(&view).map(|row| row.kind).collect();
    assert_eq!(kinds, ["node", "service", "check", "session", "prepared query"]);
    assert_eq!(view.instance(PATH, "a").expect("stored").row().address(false), None);
    for write in [
        Write::Register(from(registration("critical"))),
        Write::SessionDestroy(PATH.into()),
        Write::PreparedQuery(Box::new(QueryChange::Delete { id: PATH.to_owned() })),
        Write::Deregister(from(json!({"Node": PATH}))),
    ] {
        assert_eq!(fixture.write(&write), Ok(true), "{write:?}");
    }
    assert_eq!(invalid_rows(&fixture.reader.view()).count(), 0);
}
