//! Test of the migration from the real Consul: restores a snapshot with one object of each type.
//! Every list must match the same list on the original server, before and after a restart. Damaged
//! or truncated snapshots must not change anything.

use std::io::Write as _;
use std::net::{Shutdown, TcpStream};
use std::sync::LazyLock;
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(60);
const ROOT: &str = "11111111-2222-4333-8444-555555555555";
const SETTINGS: &str = r#"-hcl=primary_datacenter = "dc1" connect { enabled = true } acl { enabled = true default_policy = "allow"
    tokens { master = "11111111-2222-4333-8444-555555555555" } }"#;

/// Requests that fill the original server, in this order. `SESSION` stands for the ID of the first
/// session.
const FILLING: &[(&str, &str, &str)] = &[
    ("PUT", "kv/app/text?flags=42", "hello"),
    ("PUT", "kv/app/empty", ""),
    ("PUT", "kv/gone/x", "x"),
    ("DELETE", "kv/gone/x", ""),
    (
        "PUT",
        "catalog/register",
        r#"{"Node": "ext1", "Address": "10.1.1.1", "NodeMeta": {"k": "v"}, "TaggedAddresses": {"lan": "10.1.1.1"},
        "Service": {"ID": "web1", "Service": "web", "Tags": ["a", "b"], "Port": 80, "Meta": {"m": "1"},
            "Weights": {"Passing": 5, "Warning": 2}, "EnableTagOverride": true,
            "TaggedAddresses": {"lan": {"Address": "1.2.3.4", "Port": 90}}},
        "Checks": [
            {"Node": "ext1", "CheckID": "c1", "Name": "C1", "Status": "passing", "Notes": "n", "Output": "o",
             "Definition": {"HTTP": "http://x", "Interval": "10s", "Timeout": "3s", "Header": {"A": ["b"]}}},
            {"Node": "ext1", "CheckID": "c2", "Name": "C2", "Status": "warning", "ServiceID": "web1"}]}"#,
    ),
    (
        "PUT",
        "catalog/register",
        r#"{"Node": "ext2", "ID": "aaaaaaaa-2222-4333-8444-555555555555", "Address": "10.1.1.2", "Service": {
        "Kind": "connect-proxy", "ID": "web1-proxy", "Service": "web-proxy", "Port": 2000, "Proxy": {
            "DestinationServiceName": "web", "DestinationServiceID": "web1", "LocalServiceAddress": "127.0.0.1",
            "LocalServicePort": 80, "Config": {"x": 1, "y": "z"}, "MeshGateway": {"Mode": "local"},
            "Upstreams": [{"DestinationName": "db", "LocalBindPort": 1234, "Config": {"q": true}}],
            "Expose": {"Checks": true}}}}"#,
    ),
    (
        "PUT",
        "coordinate/update",
        r#"{"Node": "ext1", "Coord": {"Vec": [0.1, 0.2, 0, 0, 0, 0, 0, 0], "Error": 1.0,
        "Adjustment": 0.01, "Height": 0.001}}"#,
    ),
    (
        "PUT",
        "session/create",
        r#"{"Name": "s1", "Node": "ext1", "Checks": [], "LockDelay": "7s", "TTL": "3600s"}"#,
    ),
    (
        "PUT",
        "session/create",
        r#"{"Name": "s2", "Node": "ext1", "Checks": [], "Behavior": "delete"}"#,
    ),
    ("PUT", "kv/lock/x?acquire=SESSION", "held"),
    (
        "POST",
        "query",
        r#"{"Name": "q1", "Service": {"Service": "web", "Failover": {"NearestN": 2, "Datacenters": ["dc2"]},
        "OnlyPassing": true, "Tags": ["a"], "Near": "_agent", "NodeMeta": {"k": "v"}}, "DNS": {"TTL": "10s"}}"#,
    ),
    ("POST", "query", r#"{"Name": "bound", "Session": "SESSION", "Service": {"Service": "web"}}"#),
    (
        "POST",
        "query",
        r#"{"Name": "geo", "Template": {"Type": "name_prefix_match", "Regexp": "^geo-(.*)$",
        "RemoveEmptyTags": true}, "Service": {"Service": "${match(1)}"}}"#,
    ),
    (
        "PUT",
        "acl/policy",
        r#"{"Name": "pol1", "Rules": "key_prefix \"\" { policy = \"read\" }", "Description": "d",
        "Datacenters": ["dc1"]}"#,
    ),
    (
        "PUT",
        "acl/role",
        r#"{"Name": "role1", "Policies": [{"Name": "pol1"}],
        "ServiceIdentities": [{"ServiceName": "web"}]}"#,
    ),
    (
        "PUT",
        "acl/token",
        r#"{"AccessorID": "bbbbbbbb-2222-4333-8444-555555555555",
        "SecretID": "cccccccc-2222-4333-8444-555555555555", "Description": "t", "Policies": [{"Name": "pol1"}],
        "Roles": [{"Name": "role1"}], "ExpirationTTL": "23h", "NodeIdentities": [{"NodeName": "n", "Datacenter": "dc1"}]}"#,
    ),
    (
        "PUT",
        "acl/create",
        r#"{"Name": "old", "Type": "client", "Rules": "key \"\" { policy = \"write\" }"}"#,
    ),
    (
        "PUT",
        "acl/auth-method",
        r#"{"Name": "k8s", "Type": "kubernetes", "MaxTokenTTL": "90s", "Config": {
        "Host": "https://127.0.0.1:1", "CACert": "CERTIFICATE", "ServiceAccountJWT": "eyJhbGciOiJub25lIn0.e30."}}"#,
    ),
    (
        "PUT",
        "acl/binding-rule",
        r#"{"AuthMethod": "k8s", "BindType": "service", "BindName": "web",
        "Selector": "serviceaccount.name==web"}"#,
    ),
    (
        "PUT",
        "config",
        r#"{"Kind": "proxy-defaults", "Name": "global", "Config": {"a": 1, "b": "x", "c": {"d": [1, 2.5]}},
        "MeshGateway": {"Mode": "local"}}"#,
    ),
    (
        "PUT",
        "config",
        r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http",
        "Expose": {"Checks": true, "Paths": [{"Path": "/h", "LocalPathPort": 1, "ListenerPort": 2}]},
        "Meta": {"x": "y"}}"#,
    ),
    ("PUT", "config", r#"{"Kind": "service-defaults", "Name": "db", "Protocol": "http"}"#),
    ("PUT", "config", r#"{"Kind": "service-defaults", "Name": "ext", "ExternalSNI": "sni"}"#),
    (
        "PUT",
        "config",
        r#"{"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "3s", "DefaultSubset": "v1",
        "Subsets": {"v1": {"Filter": "Service.Meta.m == 1", "OnlyPassing": true}},
        "Failover": {"*": {"Datacenters": ["dc2"]}}}"#,
    ),
    (
        "PUT",
        "config",
        r#"{"Kind": "service-resolver", "Name": "old", "Redirect": {"Service": "plain"}}"#,
    ),
    (
        "PUT",
        "config",
        r#"{"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 99.5, "ServiceSubset": "v1"},
        {"Weight": 0.5, "Service": "db"}]}"#,
    ),
    (
        "PUT",
        "config",
        r#"{"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": {"PathPrefix": "/a",
        "Header": [{"Name": "h", "Present": true}], "QueryParam": [{"Name": "q", "Exact": "1"}], "Methods": ["GET"]}},
        "Destination": {"Service": "db", "RequestTimeout": "5s", "NumRetries": 3, "RetryOnStatusCodes": [503]}}]}"#,
    ),
    (
        "PUT",
        "config",
        r#"{"Kind": "ingress-gateway", "Name": "in", "TLS": {"Enabled": true}, "Listeners": [
        {"Port": 8080, "Protocol": "http", "Services": [{"Name": "web", "Hosts": ["x.y"]}]}]}"#,
    ),
    (
        "PUT",
        "config",
        r#"{"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "ext", "CAFile": "/ca"}]}"#,
    ),
    (
        "POST",
        "connect/intentions",
        r#"{"SourceName": "a", "DestinationName": "web", "Action": "deny",
        "Description": "dd", "Meta": {"x": "y"}}"#,
    ),
    (
        "POST",
        "connect/intentions",
        r#"{"SourceName": "*", "DestinationName": "web", "Action": "allow"}"#,
    ),
    (
        "PUT",
        "connect/ca/configuration",
        r#"{"Provider": "consul", "Config": {"LeafCertTTL": "80h",
        "RotationPeriod": "2160h"}}"#,
    ),
    (
        "PUT",
        "operator/autopilot/configuration",
        r#"{"CleanupDeadServers": false, "LastContactThreshold": "300ms",
        "MaxTrailingLogs": 100, "ServerStabilizationTime": "11s"}"#,
    ),
];

/// Requests whose responses are compared.
const QUESTIONS: &[&str] = &[
    "kv/app/?recurse",
    "kv/lock/x",
    "kv/?keys",
    "catalog/nodes",
    "catalog/services",
    "catalog/node/ext1",
    "catalog/node-services/ext2",
    "catalog/service/web",
    "catalog/service/web-proxy",
    "catalog/connect/web",
    "catalog/gateway-services/in",
    "health/node/ext1",
    "health/service/web",
    "health/connect/web",
    "health/checks/web",
    "health/state/any",
    "coordinate/nodes",
    "coordinate/node/ext1",
    "session/list",
    "session/node/ext1",
    "query",
    "query/geo-web/explain",
    "acl/tokens",
    "acl/token/bbbbbbbb-2222-4333-8444-555555555555",
    "acl/list",
    "acl/policies",
    "acl/policy/name/pol1",
    "acl/roles",
    "acl/role/name/role1",
    "acl/auth-methods",
    "acl/auth-method/k8s",
    "acl/binding-rules",
    "config/proxy-defaults",
    "config/service-defaults",
    "config/service-resolver",
    "config/service-splitter",
    "config/service-router",
    "config/ingress-gateway",
    "config/terminating-gateway",
    "connect/intentions",
    "connect/intentions/match?by=destination&name=web",
    "connect/ca/roots",
    "connect/ca/configuration",
    "operator/autopilot/configuration",
];

fn send_request(agent: &Agent, method: &str, path: &str, body: &[u8]) -> http::Response {
    let path = format!("/v1/{path}");
    http::request(agent.address().port(8500), method, &path, &[("X-Consul-Token", ROOT)], body)
        .expect("an answer")
}

/// Returns whether the real Consul has an endpoint. Version 1.11 has removed the legacy ACLs.
fn has_endpoint(path: &str) -> bool {
    !["acl/create", "acl/list"].contains(&path) || !is_newer()
}

fn fill(agent: &Agent, certificate: &str) -> String {
    let mut session = String::new();
    for (method, path, body) in FILLING.iter().filter(|(_, path, _)| has_endpoint(path)) {
        let path = path.replace("SESSION", &session);
        let body = body
            .replace("SESSION", &session)
            .replace("CERTIFICATE", &certificate.replace('\n', "\\n"));
        let response = send_request(agent, method, &path, body.as_bytes());
        assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
        if path == "session/create" && session.is_empty() {
            response.json()["ID"].as_str().expect("an id").clone_into(&mut session);
        }
    }
    let binary = send_request(agent, "PUT", "kv/app/binary", b"\xff\x00\x01bin");
    assert_eq!(binary.status, 200);
    session
}

/// Fields in lists of tokens and auth methods that only some versions return.
const IN_NEWER_LISTS: [&str; 4] = ["SecretID", "Legacy", "MaxTokenTTL", "TokenLocality"];

/// Prefix of the IDs of built-in policies.
const BUILTIN_POLICIES: &str = "00000000-0000-0000-0000-";

/// Returns a response without the data about the servers themselves, which differ.
fn compared(agent: &Agent, question: &str) -> Value {
    let response = send_request(agent, "GET", question, b"");
    assert_eq!(response.status, 200, "{question}: {}", response.text());
    let mut value = response.json();
    match &mut value {
        Value::Array(rows) => {
            rows.retain(|row| !matches!(row["Node"].as_str(), Some("old1" | "new1")));
            if question == "acl/policies" {
                // The description of built-in policies is newer than in Consul 1.8, and written
                // after the restore.
                rows.retain(|row| {
                    !row["ID"].as_str().is_some_and(|id| id.starts_with(BUILTIN_POLICIES))
                });
            }
            if question.starts_with("acl/") {
                // Consul returns these lists in an unspecified order.
                rows.sort_by_key(|row| row["AccessorID"].to_string() + &row["ID"].to_string());
                for row in rows.iter_mut().filter_map(Value::as_object_mut) {
                    row.retain(|field, _| !IN_NEWER_LISTS.contains(&field.as_str()));
                }
            }
        }
        Value::Object(rows) if question == "catalog/services" => {
            rows.remove("consul");
            // Consul returns the tags of a service in any order.
            let tags = rows.values_mut().filter_map(Value::as_array_mut);
            tags.for_each(|tags| tags.sort_by_key(ToString::to_string));
        }
        _ => {}
    }
    if question.starts_with("connect/intentions") {
        strip_computed_fields(&mut value);
    }
    hide_newer_fields(&mut value);
    if is_newer() {
        hide_omitted_fields(&mut value);
    }
    value
}

/// Returns whether the real Consul is newer than 1.8.
fn is_newer() -> bool {
    static IS_NEWER: LazyLock<bool> =
        LazyLock::new(|| Program::required_oracle().version() > (1, 8));
    *IS_NEWER
}

/// Removes the empty and the internal fields of newer versions, which Concord omits.
fn hide_omitted_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide_omitted_fields),
        Value::Object(fields) => {
            fields.values_mut().for_each(hide_omitted_fields);
            fields.retain(|name, value| {
                let is_internal = name == "Hash" && value.is_number()
                    || ["Index", "ServiceKind"].contains(&name.as_str());
                model::protection::is_set(value) && !is_internal
            });
        }
        _ => {}
    }
}

/// Removes the fields of intentions that newer versions of Consul omit or compute differently.
fn strip_computed_fields(value: &mut Value) {
    const KEPT: [&str; 5] = ["ID", "SourceName", "DestinationName", "Action", "Precedence"];
    let lists: Vec<&mut Value> = match value {
        Value::Object(by_name) => by_name.values_mut().collect(),
        list => vec![list],
    };
    for row in
        lists.into_iter().filter_map(Value::as_array_mut).flatten().filter_map(Value::as_object_mut)
    {
        row.retain(|field, _| KEPT.contains(&field.as_str()));
    }
}

/// Removes the exposed ports of checks, empty blocks of defaults, and the tagged addresses that
/// servers add to mesh services since Consul 1.11.
fn hide_newer_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide_newer_fields),
        Value::Object(fields) => {
            if fields.remove("ExposedPort").is_some() {
                fields.retain(|name, _| !["Interval", "Timeout"].contains(&name.as_str()));
            }
            fields.retain(|name, value| {
                !["TransparentProxy", "AccessLogs"].contains(&name.as_str())
                    || value.as_object().is_none_or(|it| !it.is_empty())
            });
            fields.values_mut().for_each(hide_newer_fields);
            fields.retain(|name, value| {
                let addresses = value.as_object_mut().filter(|_| name.ends_with("TaggedAddresses"));
                addresses.is_none_or(|addresses| {
                    addresses.remove("consul-virtual").is_none() || !addresses.is_empty()
                })
            });
        }
        _ => {}
    }
}

/// Sends the header of an upload and a part of its body, and closes the connection.
fn upload_and_hang_up(agent: &Agent, claimed: usize, bytes: &[u8]) {
    let mut stream = TcpStream::connect(agent.address().port(8500)).expect("a connection");
    let head = format!(
        "PUT /v1/snapshot HTTP/1.1\r\nHost: consul\r\nX-Consul-Token: {ROOT}\r\nContent-Length: {claimed}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).expect("it is sent");
    stream.write_all(bytes).expect("it is sent");
    stream.shutdown(Shutdown::Both).expect("it is open");
}

fn refuse_what_is_damaged(ours: &Agent, archive: &[u8]) {
    let before = send_request(ours, "GET", "kv/?recurse", b"").json();
    upload_and_hang_up(ours, archive.len(), &archive[..archive.len() / 2]);
    let mut damaged = archive.to_vec();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 0x55;
    for bad in [&damaged[..], &archive[..archive.len() / 2], b"no archive"] {
        let refused = send_request(ours, "PUT", "snapshot", bad);
        assert_eq!(refused.status, 500, "{}", refused.text());
        assert_eq!(
            send_request(ours, "GET", "kv/?recurse", b"").json(),
            before,
            "{}",
            refused.text()
        );
    }
}

/// Checks that the restored root certificate verifies new certificates.
fn signs_with_the_key_that_came_along(ours: &Agent) {
    let der = |text: &Value| {
        let text = text.as_str().expect("a certificate").as_bytes();
        x509_parser::pem::parse_x509_pem(text).expect("PEM").1
    };
    let roots = send_request(ours, "GET", "connect/ca/roots", b"").json();
    let leaf = send_request(ours, "GET", "agent/connect/ca/leaf/web", b"");
    assert_eq!(leaf.status, 200, "{}", leaf.text());
    let (root, leaf) = (der(&roots["Roots"][0]["RootCert"]), der(&leaf.json()["CertPEM"]));
    let (root, leaf) =
        (root.parse_x509().expect("a certificate"), leaf.parse_x509().expect("a certificate"));
    leaf.verify_signature(Some(root.public_key())).expect("it is signed by the root");
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn a_server_answers_as_the_consul_whose_snapshot_it_was_given() {
    let oracle = Program::required_oracle();
    let theirs = Agent::server(&oracle, &["-node=old1", SETTINGS]);
    eventually("the server to be in its catalog, and its authority", TIMEOUT, || {
        let (node, roots) = (
            send_request(&theirs, "GET", "catalog/node/old1", b""),
            send_request(&theirs, "GET", "connect/ca/roots", b""),
        );
        let is_ready = node.status == 200 && !node.json().is_null() && roots.status == 200;
        if is_ready && roots.json()["ActiveRootID"] != "" { Ok(()) } else { Err(roots.text()) }
    });
    let roots = send_request(&theirs, "GET", "connect/ca/roots", b"").json();
    let session = fill(&theirs, roots["Roots"][0]["RootCert"].as_str().expect("a certificate"));
    eventually("the coordinate", TIMEOUT, || {
        let known = send_request(&theirs, "GET", "coordinate/node/ext1", b"");
        if known.status == 200 { Ok(()) } else { Err(known.text()) }
    });
    eventually("tokens of the old kind to get accessors", TIMEOUT, || {
        let tokens = send_request(&theirs, "GET", "acl/tokens", b"").json();
        let is_new = |token: &Value| token["AccessorID"] != "";
        if tokens.as_array().is_some_and(|all| all.iter().all(is_new)) {
            Ok(())
        } else {
            Err(tokens.to_string())
        }
    });
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("theirs.snap");
    let archive = send_request(&theirs, "GET", "snapshot", b"");
    assert_eq!(archive.status, 200);
    std::fs::write(&file, &archive.body).expect("it is written");

    let mut ours = Agent::server(&Program::ours(), &["-node=new1", SETTINGS]);
    eventually("the root token", TIMEOUT, || {
        let put = send_request(&ours, "PUT", "kv/mine", b"stays until it is replaced");
        if put.status == 200 { Ok(()) } else { Err(put.text()) }
    });
    refuse_what_is_damaged(&ours, &archive.body);
    let file = file.display().to_string();
    let inspected = ours.output_of(&["snapshot", "inspect", &file]);
    let is_derived = |line: &str| line.contains("FederationState") || line.contains("SystemMeta");
    assert!(
        inspected.lines().filter(|it| it.contains("leaves out")).all(is_derived),
        "{inspected}"
    );
    let head = |text: &str| Vec::from_iter(text.split_whitespace().take(10)).join(" ");
    assert_eq!(head(&inspected), head(&theirs.output_of(&["snapshot", "inspect", &file])));
    let restored = ours.output_of(&["snapshot", "restore", &format!("-token={ROOT}"), &file]);
    assert_eq!(restored, "Restored snapshot\n");

    let questions = Vec::from_iter(QUESTIONS.iter().filter(|question| has_endpoint(question)));
    let expected = |question: &str| {
        let text = compared(&theirs, question).to_string();
        // Concord only shows the values of headers in the lists of checks.
        let shown = if question.starts_with("health/service/") { "<hidden>" } else { "b" };
        let text = text.replace(r#"{"A":["b"]}"#, &format!(r#"{{"A":["{shown}"]}}"#));
        serde_json::from_str(&text).expect("JSON")
    };
    let wanted: Vec<Value> = questions.iter().map(|question| expected(question)).collect();
    for lives in 1..=2 {
        let found =
            questions.iter().map(|question| compared(&ours, question)).zip(&wanted).zip(&questions);
        let differences: Vec<String> = found
            .filter(|((ours, theirs), _)| ours != *theirs)
            .map(|((ours, theirs), question)| {
                format!("{question}\n  ours:   {ours}\n  theirs: {theirs}")
            })
            .collect();
        assert!(differences.is_empty(), "life {lives}:\n{}", differences.join("\n"));
        assert_eq!(send_request(&ours, "GET", "kv/mine", b"").status, 404);
        if lives == 1 {
            ours.restart();
            ours.wait_for_leader();
        }
    }
    signs_with_the_key_that_came_along(&ours);
    // The restored lock must be held: other sessions cannot acquire it, and its owner can release
    // it.
    let other = send_request(
        &ours,
        "PUT",
        "session/create",
        &json!({"Node": "ext1", "Checks": []}).to_string().into_bytes(),
    );
    let other = other.json()["ID"].as_str().expect("an id").to_owned();
    assert_eq!(
        send_request(&ours, "PUT", &format!("kv/lock/x?acquire={other}"), b"").text().trim(),
        "false"
    );
    assert_eq!(
        send_request(&ours, "PUT", &format!("kv/lock/x?release={session}"), b"free").text().trim(),
        "true"
    );
    assert!(
        send_request(&ours, "PUT", &format!("session/renew/{session}"), b"")
            .text()
            .contains(&session)
    );
    // A prepared query must still be deleted with its session.
    assert_eq!(send_request(&ours, "GET", "query/bound/execute", b"").status, 200);
    assert_eq!(send_request(&ours, "PUT", &format!("session/destroy/{session}"), b"").status, 200);
    assert_eq!(send_request(&ours, "GET", "query/bound/execute", b"").status, 404);
}
