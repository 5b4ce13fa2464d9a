//! The client knows each endpoint, parameter and field that only Concord has, and never sends one
//! to Consul. `tests/data/consul-api` has the API of Consul.

use std::collections::BTreeMap;
use std::process::{Command, Output};

use client::Method;
use client::additions::{self, Addition, OPTIONAL};
use serde_json::{Value, json};
use tests::{Agent, Program};

const ENDPOINTS: &str = include_str!("../../data/consul-api/endpoints.txt");
const FIELDS: &str = include_str!("../../data/consul-api/fields.txt");
const OPENAPI: &str = include_str!("../../../crates/runtime/http-api/openapi.json");
const ADVICE: &str = "add these to crates/clients/client/src/additions.rs if only Concord has \
                      them, and otherwise to tests/data/consul-api";

/// Returns the names in the lines of a file, by the text before their colon.
fn names_in(file: &'static str) -> BTreeMap<&'static str, Vec<&'static str>> {
    let lines = file.lines().filter(|line| !line.starts_with('#'));
    let lines = lines.map(|line| line.split_once(':').expect("a colon"));
    lines.map(|(subject, names)| (subject, names.split_whitespace().collect())).collect()
}

fn method_of(name: &str) -> Method {
    match name.to_uppercase().as_str() {
        "GET" => Method::Get,
        "PUT" => Method::Put,
        "POST" => Method::Post,
        "DELETE" => Method::Delete,
        other => panic!("the client lacks {other}"),
    }
}

#[test]
fn the_client_knows_the_endpoints_and_parameters_that_consul_lacks() {
    let consul = names_in(ENDPOINTS);
    let mut wrong = Vec::new();
    for (method, pattern) in http_api::table() {
        let path = format!("{pattern}{}", if pattern.ends_with('/') { "a" } else { "" });
        let is_refused = |query: &str| {
            additions::find(method_of(method.as_str()), &format!("{path}{query}"), b"").is_some()
        };
        let endpoint = format!("{method} {pattern}");
        let theirs = consul.get(endpoint.as_str());
        if is_refused("") != (theirs.is_none() && !OPTIONAL.contains(&pattern)) {
            wrong.push(endpoint.clone());
        }
        let Some(theirs) = theirs else { continue };
        for name in http_api::parameters_of(method, pattern) {
            let query = format!("?{name}");
            let is_ours = !theirs.contains(&name) && !consul["all"].contains(&name);
            if is_refused(&query) != (is_ours && !OPTIONAL.contains(&query.as_str())) {
                wrong.push(format!("{endpoint}{query}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{ADVICE}: {wrong:#?}");
}

/// Field of a body.
struct Field {
    /// Names from the body to the field; `*` for the key of a map.
    path: Vec<String>,
    /// Value in which only this field is set.
    example: Value,
}

/// Returns the fields of a schema at all depths.
fn fields_of(api: &Value, schema: &Value, entered: &[&str]) -> Vec<Field> {
    if let Some(name) = schema["$ref"].as_str() {
        // A service can have a sidecar, which is a service.
        if entered.iter().filter(|it| **it == name).count() == 2 {
            return Vec::new();
        }
        let schema = api.pointer(&name[1..]).expect("a schema");
        return fields_of(api, schema, &[entered, &[name]].concat());
    }
    let below = |schema: &Value| match schema {
        Value::Object(_) => fields_of(api, schema, entered),
        _ => Vec::new(),
    };
    let within = |name: &str, Field { path, example }| Field {
        path: [vec![name.to_owned()], path].concat(),
        example: json!({name: example}),
    };
    let choices = ["anyOf", "oneOf"].into_iter().filter_map(|it| schema[it].as_array()).flatten();
    let mut fields = Vec::from_iter(choices.flat_map(below));
    let items = below(&schema["items"]).into_iter();
    fields.extend(items.map(|it| Field { example: json!([it.example]), ..it }));
    fields.extend(below(&schema["additionalProperties"]).into_iter().map(|it| within("*", it)));
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let itself = Field { path: Vec::new(), example: json!("a") };
        fields.extend([itself].into_iter().chain(below(field)).map(|it| within(name, it)));
    }
    fields
}

/// Returns the references to the types that a body can have.
fn types_of<'a>(api: &'a Value, schema: &'a Value) -> Vec<&'a str> {
    let Some(name) = schema["$ref"].as_str().or(schema["items"]["$ref"].as_str()) else {
        return Vec::new();
    };
    let schema = api.pointer(&name[1..]).expect("a schema");
    match schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
        Some(kinds) => kinds.iter().flat_map(|kind| types_of(api, kind)).collect(),
        None => vec![name],
    }
}

/// Returns whether Consul has a field, and the objects around it.
fn consul_has(consul: &BTreeMap<&str, Vec<&str>>, body: &str, path: &[String]) -> bool {
    let path = match path {
        [connect, sidecar, rest @ ..] if connect == "Connect" && sidecar == "SidecarService" => {
            rest
        }
        _ => path,
    };
    path.iter().enumerate().filter(|(_, name)| *name != "*").all(|(depth, name)| {
        let object = format!("{body} {}", path[..depth].join("."));
        let names = consul.get(object.trim_end());
        names.is_some_and(|names| names.iter().any(|it| it.eq_ignore_ascii_case(name)))
    })
}

#[test]
fn the_client_knows_the_fields_that_consul_lacks() {
    let api: Value = serde_json::from_str(OPENAPI).expect("JSON");
    let consul = names_in(FIELDS);
    let (mut compared, mut wrong) = (0, Vec::new());
    for (path, operations) in api["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let find = |body: &[u8]| additions::find(method_of(method), path, body);
            if matches!(find(b""), Some(Addition::Endpoint(_))) {
                continue;
            }
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            for reference in types_of(&api, schema) {
                let body = reference.rsplit('/').next().expect("a name");
                let kind = api.pointer(&format!("{}/properties/Kind/const", &reference[1..]));
                for Field { path: field, mut example } in
                    fields_of(&api, &json!({"$ref": reference}), &[])
                {
                    // An agent refuses the sidecar of a sidecar.
                    if field.iter().filter(|it| *it == "SidecarService").count() > 1 {
                        continue;
                    }
                    if let Some(kind) = kind {
                        example["Kind"] = kind.clone();
                    }
                    compared += 1;
                    let is_refused = find(example.to_string().as_bytes()).is_some();
                    if is_refused == consul_has(&consul, body, &field) {
                        wrong.push(format!("{method} {path}: {body} {}", field.join(".")));
                    }
                }
            }
        }
    }
    assert!(compared > 1000, "only {compared} fields were compared");
    assert!(wrong.is_empty(), "{ADVICE}: {wrong:#?}");
}

/// Runs one of our commands with any agent.
pub(crate) fn run(agent: &Agent, line: &str) -> Output {
    Command::new(Program::ours().path())
        .args(line.split(' '))
        .env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string())
        .output()
        .expect("the command starts")
}

/// An agent must be identified when it is needed most: for a diagnosis without servers or a token.
#[test]
fn an_agent_without_servers_is_identified() {
    let acls = r#"-hcl=acl { enabled = true, default_policy = "deny" }"#;
    let agent = Agent::start(&Program::ours(), &["-node=n1", acls]);
    let client = client::Client::new(&agent.address().port(8500).to_string()).expect("an address");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    tests::eventually("the description", std::time::Duration::from_secs(60), || {
        let reply = runtime.block_on(client.send(Method::Get, "/v1/openapi.json", ""));
        reply.and_then(client::Reply::ok).map_err(|error| error.to_string())
    });
    assert!(!agent.log().contains("service-owner"), "{}", agent.log());
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn commands_with_additions_change_nothing_in_consul() {
    let consul = Agent::server(&Program::required_oracle(), &["-node=n1"]);
    consul.wait_until_registered("n1");
    consul.put("/v1/kv/app/color", "blue");
    consul.put("/v1/kv/target", "kept");
    let dir = tempfile::tempdir().expect("a folder");
    let file = |name: &str, content: Value| {
        let path = dir.path().join(name);
        std::fs::write(&path, content.to_string()).expect("it is written");
        path.display().to_string()
    };
    let expiring = json!({"key": "b", "value": "", "expire_time": "2200-01-01T00:00:00Z"});
    let keys = file("keys.json", json!([{"key": "a", "value": ""}, expiring]));
    let source = json!({"Name": "web", "Action": "deny", "DryRun": true});
    let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": [source]});
    let entry = file("entry.json", entry);
    let before = consul.get_json("/v1/kv/?recurse");
    for (line, addition) in [
        ("kv move app target", "the parameter ?move-from"),
        ("kv copy app target", "the parameter ?copy-from"),
        ("kv put -ttl=10s target new", "the parameter ?ttl"),
        ("kv get -at-index=1 target", "the parameter ?at-index"),
        ("kv get -recurse -at-index=1 app", "the parameter ?at-index"),
        ("kv history target", "the parameter ?history"),
        ("kv rollback -to=1m app", "the parameter ?at-time"),
        (&format!("kv import @{keys}"), "the field KV.TTL"),
        (&format!("config write {entry}"), "the field Sources.DryRun"),
        ("services list", "the endpoint /v1/health/services"),
        ("troubleshoot cluster", "the endpoint /v1/operator/diagnosis"),
    ] {
        let output = run(&consul, line);
        let error = String::from_utf8_lossy(&output.stderr);
        let cause = format!("runs Consul, which does not support {addition}");
        assert!(!output.status.success() && error.contains(&cause), "{line}: {output:?}");
        assert_eq!(consul.get_json("/v1/kv/?recurse"), before, "{line}");
    }
    for line in ["kv put a b", "kv get -recurse app", "kv export", "session list", "members"] {
        let output = run(&consul, line);
        assert!(output.status.success(), "{line}: {output:?}");
    }
}
