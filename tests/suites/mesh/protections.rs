//! Settings that protect a service: Envoy enforces them, or denies the traffic that they concern.

use std::net::TcpStream;

use serde_json::{Value, json};
use tests::proxies::{RunningEnvoy, connect, echo_at, register};
use tests::{Agent, Program, eventually, http};

use crate::{GRPC, Mesh, TIMEOUT, both, set_entry};

fn until(mesh: &Mesh, path: &str, headers: &[(&str, &str)], wanted: u16) {
    eventually(&format!("{path} answers {wanted}"), TIMEOUT, || {
        let status =
            http::request(mesh.agent.address().port(9001), "GET", path, headers, b"")?.status;
        if status == wanted { Ok(()) } else { Err(format!("{status}\n{}", mesh.api.log())) }
    });
}

/// Starts the TCP service `api`, and `web`, which reaches it on port 9001.
fn tcp_mesh() -> (Agent, (RunningEnvoy, RunningEnvoy), tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    echo_at(agent.address().port(5000));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "web", 81, 21001, &[("api", 9001)]);
    let proxies = both(&agent, dir.path());
    until_connected(&agent);
    (agent, proxies, dir)
}

fn until_connected(agent: &Agent) -> TcpStream {
    eventually("web reaches api", TIMEOUT, || connect(agent.address().port(9001)))
}

fn until_refused(agent: &Agent) {
    eventually("web does not reach api", TIMEOUT, || match connect(agent.address().port(9001)) {
        Ok(_) => Err("a connection".to_owned()),
        Err(_) => Ok(()),
    });
}

fn lua(is_required: bool, script: &str) -> Value {
    json!([{"Name": "builtin/lua", "Required": is_required, "Arguments": {"listener": "inbound", "script": script}}])
}

#[test]
fn the_mesh_entry_and_limits_restrict_requests() {
    let mesh = Mesh::start();
    let normalization = json!({
        "PathWithEscapedSlashesAction": "REJECT_REQUEST", "HeadersWithUnderscoresAction": "REJECT_REQUEST",
    });
    let http = json!({"SanitizeXForwardedClientCert": true, "Incoming": {"RequestNormalization": normalization}});
    set_entry(&mesh.agent, &json!({"Kind": "mesh", "HTTP": http}));
    until(&mesh, "/", &[("x_role", "admin")], 400);
    let script = r#"function envoy_on_request(r)
        if r:headers():get("x-forwarded-client-cert") == nil then r:respond({[":status"] = "418"}, "") end
    end"#;
    set_entry(
        &mesh.agent,
        &json!({"Kind": "proxy-defaults", "Name": "global", "EnvoyExtensions": lua(true, script)}),
    );
    let own = lua(false, "function envoy_on_request(r) end");
    let defaults = json!({
        "Kind": "service-defaults", "Name": "api", "Protocol": "http", "MaxRequestHeadersKB": 4, "EnvoyExtensions": own,
    });
    set_entry(&mesh.agent, &defaults);
    until(&mesh, "/", &[("x-large", &"x".repeat(8000))], 431);
    until(&mesh, "/", &[], 418);
    assert_eq!(mesh.rejected(), json!([]));
}

#[test]
fn a_required_extension_that_envoy_rejects_closes_the_listener() {
    let mesh = Mesh::start();
    let defaults = |extensions: Value| json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http", "EnvoyExtensions": extensions});
    set_entry(&mesh.agent, &defaults(lua(true, "this is not Lua")));
    mesh.until("/", "503");
    set_entry(&mesh.agent, &defaults(json!([])));
    mesh.until("/", "200 api /");
}

#[test]
fn tls_settings_of_the_mesh_entry_are_enforced() {
    let (agent, _proxies, _dir) = tcp_mesh();
    let old = |cipher: &str| json!({"TLSMaxVersion": "TLSv1_2", "CipherSuites": [cipher]});
    let (small, large) =
        ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384");
    let set = |incoming: Value, outgoing: Value| {
        set_entry(
            &agent,
            &json!({"Kind": "mesh", "TLS": {"Incoming": incoming, "Outgoing": outgoing}}),
        );
    };
    set(json!({"TLSMinVersion": "TLSv1_3"}), json!({"TLSMaxVersion": "TLSv1_2"}));
    until_refused(&agent);
    set(json!({"TLSMinVersion": "TLSv1_3", "ECDHCurves": ["P-256"]}), json!({}));
    until_connected(&agent);
    set(old(large), old(small));
    until_refused(&agent);
    set(old(large), old(large));
    until_connected(&agent);
}

#[test]
fn a_tcp_service_has_its_limit_and_is_closed_by_a_required_filter_for_requests() {
    let (agent, proxies, _dir) = tcp_mesh();
    set_entry(
        &agent,
        &json!({"Kind": "service-defaults", "Name": "api", "EnvoyExtensions": lua(true, "")}),
    );
    until_refused(&agent);
    eventually("the log names the setting", TIMEOUT, || match agent.log() {
        log if log.contains("cannot enforce a setting") && log.contains("builtin/lua") => Ok(()),
        log => Err(log),
    });
    set_entry(
        &agent,
        &json!({"Kind": "service-defaults", "Name": "api", "MaxInboundConnections": 3}),
    );
    eventually("the limit is reached", TIMEOUT, || {
        let _open = (0..4).map(|_| connect(agent.address().port(9001))).collect::<Vec<_>>();
        match proxies.0.metric("connection_limit.inbound_connection_limit.limited_connections")? {
            0 => Err("no connection was refused".to_owned()),
            _ => Ok(()),
        }
    });
}

#[test]
fn a_proxy_refuses_an_instance_with_the_certificate_of_another_service() {
    let (agent, proxies, _dir) = tcp_mesh();
    let proxy = json!({"DestinationServiceName": "db"});
    let service =
        json!({"Kind": "connect-proxy", "Service": "db-proxy", "Port": 21000, "Proxy": proxy});
    let registration =
        json!({"Node": "other", "Address": agent.address().to_string(), "Service": service});
    agent.put("/v1/catalog/register", &registration.to_string());
    register(&agent, "web", 81, 21001, &[("db", 9002)]);
    eventually("the certificate of api is refused", TIMEOUT, || {
        connect(agent.address().port(9002)).expect_err("api is not db");
        match proxies.1.metric("cluster.db.*ssl.fail_verify_san")? {
            0 => Err("no handshake yet".to_owned()),
            _ => Ok(()),
        }
    });
}

#[test]
fn an_extension_does_not_change_the_proxies_of_callers() {
    let mesh = Mesh::start();
    let script = r#"function envoy_on_request(r) r:respond({[":status"] = "418"}, "") end"#;
    let extension =
        json!({"Name": "builtin/lua", "Arguments": {"Listener": "outbound", "Script": script}});
    let defaults = json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http", "EnvoyExtensions": [extension]});
    set_entry(&mesh.agent, &defaults);
    // A later change proves that the proxy of the caller has seen the entry.
    let route = json!({"Match": {"HTTP": {"PathPrefix": "/old"}}, "Destination": {"PrefixRewrite": "/new"}});
    set_entry(&mesh.agent, &json!({"Kind": "service-router", "Name": "api", "Routes": [route]}));
    mesh.until("/old", "200 api /new");
}

#[test]
fn a_split_changes_headers() {
    let mesh = Mesh::start();
    let admins =
        json!({"Action": "deny", "HTTP": {"Header": [{"Name": "x-role", "Present": true}]}});
    let source = json!({"Name": "web", "Permissions": [admins]});
    set_entry(
        &mesh.agent,
        &json!({"Kind": "service-intentions", "Name": "api", "Sources": [source]}),
    );
    until(&mesh, "/", &[("x-role", "admin")], 403);
    let split = json!({"Weight": 100, "RequestHeaders": {"Remove": ["x-role"]}});
    set_entry(&mesh.agent, &json!({"Kind": "service-splitter", "Name": "api", "Splits": [split]}));
    until(&mesh, "/", &[("x-role", "admin")], 200);
}
