//! Input whose loss would grant access, weaken encryption or remove a limit is enforced or refused.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::{Agent, Program, http};

use crate::vulnerabilities::{MASTER, call, guarded, token};

fn assert_refused(agent: &Agent, path: &str, body: &Value, field: &str) {
    let response = call(agent, "PUT", path, MASTER, body);
    assert!(
        response.status >= 400 && response.text().contains(field),
        "{body}: {} {}",
        response.status,
        response.text()
    );
}

fn put(agent: &Agent, path: &str, body: &Value) {
    let response = call(agent, "PUT", path, MASTER, body);
    assert_eq!(response.status, 200, "{body}: {}", response.text());
}

fn entry(kind: &str, name: &str, mut fields: Value) -> Value {
    (fields["Kind"], fields["Name"]) = (kind.into(), name.into());
    fields
}

#[test]
fn deleting_intentions_does_not_end_the_requirement_of_a_jwt() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    let sources = ["web", "api"].map(|name| json!({"Name": name, "Action": "allow"}));
    let jwt = json!({"Providers": [{"Name": "login"}]});
    for entry in [
        entry("service-defaults", "db", json!({"Protocol": "http"})),
        entry("jwt-provider", "login", json!({"JSONWebKeySet": {"Local": {"JWKS": "e30="}}})),
        entry("service-intentions", "db", json!({"JWT": jwt, "Sources": sources})),
    ] {
        put(&agent, "/v1/config", &entry);
    }
    let delete = |path: &str| call(&agent, "DELETE", path, MASTER, &Value::Null);
    assert_eq!(delete("/v1/connect/intentions/exact?source=web&destination=db").status, 200);
    let refusal = delete("/v1/connect/intentions/exact?source=api&destination=db").text();
    assert!(refusal.contains("no longer require a JWT"), "{refusal}");
    assert_eq!(delete("/v1/config/service-intentions/db").status, 200);
}

#[test]
fn intentions_keep_the_protocol_and_the_providers_that_they_need() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    let delete =
        |path: &str| call(&agent, "DELETE", &format!("/v1/config/{path}"), MASTER, &Value::Null);
    let permissions = json!([{"Action": "allow", "JWT": {"Providers": [{"Name": "login"}]}}]);
    let intentions = entry(
        "service-intentions",
        "db",
        json!({"Sources": [{"Name": "web", "Permissions": permissions}]}),
    );
    put(&agent, "/v1/config", &entry("service-defaults", "db", json!({"Protocol": "http"})));
    assert_refused(&agent, "/v1/config", &intentions, "Provider Name: login");
    let exact = "/v1/connect/intentions/exact?source=web&destination=db";
    assert_refused(&agent, exact, &json!({"Permissions": permissions}), "Provider Name: login");
    put(
        &agent,
        "/v1/config",
        &entry("jwt-provider", "login", json!({"JSONWebKeySet": {"Local": {"JWKS": "e30="}}})),
    );
    put(&agent, "/v1/config", &intentions);
    assert_refused(
        &agent,
        "/v1/config",
        &entry("service-defaults", "db", json!({"Protocol": "tcp"})),
        "L7 intentions",
    );
    assert!(delete("service-defaults/db").text().contains("L7 intentions"));
    assert!(delete("jwt-provider/LOGIN").text().contains("referenced by an intention"));
    for path in ["service-intentions/db", "jwt-provider/login", "service-defaults/db"] {
        assert_eq!(delete(path).status, 200, "{path}");
    }
}

#[test]
fn clients_cannot_register_what_only_peerings_import() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    let service = json!({"Service": "db", "PeerName": "east"});
    let check = json!({"Node": "x", "CheckID": "c", "Name": "c", "PeerName": "east"});
    for (field, value) in [("Service", &service), ("Check", &check), ("Checks", &json!([check]))] {
        let body = json!({"Node": "x", "Address": "1", field: value});
        assert_refused(&agent, "/v1/catalog/register", &body, "PeerName");
    }
    for operation in [
        json!({"Node": {"Verb": "set", "Node": {"Node": "x", "Address": "1", "PeerName": "east"}}}),
        json!({"Service": {"Verb": "cas", "Node": "x", "Service": service}}),
        json!({"Check": {"Verb": "set", "Check": check}}),
    ] {
        assert_refused(&agent, "/v1/txn", &json!([operation]), "PeerName");
    }
    let connect = json!({"PeerMeta": {"SNI": ["east"], "SpiffeID": [], "Protocol": ""}});
    let service = json!({"ID": "db", "Service": "db", "Connect": connect});
    for (path, body) in [
        ("/v1/catalog/register", json!({"Node": "x", "Address": "1", "Service": service})),
        ("/v1/txn", json!([{"Service": {"Verb": "set", "Node": "x", "Service": service}}])),
    ] {
        put(&agent, path, &body);
        let stored = call(&agent, "GET", "/v1/health/service/db", MASTER, &Value::Null).text();
        assert!(stored.contains("db") && !stored.contains("east"), "{stored}");
    }
}

#[test]
fn intentions_that_are_not_enforced_are_refused() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    put(&agent, "/v1/config", &entry("service-defaults", "db", json!({"Protocol": "http"})));
    put(
        &agent,
        "/v1/config",
        &entry("jwt-provider", "login", json!({"JSONWebKeySet": {"Local": {"JWKS": "e30="}}})),
    );
    let jwt = json!({"Providers": [{"Name": "login"}]});
    let misspelled = json!([{"Action": "allow", "HTTP": {"PathPrefx": "/public"}}]);
    for (fields, field) in [
        (json!({"Sources": [{"Name": "web", "Permissions": misspelled}]}), "PathPrefx"),
        (
            json!({"Sources": [{"Name": "web", "SamenessGroup": "all", "Action": "allow"}]}),
            "SamenessGroup",
        ),
    ] {
        assert_refused(&agent, "/v1/config", &entry("service-intentions", "db", fields), field);
    }
    for (body, field) in [
        (json!({"Action": "allow", "JWT": jwt}), "JWT"),
        (json!({"Permissions": misspelled}), "PathPrefx"),
        (json!({"Action": "allow", "SourceSamenessGroup": "all"}), "SamenessGroup"),
        (json!({"Action": "allow", "SourcePartition": "other"}), "SourcePartition"),
        (json!({"Action": "allow", "Peer": "west"}), "Peer"),
    ] {
        assert_refused(
            &agent,
            "/v1/connect/intentions/exact?source=web&destination=db",
            &body,
            field,
        );
    }
    assert_eq!(
        call(&agent, "GET", "/v1/connect/intentions", MASTER, &Value::Null).json(),
        json!([])
    );
}

#[test]
fn settings_of_proxies_that_are_not_enforced_are_refused() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    let authorization =
        json!({"EnvoyExtensions": [{"Name": "builtin/ext-authz", "Required": true}]});
    let listener = json!({"Config": {"envoy_public_listener_json": "{}"}});
    let of_db = |fields| entry("service-defaults", "db", fields);
    for (body, field) in [
        (of_db(authorization.clone()), "builtin/ext-authz"),
        (of_db(json!({"MutualTLSMode": "permissive"})), "AllowEnablingPermissiveMutualTLS"),
        (
            of_db(json!({"UpstreamConfig": {"Defaults": {"EnvoyClusterJSON": "{}"}}})),
            "EnvoyClusterJSON",
        ),
        (of_db(json!({"MaxInboundConections": 1})), "MaxInboundConections"),
        (entry("proxy-defaults", "global", listener.clone()), "envoy_public_listener_json"),
        (json!({"Kind": "mesh", "TLS": {"Incoming": {"MinVersion": "TLSv1_3"}}}), "MinVersion"),
        (
            json!({"Kind": "mesh", "TLS": {"Outgoing": {"CipherSuites": ["AES"]}}}),
            "TLS.Outgoing.CipherSuites",
        ),
        (
            entry(
                "control-plane-request-limit",
                "all",
                json!({"Mode": "enforcing", "ReadRate": 1}),
            ),
            "Mode",
        ),
        (entry("rate-limit", "global", json!({"config": {"WriteRate": 0}})), "WriteRate"),
    ] {
        assert_refused(&agent, "/v1/config", &body, field);
    }
    let upstream =
        json!({"DestinationName": "a", "LocalBindPort": 1, "Config": {"EnvoyListenerJSON": "{}"}});
    for (mut proxy, field) in [
        (authorization, "builtin/ext-authz"),
        (listener, "envoy_public_listener_json"),
        (json!({"Config": {"envoy_local_clu\u{17f}ter_json": "{}"}}), "envoy_local_cluster_json"),
        (json!({"Upstreams": [upstream]}), "envoy_listener_json"),
    ] {
        let sidecar =
            json!({"Name": "db", "Port": 1, "Connect": {"SidecarService": {"Proxy": proxy}}});
        assert_refused(&agent, "/v1/agent/service/register", &sidecar, field);
        proxy["DestinationServiceName"] = "db".into();
        let service =
            json!({"Kind": "connect-proxy", "Service": "db-proxy", "Port": 1, "Proxy": proxy});
        assert_refused(
            &agent,
            "/v1/catalog/register",
            &json!({"Node": "n", "Address": "::1", "Service": service}),
            field,
        );
    }
}

#[test]
fn unknown_fields_and_rules_of_acls_are_refused() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    let identity = json!([{"ServiceName": "web", "Datacenter": "dc2"}]);
    for (object, body, field) in [
        ("policy", json!({"Name": "p", "ValidDatacenters": ["dc2"]}), "ValidDatacenters"),
        ("policy", json!({"Name": "p", "Rules": r#"servce "db" { policy = "deny" }"#}), "servce"),
        (
            "policy",
            json!({"Name": "p", "Rules": r#"service "db" { policy = "read" intention = "deny" }"#}),
            "intention",
        ),
        ("token", json!({"ExpirationTLL": "1h"}), "ExpirationTLL"),
        ("token", json!({"ExpirationTTL": ["1h"]}), "ExpirationTTL"),
        ("role", json!({"Name": "r", "ServiceIdentities": identity}), "Datacenter"),
        ("binding-rule", json!({"AuthMethod": "m", "Selectors": "a == b"}), "Selectors"),
        ("auth-method", json!({"Name": "m", "MaxTTL": "1h"}), "MaxTTL"),
        ("create", json!({"Name": "old", "Rule": "x"}), "Rule"),
    ] {
        assert_refused(&agent, &format!("/v1/acl/{object}"), &body, field);
    }
}

#[test]
fn acls_certificates_and_intentions_agree_on_names() {
    let (agent, _dir) = guarded();
    let secret = token(
        &agent,
        "others",
        r#"service_prefix "" { policy = "write" } service "kdb" { policy = "deny" }"#,
    );
    for name in ["kdb", "KDB", "%E2%84%AAdb"] {
        let response = call(
            &agent,
            "GET",
            &format!("/v1/agent/connect/ca/leaf/{name}"),
            &secret,
            &Value::Null,
        );
        assert_eq!(response.status, 403, "{name}");
    }
    put(&agent, "/v1/agent/service/register", &json!({"Name": "team/api"}));
    let sources = json!([{"Name": "*", "Action": "allow"}, {"Name": "wéb k", "Action": "deny"}]);
    put(
        &agent,
        "/v1/config",
        &entry("service-intentions", "team/api", json!({"Sources": sources})),
    );
    for (name, is_allowed) in
        [("w%C3%A9b%20k", false), ("W%C3%89B%20%E2%84%AA", false), ("web", true)]
    {
        let body = json!({"Target": "Team/API", "ClientCertURI": format!("spiffe://x/ns/default/dc/dc1/svc/{name}")});
        let verdict = call(&agent, "POST", "/v1/agent/connect/authorize", MASTER, &body).json();
        assert_eq!(verdict["Authorized"], is_allowed, "{name}");
    }
    let path = "/v1/connect/intentions/match?by=destination&name=default/team/api";
    assert_eq!(
        call(&agent, "GET", path, MASTER, &Value::Null).json()["default/team/api"][0]["Action"],
        "deny"
    );
}

#[test]
fn an_intention_with_a_partition_and_namespace_denies_its_service() {
    let agent = Agent::server(&Program::ours(), &[]);
    let (path, place) = ("/v1/connect/intentions", "default/default");
    let _ = agent.output_of(&[
        "intention",
        "create",
        "-deny",
        "default/default/web",
        "default/default/db",
    ]);
    let exact = format!("{path}/exact?source={place}/api&destination={place}/db");
    agent.put_with_retry(&exact, r#"{"Action": "deny"}"#);
    for source in ["web", "api"] {
        let verdict = agent.get_json(&format!("{path}/check?source={source}&destination=db"));
        assert_eq!(verdict["Allowed"], false, "{source}");
    }
}

#[test]
fn a_proxy_of_another_service_is_not_taken_for_a_sidecar() {
    let agent = Agent::server(&Program::ours(), &["-grpc-port=8502"]);
    let proxy = json!({"DestinationServiceName": "web", "DestinationServiceID": "pay"});
    for service in [
        json!({"Name": "early", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy}),
        json!({"Name": "pay", "Port": 2, "Connect": {"SidecarService": {}}}),
    ] {
        agent.put("/v1/agent/service/register", &service.to_string());
    }
    let bootstrap = agent.output_of(&["connect", "envoy", "-sidecar-for", "pay", "-bootstrap"]);
    assert!(bootstrap.contains("pay-sidecar-proxy"), "{bootstrap}");
}

#[test]
fn a_claim_that_is_absent_selects_no_rule() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    let signer = Signer::new();
    let config = json!({
        "JWTValidationPubKeys": [signer.public_key], "JWTSupportedAlgs": ["ES256"],
        "ClaimMappings": {"job": "job", "service": "service"}, "ListClaimMappings": {"groups": "groups"},
    });
    put(&agent, "/v1/acl/auth-method", &json!({"Name": "m", "Type": "jwt", "Config": config}));
    for (name, selector) in [
        ("a", r#""service" in value"#),
        ("b", r#"value.service != """#),
        ("c", r#"not (value.service == "x")"#),
        ("d", r#""guests" not in list.groups"#),
        ("e${value.service}", ""),
        ("without", r#""service" not in value"#),
        ("either", r#"value.service == "x" or value.job == "j""#),
    ] {
        let rule = json!({"AuthMethod": "m", "BindType": "service", "BindName": name, "Selector": selector});
        put(&agent, "/v1/acl/binding-rule", &rule);
    }
    let identities = |mut claims: Value| {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
        (claims["iat"], claims["exp"]) = (now.into(), (now + 600).into());
        let body = json!({"AuthMethod": "m", "BearerToken": signer.sign(&claims)});
        let token = call(&agent, "POST", "/v1/acl/login", "", &body).json();
        let all = token["ServiceIdentities"].as_array().into_iter().flatten();
        let mut names: Vec<&str> =
            all.filter_map(|identity| identity["ServiceName"].as_str()).collect();
        names.sort_unstable();
        names.join(" ")
    };
    assert_eq!(identities(json!({"job": "j"})), "either without");
    assert_eq!(identities(json!({"service": "s", "groups": []})), "a b c d es");
}

#[test]
fn configured_limits_of_http_are_enforced() {
    let limits =
        "-hcl=limits { http_max_request_body_size = 500 } http_config { max_header_bytes = 8192 }";
    let agent = Agent::server(&Program::ours(), &[limits]);
    let body = json!({"Name": "x".repeat(600)}).to_string();
    assert_eq!(
        agent.request("PUT", "/v1/session/create", body.as_bytes()).expect("a response").status,
        413
    );
    let large = [("X-Large", &*"x".repeat(20_000))];
    let response =
        http::request(agent.address().port(8500), "GET", "/v1/status/leader", &large, b"");
    assert!(!response.is_ok_and(|response| response.status != 431));

    let agent = Agent::start(
        &Program::ours(),
        &["-dev", r#"-hcl=http_config { read_timeout = "3s" write_timeout = "4s" }"#],
    );
    agent.wait_for_leader();
    for request in [
        "GET /v1/status/leader HTTP/1.1\r\n",
        "PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 9\r\n\r\n",
        "GET /v1/kv/a?index=999999 HTTP/1.1\r\n\r\n",
    ] {
        let mut stream = TcpStream::connect(agent.address().port(8500)).expect("a connection");
        // Shorter than the built-in timeouts.
        stream.set_read_timeout(Some(Duration::from_secs(50))).expect("a timeout");
        stream.write_all(request.as_bytes()).expect("a connection");
        stream.read_to_end(&mut Vec::new()).unwrap_or_else(|error| panic!("{request}: {error}"));
    }
}

#[test]
fn the_documented_limits_of_queries_can_be_reached() {
    let agent = Agent::start(&Program::ours(), &["-dev", "-node=n1"]);
    agent.wait_for_leader();
    put(&agent, "/v1/catalog/register", &json!({"Node": "far", "Address": "10.0.0.1"}));
    let get = |path: String| {
        let response = agent.request("GET", &path, b"").expect("a response");
        (response.status, String::from_utf8_lossy(&response.body).into_owned())
    };
    let matching = |count: usize| {
        let names: String = (0..count).map(|it| format!("&name=service-{it:060}")).collect();
        get(format!("/v1/connect/intentions/match?by=destination&stale&dc=dc1{names}"))
    };
    let (status, body) = matching(1000);
    assert_eq!((status, body.matches("service-").count()), (200, 1000));
    assert!(matching(1001).1.contains("the list of names"));

    let filtered = |bytes: usize| {
        let start = "Node==x or ".repeat(5900);
        let filter = format!("{start}{:>width$}", "Node==far", width = bytes - start.len());
        let encoded: String = filter.bytes().map(|byte| format!("%{byte:02X}")).collect();
        get(format!("/v1/catalog/nodes?filter={encoded}"))
    };
    let (status, body) = filtered(64 * 1024);
    assert!(status == 200 && body.contains("far") && !body.contains("n1"), "{status} {body}");
    let (status, body) = filtered(64 * 1024 + 1);
    assert!(status != 200 && body.contains("65536"), "{status} {body}");
}

#[test]
fn a_deregistration_for_a_peer_removes_no_local_node() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    put(&agent, "/v1/catalog/register", &json!({"Node": "x", "Address": "1"}));
    let node = || call(&agent, "GET", "/v1/catalog/node/x", MASTER, &Value::Null).json();
    let path = "/v1/catalog/deregister";
    assert_refused(&agent, path, &json!({"Node": "x", "PeerName": "east"}), "PeerName");
    assert_refused(&agent, &format!("{path}?peer=east"), &json!({"Node": "x"}), "peer");
    let deletion = json!([{"Node": {"Verb": "delete", "Node": {"Node": "x", "PeerName": "east"}}}]);
    assert_refused(&agent, "/v1/txn", &deletion, "PeerName");
    assert!(node().is_object());
    put(&agent, path, &json!({"Node": "x", "PeerName": ""}));
    assert!(node().is_null());
}

#[test]
fn a_registration_for_a_peer_changes_no_local_node() {
    let (agent, _dir) = guarded();
    token(&agent, "any", "");
    let path = "/v1/catalog/register";
    put(&agent, path, &json!({"Node": "x", "Address": "1", "PeerName": ""}));
    let imported = json!({"Node": "x", "Address": "2", "PeerName": "east"});
    assert_refused(&agent, path, &imported, "PeerName");
    let found = call(&agent, "GET", "/v1/catalog/node/x", MASTER, &Value::Null).json();
    assert_eq!(found["Node"]["Address"], "1");
}
