//! Routes use or refuse each field and parameter of a request. The requests are generated from the
//! route table and the OpenAPI description, so that new endpoints and fields are covered.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::{Agent, Program, http};

const ROOT: &str = "11111111-2222-4333-8444-555555555555";
/// ID of no object.
const ID: &str = "5e2d9bd4-0000-4000-8000-000000000000";

/// Starts a server whose default token may do everything.
fn start() -> Agent {
    let tokens = format!(r#"tokens {{ initial_management = "{ROOT}", default = "{ROOT}" }}"#);
    let acls = format!(r#"-hcl=acl {{ enabled = true, default_policy = "deny", {tokens} }}"#);
    let agent = Agent::server(&Program::ours(), &["-node=n1", &acls]);
    agent.wait_until_registered("n1");
    agent
}

fn send(agent: &Agent, method: &str, path: &str, body: &str) -> http::Response {
    let response = agent.request(method, path, body.as_bytes());
    response.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
}

#[track_caller]
fn assert_refused(agent: &Agent, (method, path, body): (&str, &str, &str), cause: &str) {
    let response = send(agent, method, path, body);
    let text = response.text();
    assert!(response.status >= 400 && text.contains(cause), "{method} {path} {body}: {text}");
}

/// Returns the status of a read, and its body.
fn read(agent: &Agent, path: &str) -> (u16, String) {
    let response = send(agent, "GET", path, "");
    (response.status, response.text())
}

/// Returns one value for each object in a schema, with the field `Zzyzx` in that object.
fn with_unknown_field(api: &Value, schema: &Value, entered: &[&str]) -> Vec<Value> {
    if let Some(name) = schema["$ref"].as_str() {
        // A service can have a sidecar, which is a service.
        if entered.contains(&name) {
            return Vec::new();
        }
        let schema = api.pointer(&name[1..]).expect("a schema");
        return with_unknown_field(api, schema, &[entered, &[name]].concat());
    }
    let below = |schema: &Value| with_unknown_field(api, schema, entered);
    let choices = ["anyOf", "oneOf"].into_iter().filter_map(|it| schema[it].as_array()).flatten();
    let mut values: Vec<Value> = choices.flat_map(below).collect();
    if schema["items"].is_object() {
        values.extend(below(&schema["items"]).into_iter().map(|it| json!([it])));
    }
    if schema["additionalProperties"].is_object() {
        values
            .extend(below(&schema["additionalProperties"]).into_iter().map(|it| json!({"a": it})));
    }
    if let Some(fields) = schema["properties"].as_object() {
        let nested = fields.iter().flat_map(|(name, field)| {
            below(field).into_iter().map(move |value| json!({name: value}))
        });
        for mut value in nested.chain([json!({"Zzyzx": "a"})]) {
            if let Some(kind) = schema.pointer("/properties/Kind/const") {
                value["Kind"] = kind.clone();
            }
            values.push(value);
        }
    }
    values
}

/// Returns a path of the OpenAPI description with a value for its placeholder.
fn filled(path: &str, value: &str) -> String {
    let steps = path.split('/').map(|step| if step.starts_with('{') { value } else { step });
    steps.collect::<Vec<_>>().join("/")
}

/// Returns whether Consul skips the field `Zzyzx` in a body.
fn consul_skips(path: &str, body: &Value) -> bool {
    let text = body.to_string();
    let objects = ["Definition", "Connect", "PeerMeta"];
    ["/v1/session/create", "/v1/discovery-chain/{service}"].contains(&path)
        || objects.iter().any(|object| text.contains(&format!(r#""{object}":{{"Zzyzx""#)))
}

#[test]
fn an_unknown_field_is_refused_wherever_consul_refuses_it() {
    let agent = start();
    let api = agent.get_json("/v1/openapi.json");
    let (mut sent, mut wrong) = (0, Vec::new());
    for (path, operations) in api["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let Some(schema) = operation.pointer("/requestBody/content/application~1json/schema")
            else {
                continue;
            };
            let mut bodies = with_unknown_field(&api, schema, &[]);
            // The description has no fields for this body.
            if bodies.is_empty() {
                bodies.push(json!({"Zzyzx": "a"}));
            }
            let ends = if path.ends_with("/exact") { "?source=a&destination=b" } else { "" };
            let (method, target) = (method.to_uppercase(), filled(path, ID) + ends);
            for body in bodies {
                let response = send(&agent, &method, &target, &body.to_string());
                sent += 1;
                let is_refused = response.status >= 400 && response.text().contains("Zzyzx");
                if is_refused == consul_skips(path, &body) {
                    wrong.push(format!("{method} {path} {body}: {}", response.text()));
                }
            }
        }
    }
    assert!(sent > 300, "only {sent} bodies were generated");
    assert!(wrong.is_empty(), "{} of {sent} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn where_consul_skips_unknown_fields_only_near_misses_are_refused() {
    let agent = start();
    let check = |definition: &str| {
        format!(r#"{{"Node":"a","CheckID":"c","Name":"c","Definition":{{{definition}}}}}"#)
    };
    let node =
        |definition| format!(r#"{{"Node":"a","Address":"a","Check":{}}}"#, check(definition));
    let interval = || agent.get_json("/v1/health/node/a")[0]["Definition"]["Interval"].clone();
    let both = r#""HTTP":"http://a","Interval":"5s","IntervalDuration":"7s","TimeoutDuration":1"#;
    agent.put("/v1/catalog/register", &node(both));
    assert_eq!(interval(), "5s");
    agent.put("/v1/txn", &format!(r#"[{{"Check":{{"Verb":"set","Check":{}}}}}]"#, check(both)));
    assert_eq!(interval(), "7s");
    let session = r#"{"hostname":"a","TTL":"30s","dc":"dc1","Namespace":"default"}"#;
    agent.put("/v1/session/create", session);
    agent.put("/v1/agent/service/register", r#"{"Name":"a","Connect":{"Proxy":{"Command":"a"}}}"#);

    let sidecar = r#"{"Name":"b","Connect":{"SidecarService":{"Zzyzx":"a"}}}"#;
    for (path, body, cause) in [
        ("session/create", r#"{"TLL":"30s"}"#, "did you mean TTL?"),
        ("session/create", r#"{"TLT":"30s"}"#, "did you mean TTL?"),
        ("session/create", r#"{"NodeCheck":["a"]}"#, "did you mean NodeChecks?"),
        ("session/create", r#"{"ServiceChecks":[{"Ids":"a"}]}"#, "did you mean ID?"),
        ("session/create", r#"{"TTL":"30s","ttl":"40s"}"#, "repeated field"),
        ("session/create", r#"{"Datacenter":"dc2"}"#, "?dc"),
        ("session/create", r#"{"dc":"dc2"}"#, "?dc"),
        ("session/create", r#"{"Namespace":"team"}"#, "Enterprise"),
        ("session/create", r#"{"Partition":"team"}"#, "Enterprise"),
        ("catalog/register", &node(r#""Intervall":"5s""#), "did you mean Interval?"),
        ("agent/service/register", r#"{"Name":"b","Connect":{"Nativ":true}}"#, "mean Native?"),
        ("agent/service/register", sidecar, "Zzyzx"),
    ] {
        assert_refused(&agent, ("PUT", &format!("/v1/{path}"), body), cause);
    }
    let sessions = agent.get_json("/v1/session/list");
    assert_eq!((&sessions[0]["TTL"], &sessions[1]), (&json!("30s"), &Value::Null));
}

/// A field of Consul that we lack would be dropped there without an error.
#[test]
fn the_objects_that_skip_unknown_fields_have_all_fields_of_consul() {
    let api = include_str!("../../../crates/runtime/http-api/openapi.json");
    let api: Value = serde_json::from_str(api).expect("JSON");
    for (object, schema) in [
        ("Registration Check.Definition: ", "CheckDefinition"),
        ("Registration Service.Connect: ", "ConnectSettings"),
        ("Registration Service.Connect.PeerMeta: ", "PeerMeta"),
        ("ServiceSpec Connect: ", "ConnectSpec"),
        ("ChainOverrides: ", "ChainOverrides"),
    ] {
        let mut lines = include_str!("../../data/consul-api/fields.txt").lines();
        let names = lines.find_map(|line| line.strip_prefix(object)).expect("the object");
        // Consul's agents do not use it in a registration.
        for name in names.split(' ').filter(|name| (schema, *name) != ("ConnectSpec", "PeerMeta")) {
            let ours = &api["components"]["schemas"][schema]["properties"];
            assert!(ours.get(name).is_some(), "{schema} lacks {name}");
        }
    }
}

#[test]
fn every_route_refuses_near_misses_and_every_write_the_parameters_that_it_lacks() {
    let agent = start();
    let (mut sent, mut wrong) = (0, Vec::new());
    for (method, pattern) in http_api::table() {
        // The first ends the agent, two never end their response, and the last is a proxy.
        let skipped = ["/leave", "/monitor", "/metrics/stream", "/metrics-proxy/"];
        if skipped.iter().any(|end| pattern.ends_with(end)) {
            continue;
        }
        let own = http_api::parameters_of(method, pattern);
        let is_read = method == "GET" || pattern == "/v1/discovery-chain/";
        let foreign: &[&str] = if is_read {
            &["dry-run", "at-index"]
        } else {
            &["cas", "acquire", "dry-run", "tag", "passing", "peer", "limit"]
        };
        let foreign = foreign.iter().filter(|name| !own.contains(name)).map(|it| (*it).to_owned());
        let misspelled = own.iter().filter(|name| name.len() > 2).map(|name| format!("{name}x"));
        let unknown = (!is_read).then(|| "zzyzx".to_owned());
        for name in foreign.chain(misspelled).chain(unknown) {
            let suffix = if pattern.ends_with('/') { ID } else { "" };
            let target = format!("{pattern}{suffix}?{name}=1");
            let response = send(&agent, method.as_str(), &target, "");
            sent += 1;
            if response.status != 400 || !response.text().contains(&format!("{name:?}")) {
                wrong.push(format!("{method} {target}: {} {}", response.status, response.text()));
            }
        }
    }
    assert!(wrong.is_empty(), "{} of {sent} were not refused:\n{}", wrong.len(), wrong.join("\n"));
    assert_refused(&agent, ("GET", "/v1/health/service/a?passingOnly=1", ""), "mean passing?");
    assert_refused(&agent, ("GET", "/v1/health/service/a?pasing", ""), "mean passing?");
    for path in ["services", "node/n1"] {
        assert_refused(&agent, ("GET", &format!("/v1/internal/ui/{path}?peer=a"), ""), "peer");
    }
    assert_refused(&agent, ("GET", "/v1/health/prometheus?peer=a", ""), "peer");
}

#[test]
fn every_read_ignores_the_parameters_that_consul_has_elsewhere() {
    let agent = start();
    register_web(&agent);
    agent.put("/v1/kv/web", "1");
    agent.put("/v1/agent/service/register", r#"{"Name":"web"}"#);
    for name in ["a", "b"] {
        agent.put("/v1/session/create", r#"{"Node":"web","Checks":[]}"#);
        let query = json!({"Name": name, "Service": {"Service": "web"}}).to_string();
        assert_eq!(send(&agent, "POST", "/v1/query", &query).status, 200);
    }
    let lines = include_str!("../../data/consul-api/endpoints.txt").lines();
    let lists = lines.filter(|it| !it.starts_with('#') && !it.starts_with("all:"));
    let lists = lists.filter_map(|it| it.split_once(':'));
    let of_consul = lists.flat_map(|(_, names)| names.split_whitespace()).chain(["filter"]);
    let of_consul = BTreeSet::from_iter(of_consul.filter(|name| *name != "seperator"));
    let (mut sent, mut wrong) = (0, Vec::new());
    for (method, pattern) in http_api::table().filter(|(method, _)| *method == "GET") {
        // These never end their response, or take long, or are a proxy.
        let skipped = ["/monitor", "/metrics/stream", "/pprof/", "/metrics-proxy/"];
        if skipped.iter().any(|end| pattern.ends_with(end)) {
            continue;
        }
        let path = format!("{pattern}{}", if pattern.ends_with('/') { "web" } else { "" });
        let own = http_api::parameters_of(method, pattern);
        let has_peers =
            ["/v1/health/prometheus", "/v1/internal/ui/services", "/v1/internal/ui/node/"]
                .contains(&pattern);
        let ignored = of_consul.iter().filter(|name| !own.contains(name));
        let ignored = Vec::from_iter(ignored.filter(|name| !has_peers || **name != "peer"));
        for value in ["", "1", "zz"] {
            let query = Vec::from_iter(ignored.iter().map(|name| format!("{name}={value}")));
            let target = format!("{path}?{}", query.join("&"));
            let [before, with, after] = [&path, &target, &path].map(|it| read(&agent, it));
            sent += 1;
            // Metrics and times change by themselves.
            let has_fixed_body = !pattern.starts_with("/v1/operator/")
                && !["/v1/agent/self", "/v1/agent/host", "/v1/agent/metrics"].contains(&pattern);
            let is_same =
                |it: &(u16, String)| it.0 == with.0 && (!has_fixed_body || it.1 == with.1);
            if before == after && !is_same(&before) || with.0 != before.0 {
                wrong.push(format!("{path} with {value:?}: {with:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{} of {sent} differ:\n{}", wrong.len(), wrong.join("\n"));
}

/// Registers `web` with a check and an ingress gateway, on a node that is also called `web`.
fn register_web(agent: &Agent) {
    let web = json!({"Service": "web", "Tags": ["v1"], "Port": 80, "Connect": {"Native": true}});
    let check = json!({"CheckID": "alive", "ServiceID": "web", "Status": "passing"});
    let gateway = json!({"Service": "edge", "Kind": "ingress-gateway", "Tags": ["v1"]});
    for (service, check) in [(web, check), (gateway, Value::Null)] {
        let node =
            json!({"Node": "web", "Address": "10.0.0.1", "Service": service, "Check": check});
        agent.put("/v1/catalog/register", &node.to_string());
    }
    let listeners = json!([{"Port": 80, "Services": [{"Name": "web"}]}]);
    let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": listeners});
    agent.put("/v1/config", &entry.to_string());
}

#[test]
fn every_list_applies_the_selections_that_it_has() {
    let agent = start();
    register_web(&agent);
    let mut wrong = Vec::new();
    for (method, pattern) in http_api::table().filter(|(method, _)| *method == "GET") {
        let suffix = match pattern {
            "/v1/health/state/" => "any",
            _ if pattern.ends_with('/') && pattern != "/v1/config/" => "web",
            _ => "",
        };
        let is_catalog = pattern.starts_with("/v1/catalog") || pattern.starts_with("/v1/health");
        for name in http_api::parameters_of(method, pattern) {
            let value = match name {
                "filter" => "(",
                "tag" | "node-meta" | "peer" | "after" if is_catalog => "zzz",
                _ => continue,
            };
            let all = read(&agent, &format!("{pattern}{suffix}"));
            assert_eq!(all.0, 200, "{pattern}: {}", all.1);
            if read(&agent, &format!("{pattern}{suffix}?{name}={value}")) == all {
                wrong.push(format!("{pattern}?{name}"));
            }
        }
    }
    assert!(wrong.is_empty(), "these have no effect: {wrong:#?}");
    for list in ["health/connect", "health/ingress", "catalog/connect"] {
        let found = agent.get_json(&format!("/v1/{list}/web?tag=v1"));
        assert_eq!(found.as_array().map(Vec::len), Some(1), "{list}");
    }
}

#[test]
fn a_mistake_in_a_write_changes_nothing() {
    let agent = start();
    register_web(&agent);
    agent.put("/v1/kv/app", "1");
    agent.put("/v1/kv/app/color", "blue");
    let state =
        || ["/v1/kv/?recurse", "/v1/catalog/node/web", "/v1/config/"].map(|it| read(&agent, it));
    let before = state();
    let set = |rest: &str| format!(r#"[{{"KV":{{"Verb":"set","Key":"app",{rest}}}}}]"#);
    let resolver = |rest: &str| format!(r#"{{"Kind":"service-resolver","Name":"web",{rest}}}"#);
    let split =
        r#"{"Kind":"service-splitter","Name":"web","Splits":[{"Weight":100,"Namespace":"b"}]}"#;
    let two = r#"[{"KV":{"Verb":"delete","Key":"app"},"Node":{"Verb":"get"}}]"#;
    for (path, body, cause) in [
        ("catalog/deregister", r#"{"Node":"web","Service":"web"}"#, "did you mean ServiceID?"),
        ("catalog/deregister", r#"{"Node":"web","Service":""}"#, "did you mean ServiceID?"),
        ("catalog/deregister", r#"{"Node":"web","ServiceName":""}"#, "ServiceName"),
        ("catalog/deregister", r#"{"Node":"web"},"ServiceID":"web"}"#, "trailing characters"),
        ("catalog/deregister", r#"{"Node":"web","Token":"weak"}"#, "X-Consul-Token"),
        ("catalog/deregister?dc=dc2", r#"{"Node":"web"}"#, "datacenter"),
        ("kv/app?datacenter=dc2", "2", "datacenter"),
        ("session/create", r#"{"Datacenter":"dc2"}"#, "?dc"),
        ("kv/app?cass=1", "2", "did you mean cas?"),
        ("kv/app?flags=1&flags=2", "2", "two different values"),
        ("txn", &set(r#""Val":"YQ==""#), "did you mean Value?"),
        ("txn", &set(r#""Index":1"#), "use cas"),
        ("txn", &set(&format!(r#""Session":"{ID}""#)), "check-session"),
        ("txn", two, "only have one"),
        ("txn?cas=1", &set(r#""Value":"""#), "\"cas\""),
        ("txn?ns=team", &set(r#""Value":"""#), "Enterprise"),
        ("config", &resolver(r#""Subsets":{"v1":{"Filtr":"a"}}"#), "Subsets.v1.Filtr"),
        ("config", &resolver(r#""Subsets":{"v1":{"Filter":"a"},"v1":{}}"#), "Subsets.v1"),
        (
            "config",
            &resolver(r#""Redirect":{"Service":"a","Namespace":"b"}"#),
            "Redirect.Namespace",
        ),
        ("config", split, "Splits[0].Namespace"),
        ("config?cas=", &resolver(r#""ConnectTimeout":"1s""#), "not a whole number"),
        ("operator/autopilot/configuration", r#"{"LastContactThreshold":"-5s"}"#, "negative"),
    ] {
        assert_refused(&agent, ("PUT", &format!("/v1/{path}"), body), cause);
    }
    assert_eq!(state(), before);
    assert_eq!(send(&agent, "DELETE", "/v1/kv/app?recurse=false", "").status, 200);
    assert_eq!(agent.get_json("/v1/kv/?keys"), json!(["app/color"]));
}

#[test]
fn a_registration_loses_no_check_and_no_destination() {
    let agent = start();
    let upstream = |rest: &str| {
        let upstream = format!(r#"{{"DestinationName":"db","LocalBindPort":1,{rest}}}"#);
        format!(r#""Connect":{{"SidecarService":{{"Proxy":{{"Upstreams":[{upstream}]}}}}}}"#)
    };
    for (rest, cause) in [
        (&*upstream(r#""DestinationPort":"admin""#), "DestinationPort"),
        (&upstream(r#""DestinationNamespace":"team""#), "DestinationNamespace"),
        (&upstream(r#""DestinationPartition":"team""#), "Enterprise"),
        (r#""Token":"unknown""#, "ACL not found"),
        (r#""Token":"anonymous""#, "service:write"),
        (r#""Connect":{"Sidecar":{}}"#, "did you mean SidecarService?"),
        (r#""Check":{"TTL":"1m","DeregisterCriticalServiceAfter":["1m"]}"#, "a duration"),
        (r#""Check":{"TCP":"127.0.0.1:1","UDP":"127.0.0.1:1","Interval":"1m"}"#, "TCP and UDP"),
    ] {
        let body = format!(r#"{{"Name":"web","Port":80,{rest}}}"#);
        assert_refused(&agent, ("PUT", "/v1/agent/service/register", &body), cause);
    }
    assert_eq!(agent.get_json("/v1/agent/services"), json!({}));
}

#[test]
fn each_named_object_is_deregistered_and_each_named_check_binds_a_session() {
    let agent = start();
    register_web(&agent);
    let disk = json!({"CheckID": "disk", "Status": "passing"});
    agent.put(
        "/v1/catalog/register",
        &json!({"Node": "web", "Address": "a", "Check": disk}).to_string(),
    );
    for (named, empty) in [("NodeChecks", "Checks"), ("Checks", "NodeChecks")] {
        let session = json!({"Node": "web", named: ["disk"], empty: []});
        agent.put("/v1/session/create", &session.to_string());
    }
    assert_eq!(agent.get_json("/v1/session/list").as_array().map(Vec::len), Some(2));
    agent.put("/v1/catalog/deregister", r#"{"Node":"web","ServiceID":"edge","CheckID":"disk"}"#);
    let token = agent.put("/v1/acl/token", r#"{"ServiceIdentities":[{"ServiceName":"web"}]}"#);
    let token: Value = serde_json::from_str(&token).expect("a token");
    let of_web =
        format!("/v1/catalog/deregister?token={}", token["SecretID"].as_str().expect("set"));
    agent.put(&of_web, r#"{"Node":"web","ServiceID":"web","CheckID":"alive"}"#);
    assert_eq!(agent.get_json("/v1/catalog/node/web")["Services"], json!({}));
    assert_eq!(agent.get_json("/v1/health/node/web"), json!([]));
    assert_eq!(agent.get_json("/v1/session/list"), json!([]));
}

#[test]
fn what_clients_of_consul_send_without_effect_is_accepted() {
    let agent = start();
    let indexes = r#""CreateIndex":1,"ModifyIndex":2"#;
    let service =
        r#""Service":{"Service":"a","ContentHash":"f","Datacenter":"dc1","Newer":{"A":0}}"#;
    let token = format!(r#""Token":"{ROOT}","WriteRequest":{{"Token":"{ROOT}"}}"#);
    let check = r#""Check":{"ID":"c","CheckID":"","ServiceID":"a","TTL":"1m","ProxyHTTP":"a"}"#;
    for (path, fields) in [
        ("catalog/register", format!(r#""Node":"a","Address":"a",{service},{token},{indexes}"#)),
        ("catalog/deregister", r#""Node":"a","Address":"a","Namespace":"default""#.to_owned()),
        ("agent/service/register", format!(r#""Name":"a","name":"a","Ports":null,{check}"#)),
        ("session/create", format!(r#""ID":"{ID}","Datacenter":"dc1",{indexes}"#)),
    ] {
        agent.put(
            &format!("/v1/{path}?dc=dc1&wait=1s&stale&ns=&_=1&wan=1"),
            &format!("{{{fields}}}"),
        );
    }
    let options = "near=_agent&index=0&cached&filter=&passing=false&nocache=1&ts=2&format=json";
    for path in ["catalog/service/a", "agent/self", "session/list", "status/leader"] {
        assert_eq!(read(&agent, &format!("/v1/{path}?{options}")).0, 200, "{path}");
    }
    let selected = agent.get_json("/v1/catalog/datacenters?node-meta=rack:1&filter=Node==a");
    assert_eq!(selected, json!(["dc1"]));
    agent.put("/v1/txn?filter=a&node-meta=a:b", r#"[{"KV":{"Verb":"get-tree","Key":"a"}}]"#);
    assert_eq!(read(&agent, "/v1/health/service/a?passing&passing=true").0, 200);
    agent.put("/v1/catalog/register?node-meta=rack:1", r#"{"Node":"b","Address":"a"}"#);
    assert_eq!(agent.get_json("/v1/catalog/node/b")["Node"]["Meta"], json!({"rack": "1"}));
}

#[test]
fn a_body_from_a_file_keeps_its_text_or_is_refused() {
    let agent = start();
    let policy = |name: &str| format!("{{\r\n\"Name\":\"{name}\",\"Description\":\"café\"}}\r\n");
    let marked = |name| format!("\u{feff}{}", policy(name));
    let utf16 = marked("b").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let create = |body: &[u8]| agent.request("PUT", "/v1/acl/policy", body).expect("a response");
    for body in [marked("a").into_bytes(), utf16] {
        assert_eq!(create(&body).json()["Description"], "café");
    }
    let windows_1252: Vec<u8> = policy("c").chars().map(|letter| letter as u8).collect();
    let response = create(&windows_1252);
    assert!(response.status == 400 && response.text().contains("UTF-8"), "{}", response.text());
    // The output of a check is only shown.
    agent.put("/v1/agent/check/register", r#"{"Name":"a","TTL":"1m"}"#);
    let update = b"{\"Status\":\"passing\",\"Output\":\"caf\xe9\"}";
    assert_eq!(agent.request("PUT", "/v1/agent/check/update/a", update).expect("sent").status, 200);
}

#[test]
fn an_unreadable_token_never_gets_the_permissions_of_the_default_token() {
    let agent = start();
    agent.put("/v1/kv/a", "1");
    let mut statuses = BTreeSet::new();
    for header in [
        &b"X-Consul-Token: \xef\xbb\xbfweak"[..],
        b"X-Consul-Token: weak\xa0",
        b"X-Consul-Token:\r\nX-Consul-Token: weak",
        b"Authorization: Bearer \xff\xfeweak",
        b"Authorization: Bearer\tweak",
    ] {
        let head = b"DELETE /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n";
        let request = [head, header, b"\r\n\r\n"].concat();
        statuses.insert(http::raw(agent.address().port(8500), &request).expect("sent").status);
    }
    assert_eq!(statuses, BTreeSet::from([403]));
    assert_eq!(read(&agent, "/v1/kv/a?raw"), (200, "1".to_owned()));
}

#[test]
fn a_clone_that_would_not_be_as_stated_is_refused() {
    let agent = start();
    let own = agent.get_json("/v1/acl/token/self");
    let path = format!("/v1/acl/token/{}/clone", own["AccessorID"].as_str().expect("an ID"));
    for body in [r#"{"ExpirationTTL":"1h"}"#, r#"{"Policies":[{"Name":"a"}]}"#] {
        assert_refused(&agent, ("PUT", &path, body), "only Description");
    }
    let other = json!({"AccessorID": ID}).to_string();
    assert_refused(&agent, ("PUT", &path, &other), "only Description");
    agent.put(&path, r#"{"AccessorID":"","Description":"a","Local":false,"Policies":null}"#);
    agent.put(&path, &json!({"AccessorID": own["AccessorID"], "Description": "a"}).to_string());
}

#[test]
fn a_change_for_one_agent_is_refused_by_the_others() {
    let agent = start();
    agent.put("/v1/agent/service/register", r#"{"Name":"web"}"#);
    let changes =
        ["maintenance?enable=1&", "service/maintenance/web?enable=1&", "service/deregister/web?"];
    for change in changes {
        assert_eq!(send(&agent, "PUT", &format!("/v1/agent/{change}node=n2"), "").status, 409);
    }
    assert_eq!(agent.get_json("/v1/agent/checks"), json!({}));
    for change in changes {
        agent.put(&format!("/v1/agent/{change}node=N1"), "");
    }
}
