//! Reads of all routes in the OpenAPI description: a change of hidden values changes no status, no
//! header and no body. Streams and imported services show no hidden objects either.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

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

/// Leaves out the parameters that an operation would refuse.
fn supported_part(query: &str, operation: &Value) -> String {
    let declared = operation["parameters"].as_array().map_or(&[][..], Vec::as_slice);
    let is_declared = |pair: &&str| {
        let name = pair.split('=').next().unwrap_or_default();
        let reference = format!("#/components/parameters/{name}");
        declared.iter().any(|it| it["name"] == name || it["$ref"] == reference)
    };
    Vec::from_iter(query.split('&').filter(is_declared)).join("&")
}

fn responses(agent: &Guarded, token: &str, queries: &[&str]) -> BTreeMap<String, String> {
    let description = agent.get("openapi.json");
    let routes = description["paths"]
        .as_object()
        .expect("routes")
        .iter()
        .filter(|(_, it)| it["get"].is_object());
    let routes = routes.filter_map(|(path, it)| Some((path.strip_prefix("/v1/")?, &it["get"])));
    let mut found = BTreeMap::new();
    for (route, operation) in routes.filter(|(route, _)| !SKIPPED.contains(route)) {
        for name in ["hidden", "shown", ""] {
            let fill = |segment| match segment {
                "{kind}" => "service-defaults",
                "{state}" => "passing",
                _ if segment.starts_with('{') => name,
                _ => segment,
            };
            let path = route.split('/').map(fill).collect::<Vec<_>>().join("/");
            for query in queries {
                let parameters = supported_part(query, operation);
                found.entry(format!("{path}?{parameters}")).or_insert_with_key(|target| {
                    let mut response = agent.call("GET", target, token, &Value::Null);
                    // The cursor of the history repeats the index, which follows hidden writes too.
                    let index = response.header("x-consul-index").unwrap_or_default();
                    let body = response.text().replace(&format!(r#""End":"{index}-"#), "");
                    let varies =
                        ["date", "age", "content-length", "x-consul-index", "x-consul-lastcontact"];
                    response.headers.retain(|(name, _)| !varies.contains(&&*name.to_lowercase()));
                    format!("{} {:?} {body}", response.status, response.headers)
                });
            }
        }
    }
    found
}

/// Returns a server with the objects `shown` and hidden ones, and a token for the former.
fn start(hidden: &str) -> (Guarded, String) {
    let agent = Guarded::start();
    let rule = |resource| format!("{resource} \"shown\" {{ policy = \"read\" }}\n");
    let token = agent.token(&["key", "node", "service"].map(rule).concat());

    write(&agent, hidden, "passing");
    // Otherwise, the first coordinate of the agent would add the header for hidden rows.
    let coordinate = json!({"Node": hidden, "Coord": {"Vec": vec![0; 8], "Error": 1, "Height": 1}});
    agent.manage("PUT", "coordinate/update", &coordinate);
    write(&agent, "shown", "passing");
    tests::eventually("a hidden coordinate and the root exist", super::LIMIT, || {
        let (rows, roots) = (agent.get("coordinate/nodes"), agent.get("connect/ca/roots"));
        let is_ready = rows.to_string().contains(hidden) && roots["Roots"][0].is_object();
        if is_ready { Ok(()) } else { Err(format!("{rows} {roots}")) }
    });
    (agent, token)
}

#[test]
fn no_route_reveals_a_hidden_value() {
    let (agent, token) = start("hidden");
    let before = responses(&agent, &token, &PARAMETERS);
    let shown = before.values().filter(|it| it.starts_with("200") && it.contains("shown")).count();
    assert!(shown > 80, "only {shown} different requests show the object");
    write(&agent, "hidden", "critical");
    let after = responses(&agent, &token, &PARAMETERS);
    let changed: Vec<_> =
        before.iter().zip(after.values()).filter(|((_, old), new)| old != new).collect();
    assert!(changed.is_empty(), "{changed:#?}");
}

/// Returns the requests whose responses differ.
fn differences(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> Vec<String> {
    before.keys().filter(|it| before[*it] != after[*it]).cloned().collect()
}

#[test]
fn only_a_request_for_its_name_reveals_that_an_object_exists() {
    let (agent, token) = start("other");
    let queries = ["recurse", "keys&source=hidden&destination=hidden"];
    let before = responses(&agent, &token, &queries);
    write(&agent, "hidden", "passing");
    let after = responses(&agent, &token, &queries);
    // These look up the object to find its permission, and change from 404 to 403.
    let lookups =
        ["agent/service/hidden?", "agent/health/service/id/hidden?", "connect/intentions/exact?"];
    let header = r#"("x-consul-results-filtered-by-acls", "true")"#;
    let without_header = |text: &str| text.to_lowercase().replace(header, "").replace(", ", "");
    for target in differences(&before, &after) {
        let (old, new) = (before[&target].as_str(), after[&target].as_str());
        let is_expected = if lookups.iter().any(|it| target.starts_with(*it)) {
            old.starts_with("404") && new.starts_with("403")
        } else {
            target.contains("/hidden?") && without_header(old) == without_header(new)
        };
        assert!(is_expected, "{target}\n{old}\n{new}");
    }
}

/// Opens a stream, and returns its lines.
fn stream(agent: &Guarded, token: &str, target: &str) -> impl Iterator<Item = String> + use<> {
    let mut socket = TcpStream::connect(agent.0.address().port(8500)).expect("connected");
    socket.set_read_timeout(Some(super::LIMIT)).expect("a timeout");
    write!(socket, "GET /v1/{target} HTTP/1.0\r\nHost: x\r\nX-Consul-Token: {token}\r\n\r\n")
        .expect("sent");
    BufReader::new(socket).lines().map(|line| line.expect("a line"))
}

/// Reads up to a line with this text, and returns the number of rows. None may be hidden.
fn rows_until(lines: &mut impl Iterator<Item = String>, end: &str) -> usize {
    let mut rows = 0;
    for line in lines {
        assert!(!line.contains("hidden"), "{line}");
        if line.contains(end) {
            return rows;
        }
        rows += usize::from(line == "event: put" || line == "event: delete");
    }
    panic!("the stream ended before {end}");
}

#[test]
fn no_stream_reveals_a_hidden_object() {
    let (agent, token) = start("hidden");
    let open = |target: &str, rows: usize| {
        let mut lines = stream(&agent, &token, target);
        assert_eq!(rows_until(&mut lines, "event: current"), rows, "{target}");
        lines
    };
    for target in ["kv/hidden?stream", "health/service/hidden?stream"] {
        drop(open(target, 0));
    }
    let targets = ["kv/?stream", "health/services?stream", "health/service/shown?stream"];
    let streams = targets.map(|target| open(target, 1));
    write(&agent, "hidden", "critical");
    agent.manage("DELETE", "kv/hidden", &Value::Null);
    agent.manage("PUT", "catalog/deregister", &json!({"Node": "hidden"}));
    drop(open("kv/?stream&index=1", 1));
    agent.manage("PUT", "kv/shown?flags=987654321", &Value::Null);
    agent.manage("PUT", "catalog/register", &json!({"Node": "shown", "Address": "987654321"}));
    for (mut lines, target) in streams.into_iter().zip(targets) {
        assert_eq!(rows_until(&mut lines, "987654321"), 1, "{target}");
    }
}

#[test]
fn no_route_reveals_a_peer_or_its_services() {
    let (agent, token) = start("hidden");
    let queries = ["peer=east", "peer=east&passing&limit=1"];
    let before = responses(&agent, &token, &queries);
    let east = tests::Agent::server(&tests::Program::ours(), &["-datacenter=dc2"]);
    // Rules for local names do not apply to the names of a peer.
    let node = json!({"Node": "shown", "Address": "10.0.0.1", "Service": {"Service": "shown"}});
    east.put_with_retry("/v1/catalog/register", &node.to_string());
    let services = json!([{"Name": "shown", "Consumers": [{"Peer": "west"}]}]);
    let exports = json!({"Kind": "exported-services", "Name": "default", "Services": services});
    east.put_with_retry("/v1/config", &exports.to_string());
    let mut peering = tests::eventually("a peering token", super::LIMIT, || {
        let response = east.request("POST", "/v1/peering/token", br#"{"PeerName": "west"}"#)?;
        if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
    });
    peering["PeerName"] = "east".into();
    agent.manage("POST", "peering/establish", &peering);
    tests::eventually("the service is imported", super::LIMIT, || {
        let rows = agent.get("health/service/shown?peer=east");
        if rows[0].is_object() { Ok(()) } else { Err(rows.to_string()) }
    });
    let changed = differences(&before, &responses(&agent, &token, &queries));
    assert!(changed.is_empty(), "{changed:#?}");
    for target in ["health/services?stream&peer=east", "health/service/shown?stream&peer=east"] {
        let rows = |token: &str| rows_until(&mut stream(&agent, token, target), "event: current");
        assert_eq!((rows(&token), rows(super::MANAGEMENT)), (0, 1), "{target}");
    }
}

#[test]
fn a_transaction_only_returns_the_instances_of_visible_nodes() {
    let agent = Guarded::start();
    for node in ["shown", "hidden"] {
        let service = json!({"Service": "web", "Address": node});
        agent.manage(
            "PUT",
            "catalog/register",
            &json!({"Node": node, "Address": "a", "Service": service}),
        );
    }
    let token = agent.token(
        r#"service "web" { policy = "write" } node "shown" { policy = "read" } key "k" { policy = "write" }"#,
    );
    let operation = |verb, node, id, address| {
        let service = json!({"ID": id, "Service": "web", "Address": address});
        json!({"Service": {"Verb": verb, "Node": node, "Service": service}})
    };
    let addresses = |operations: Value| {
        let response = agent.call("PUT", "txn", &token, &operations);
        assert_eq!(response.status, 200, "{}", response.text());
        let results = response.json()["Results"].as_array().cloned().unwrap_or_default();
        Vec::from_iter(
            results.iter().filter_map(|it| Some(it["Service"]["Address"].as_str()?.to_owned())),
        )
    };
    let [hidden, shown] = ["hidden", "shown"].map(|node| operation("get", node, "web", ""));
    assert_eq!(addresses(json!([hidden, shown])), ["shown"]);
    let key = json!({"KV": {"Verb": "set", "Key": "k"}});
    let (own, gone) =
        (operation("set", "hidden", "own", "own"), operation("delete", "hidden", "own", ""));
    assert_eq!(addresses(json!([key, own, gone, hidden, shown])), ["own", "shown"]);
}

#[test]
fn no_header_spells_out_a_hidden_key() {
    let agent = Guarded::start();
    let token = agent.token(
        r#"key_prefix "app/" { policy = "read" } key_prefix "app/secret/" { policy = "deny" }"#,
    );
    for key in ["app/shown", "app/secret/alpha", "other"] {
        agent.manage("PUT", &format!("kv/{key}"), &json!(1));
    }
    let headers = |response: tests::http::Response| {
        let names = ["X-Consul-Index", "X-Consul-Results-Filtered-By-ACLs"];
        (response.status, names.map(|name| response.header(name).map(str::to_owned)))
    };
    let get = |target: String| headers(agent.call("GET", &target, &token, &Value::Null));
    for form in ["recurse", "keys", "keys&separator=/", "recurse&limit=1", "recurse&locked"] {
        let [right, wrong] = ["a", "b"].map(|guess| get(format!("kv/app/secret/{guess}?{form}")));
        assert_eq!(right, wrong, "{form}");
    }
    let [right, wrong] = ["a", "b"].map(|guess| {
        let tree = json!([{"KV": {"Verb": "get-tree", "Key": format!("app/secret/{guess}")}}]);
        headers(agent.call("PUT", "txn", &token, &tree))
    });
    assert_eq!(right, wrong);
}

#[test]
fn a_token_follows_a_folder_with_hidden_keys() {
    let agent = Guarded::start();
    let token = agent.token(
        r#"key_prefix "app/" { policy = "read" } key_prefix "app/secret/" { policy = "deny" }"#,
    );
    for key in ["app/first", "app/secret/alpha"] {
        agent.manage("PUT", &format!("kv/{key}"), &json!(1));
    }
    let read = |index: &str| {
        let target = format!("kv/app/?keys&wait=30s&index={index}");
        let response = agent.call("GET", &target, &token, &Value::Null);
        assert_eq!(response.header("X-Consul-Results-Filtered-By-ACLs"), Some("true"));
        (response.header("X-Consul-Index").expect("an index").to_owned(), response.json())
    };
    let (mut index, _) = read("0");
    for (method, key, keys) in [
        ("PUT", "app/second", json!(["app/first", "app/second"])),
        ("DELETE", "app/first", json!(["app/second"])),
    ] {
        let next = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| read(&index));
            agent.manage(method, &format!("kv/{key}"), &Value::Null);
            waiting.join().expect("a response")
        });
        assert!(next.0 != index && next.1 == keys, "{next:?}");
        index = next.0;
    }
}
