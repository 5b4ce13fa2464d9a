//! Tests of the services that the wildcard of a gateway stands for.

use std::pin::pin;

use model::{ConfigEntry, EntryKind, GatewayLink};
use serde_json::{Value, json};
use server::blocking::read;
use server::request::{Form, MeshQuery, MeshWrite, Query};

use crate::common::{Fixture, poll_once, requester, waiting};

fn store(fixture: &mut Fixture, kind: EntryKind, name: &str, fields: &Value) {
    let entry = ConfigEntry::from_fields(kind, name, fields).expect("an entry");
    fixture.write(&MeshWrite::PutEntry { entry, cas: None }.into()).expect("a valid entry");
}

fn register(fixture: &mut Fixture, node: &str, service: &Value) {
    let registration = json!({"Node": node, "Address": "10.0.0.1", "Service": service});
    fixture.register(registration).expect("a valid service");
}

fn sidecar(service: &str, instance: &str) -> Value {
    let proxy = json!({"DestinationServiceName": service, "DestinationServiceID": instance});
    let id = format!("{service}-{instance}-proxy");
    json!({"Kind": "connect-proxy", "ID": id, "Service": "proxy", "Port": 1, "Proxy": proxy})
}

/// Returns a catalog with the gateways `in` and `out`, which both have a wildcard.
fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    let all = json!([{"Name": "*"}]);
    let listeners = json!({"Listeners": [{"Port": 80, "Protocol": "http", "Services": all}]});
    store(
        &mut fixture,
        EntryKind::ProxyDefaults,
        "global",
        &json!({"Config": {"protocol": "http"}}),
    );
    store(&mut fixture, EntryKind::IngressGateway, "in", &listeners);
    store(&mut fixture, EntryKind::TerminatingGateway, "out", &json!({"Services": all}));
    register(
        &mut fixture,
        "g",
        &json!({"Kind": "terminating-gateway", "Service": "out", "Port": 1}),
    );
    fixture
}

fn links_of(gateway: &str) -> Query {
    Query::Mesh(MeshQuery::GatewayServices { gateway: gateway.into() })
}

#[test]
fn a_wildcard_stands_for_the_services_that_its_gateway_can_reach() {
    let mut fixture = fixture();
    for (node, service) in [
        ("a", json!({"Service": "plain"})),
        ("a", json!({"Service": "native", "Connect": {"Native": true}})),
        ("a", json!({"Service": "proxied", "ID": "P1"})),
        ("a", sidecar("proxied", "p1")),
        ("a", json!({"Service": "by-node"})),
        ("a", sidecar("by-node", "")),
        ("a", json!({"Service": "mixed"})),
        ("a", sidecar("mixed", "mixed")),
        ("b", json!({"Service": "mixed"})),
    ] {
        register(&mut fixture, node, &service);
    }
    let destination = json!({"Destination": {"Addresses": ["a.test"], "Port": 443}});
    store(&mut fixture, EntryKind::ServiceDefaults, "external", &destination);
    let names = |gateway| {
        let links: Vec<GatewayLink> =
            serde_json::from_str(&fixture.json(links_of(gateway)).2).unwrap();
        Vec::from_iter(links.into_iter().map(|link| link.service.name))
    };
    assert_eq!(names("in"), ["by-node", "mixed", "native", "proxied"]);
    assert_eq!(names("out"), ["external", "mixed", "plain"]);
}

#[test]
fn an_instance_without_a_sidecar_wakes_the_gateway_and_the_callers() {
    let of_callers = || {
        let (near, meta) = Default::default();
        Query::MeshHealth { service: "db".into(), tags: Vec::new(), passing: false, near, meta }
    };
    for query in [links_of("out"), of_callers()] {
        let mut fixture = fixture();
        register(&mut fixture, "a", &json!({"Service": "db"}));
        register(&mut fixture, "a", &sidecar("db", "db"));
        let (index, _, before) = fixture.json(query.clone());
        assert!(!before.contains("terminating-gateway"), "{before}");
        let (reader, shared) = (fixture.reader.clone(), fixture.shared.clone());
        let options = waiting(index, Form::Json);
        let never = |_| std::future::pending::<()>();
        let mut blocked =
            pin!(read(&reader, &shared, requester(), &options, query.clone(), 0, never));
        assert!(poll_once(&mut blocked).is_none());
        register(&mut fixture, "b", &json!({"Service": "db"}));
        assert!(poll_once(&mut blocked).is_some());
        assert!(fixture.json(query).2.contains("terminating-gateway"));
    }
}
