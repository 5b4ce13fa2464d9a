//! Checks that each row of `docs/reference/security-rows.md` names an existing test, and contains
//! the tests that belong to no other file.

use std::path::Path;

use serde_json::{Value, json};
use tests::{Agent, Program, http};

const ROWS: usize = 47;
pub(crate) const MASTER: &str = "8b1247ac-91fc-4d71-9c2c-3b1a4d1f8e01";

#[test]
fn each_row_names_a_test_that_exists_or_the_reason_for_none() {
    let root = Path::new("..");
    let page =
        std::fs::read_to_string(root.join("docs/reference/security-rows.md")).expect("the page");
    let mut wanted = 1;
    for line in page.lines() {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let Some(number) = cells.first().and_then(|cell| cell.parse::<usize>().ok()) else {
            continue;
        };
        assert_eq!(number, wanted, "the rows are in order: {line}");
        wanted += 1;
        let test = *cells.get(3).expect("four cells");
        if let Some(reason) = test.strip_prefix("does not apply: ") {
            assert!(!reason.is_empty(), "{line}");
            continue;
        }
        let (file, name) = test.split_once(" `").expect("a file and a test");
        let source = std::fs::read_to_string(root.join(file))
            .unwrap_or_else(|error| panic!("{file}: {error}"));
        let at = source
            .find(&format!("fn {}(", name.trim_end_matches('`')))
            .unwrap_or_else(|| panic!("{test}"));
        let before: Vec<&str> = source[..at].lines().rev().take(4).collect();
        assert!(
            before.iter().any(|line| line.contains("test]"))
                || before.iter().any(|line| line.contains("in ")),
            "{test} is a test"
        );
    }
    assert_eq!(wanted, ROWS + 1);
}

pub(crate) fn guarded() -> (Agent, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let file = dir.path().join("acl.hcl");
    let text = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = {MASTER:?} }} }}\nlog_level = \"trace\"\n"
    );
    std::fs::write(&file, text).expect("written");
    (Agent::server(&Program::ours(), &[&format!("-config-file={}", file.display())]), dir)
}

pub(crate) fn call(
    agent: &Agent,
    method: &str,
    path: &str,
    token: &str,
    body: &Value,
) -> http::Response {
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let address = agent.address().port(8500);
    http::request(address, method, path, &[("X-Consul-Token", token)], &body)
        .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
}

/// Creates a token with these rules.
pub(crate) fn token(agent: &Agent, name: &str, rules: &str) -> String {
    tests::eventually("the first token works", std::time::Duration::from_secs(60), || {
        let response = call(agent, "GET", "/v1/acl/token/self", MASTER, &Value::Null);
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    let policy = json!({ "Name": name, "Rules": rules });
    let response = call(agent, "PUT", "/v1/acl/policy", MASTER, &policy);
    assert_eq!(response.status, 200, "{}", response.text());
    let response =
        call(agent, "PUT", "/v1/acl/token", MASTER, &json!({ "Policies": [{ "Name": name }] }));
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()["SecretID"].as_str().expect("a secret").to_owned()
}

#[test]
fn redacted_and_odd_tokens_open_nothing() {
    let (agent, _dir) = guarded();
    let canary = token(&agent, "reader", r#"key_prefix "" { policy = "read" }"#);
    assert_eq!(call(&agent, "PUT", "/v1/kv/a", MASTER, &json!(1)).status, 200);
    assert_eq!(call(&agent, "GET", "/v1/kv/a", &canary, &Value::Null).status, 200);
    let upper = canary.to_uppercase();
    let cut = &canary[..canary.len() - 1];
    for odd in [
        "<hidden>",
        "hidden",
        "anonymous",
        "root",
        "null",
        "00000000-0000-0000-0000-000000000001",
        "*",
        "%",
        cut,
        &upper,
    ] {
        for path in ["/v1/kv/a", "/v1/acl/tokens", "/v1/agent/self"] {
            let response = call(&agent, "GET", path, odd, &Value::Null);
            assert!(
                matches!(response.status, 403 | 404),
                "{odd:?} {path}: {} {}",
                response.status,
                response.text()
            );
            assert!(
                !response.text().contains(cut),
                "an error repeats a secret: {}",
                response.text()
            );
        }
    }
    let response = call(&agent, "GET", "/v1/agent/self", MASTER, &Value::Null);
    assert!(response.status == 200 && !response.text().contains(MASTER), "{}", response.text());
    let log = agent.log();
    assert!(!log.contains(&canary) && !log.contains(MASTER), "the log has a secret");
}

#[test]
fn trees_are_deleted_only_by_who_may_delete_all_of_them() {
    let (agent, _dir) = guarded();
    let rules = r#"key_prefix "a/" { policy = "write" } key "a/kept" { policy = "read" }"#;
    let secret = token(&agent, "gardener", rules);
    for key in ["a/1", "a/kept", "ab", "b"] {
        assert_eq!(call(&agent, "PUT", &format!("/v1/kv/{key}"), MASTER, &json!(1)).status, 200);
    }
    for tree in ["a/", "a", "", "a/kept", "b"] {
        let response =
            call(&agent, "DELETE", &format!("/v1/kv/{tree}?recurse"), &secret, &Value::Null);
        assert_eq!(response.status, 403, "{tree:?}: {}", response.text());
        let txn = json!([{ "KV": { "Verb": "delete-tree", "Key": tree } }]);
        let response = call(&agent, "PUT", "/v1/txn", &secret, &txn);
        assert_eq!(response.status, 409, "{tree:?} in a transaction: {}", response.text());
    }
    let keys = call(&agent, "GET", "/v1/kv/?keys", MASTER, &Value::Null).json();
    assert_eq!(keys, json!(["a/1", "a/kept", "ab", "b"]));
    assert_eq!(call(&agent, "DELETE", "/v1/kv/a/1?recurse", &secret, &Value::Null).status, 200);
}

#[test]
fn a_transaction_may_no_more_than_its_token() {
    let (agent, _dir) = guarded();
    let rules = r#"service "mine" { policy = "write" } key_prefix "" { policy = "read" }"#;
    let secret = token(&agent, "one-service", rules);
    let service = json!({ "Service": "mine", "ID": "mine", "Kind": "connect-proxy", "Port": 1, "Proxy": { "DestinationServiceName": "other" } });
    assert_eq!(
        call(
            &agent,
            "PUT",
            "/v1/catalog/register",
            MASTER,
            &json!({"Node": "n", "Address": "::1"})
        )
        .status,
        200
    );
    let attempts = [
        json!({ "Service": { "Verb": "set", "Node": "n", "Service": service } }),
        json!({ "Node": { "Verb": "set", "Node": { "Node": "n", "Address": "127.0.0.1" } } }),
        json!({ "Check": { "Verb": "set", "Check": { "Node": "n", "CheckID": "c", "Name": "c", "Status": "passing" } } }),
        json!({ "KV": { "Verb": "set", "Key": "k", "Value": "eA==" } }),
    ];
    for attempt in attempts {
        let response = call(&agent, "PUT", "/v1/txn", &secret, &json!([attempt]));
        assert_eq!(response.status, 409, "{attempt}: {}", response.text());
        assert!(response.text().contains("Permission denied"), "{}", response.text());
    }
}

#[test]
fn a_transaction_cannot_delete_a_session() {
    let (agent, _dir) = guarded();
    let secret = token(&agent, "keys", r#"key_prefix "" { policy = "write" }"#);
    let node = json!({"Node": "n", "Address": "127.0.0.1"});
    assert_eq!(call(&agent, "PUT", "/v1/catalog/register", MASTER, &node).status, 200);
    let session =
        call(&agent, "PUT", "/v1/session/create", MASTER, &json!({"Node": "n", "NodeChecks": []}))
            .json();
    call(
        &agent,
        "PUT",
        "/v1/txn",
        &secret,
        &json!([{"Session": {"Verb": "delete", "Session": session}}]),
    );
    assert_eq!(
        call(&agent, "GET", "/v1/session/list", MASTER, &Value::Null).json()[0]["ID"],
        session["ID"]
    );
}

#[test]
fn a_cached_certificate_needs_the_permission_of_its_service() {
    let (agent, _dir) = guarded();
    let reader = token(&agent, "reader", r#"service "web" { policy = "read" }"#);
    let leaf =
        |token: &str| call(&agent, "GET", "/v1/agent/connect/ca/leaf/web", token, &Value::Null);
    tests::eventually("a certificate", std::time::Duration::from_secs(60), || match leaf(MASTER) {
        response if response.status == 200 => Ok(()),
        response => Err(response.text()),
    });
    assert_eq!((leaf("").status, leaf(&reader).status), (403, 403));
    let writer = token(&agent, "writer", r#"service "web" { policy = "write" }"#);
    assert_eq!(leaf(&writer).status, 200);
    let policy = call(&agent, "GET", "/v1/acl/policy/name/writer", MASTER, &Value::Null).json();
    let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().expect("an ID"));
    assert_eq!(call(&agent, "DELETE", &path, MASTER, &Value::Null).status, 200);
    tests::eventually("a refusal", std::time::Duration::from_secs(60), || {
        match leaf(&writer).status {
            403 => Ok(()),
            status => Err(status.to_string()),
        }
    });
}

#[test]
fn raw_values_are_no_pages_and_all_answers_say_what_they_are() {
    let agent = Agent::server(&Program::ours(), &[]);
    agent.put("/v1/kv/page", "<script>alert(1)</script>");
    let raw = agent.request("GET", "/v1/kv/page?raw", b"").expect("an answer");
    assert_eq!(raw.header("Content-Type"), Some("text/plain"));
    assert_eq!(raw.header("Content-Security-Policy"), Some("sandbox"));
    for path in [
        "/v1/kv/page?raw",
        "/v1/kv/page",
        "/v1/kv/none",
        "/v1/agent/self",
        "/v1/status/leader",
        "/v1/none",
        "/",
        "/v1/kv/page?dc=%3Cscript%3E",
        "/v1/catalog/service/%3Cscript%3E",
        "/v1/health/state/%3Cscript%3E",
        "/v1/session/info/%3Cscript%3E",
        "/v1/agent/metrics?format=prometheus",
        "/v1/event/list",
        "/v1/query",
    ] {
        let response = agent.request("GET", path, b"").expect("an answer");
        let content = response.header("Content-Type");
        assert!(
            response.text().is_empty() || content.is_some_and(|it| !it.contains("html")),
            "{path}: {content:?}"
        );
        let sniffed = response.header("X-Content-Type-Options") != Some("nosniff");
        assert!(response.text().is_empty() || !sniffed, "{path}: {}", response.text());
    }
}

#[test]
fn no_route_takes_a_body_without_end() {
    let (agent, _dir) = guarded();
    // Waits until the first token is valid.
    token(&agent, "any", "");
    let big = "x".repeat(3 * 1024 * 1024);
    let bodies = [
        ("with a length", format!("Content-Length: {}\r\n\r\n{big}", big.len())),
        (
            "in chunks",
            format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{big}\r\n0\r\n\r\n", big.len()),
        ),
    ];
    for path in [
        "/v1/event/fire/e",
        "/v1/kv/k",
        "/v1/txn",
        "/v1/session/create",
        "/v1/agent/service/register",
        "/v1/query",
        "/v1/agent/check/register",
        "/v1/catalog/register",
        "/v1/catalog/deregister",
        "/v1/acl/policy",
        "/v1/config",
        "/v1/operator/keyring",
        "/v1/coordinate/update",
        "/v1/agent/check/update/c",
        "/v1/agent/connect/authorize",
        "/v1/connect/intentions",
        "/v1/connect/ca/configuration",
        "/v1/acl/login",
    ] {
        let posts = [
            "/v1/query",
            "/v1/operator/keyring",
            "/v1/agent/connect/authorize",
            "/v1/connect/intentions",
            "/v1/acl/login",
        ];
        let method = if posts.contains(&path) { "POST" } else { "PUT" };
        let head =
            format!("{method} {path}?token={MASTER} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n");
        for (form, body) in &bodies {
            let response =
                http::raw(agent.address().port(8500), format!("{head}{body}").as_bytes());
            let response = response.expect("an answer");
            assert_eq!(response.status, 413, "{path} {form}: {}", response.text());
        }
    }
    assert_eq!(call(&agent, "GET", "/v1/kv/k", MASTER, &Value::Null).status, 404);
}

#[test]
fn keys_with_dots_reach_no_other_endpoint() {
    let agent = Agent::server(&Program::ours(), &[]);
    for path in [
        "/v1/kv/../agent/leave",
        "/v1/kv/..%2fagent%2fleave",
        "/v1/kv/%2e%2e/agent/leave",
        "/v1/kv/a/../../agent/leave",
    ] {
        let response = agent.request("PUT", path, b"x").expect("an answer");
        assert!(
            matches!(response.status, 200 | 301 | 307 | 308 | 400),
            "{path}: {}",
            response.status
        );
    }
    let members = agent.get_json("/v1/agent/members");
    assert_eq!(members[0]["Status"], 1, "it has not left: {members}");
    agent.put("/v1/kv/still", "here");
}

#[test]
fn the_authoritys_key_is_shown_to_nobody() {
    let agent = Agent::server(&Program::ours(), &["-hcl=connect { enabled = true }"]);
    tests::eventually("a root", std::time::Duration::from_secs(60), || {
        let roots = agent.request("GET", "/v1/connect/ca/roots", b"")?;
        if roots.text().contains("BEGIN CERTIFICATE") { Ok(()) } else { Err(roots.text()) }
    });
    for path in [
        "/v1/connect/ca/roots",
        "/v1/agent/connect/ca/roots",
        "/v1/connect/ca/configuration",
        "/v1/agent/self",
    ] {
        let response = agent.request("GET", path, b"").expect("an answer");
        assert!(
            response.status == 200 && !response.text().contains("PRIVATE KEY"),
            "{path}: {}",
            response.text()
        );
    }
}

/// The configuration of the authority contains its key if an operator has supplied one.
#[test]
fn the_configuration_of_the_authority_needs_write_access() {
    let (agent, _dir) = guarded();
    let [reader, writer] =
        ["read", "write"].map(|it| token(&agent, it, &format!("operator = {it:?}")));
    let get = |token| call(&agent, "GET", "/v1/connect/ca/configuration", token, &Value::Null);
    tests::eventually("an authority", std::time::Duration::from_secs(60), || match get(&writer) {
        response if response.status == 200 => Ok(()),
        response => Err(response.text()),
    });
    assert_eq!(get(&reader).status, 403);
}

/// Uses a valid file as the value of every text field of an auth method. If the agent opened the
/// file, the auth method would be accepted.
#[test]
fn what_auth_methods_name_is_never_opened() {
    let (agent, _dir) = guarded();
    // Waits until the first token is valid.
    token(&agent, "any", "");
    let authority = tests::pki::TestCa::new("on the disk of the server");
    let signer = tests::jwt::Signer::new();
    std::fs::write(authority.path("key.pub"), &signer.public_key).expect("written");
    std::fs::write(authority.path("jwks"), signer.key_set()).expect("written");
    let jwt = signer.sign(&json!({}));
    std::fs::write(authority.path("jwt"), &jwt).expect("written");
    let ca = std::fs::read_to_string(authority.path("ca.pem")).expect("PEM");
    let config = |kind: &str, fields: &[(&str, &str)]| {
        let config: serde_json::Map<String, Value> = fields
            .iter()
            .map(|(name, text)| {
                let value = if name.ends_with("PubKeys") { json!([text]) } else { json!(text) };
                ((*name).to_owned(), value)
            })
            .collect();
        json!({"Name": "m", "Type": kind, "Config": config})
    };
    let put = |method: &Value| call(&agent, "PUT", "/v1/acl/auth-method", MASTER, method);
    let path = |name: &str| authority.path(name).display().to_string();
    let host = ("Host", "https://127.0.0.1:1");
    for form in ["", "@", "file://"] {
        let named = |name: &str| format!("{form}{}", path(name));
        for method in [
            config("jwt", &[("JWTValidationPubKeys", &named("key.pub"))]),
            config("jwt", &[("JWKSURL", &named("jwks"))]),
            config("jwt", &[("JWKSURL", "https://127.0.0.1:1"), ("JWKSCACert", &named("ca.pem"))]),
            config("jwt", &[("OIDCDiscoveryURL", &named("jwks"))]),
            config(
                "kubernetes",
                &[host, ("CACert", &named("ca.pem")), ("ServiceAccountJWT", &jwt)],
            ),
            config("kubernetes", &[host, ("CACert", &ca), ("ServiceAccountJWT", &named("jwt"))]),
        ] {
            let response = put(&method);
            assert_eq!(response.status, 500, "{method}: {}", response.text());
            assert!(
                response.text().starts_with("Invalid Auth Method: "),
                "{method}: {}",
                response.text()
            );
        }
    }
    let good = put(&config("kubernetes", &[host, ("CACert", &ca), ("ServiceAccountJWT", &jwt)]));
    assert_eq!(good.status, 200, "{}", good.text());
}

#[test]
fn blocked_paths_can_be_longer_than_their_routes() {
    let blocked =
        r#"-hcl=http_config { block_endpoints = ["/v1/kv/prod", "/v1/catalog/service/db"] }"#;
    let agent = Agent::server(&Program::ours(), &[blocked]);
    for (path, status) in [
        ("/v1/kv/prod/x", 403),
        ("/v1/kv/%70rod", 403),
        ("/v1/catalog/service/DB", 403),
        ("/v1/kv/test", 404),
    ] {
        assert_eq!(agent.request("GET", path, b"").expect("an answer").status, status, "{path}");
    }
}

#[test]
fn text_of_others_forges_no_lines_and_values_stay_exact() {
    const TEXT: &str = "a\nFORGED\x1b[2J\u{9b}";
    let agent = Agent::server(&Program::ours(), &[]);
    let put = |path: &str, body: Value| agent.put(path, &body.to_string());
    let service = json!({"Service": "web", "Tags": [TEXT]});
    let node =
        json!({"Node": "a", "Address": "10.0.0.1", "NodeMeta": {"a": TEXT}, "Service": service});
    put("/v1/catalog/register", node);
    put("/v1/txn", json!([{"KV": {"Verb": "set", "Key": format!("keys/{TEXT}")}}]));
    put("/v1/config", json!({"Kind": "service-defaults", "Name": "web", "Meta": {"a": TEXT}}));
    agent.put("/v1/kv/value", TEXT);
    let _ = agent.output_of(&["maint", "-enable", "-reason", TEXT]);
    let run = |words: &str| agent.output_of(&Vec::from_iter(words.split(' ')));
    let is_harmless = |text: &str| !text.contains("\nFORGED") && !text.contains(['\x1b', '\u{9b}']);
    for command in [
        "catalog services -tags",
        "catalog nodes -detailed",
        "kv get -keys keys/",
        "kv get -recurse keys/",
        "maint",
    ] {
        let text = run(command);
        assert!(text.contains("FORGED") && is_harmless(&text), "{command}: {text:?}");
    }
    assert_eq!(run("kv get value").trim_end(), TEXT);
    let entry = run("config read -kind service-defaults -name web");
    assert_eq!(serde_json::from_str::<Value>(&entry).expect("JSON")["Meta"]["a"], TEXT);

    let entry = json!({"Kind": "service-defaults", "Name": TEXT, "Expose": {"Checks": true}});
    agent.request("PUT", "/v1/config", entry.to_string().as_bytes()).expect("a response");
    let log = tests::eventually("the warning", std::time::Duration::from_secs(60), || {
        let log = agent.log();
        if log.contains("FORGED") { Ok(log) } else { Err(log) }
    });
    assert!(is_harmless(&log), "{log:?}");
}
