//! No index, header or wake-up shows whether a guess matches a name that the caller cannot read.

use model::{Blob, KvVerb, TextMap, TxnRead};
use serde_json::json;
use server::request::{Query, ReadOptions};

use crate::common::{get, health, keys, kv, list};
use crate::watches::{Server, outcome};

const RULES: &str = r#"key_prefix "app/secret/" { policy = "deny" }
    service_prefix "secret" { policy = "deny" } node_prefix "secret" { policy = "deny" }"#;

fn write(server: &mut Server, name: &str) {
    server.fixture.put(&format!("app/secret/{name}"), "");
    let (name, check) = (format!("secret-{name}"), json!({"CheckID": "c", "ServiceID": "s"}));
    let service = json!({"ID": "s", "Service": name});
    let registration = json!({"Node": name, "Address": "a", "Service": service, "Check": check});
    server.fixture.register(registration).expect("valid");
}

fn guesses() -> Vec<Query> {
    let of_prefix = |prefix: &str| {
        [
            list(prefix),
            keys(prefix, "/"),
            Query::KvLocked { prefix: prefix.into() },
            Query::Txn { operations: vec![TxnRead::KvTree { prefix: prefix.into() }] },
        ]
    };
    let name = "secret-alpha";
    let of_name = [
        get("app/secret/alpha"),
        health(name, false),
        Query::ServiceChecks { service: name.into(), near: "".into(), meta: TextMap::new() },
        Query::IngressHealth {
            service: name.into(),
            tags: Vec::new(),
            passing: false,
            near: "".into(),
            meta: TextMap::new(),
        },
        Query::NodeServices { node: name.into() },
        Query::NodeChecks { node: name.into() },
    ];
    ["app/", "app/secret/", "app/secret/a", "app/secret/alpha"]
        .into_iter()
        .flat_map(of_prefix)
        .chain(of_name)
        .collect()
}

#[test]
fn responses_are_the_same_for_other_hidden_names() {
    let [one, other] = ["alpha", "beta"].map(|name| {
        let mut server = Server::new(RULES);
        server.fixture.put("app/shown", "");
        write(&mut server, name);
        write(&mut server, "last");
        let responses = |server: &Server| {
            let found = guesses().into_iter().map(|query| (server.read(&query), query));
            Vec::from_iter(
                found.map(|(it, query)| (it.as_ref().ok().map(|it| it.index), outcome(it), query)),
            )
        };
        let before = responses(&server);
        let delete = kv(KvVerb::Delete, &format!("app/secret/{name}"), Blob::default(), 0);
        server.fixture.write(&delete).expect("valid");
        server.fixture.put("other", "");
        [before, responses(&server)].concat()
    });
    for (one, other) in one.iter().zip(&other) {
        assert_eq!(one, other);
    }
}

#[test]
fn the_write_of_a_hidden_name_ends_the_same_waits_as_that_of_another() {
    for ahead in [0, 1] {
        let [one, other] = ["alpha", "beta"].map(|name| {
            let mut server = Server::new(RULES);
            for known in ["alpha-old", "beta-old"] {
                write(&mut server, known);
            }
            let options =
                ReadOptions { min_index: server.fixture.index + ahead, ..ReadOptions::default() };
            let queries = guesses().into_iter().filter(Query::can_block);
            let mut all = Vec::from_iter(queries.map(|query| server.wait(&query, options.clone())));
            server.fixture.apply(&[]);
            write(&mut server, name);
            Vec::from_iter(all.iter_mut().map(|waiting| waiting.poll().is_some()))
        });
        assert_eq!(one, other);
    }
}

#[test]
fn a_caller_follows_the_visible_part_of_a_prefix() {
    let mut server = Server::new(RULES);
    server.fixture.put("app/a", "");
    server.fixture.put("app/secret/a", "");
    for (verb, key) in [
        (KvVerb::Set, "app/b"),
        (KvVerb::Delete, "app/b"),
        (KvVerb::DeleteTree, "ap"),
        (KvVerb::Set, "app/c"),
    ] {
        let before = server.read(&list("app/")).expect("permitted");
        let mut waiting = server.follow(&list("app/"), false).expect("permitted");
        server.fixture.put("app/secret/b", key);
        assert!(waiting.poll().is_none());
        server.fixture.write(&kv(verb, key, Blob::default(), 0)).expect("valid");
        let after = waiting.poll().expect("an answer").expect("permitted");
        assert!(after.index > before.index, "{verb:?} {key}");
    }
    let is_filtered = |server: &Server| server.read(&list("app")).expect("permitted").is_filtered;
    assert!(is_filtered(&server));
    server
        .fixture
        .write(&kv(KvVerb::DeleteTree, "app/secret/", Blob::default(), 0))
        .expect("valid");
    assert!(!is_filtered(&server), "an export of the folder is complete");
}
