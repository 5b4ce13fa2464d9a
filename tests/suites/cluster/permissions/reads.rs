//! Reads of all routes in the OpenAPI description: a change of hidden values changes no status, no
//! header and no body.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Guarded;

/// Routes whose responses change by themselves, or do not depend on the state.
const SKIPPED: [&str; 4] =
    ["openapi.json", "coordinate/datacenters", "connect/ca/roots", "agent/connect/ca/roots"];
const PARAMETERS: [&str; 16] = [
    "",
    "recurse&times",
    "keys&depth=1",
    "raw",
    "history",
    "recurse&limit=1&after=a",
    "passing",
    "tag=passing",
    "node-meta=v:passing&near=hidden",
    "filter=Meta.v==passing",
    "filter=Service.Meta.v==passing",
    "filter=Status==passing&limit=1",
    "merge-central-config&stale",
    "format=text",
    "source=hidden&destination=hidden&by=source&name=hidden",
    "resource=key&name=hidden&level=read",
];

/// Writes objects of all kinds with this name. `value` is a status of checks.
fn write(agent: &Guarded, name: &str, value: &str) {
    let meta = json!({"v": value});
    let (service, check) = (
        json!({"Service": name, "Tags": [value], "Meta": meta}),
        json!({"Name": name, "Status": value}),
    );
    let local = json!({"Name": name, "Tags": [value], "Meta": meta, "Check": {"TTL": "1h"}});
    let sources =
        json!([{"Name": name, "Action": if value == "passing" { "allow" } else { "deny" }}]);
    for (path, body) in [
        (&*format!("kv/{name}"), json!(value)),
        (
            "catalog/register",
            json!({"Node": name, "Address": value, "NodeMeta": meta, "Service": service, "Check": check}),
        ),
        ("agent/service/register", local),
        (&*format!("agent/check/update/service:{name}"), json!({"Status": value, "Output": value})),
        ("config", json!({"Kind": "service-defaults", "Name": name, "Meta": meta})),
        ("config", json!({"Kind": "service-intentions", "Name": name, "Sources": sources})),
        (&*format!("event/fire/{name}"), json!(value)),
    ] {
        agent.manage("PUT", path, &body);
    }
    tests::eventually("the catalog has the status", super::LIMIT, || {
        let checks = agent.get(&format!("health/checks/{name}"));
        if checks[0]["Status"] == value { Ok(()) } else { Err(checks.to_string()) }
    });
}

fn responses(agent: &Guarded, token: &str) -> BTreeMap<String, String> {
    let description = agent.get("openapi.json");
    let routes = description["paths"]
        .as_object()
        .expect("routes")
        .iter()
        .filter(|(_, it)| it["get"].is_object());
    let routes =
        routes.filter_map(|(path, _)| path.strip_prefix("/v1/")).filter(|it| !SKIPPED.contains(it));
    let mut found = BTreeMap::new();
    for route in routes {
        for name in ["hidden", "shown", ""] {
            let fill = |segment| match segment {
                "{kind}" => "service-defaults",
                "{state}" => "passing",
                _ if segment.starts_with('{') => name,
                _ => segment,
            };
            let path = route.split('/').map(fill).collect::<Vec<_>>().join("/");
            for parameters in PARAMETERS {
                found.entry(format!("{path}?{parameters}")).or_insert_with_key(|target| {
                    let mut response = agent.call("GET", target, token, &Value::Null);
                    let varies = ["date", "age", "x-consul-index", "x-consul-lastcontact"];
                    response.headers.retain(|(name, _)| !varies.contains(&&*name.to_lowercase()));
                    format!("{} {:?} {}", response.status, response.headers, response.text())
                });
            }
        }
    }
    found
}

#[test]
fn no_route_reveals_a_hidden_value() {
    let agent = Guarded::start();
    let rule = |resource| format!("{resource} \"shown\" {{ policy = \"read\" }}\n");
    let token = agent.token(&["key", "node", "service"].map(rule).concat());

    write(&agent, "hidden", "passing");
    // Otherwise, the first coordinate of the agent would add the header for hidden rows.
    let coordinate =
        json!({"Node": "hidden", "Coord": {"Vec": vec![0; 8], "Error": 1, "Height": 1}});
    agent.manage("PUT", "coordinate/update", &coordinate);
    write(&agent, "shown", "passing");
    tests::eventually("a hidden coordinate and the root exist", super::LIMIT, || {
        let (rows, roots) = (agent.get("coordinate/nodes"), agent.get("connect/ca/roots"));
        let is_ready = rows.to_string().contains("hidden") && roots["Roots"][0].is_object();
        if is_ready { Ok(()) } else { Err(format!("{rows} {roots}")) }
    });
    let before = responses(&agent, &token);
    assert!(
        before.values().filter(|it| it.starts_with("200") && it.contains("shown")).count() > 100
    );
    write(&agent, "hidden", "critical");
    let after = responses(&agent, &token);
    let changed: Vec<_> =
        before.iter().zip(after.values()).filter(|((_, old), new)| old != new).collect();
    assert!(changed.is_empty(), "{changed:#?}");
}
