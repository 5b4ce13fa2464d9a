//! Tests with random routers, splitters and resolvers. Accepted entries can always be compiled, and
//! invalid entries in the state never crash the compiler.

use crate::common::Fixture;
use model::{ConfigEntry, EntryKind, Json};
use proptest::prelude::*;
use serde_json::json;
use server::mesh::{MeshQuery, MeshWrite, Overrides};
use server::request::Query;
use state::{Command, PutConfigEntry};

/// A small set of names, so that entries refer to each other. One differs from another only in
/// case.
const SERVICES: [&str; 5] = ["a", "b", "c", "d", "A"];
const SUBSETS: [&str; 4] = ["", "v1", "v2", "none"];
/// Weights with a sum of one hundred, as far as it is validated.
const WEIGHTS: [&[f64]; 5] = [
    &[100.0],
    &[50.0, 50.0],
    &[33.33, 33.33, 33.34],
    &[200.0, -100.0],
    &[9e13, -89_999_999_999_900.0],
];

fn one_of(texts: &'static [&'static str]) -> BoxedStrategy<Json> {
    prop::sample::select(texts).prop_map(Json::from).boxed()
}

/// Generates invalid values.
fn junk() -> impl Strategy<Value = Json> {
    prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i64>().prop_map(Json::from),
        any::<f64>().prop_map(Json::from),
        "[a-zé*./ -]{0,8}".prop_map(Json::from),
        Just(json!([])),
        Just(json!([1, "x", {}])),
        Just(json!({})),
    ]
}

/// Generates objects with any subset of the fields, some of them invalid.
fn object(fields: Vec<(&'static str, BoxedStrategy<Json>)>) -> BoxedStrategy<Json> {
    let values: Vec<_> = fields
        .into_iter()
        .map(|(name, value)| {
            let value = prop_oneof![40 => value, 1 => junk().boxed()];
            prop::option::weighted(0.6, value.prop_map(move |value| (name.to_owned(), value)))
        })
        .collect();
    values.prop_map(|fields| Json::Object(fields.into_iter().flatten().collect())).boxed()
}

fn list(items: BoxedStrategy<Json>) -> BoxedStrategy<Json> {
    prop::collection::vec(items, 0..4).prop_map(Json::from).boxed()
}

fn resolver() -> BoxedStrategy<Json> {
    let target = |datacenters: (&'static str, BoxedStrategy<Json>)| {
        object(vec![
            ("Service", one_of(&SERVICES)),
            ("ServiceSubset", one_of(&SUBSETS)),
            datacenters,
        ])
    };
    let datacenter = || one_of(&["dc1", "dc2"]);
    let failover = || target(("Datacenters", list(datacenter())));
    let subset = || object(vec![("Filter", one_of(&["", "Service.Meta.v == 1"]))]);
    let target_of_redirect = target(("Datacenter", datacenter()));
    let way = prop_oneof![
        object(vec![("Redirect", target_of_redirect)]),
        object(vec![("Failover", object(vec![("*", failover()), ("v1", failover())]))]),
    ];
    let rest = object(vec![
        ("DefaultSubset", one_of(&SUBSETS)),
        ("Subsets", object(vec![("v1", subset()), ("v2", subset())])),
        ("ConnectTimeout", one_of(&["5s", "0s", "-1s", "long"])),
    ]);
    (way, rest).prop_map(|(way, rest)| joined(way, rest)).boxed()
}

fn joined(one: Json, other: Json) -> Json {
    match (one, other) {
        (Json::Object(mut one), Json::Object(other)) => {
            one.extend(other);
            Json::Object(one)
        }
        (one, _) => one,
    }
}

fn splitter() -> BoxedStrategy<Json> {
    let ends = prop::collection::vec(
        object(vec![("Service", one_of(&SERVICES)), ("ServiceSubset", one_of(&SUBSETS))]),
        3,
    );
    let splits = (prop::sample::select(WEIGHTS.as_slice()), ends).prop_map(|(weights, ends)| {
        let split = |(weight, end): (&f64, Json)| joined(json!({ "Weight": weight }), end);
        json!({"Splits": weights.iter().zip(ends).map(split).collect::<Vec<_>>()})
    });
    splits.boxed()
}

fn router() -> BoxedStrategy<Json> {
    let http = object(vec![
        ("PathPrefix", one_of(&["/", "/x", "x"])),
        ("Methods", list(one_of(&["GET", "PUT"]))),
    ]);
    let destination = object(vec![
        ("Service", one_of(&SERVICES)),
        ("ServiceSubset", one_of(&SUBSETS)),
        ("PrefixRewrite", one_of(&["", "/y"])),
    ]);
    object(vec![(
        "Routes",
        list(object(vec![("Match", object(vec![("HTTP", http)])), ("Destination", destination)])),
    )])
}

fn defaults() -> BoxedStrategy<Json> {
    let mode = object(vec![("Mode", one_of(&["", "local", "remote"]))]);
    object(vec![("Protocol", one_of(&["http", "http", "http", "grpc", ""])), ("MeshGateway", mode)])
}

fn gateway() -> BoxedStrategy<Json> {
    let service =
        object(vec![("Name", one_of(&["a", "b", "*"])), ("Hosts", list(one_of(&["x.y", "*"])))]);
    let protocol = one_of(&["http", "tcp", ""]);
    let port = (1..4_i64).prop_map(Json::from).boxed();
    object(vec![(
        "Listeners",
        list(object(vec![("Port", port), ("Protocol", protocol), ("Services", list(service))])),
    )])
}

fn entry() -> impl Strategy<Value = ConfigEntry> {
    let fields = prop_oneof![
        4 => resolver().prop_map(|fields| (EntryKind::ServiceResolver, fields)),
        4 => splitter().prop_map(|fields| (EntryKind::ServiceSplitter, fields)),
        3 => router().prop_map(|fields| (EntryKind::ServiceRouter, fields)),
        2 => defaults().prop_map(|fields| (EntryKind::ServiceDefaults, fields)),
        1 => gateway().prop_map(|fields| (EntryKind::IngressGateway, fields)),
    ];
    let decoded = |((kind, fields), name)| ConfigEntry::from_fields(kind, name, &fields).ok();
    (fields, prop::sample::select(SERVICES.as_slice()))
        .prop_filter_map("the decoder refuses it", decoded)
}

pub fn created(kind: EntryKind, name: &str, fields: Json) -> ConfigEntry {
    let Json::Object(fields) = fields else {
        panic!("{kind} {name}: an entry has fields, not {fields}")
    };
    ConfigEntry::from_fields(kind, name, &serde_json::Value::Object(fields)).unwrap()
}

/// Creates a store in which services use HTTP by default.
fn store() -> Fixture {
    let mut fixture = Fixture::new();
    put_unchecked(
        &mut fixture,
        created(EntryKind::ProxyDefaults, "global", json!({"Config": {"protocol": "http"}})),
    );
    fixture
}

/// Writes an entry without validation, as restoring a snapshot from another source does.
pub fn put_unchecked(fixture: &mut Fixture, entry: ConfigEntry) {
    fixture.index += 1;
    let command = Command::PutConfigEntry(PutConfigEntry { entry, cas: None });
    fixture.store.apply(fixture.index, &command.encode());
    fixture.store.publish();
}

fn chain(fixture: &Fixture, service: &str, overrides: Overrides) -> Result<(), String> {
    let query =
        MeshQuery::Chain { service: service.into(), datacenter: "dc1".to_owned(), overrides };
    let response = fixture.read(&server::request::ReadOptions::default(), Query::Mesh(query));
    response.map(drop).map_err(|error| error.message)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn accepted_entries_can_be_compiled(
        changes in prop::collection::vec((entry(), prop::bool::weighted(0.1)), 1..24),
    ) {
        let mut fixture = store();
        for (entry, is_deleted) in changes {
            let write = if is_deleted {
                MeshWrite::DeleteEntry { kind: entry.kind(), name: entry.name, cas: None }
            } else {
                MeshWrite::PutEntry { entry, cas: None }
            };
            // Rejected writes change nothing.
            let _ = fixture.write(&write.into());
        }
        for service in SERVICES {
            prop_assert_eq!(chain(&fixture, service, Overrides::default()), Ok(()), "{}", service);
        }
    }

    #[test]
    fn nothing_in_the_store_ends_the_compiler(
        entries in prop::collection::vec(entry(), 1..24),
        protocol in prop::sample::select(vec!["", "http", "tcp"]),
        connect_timeout: i64,
    ) {
        let mut fixture = store();
        entries.into_iter().for_each(|entry| put_unchecked(&mut fixture, entry));
        for service in SERVICES {
            let overrides =
                Overrides { protocol: protocol.into(), connect_timeout, mesh_gateway: "local".to_owned() };
            let _ = chain(&fixture, service, overrides);
        }
    }
}

/// The lookup of config entries ignores case, so an entry for `A` that would be invalid for `a` is
/// rejected for both.
#[test]
fn service_names_ignore_case() {
    let mut fixture = store();
    let mut put = |kind, fields| {
        fixture.write(&MeshWrite::PutEntry { entry: created(kind, "A", fields), cas: None }.into())
    };
    put(EntryKind::ServiceResolver, json!({"Redirect": {"Service": "a"}}))
        .expect("a way to itself");
    let to_nothing = json!({"Splits": [{"Weight": 100, "ServiceSubset": "v1"}]});
    let refusal = put(EntryKind::ServiceSplitter, to_nothing).expect_err("there is no such subset");
    assert_eq!(refusal.message, "service \"A\" does not have a subset named \"v1\"");
}

fn split(to: &[String]) -> Json {
    let weight = 100.0 / to.len() as f64;
    json!({"Splits": to.iter().map(|service| json!({"Weight": weight, "Service": service})).collect::<Vec<_>>()})
}

/// Each splitter doubles the number of paths. Forty of them would exhaust any memory.
#[test]
fn exponentially_growing_splitters_are_rejected() {
    let mut fixture = store();
    let pair = |step: usize| [format!("left-{step}"), format!("right-{step}")];
    for step in 0..40 {
        for name in pair(step) {
            put_unchecked(
                &mut fixture,
                created(EntryKind::ServiceSplitter, &name, split(&pair(step + 1))),
            );
        }
    }
    assert_eq!(chain(&fixture, "left-31", Overrides::default()), Ok(()));
    let error = chain(&fixture, "left-0", Overrides::default()).expect_err("too many ways");
    assert_eq!(error, "discovery chain \"left-0\" splits more than 4096 ways; use fewer");
}

#[test]
fn long_chains_are_rejected_before_the_stack_overflows() {
    let mut fixture = store();
    for step in 0..20_000 {
        let (name, next) = (format!("s{step}"), format!("s{}", step + 1));
        put_unchecked(&mut fixture, created(EntryKind::ServiceSplitter, &name, split(&[next])));
        let (name, redirect) =
            (format!("r{step}"), json!({"Redirect": {"Service": format!("r{}", step + 1)}}));
        put_unchecked(&mut fixture, created(EntryKind::ServiceResolver, &name, redirect));
    }
    let error =
        |service: &str| chain(&fixture, service, Overrides::default()).expect_err("too long");
    assert_eq!(
        error("s0"),
        "discovery chain \"s0\" has more than 64 splitters one behind the other; use fewer"
    );
    assert_eq!(error("r0"), "discovery chain \"r0\" is redirected more than 64 times; use fewer");
    assert_eq!(chain(&fixture, "s19950", Overrides::default()), Ok(()));
    assert_eq!(chain(&fixture, "r19950", Overrides::default()), Ok(()));
}

#[test]
fn targets_of_a_split_can_fail_over_to_each_other() {
    let mut fixture = store();
    let pairs = [("blue", "green"), ("green", "blue")];
    for (name, other) in pairs {
        let fields = json!({"Failover": {"*": {"Service": other}}});
        put_unchecked(&mut fixture, created(EntryKind::ServiceResolver, name, fields));
    }
    let both = split(&["blue".to_owned(), "green".to_owned()]);
    put_unchecked(&mut fixture, created(EntryKind::ServiceSplitter, "api", both));
    let (_, _, text) = fixture.json(Query::Mesh(MeshQuery::Chain {
        service: "api".into(),
        datacenter: "dc1".to_owned(),
        overrides: Overrides::default(),
    }));
    let response: Json = serde_json::from_str(&text).unwrap();
    for (name, other) in pairs {
        let node = &response["Chain"]["Nodes"][format!("resolver:{name}.default.default.dc1")];
        let expected = json!([format!("{other}.default.default.dc1")]);
        assert_eq!(node["Resolver"]["Failover"]["Targets"], expected, "{text}");
    }
}
