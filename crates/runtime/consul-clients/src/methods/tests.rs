//! Tests of the table of methods.

use serde_json::json;
use state::consul_format::for_consul;

use super::*;
use crate::wire::encode::NEWEST;
use crate::wire::frame::{split_value, text_field};

fn settings() -> Settings {
    Settings {
        datacenter: "dc1".to_owned(),
        node: "s1".to_owned(),
        value_bytes_max: 4,
        operations_max: 2,
        wait_default: std::time::Duration::from_secs(300),
        wait_max: std::time::Duration::from_secs(600),
        has_key_list_policy: false,
        verifies_server_names: false,
    }
}

fn translated(method: &str, arguments: &model::Json) -> Read<Translated> {
    let mut bytes = Vec::new();
    integers(for_consul(arguments, Type::Any, NEWEST).value).write(&mut bytes).unwrap();
    Method::find(method).unwrap().translate(&bytes, &settings(), false)
}

fn translate(method: &str, arguments: &model::Json) -> Read<Task> {
    Ok(translated(method, arguments)?.task)
}

fn unknown(method: &str, arguments: &model::Json) -> String {
    Vec::from_iter(translated(method, arguments).unwrap().unknown.paths()).join(" ")
}

/// Reverts the conversion of numbers to floats.
fn integers(value: Value) -> Value {
    match value {
        Value::Float(number) => Value::Int(number as i64),
        Value::List(items) => Value::List(items.into_iter().map(integers).collect()),
        Value::Map(pairs) => {
            Value::Map(pairs.into_iter().map(|(name, it)| (name, integers(it))).collect())
        }
        other => other,
    }
}

fn error(method: &str, arguments: &model::Json) -> String {
    translate(method, arguments).err().map(|it| it.message).unwrap_or_default()
}

#[test]
fn the_table_is_sorted() {
    assert!(METHODS.is_sorted_by(|a, b| a.name < b.name));
    assert_eq!(METHODS.len(), 68);
}

#[test]
fn a_missing_or_mistyped_key_deletes_nothing() {
    for (entry, cause) in [
        (json!(null), "DirEnt is missing"),
        (json!({}), "Key is missing"),
        (json!({"Key": 1}), "Key has the wrong type"),
        (json!({"Key": "", "Namespace": "team"}), "Enterprise"),
    ] {
        assert!(
            error("KVS.Apply", &json!({"Op": "delete-tree", "DirEnt": entry})).contains(cause),
            "{entry}"
        );
        let operation = json!({"KV": {"Verb": "delete-tree", "DirEnt": entry}});
        assert!(error("Txn.Apply", &json!({"Ops": [operation]})).contains(cause), "{entry}");
    }
    assert_eq!(error("KVS.Apply", &json!({"Op": "delete-tree", "DirEnt": {"Key": ""}})), "");
    assert!(
        error("Catalog.Deregister", &json!({"Node": "a", "ServiceID": 1})).contains("ServiceID")
    );
    assert!(
        error("Catalog.Deregister", &json!({"Node": "a", "PeerName": "b"})).contains("imported")
    );
}

#[test]
fn the_limits_of_the_http_api_apply() {
    let set =
        |value: &str| json!({"Op": "set", "Verb": "set", "DirEnt": {"Key": "a", "Value": value}});
    let all = |count: usize, value| json!({"Ops": vec![json!({"KV": set(value)}); count]});
    assert_eq!(error("KVS.Apply", &set("1234")) + &error("Txn.Apply", &all(2, "1234")), "");
    assert!(error("KVS.Apply", &set("12345")).contains("too large (5 > 4 bytes)"));
    assert!(error("Txn.Apply", &all(1, "12345")).contains("too large (5 > 4 bytes)"));
    assert!(error("Txn.Apply", &all(3, "")).contains("too many operations (3 > 2)"));
    assert!(error("Txn.Read", &all(1, "")).contains("cannot write"));
}

#[test]
fn a_token_never_loses_its_lifetime() {
    let with = |field: &str, value| json!({"Create": true, "ACLToken": {field: value}});
    assert!(
        error("ACL.TokenSet", &with("ExpirationTime", json!("tomorrow")))
            .contains("ExpirationTime")
    );
    assert!(error("ACL.TokenSet", &with("ExpirationTTL", json!("1h"))).contains("wrong type"));
    assert!(error("ACL.TokenClone", &with("ExpirationTTL", json!(5))).contains("only Description"));
    let Ok(Task::Send(Action::Write(Write::Acl(write)), _)) =
        translate("ACL.TokenSet", &with("ExpirationTTL", json!(5)))
    else {
        panic!("no write")
    };
    assert!(matches!(*write, AclWrite::CreateToken { ttl: 5, .. }));
}

#[test]
fn a_wait_is_never_longer_than_the_agent_expects() {
    for (nanos, expected) in [(0_i64, 300_000), (1, 1), (2_000_000_000, 2000), (1 << 50, 600_000)] {
        let Ok(Task::Send(Action::Read(options, _), _)) =
            translate("KVS.Get", &json!({"MaxQueryTime": nanos}))
        else {
            panic!("no read")
        };
        assert_eq!(options.wait_ms, expected);
    }
}

#[test]
fn an_unknown_field_is_found_at_any_depth_if_it_is_set() {
    let zero = json!({"A": 0, "B": "", "C": false, "D": null, "E": [], "F": {"G": 0}});
    assert_eq!(unknown("KVS.Get", &zero), "");
    let set = json!({"A": 1, "B": "b", "C": true, "E": [0], "F": {"G": 1}, "Key": "k"});
    assert_eq!(unknown("KVS.Get", &set), "A B C E F");
    assert_eq!(unknown("Session.List", &json!({"Key": "of another method"})), "Key");

    let service = json!({
        "Service": "web", "AI": {"Role": "mcp-server"}, "Meta": {"own": "key"},
        "TaggedAddresses": {"lan": {"Address": "10.0.0.1", "Zone": "a"}},
    });
    let checks = json!([{"Name": "a", "Rank": 1}, {"Name": "b", "Rank": 2}]);
    let node = json!({"Node": "n", "Address": "10.0.0.1", "Service": service, "Checks": checks});
    let expected = "Checks.Rank Service.AI Service.TaggedAddresses.Zone";
    assert_eq!(unknown("Catalog.Register", &node), expected);
    let operation = json!({"KV": {"Verb": "set", "DirEnt": {"Key": "a", "TTL": 1}}});
    assert_eq!(unknown("Txn.Apply", &json!({"Ops": [operation]})), "Ops.KV.DirEnt.TTL");
}

#[test]
fn a_caller_cannot_fill_a_report() {
    let many = (0..1000).map(|number| (format!("F{number}"), 1));
    let found = unknown("KVS.Get", &model::Json::from_iter(many));
    assert_eq!(found.split(' ').count(), crate::limits::UNKNOWN_FIELDS_MAX);
    assert_eq!(unknown("KVS.Get", &json!({"a\nb": 1, "a".repeat(65): 1, "": 1})), "?");
}

#[test]
fn the_recorded_calls_of_consul_have_no_unknown_field() {
    let settings = Settings { value_bytes_max: 512 << 10, operations_max: 128, ..settings() };
    let mut methods = std::collections::BTreeSet::new();
    for file in std::fs::read_dir("../../../fuzz/corpus/consul_call").unwrap() {
        let call = std::fs::read(file.unwrap().path()).unwrap();
        let (header, arguments) = split_value(&call).unwrap();
        let method = text_field(header, "ServiceMethod").and_then(Method::find).unwrap();
        let found = method.translate(arguments, &settings, false).unwrap().unknown;
        assert_eq!(found, UnknownFields::default(), "{}", method.name);
        methods.insert(method.name);
    }
    assert_eq!(methods.len(), METHODS.len());
}
