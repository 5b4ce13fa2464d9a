//! Typed results and descriptions of requests.

use std::collections::BTreeSet;

use model::agentless::{Origin, Reply, SharedChange};
use model::{ConfigEntry, EntryKind, Key, KvChange, KvVerb, LocalityPolicy, TextMap, Token};
use serde_json::json;
use server::operation::{self, Operation, TypedQuery, mismatch};
use server::request::{
    Action, Body, Consistency, Description, Expense, Form, MeshWrite, Priority, Query, ReadMeta,
    ReadOptions, RequestError, Response, Rows, UiQuery,
};

use crate::common::{Fixture, get, health};

/// Executes a query, and passes its response through the encoding of RPC.
fn result<T>(fixture: &Fixture, query: TypedQuery<T>) -> T {
    // The query must replace this form.
    let options = ReadOptions { form: Form::Json, ..ReadOptions::default() };
    let (request, decoder) = query.with(options).into_request("", Token::default());
    let Action::Read(options, query) = request.action else { panic!("not a read") };
    let response = Response::Read(ReadMeta::default(), fixture.read(&options, query).unwrap().body);
    let encoded = rmp_serde::to_vec_named(&response).unwrap();
    decoder.decode(msgpack::decode(&encoded, 64).unwrap()).unwrap().1
}

fn decode<T>(operation: Operation<T>, response: Response) -> Result<T, RequestError> {
    operation.into_request("", Token::default()).1.decode(response)
}

fn rows(rows: Rows) -> Response {
    Response::Read(ReadMeta::default(), Body::Rows(rows))
}

fn describe<T>(operation: Operation<T>) -> Description {
    operation.into_request("", Token::default()).0.action.describe()
}

fn filled() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.put("a", "1");
    let service = json!({"ID": "web", "Service": "web", "Address": "10.0.0.2", "Port": 80});
    fixture.register(json!({"Node": "n", "Address": "10.0.0.1", "Service": service})).unwrap();
    fixture
}

#[test]
fn queries_accept_the_responses_of_a_server() {
    let it = &filled();
    let key = || Key::from("a");
    assert!(result(it, operation::key(key())).is_some());
    assert!(result(it, operation::key(Key::from("b"))).is_none());
    assert_eq!(result(it, operation::keys(key())), [key()]);
    assert_eq!(result(it, operation::key_changes(key(), 0, None)).entries.len(), 1);
    assert_eq!(result(it, operation::json(get("a"))).json, it.json(get("a")).2);
    assert!(result(it, operation::node_services("n".into())).is_some());
    assert!(result(it, operation::node_services("n".into()).imported("peer")).is_none());
    assert!(result(it, operation::node_dump("n".into())).is_some());
    assert_eq!(result(it, operation::nodes_by_address("10.0.0.1".into())).len(), 1);
    assert_eq!(result(it, operation::services_by_address("10.0.0.2".into())).len(), 1);
    assert_eq!(result(it, operation::all_health(Vec::new(), false, TextMap::new())).len(), 1);
    assert!(result(it, operation::mesh_health("web".into(), false)).is_empty());
    assert!(result(it, operation::ingress_health("web".into(), false)).is_empty());
    assert!(result(it, operation::node_checks("n".into())).is_empty());
    assert!(result(it, operation::shared_checks(String::new(), [].into())).is_empty());
    assert!(result(it, operation::ca_roots()).roots.is_empty());
    assert!(result(it, operation::primary_roots()).roots.is_empty());
    assert_eq!(result(it, operation::virtual_ip("db".into())), None);
    assert_eq!(result(it, operation::virtual_ip_holders("db".into(), BTreeSet::new())), None);
}

#[test]
fn rows_with_addresses_have_the_json_of_their_query() {
    let fixture = filled();
    for query in [health("web", false), Query::NodeServices { node: "n".into() }] {
        let found = result(&fixture, operation::address_rows(&query).unwrap());
        let expected: serde_json::Value = serde_json::from_str(&fixture.json(query).2).unwrap();
        assert_eq!(json!(found), expected);
    }
}

#[test]
fn the_locality_policy_is_read_from_a_config_entry() {
    let mut fixture = Fixture::new();
    let kind = EntryKind::ServiceResolver;
    let query = operation::locality_policy(kind, "web".to_owned());
    assert_eq!(result(&fixture, query.clone()), None);
    for (fields, expected) in [
        (json!({}), None),
        (json!({"PrioritizeByLocality": {"Mode": "failover"}}), Some(LocalityPolicy::Failover)),
    ] {
        let entry = ConfigEntry::from_fields(kind, "web", &fields).unwrap();
        fixture.write(&MeshWrite::PutEntry { entry, cas: None }.into()).unwrap();
        assert_eq!(result(&fixture, query.clone()), expected);
    }
}

#[test]
fn a_response_of_another_type_is_an_error_and_not_an_empty_result() {
    let checks = operation::shared_checks(String::new(), [].into()).decoder();
    let share =
        || operation::change_shared(Origin::default(), SharedChange::FindService("a".into()));
    for wrong in [
        Response::Done,
        rows(Rows::Keys(Vec::new())),
        Response::Read(ReadMeta::default(), Body::Json { found: true, json: "[]".into() }),
        Response::Agentless(Box::new(Reply::Ids(BTreeSet::new()))),
    ] {
        assert_eq!(checks.decode(wrong.clone()), Err(mismatch("shared_checks")));
        assert_eq!(decode(operation::leader(), wrong.clone()), Err(mismatch("leader")));
        assert_eq!(decode(share(), wrong), Err(mismatch("change_shared")));
    }
    assert_eq!(decode(share(), Response::Agentless(Box::new(Reply::NotShared))), Ok(false));
}

#[test]
fn an_invalid_document_is_an_error_and_not_a_missing_object() {
    let decoder = operation::virtual_ip("web".into()).decoder();
    let address = |document| decoder.decode(rows(Rows::Document(Some(document)))).map(|it| it.1);
    assert_eq!(address(json!("240.0.0.1")), Ok(Some([240, 0, 0, 1].into())));
    assert!(address(json!({"Address": "240.0.0.1"})).is_err());
}

#[test]
fn requests_that_keep_a_lock_have_priority() {
    let change = |verb| describe(operation::change_key(KvChange { verb, ..KvChange::default() }));
    let read =
        |consistency| get("a").describe(&ReadOptions { consistency, ..ReadOptions::default() });
    let renewal = describe(operation::renew_session("s".into()));
    for urgent in [change(KvVerb::Lock), read(Consistency::Consistent), renewal] {
        assert_eq!(urgent.priority, Priority::System, "{urgent:?}");
    }
    for ordinary in [change(KvVerb::Set), read(Consistency::Stale)] {
        assert_eq!(ordinary.priority, Priority::Normal, "{ordinary:?}");
    }
    assert!(renewal.can_repeat && !change(KvVerb::Lock).can_repeat);
}

#[test]
fn searches_and_regular_expressions_are_expensive() {
    let plain = ReadOptions::default();
    let search = Query::Ui(UiQuery::Search("a".to_owned())).describe(&plain);
    assert_eq!((search.expense, search.can_block), (Expense::Expensive, false));
    assert_eq!(health("web", false).describe(&plain).expense, Expense::Cheap);
    let filtered = ReadOptions { filter: "Node.Node matches `a`".to_owned(), ..plain };
    assert_eq!(health("web", false).describe(&filtered).expense, Expense::Expensive);
}

#[test]
fn a_change_of_the_authority_runs_apart_from_other_requests() {
    use server::request::{CaChange, Write};

    let write: Write = MeshWrite::SetCa(CaChange::default()).into();
    assert_eq!(write.describe().expense, Expense::Expensive);
}

#[test]
fn shared_entries_are_found_without_visiting_the_others() {
    let work = |count: usize| {
        let mut fixture = Fixture::new();
        for number in 0..count {
            let (id, address) = (format!("app-{number}"), format!("host-{number}"));
            let node = model::agentless::node_for(&address);
            let registration = serde_json::json!({
                "Node": node, "Address": address, "Service": {"ID": id, "Service": "app", "Address": address},
                "Check": {"Node": node, "CheckID": id, "ServiceID": id},
            });
            let registration = serde_json::from_value(registration).expect("valid");
            fixture.apply(&state::Command::Register(registration).encode());
        }
        let before = state::visited_rows();
        let ids = || ["app-1", "app-2", "none"].map(str::to_owned).into();
        let instances = result(&fixture, operation::shared_instances("host-2".to_owned(), ids()));
        let checks = result(&fixture, operation::shared_checks("host-3".to_owned(), ids()));
        assert_eq!(Vec::from_iter(instances.iter().map(|it| &*it.service.id)), ["app-1", "app-2"]);
        assert_eq!(
            Vec::from_iter(checks.iter().map(|it| &*it.check_id)),
            ["app-1", "app-2", "app-3"]
        );
        state::visited_rows() - before
    };
    let (small, large) = (work(30), work(300));
    assert!(large <= 2 * small, "{small} and {large} visited rows");
}
