//! Reads of each kind that can block.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use server::acl::AclQuery;
use server::peering::PeeringQuery;
use server::request::{Form, MeshQuery, Page, Query, ReadOptions, UiQuery};

use crate::permitted_requests::from;

/// ID of one object of each kind.
pub const ID: &str = "11111111-0000-4000-8000-00000000000a";

/// Returns the variants of an enum, which its decoder lists after an unknown one.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_value::<T>(json!("?")).err().expect("no variant").to_string();
    let names = Vec::from_iter(error.split('`').skip(3).step_by(2).map(str::to_owned));
    assert!(names.len() > 1, "{error}");
    names
}

/// Returns a value for each field of any query, with some replacements.
fn fields(replacements: Value) -> Value {
    let of_data = json!({
        "key": "a/1", "prefix": "a/", "separator": [], "since": 0, "index": 0, "is_recurse": false,
        "times": false, "node": "n1", "near": "", "meta": {}, "service": "db", "tags": [],
        "passing": false, "state": "critical", "list": "Services", "address": "", "ids": ["db"],
        "id_or_name": "db", "operations": [], "after": {}, "bytes_max": 1 << 20,
    });
    let of_mesh = json!({
        "name": "db", "names": ["db"], "kind": "service-defaults", "scope": "All", "source": "web",
        "destination": "db", "side": model::IntentionSide::Destination, "gateway": "gateway",
        "domain": "consul", "addresses": ["240.9.0.1"], "datacenter": "dc1", "of": "ConfigEntries",
        "overrides": server::request::Overrides::default(),
    });
    let of_acls = json!({
        "id": ID, "accessor": ID, "secret": ID, "policy": "", "role": "", "auth_method": "",
    });
    let parts = [of_data, of_mesh, of_acls, replacements].into_iter();
    Value::Object(parts.flat_map(from::<Map<String, Value>>).collect())
}

/// Returns the given examples, and one with the usual fields for each variant that accepts them.
/// Fails if a variant has no example, so that a new kind of query cannot be forgotten.
fn all<T: DeserializeOwned>(given: &[(&str, Value)], left_out: &[&str]) -> Vec<T> {
    let mut found = Vec::new();
    for name in variants::<T>().iter().filter(|name| !left_out.contains(&name.as_str())) {
        let decode = |body: &Value| serde_json::from_value::<T>(json!({name: body}));
        let before = found.len();
        found.extend(decode(&fields(json!({}))).or_else(|_| decode(&Value::Null)));
        for (_, body) in given.iter().filter(|(variant, _)| variant == name) {
            found.push(decode(body).unwrap_or_else(|error| panic!("{name}: {error}")));
        }
        assert!(found.len() > before, "add an example of {name}");
    }
    found
}

fn mesh_queries() -> Vec<MeshQuery> {
    let entries = |kind: Value, scope| ("ConfigEntries", json!({"kind": kind, "scope": scope}));
    let (web, db) = (["default", "web"], ["default", "db"]);
    let given = [
        ("ConfigEntry", json!({"kind": "api-gateway", "name": "gateway"})),
        ("ConfigEntry", json!({"kind": "tcp-route", "name": "db"})),
        entries(json!(null), json!("All")),
        entries(json!("api-gateway"), json!("All")),
        entries(json!(null), json!({"RoutesOf": "gateway"})),
        entries(json!(null), json!("Addresses")),
        entries(json!("service-defaults"), json!("Bounded")),
        ("IntentionMatch", json!({"side": model::IntentionSide::Source, "names": ["web"]})),
        ("IntentionCheck", json!({"source": web, "destination": db, "is_for_admission": false})),
        ("Peers", json!({"service": ""})),
    ];
    all(&given, &[])
}

fn acl_queries() -> Vec<AclQuery> {
    let template = json!({"TemplateName": "builtin/dns"});
    let given = [
        ("Explain", json!({"resource": "key", "name": "a/1", "level": "read"})),
        ("TemplatePreview", json!({"policy": template})),
        ("IsOrdinary", json!({"Service": "db"})),
        ("IsOrdinary", json!({"Node": "n1"})),
    ];
    all(&given, &[])
}

fn ui_queries() -> Vec<UiQuery> {
    let given =
        [("ServiceHealth", json!("db")), ("NodeHealth", json!("n1")), ("Search", json!("db"))];
    all(&given, &[])
}

fn queries() -> Vec<Query> {
    let with = |name, replacements| (name, fields(replacements));
    let rack = json!({"meta": {"rack": "1"}});
    let given = [
        with("KvList", json!({"prefix": ""})),
        with("KvList", json!({"prefix": "a/b/"})),
        with("KvList", json!({"prefix": "c"})),
        with("KvKeys", json!({"prefix": "a", "separator": b"/"})),
        with("Nodes", rack.clone()),
        with("Services", rack.clone()),
        with("ServiceChecks", rack.clone()),
        with("ChecksInState", rack),
        with("ServiceHealth", json!({"passing": true, "tags": ["1"]})),
        with("ServiceHealth", json!({"service": "proxy"})),
        with("Shared", json!({"list": "Checks"})),
        with("Changes", json!({"of": "Policies"})),
        with("Changes", json!({"of": "Roles"})),
        with("Changes", json!({"of": "Tokens"})),
        with("Changes", json!({"of": {"Keys": "c/"}})),
        ("Targets", json!({})),
        ("Targets", json!({"services": ["db"]})),
        ("ServeQuery", json!({})),
    ];
    // The runtime answers `History`. The others follow below.
    let plain: Vec<Query> = all(&given, &["History", "Acl", "Mesh", "Ui", "Peering", "Imported"]);
    let imported = plain.iter().cloned().map(Box::new);
    let imported = imported.map(|query| Query::Imported { peer: "db".into(), query });
    let imported = Vec::from_iter(imported.filter(|it| server::endpoint::check_query(it).is_ok()));
    (plain.into_iter().chain(imported))
        .chain(mesh_queries().into_iter().map(Query::Mesh))
        .chain(acl_queries().into_iter().map(Query::Acl))
        .chain(ui_queries().into_iter().map(Query::Ui))
        .chain(all::<PeeringQuery>(&[], &[]).into_iter().map(Query::Peering))
        .filter(Query::can_block)
        .collect()
}

/// Returns all queries that can block, some of them with further options.
pub fn reads() -> Vec<(Query, ReadOptions)> {
    let plain = || ReadOptions { form: Form::Json, ..ReadOptions::default() };
    let mut reads = Vec::new();
    for query in queries() {
        let filter = |text: &str| ReadOptions { filter: text.into(), ..plain() };
        let page = |page| ReadOptions { page, ..plain() };
        let other = match &query {
            Query::Services { .. } => Some(filter("NodeMeta.rack == 1")),
            Query::KvList { .. } => Some(page(Page { limit: Some(1), ..Page::default() })),
            Query::ServiceHealth { .. } | Query::MeshNodes { .. } | Query::NodeServices { .. } => {
                Some(page(Page { merges_config: true, ..Page::default() }))
            }
            _ => None,
        };
        reads.extend([plain()].into_iter().chain(other).map(|options| (query.clone(), options)));
    }
    reads
}
