//! Property test of lists that seek or use an index: their pages add up to the rows that a plain
//! scan of the state finds.

use std::collections::{BTreeMap, BTreeSet};

use ::acl::Level::Read;
use ::acl::Resource::{Key, Node, Service};
use model::{Blob, KvVerb, TextMap};
use proptest::prelude::*;
use serde_json::json;
use server::acl::Caller;
use server::acl::rows::can_read;
use server::endpoint::evaluate_page;
use server::request::{Page, Query, Rows, Write};
use state::View;

use crate::common::{Fixture, health, keys, kv, list};
use crate::permitted_requests::from;

const RULES: [&str; 4] = [
    "",
    r#"node_prefix "a" { policy = "deny" } node "ab" { policy = "read" } key_prefix "a" { policy = "deny" } key "a/b" { policy = "read" }"#,
    r#"service "a" { policy = "deny" } service_prefix "aä" { policy = "deny" } key "a/" { policy = "deny" }"#,
    r#"node "aä" { policy = "deny" } service_prefix "" { policy = "deny" } service_prefix "A/" { policy = "read" }"#,
];
/// Names that differ in case, extend each other, and contain slashes.
const NAME: &str = "a|A|aä|aÄ|aö|ab|a-b|a/c|B";

fn writes() -> impl Strategy<Value = Write> {
    let verbs = prop_oneof![8 => Just(KvVerb::Set), 1 => Just(KvVerb::Delete)];
    prop_oneof![
        6 => (NAME, NAME, "x|Y|x/z", "1|2", "passing|critical").prop_map(|(node, name, id, value, status)| {
            Write::Register(from(json!({"Node": node, "Address": value, "NodeMeta": {"rack": value},
                "Service": {"ID": id, "Service": name, "Tags": [status], "Address": value},
                "Check": {"CheckID": id, "ServiceID": id, "Status": status}})))
        }),
        1 => (NAME, "x?").prop_map(|(node, id)| Write::Deregister(from(json!({"Node": node, "ServiceID": id})))),
        6 => (verbs, "[ab][ab/]{0,4}").prop_map(|(verb, key)| kv(verb, &key, Blob::default(), 0)),
    ]
}

/// Returns the names of the rows, and whether hidden ones are reported.
fn names(view: &View, caller: &Caller, query: &Query, page: &Page) -> (Vec<String>, bool) {
    let (rows, is_filtered) = evaluate_page(view, caller, query, None, page, "dc1").expect("rows");
    let names = match rows {
        Rows::Kv(rows) => rows.iter().map(|it| text(&it.key)).collect(),
        Rows::Keys(keys) => keys.iter().map(|it| text(it)).collect(),
        Rows::Nodes(rows) => rows.iter().map(|it| it.node.to_string()).collect(),
        Rows::Services(map) => map.into_keys().collect(),
        Rows::ServiceNodes(rows) => rows.iter().map(|it| instance(&it.node, &it.service)).collect(),
        Rows::Health(rows) => rows.iter().map(|it| instance(&it.node, &it.service)).collect(),
        Rows::Checks(rows) => {
            rows.iter().map(|it| format!("{}/{}", it.node, it.check_id)).collect()
        }
        other => panic!("not a list: {other:?}"),
    };
    (names, is_filtered)
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

fn instance(node: &model::Node, service: &model::NodeService) -> String {
    format!("{}/{}/{}", service.service, node.node, service.id)
}

/// Returns queries of the catalog with the names that a scan finds, and whether it finds hidden rows.
fn scans(view: &View, caller: &Caller, meta: &TextMap) -> Vec<(Query, Vec<String>, bool)> {
    let has_meta = |node: &str| {
        let own = view.node(node).and_then(|it| it.meta.as_ref());
        meta.is_empty() || caller.allows(Node, node, Read) && own == Some(meta)
    };
    let (near, tags, meta) = (model::NodeName::default, Vec::new, || meta.clone());
    let split = |query, rows: Vec<(String, bool, bool)>| {
        let hides = rows.iter().any(|(_, is_visible, _)| !is_visible);
        (query, rows.into_iter().filter(|it| it.1 && it.2).map(|it| it.0).collect(), hides)
    };
    let instances = |only: Option<&str>| {
        let all = view
            .instances()
            .filter(|it| only.is_none_or(|name| model::same_name(name, &it.service.service)));
        Vec::from_iter(all.map(|it| {
            let is_visible = can_read(caller, &it.node.node, &it.service.service);
            (instance(&it.node, &it.service), is_visible, has_meta(&it.node.node))
        }))
    };
    let checks = |state: &str| {
        let rows = view.checks().map(|it| {
            let is_wanted = has_meta(&it.node) && [it.status.as_str(), "any"].contains(&state);
            (
                format!("{}/{}", it.node, it.check_id),
                can_read(caller, &it.node, &it.service_name),
                is_wanted,
            )
        });
        split(
            Query::ChecksInState { state: state.to_owned(), near: near(), meta: meta() },
            rows.collect(),
        )
    };
    let nodes = view
        .nodes()
        .map(|it| (it.node.to_string(), can_read(caller, &it.node, ""), has_meta(&it.node)));
    let mut services = BTreeMap::<String, bool>::new();
    for it in view.instances() {
        *services.entry(it.service.service.to_string()).or_default() |= has_meta(&it.node.node);
    }
    let services = services
        .into_iter()
        .map(|(name, is_wanted)| (name.clone(), caller.allows(Service, name, Read), is_wanted));
    let of_service =
        Query::ServiceNodes { service: "a/c".into(), tags: tags(), near: near(), meta: meta() };
    vec![
        split(Query::Nodes { near: near(), meta: meta() }, nodes.collect()),
        split(Query::Services { meta: meta() }, services.collect()),
        split(Query::AllHealth { tags: tags(), passing: false, meta: meta() }, instances(None)),
        split(of_service, instances(Some("a/c"))),
        checks("any"),
        checks("critical"),
    ]
}

#[track_caller]
fn compare(view: &View, caller: &Caller, query: &Query, depth: Option<u32>, expected: &[String]) {
    assert_eq!(
        names(view, caller, query, &Page { depth, ..Page::default() }).0,
        expected,
        "{query:?}"
    );
    for limit in [1, 3] {
        let mut page = Page { limit: Some(limit as u64), depth, ..Page::default() };
        for chunk in expected.chunks(limit).chain([&[][..]]) {
            assert_eq!(names(view, caller, query, &page).0, chunk, "{query:?}, {page:?}");
            page.after = chunk.last().cloned().unwrap_or_default();
        }
    }
}

fn compare_keys(view: &View, caller: &Caller, prefix: &str) {
    let start = prefix.into();
    let all = view.kv_under(&start).filter(|it| caller.allows(Key, &it.key, Read));
    let all = Vec::from_iter(all.map(|it| text(&it.key)));
    let cut = |key: &String, depth: usize| {
        let end = key[prefix.len()..].match_indices('/').nth(depth - 1);
        end.map_or(key.clone(), |(at, _)| key[..=prefix.len() + at].to_owned())
    };
    let folders =
        |depth| Vec::from_iter(all.iter().map(|key| cut(key, depth)).collect::<BTreeSet<_>>());
    let shallow = Vec::from_iter(all.iter().filter(|key| cut(key, 1) == **key).cloned());
    compare(view, caller, &list(prefix), None, &all);
    compare(view, caller, &list(prefix), Some(1), &shallow);
    compare(view, caller, &keys(prefix, ""), Some(0), &all);
    compare(view, caller, &keys(prefix, "/"), None, &folders(1));
    compare(view, caller, &keys(prefix, ""), Some(2), &folders(2));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn pages_add_up_to_a_scan(writes in proptest::collection::vec(writes(), 0..60)) {
        let mut fixture = Fixture::new();
        for write in &writes {
            fixture.write(write).expect("valid");
        }
        let view = fixture.reader.view();
        for rules in RULES {
            let caller = Caller::with_rules(&[rules.to_owned()], "", ::acl::Default::Allow).expect("rules");
            for meta in [TextMap::new(), TextMap::from([("rack".into(), "1".into())])] {
                for (query, expected, hides) in scans(&view, &caller, &meta) {
                    compare(&view, &caller, &query, None, &expected);
                    prop_assert_eq!(names(&view, &caller, &query, &Page::default()).1, hides, "{:?}", query);
                }
            }
            for prefix in ["", "a", "a/"] {
                compare_keys(&view, &caller, prefix);
            }
        }
        let found = |query| names(&view, &Caller::everything(), &query, &Page::default()).0;
        let nodes = view.nodes().filter(|it| it.address == "1").map(|it| it.node.to_string());
        prop_assert_eq!(found(Query::NodesByAddress { address: "1".into() }), Vec::from_iter(nodes));
        let instances = view.instances().filter(|it| it.service.address == "1");
        let instances = Vec::from_iter(instances.map(|it| instance(&it.node, &it.service)));
        prop_assert_eq!(found(Query::ServicesByAddress { address: "1".into() }), instances);
    }
}

#[test]
fn a_page_continues_after_a_row_that_is_gone() {
    let mut fixture = Fixture::new();
    for node in ["a", "c", "d"] {
        let check = json!({"CheckID": node});
        fixture.register(json!({"Node": node, "Address": "1", "Service": {"Service": "web"}, "Check": check})).expect("valid");
    }
    let view = fixture.reader.view();
    let page = |query: Query, after: &str| {
        let page = Page { limit: Some(1), after: after.to_owned(), ..Page::default() };
        names(&view, &Caller::everything(), &query, &page).0
    };
    assert_eq!(page(health("web", false), "web/b/web"), ["web/c/web"]);
    assert_eq!(page(health("web", false), "api/z/api"), ["web/a/web"]);
    assert_eq!(page(health("web", false), "zoo/a/a"), [""; 0]);
    assert_eq!(page(Query::NodeChecks { node: "c".into() }, "c/b"), ["c/c"]);
    assert_eq!(page(Query::NodeChecks { node: "c".into() }, "c/c"), [""; 0]);
}
