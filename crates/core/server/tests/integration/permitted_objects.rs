//! Permissions for writes that affect objects which the request does not name, or that depend on
//! earlier parts of the same request.

use model::{Blob, EntryKind, KvVerb, ObjectVerb, Registration, TxnOp};
use serde_json::{Value, json};
use server::acl::table;
use server::endpoint::Prepared;
use server::request::{ErrorKind, MeshWrite, QueryChange, Response, Write};
use state::{Command, Outcome};

use crate::common::{Fixture, kv};
use crate::permitted_requests::{SESSION, caller, entry, fixture, from, needs};

const OTHER_ID: &str = "22222222-0000-4000-8000-00000000000b";

/// Checks that each write is proposed with its grants, and denied without any one of them.
#[track_caller]
fn writes_need<const N: usize>(fixture: &Fixture, cases: [(&str, Write); N]) {
    for (grants, write) in cases {
        needs(grants, &write, |caller| match fixture.prepare(caller, &write)? {
            Prepared::Propose(..) => Ok(()),
            Prepared::Respond(Response::Txn(response)) => {
                let is_denied =
                    response.errors.iter().any(|it| it.what.starts_with("Permission denied"));
                assert!(is_denied, "{write:?}: {response:?}");
                Err(server::acl::denied())
            }
            Prepared::Respond(other) => panic!("{write:?}: {other:?}"),
        });
    }
}

fn on_node(mut fields: Value) -> Registration {
    (fields["Node"], fields["SkipNodeUpdate"]) = ("n1".into(), true.into());
    from(fields)
}

fn set_service(service: Value) -> TxnOp {
    TxnOp::Service { verb: ObjectVerb::Set, node: "n1".into(), service: from(service) }
}

fn set_check(mut check: Value) -> TxnOp {
    check["Node"] = "n1".into();
    TxnOp::Check { verb: ObjectVerb::Set, check: from(check) }
}

fn query(change: fn(model::PreparedQuery) -> QueryChange, mut fields: Value) -> Write {
    (fields["ID"], fields["Service"]) = (OTHER_ID.into(), json!({"Service": "s"}));
    Write::PreparedQuery(Box::new(change(from(fields))))
}

fn deletion(kind: EntryKind) -> Write {
    MeshWrite::DeleteEntry { kind, name: "web".to_owned(), cas: None }.into()
}

#[test]
fn catalog_writes_need_the_permissions_of_all_that_they_affect() {
    let mut fixture = fixture();
    fixture.register(json!({"Node": "n2", "Address": "a", "ID": OTHER_ID})).expect("registered");
    let thief = json!({"Node": "mine", "Address": "a", "ID": OTHER_ID});
    let proxy = json!({"ID": "p", "Service": "web", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "db"}});
    let listed = json!({"CheckID": "x", "ServiceName": "db"});
    let with_check = json!({"Service": {"ID": "new", "Service": "web"}, "Check": {"CheckID": "x", "ServiceID": "new"}});
    let unknown = json!({"CheckID": "x", "ServiceID": "missing", "ServiceName": "db"});
    writes_need(
        &fixture,
        [
            ("node:write:mine node:write:n2", from::<Registration>(thief.clone()).into()),
            (
                "node:write:mine node:write:n2",
                Write::Txn(vec![TxnOp::Node { verb: ObjectVerb::Set, node: from(thief) }]),
            ),
            ("service:write:web service:write:db", Write::Txn(vec![set_service(proxy)])),
            ("node:write:n1 service:write:db", Write::Txn(vec![set_check(listed)])),
            ("node:write:n1", on_node(json!({"Check": {"CheckID": "x"}})).into()),
            ("service:write:web", on_node(with_check).into()),
            ("service:write:db", Write::Txn(vec![set_check(unknown)])),
        ],
    );
}

#[test]
fn later_parts_of_a_write_are_authorized_after_the_earlier_ones() {
    let service = json!({"ID": "new", "Service": "web"});
    let check = |id: &str| json!({"CheckID": id, "ServiceID": "new"});
    let all = |last: &str| {
        let fields = [
            json!({"Service": service}),
            json!({"Check": check("x")}),
            json!({"Check": check(last)}),
        ];
        Write::RegisterAll(fields.map(on_node).into())
    };
    let pair = [json!({"Service": service}), json!({"Check": check("x")})];
    writes_need(
        &fixture(),
        [
            ("service:write:web", Write::RegisterAll(pair.map(on_node).into())),
            ("service:write:web", all("y")),
            ("service:write:web service:write:db", all("db")),
            (
                "service:write:web",
                Write::Txn(vec![set_service(service.clone()), set_check(check("x"))]),
            ),
        ],
    );
}

/// The index of a trial must differ from all stored ones. Otherwise, a comparison with a stored
/// index would succeed in the trial and fail in the log, or the other way round.
#[test]
fn a_comparison_of_indexes_has_the_same_result_when_it_is_authorized() {
    let mut fixture = fixture();
    let mine = |port: u16| json!({"ID": "new", "Service": "web", "Port": port});
    fixture.write(&on_node(json!({"Service": mine(1)})).into()).expect("registered");
    for index in [fixture.index - 1, fixture.index] {
        let mut outdated = mine(2);
        outdated["ModifyIndex"] = index.into();
        let operations = vec![
            set_service(mine(2)),
            TxnOp::Service {
                verb: ObjectVerb::DeleteCas,
                node: "n1".into(),
                service: from(outdated),
            },
            set_check(json!({"CheckID": "x", "ServiceID": "new"})),
        ];
        writes_need(&fixture, [("service:write:web", Write::Txn(operations))]);
    }
}

#[test]
fn a_prepared_query_needs_the_permissions_for_all_names_that_it_takes() {
    let mut fixture = fixture();
    let template = json!({"Name": "db", "Template": {"Type": "name_prefix_match"}});
    let template = query(QueryChange::Create, template);
    let refused = fixture.prepare(&caller(["query:write:db"]), &template).expect_err("one name");
    assert_eq!(refused.kind, ErrorKind::Denied);
    writes_need(&fixture, [("query_prefix:write:db", template)]);
    fixture.write(&query(QueryChange::Create, json!({"Name": "db"}))).expect("created");
    writes_need(
        &fixture,
        [
            ("query:write:db query:write:web", query(QueryChange::Update, json!({"Name": "web"}))),
            (
                "query:write:db",
                Write::PreparedQuery(Box::new(QueryChange::Delete { id: OTHER_ID.to_owned() })),
            ),
        ],
    );
}

#[test]
fn config_entries_need_the_permission_for_the_mesh_if_they_affect_it() {
    let mut fixture = fixture();
    let arguments = json!({"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "x"});
    let code = json!({"Protocol": "http", "EnvoyExtensions": [{"Name": "builtin/lua", "Arguments": arguments}]});
    let code = entry(EntryKind::ServiceDefaults, &code);
    writes_need(&fixture, [("service:write:web mesh:write", code.clone())]);
    fixture.write(&code).expect("written");
    writes_need(
        &fixture,
        [
            ("service:write:web mesh:write", entry(EntryKind::ServiceDefaults, &json!({}))),
            ("service:write:web mesh:write", deletion(EntryKind::ServiceDefaults)),
        ],
    );
    let service = caller(["service:write:web", "mesh:read"]);
    for kind in [EntryKind::ProxyDefaults, EntryKind::IngressGateway, EntryKind::JwtProvider] {
        let refused = table::check_write(&service, &deletion(kind)).expect_err("it may only read");
        assert!(refused.message.ends_with("'mesh:write'"), "{kind}: {refused}");
    }
}

/// Otherwise, the errors of the validation would tell callers about objects that they cannot read.
#[test]
fn names_are_authorized_before_the_state_is_consulted() {
    let registration = |fields| Write::from(on_node(fields));
    let cases = [
        ("key:write:a/1", kv(KvVerb::Set, "a/1", Blob::default(), 0)),
        ("key_prefix:write:a/", kv(KvVerb::DeleteTree, "a/", Blob::default(), 0)),
        ("node:write:n1", registration(json!({}))),
        (
            "service:write:web service:read:db",
            entry(
                EntryKind::ServiceRouter,
                &json!({"Routes": [{"Destination": {"Service": "db"}}]}),
            ),
        ),
        (
            "service:write:web service:read:db",
            entry(
                EntryKind::ServiceSplitter,
                &json!({"Splits": [{"Weight": 100, "Service": "db"}]}),
            ),
        ),
        ("query:write:db", query(QueryChange::Update, json!({"Name": "db"}))),
        (
            "query_prefix:write:",
            query(QueryChange::Create, json!({"Template": {"Type": "name_prefix_match"}})),
        ),
    ];
    for (grants, write) in cases {
        needs(grants, &write, |caller| table::check_write(caller, &write));
    }
    let of_db = registration(json!({"Service": {"Service": "db"}}));
    assert!(table::check_write(&caller(["service:write:web"]), &of_db).is_err());
    let tree = kv(KvVerb::DeleteTree, "a/", Blob::default(), 0);
    assert!(table::check_write(&caller(["key:write:a/"]), &tree).is_err());
}

#[test]
fn the_destination_of_an_intention_is_part_of_its_write_set() {
    let fixture = fixture();
    let moved =
        json!({"ID": SESSION, "SourceName": "web", "DestinationName": "api", "Action": "deny"});
    let (view, command) = (fixture.reader.view(), Command::PutIntention(from(moved)));
    needs("intention:write:api intention:write:db", &command, |caller| {
        server::acl::objects::encode_authorized(&view, caller, &command).map(drop)
    });
}

#[test]
fn an_authorized_command_keeps_all_its_fields() {
    let mut fixture = fixture();
    let write = Write::SessionDestroy(SESSION.into());
    let prepared = fixture.prepare(&caller(["session:write:n1"]), &write);
    let Ok(Prepared::Propose(authorized, _)) = prepared else {
        panic!("not proposed: {prepared:?}")
    };
    assert_eq!(fixture.apply(&authorized), Outcome::Bool(true));
    assert_eq!(fixture.reader.load().sessions().count(), 0);
}

#[test]
fn the_exports_of_a_cluster_set_need_the_permission_for_the_mesh() {
    let mut fixture = fixture();
    let record = json!({"ID": "part", "Service": "web.shop.clusterset", "Kind": "cluster-set"});
    let mut stored = json!({"Node": "n1", "SkipNodeUpdate": true, "Service": record});
    fixture.register(stored.clone()).expect("registered");
    stored["Service"]["Port"] = json!(1);
    let removal = from::<model::Deregistration>(json!({"Node": "n1", "ServiceID": "part"}));
    let grants = "service:write:web.shop.clusterset mesh:write";
    writes_need(
        &fixture,
        [
            (grants, on_node(stored).into()),
            (grants, Write::Txn(vec![set_service(record)])),
            (grants, Write::Deregister(removal)),
        ],
    );
}
