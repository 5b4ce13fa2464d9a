//! Tests that filters see the same values in rows as in their JSON.

use std::sync::Arc;

use filter::{
    CHECK, Filter, HEALTH, JsonRow, Kind, NODE, NODE_SERVICE, Row, SERVICE_INSTANCE, Schema,
};
use serde_json::json;

use model::{CheckServiceNode, HealthCheck, ServiceInstance};
use server::filter_rows::{CheckRow, HealthRow, NodeRow, NodeServiceRow, ServiceInstanceRow};

fn instance() -> CheckServiceNode {
    let read = |value| {
        serde_json::from_value::<HealthCheck>(value).map(Arc::new).expect("a check of the API")
    };
    let node = json!({"ID": "n-1", "Node": "a1", "Address": "10.0.0.1", "Datacenter": "dc1",
            "TaggedAddresses": {"lan": "10.0.0.1"}, "Meta": {"os": "linux"}});
    let service = json!({"Kind": "", "ID": "w1", "Service": "web", "Tags": ["v1"], "Address": "1.1.1.1", "Port": 80,
            "Ports": [{"Name": "x", "Port": 80, "Default": true}, {"Name": "two", "Port": 8}],
            "TaggedAddresses": {"lan": {"Address": "1.2.3.4", "Port": 8}}, "Meta": {"a": "b"},
            "Weights": {"Passing": 3, "Warning": 2}, "EnableTagOverride": true, "Connect": {"Native": true},
            "Proxy": {"DestinationServiceName": "db", "Upstreams": [{"DestinationName": "x", "LocalBindPort": 7}]}});
    CheckServiceNode {
        node: Arc::new(serde_json::from_value(node).expect("a node of the API")),
        service: Arc::new(serde_json::from_value(service).expect("a service of the API")),
        checks: vec![
            read(
                json!({"Node": "a1", "CheckID": "c1", "Name": "one", "Status": "passing", "Notes": "n",
                    "Output": "o", "ServiceID": "w1", "ServiceName": "web", "ServiceTags": ["v1"], "Type": "ttl"}),
            ),
            read(json!({"Node": "a1", "CheckID": "c2", "Name": "two", "Status": "warning"})),
        ].into(),
    }
}

/// Returns expressions for every selector of a schema, with valid and invalid values.
fn expressions(prefix: &str, kind: &Kind) -> Vec<String> {
    let compare = |values: &[&str]| {
        let texts =
            values.iter().flat_map(|v| [format!("{prefix} == {v}"), format!("{prefix} != {v}")]);
        texts.collect::<Vec<_>>()
    };
    let fields = |schema: &Schema| {
        let each = schema.0.iter().flat_map(|(name, kind)| {
            let separator = if prefix.is_empty() { "" } else { "." };
            expressions(&format!("{prefix}{separator}{name}"), kind)
        });
        each.collect::<Vec<_>>()
    };
    match kind {
        Kind::Text => compare(&[
            r#""""#,
            "a1",
            "w1",
            "web",
            "c1",
            "two",
            "\"10.0.0.1\"",
            "ttl",
            "x",
            "db",
            "b",
        ]),
        Kind::Int => compare(&["0", "80", "8", "3", "2", "7"]),
        Kind::Bool => compare(&["true", "false"]),
        Kind::Texts => {
            vec![format!("v1 in {prefix}"), format!("v2 in {prefix}"), format!("{prefix} is empty")]
        }
        Kind::Map(values) => {
            let mut all = vec![
                format!("lan in {prefix}"),
                format!("a in {prefix}"),
                format!("{prefix} is empty"),
            ];
            all.extend(
                ["lan", "os", "a", "zz"]
                    .iter()
                    .flat_map(|k| expressions(&format!("{prefix}.{k}"), values)),
            );
            all
        }
        Kind::Struct(schema) => fields(schema),
        Kind::List(schema) => {
            let mut all = fields(schema);
            all.push(format!("{prefix} is empty"));
            all
        }
    }
}

fn agrees_with_json(schema: &'static Schema, row: &dyn Row, value: &impl serde::Serialize) {
    let value = serde_json::to_value(value).expect("the model makes JSON");
    for text in expressions("", &Kind::Struct(schema)) {
        let filter = Filter::parse(&text, schema).unwrap_or_else(|error| panic!("{text}: {error}"));
        let by_json = filter.matches(&JsonRow { value: &value, schema });
        assert_eq!(filter.matches(row), by_json, "{text}");
    }
}

#[test]
fn rows_and_their_json_match_the_same_expressions() {
    let health = instance();
    let flat =
        ServiceInstance { node: Arc::clone(&health.node), service: Arc::clone(&health.service) };
    agrees_with_json(&NODE, &NodeRow(&health.node), &*health.node);
    agrees_with_json(&NODE_SERVICE, &NodeServiceRow(&health.service), &*health.service);
    agrees_with_json(&SERVICE_INSTANCE, &ServiceInstanceRow(&flat), &flat);
    for check in &health.checks {
        agrees_with_json(&CHECK, &CheckRow(check), &**check);
    }
    agrees_with_json(&HEALTH, &HealthRow(&health), &health);
}
