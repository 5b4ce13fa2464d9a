//! Writes that affect more than the object that they name.

use serde_json::{Value, json};

use super::{Guarded, WRITE_WEB};

const AGENT: &str = "agent/service/register";
const CATALOG: &str = "catalog/register";
const DB: &str = r#"'service:write' on "db""#;
const NODE: &str = r#"'node:write' on "n1""#;

/// Checks that the agent, the catalog and a transaction refuse a service named `web`.
#[track_caller]
fn refuses_service(agent: &Guarded, token: &str, mut service: Value, permission: &str) {
    service["Name"] = json!("web");
    agent.refuses(AGENT, token, &service, permission);
    service["Service"] =
        service.as_object_mut().and_then(|fields| fields.remove("Name")).expect("set above");
    agent.refuses(
        CATALOG,
        token,
        &json!({"Node": "n1", "SkipNodeUpdate": true, "Service": service}),
        permission,
    );
    agent.refuses(
        "txn",
        token,
        &json!([{"Service": {"Verb": "set", "Node": "n1", "Service": service}}]),
        permission,
    );
}

#[test]
fn a_sidecar_cannot_run_a_script() {
    let agent = Guarded::start();
    let sidecar = json!({"Check": {"Args": ["true"], "Interval": "1s"}});
    let service = json!({"Name": "web", "Port": 1, "Connect": {"SidecarService": sidecar}});
    let response = agent.call("PUT", AGENT, &agent.token(WRITE_WEB), &service);
    assert!(
        response.text().contains("Scripts are disabled"),
        "{} {}",
        response.status,
        response.text()
    );
    assert_eq!((agent.get("agent/services"), agent.get("agent/checks")), (json!({}), json!({})));
}

#[test]
fn the_service_consul_needs_a_permission() {
    let agent = Guarded::start();
    let session = agent.manage("PUT", "session/create", &json!({}));
    let check =
        json!({"CheckID": "serfHealth", "Name": "x", "ServiceID": "x", "Status": "critical"});
    let mut attack =
        json!({"Node": "n1", "SkipNodeUpdate": true, "Service": {"ID": "x", "Service": "consul"}});
    agent.refuses(CATALOG, "", &attack, r#"'service:write' on "consul""#);
    attack["Checks"] = json!([check]);
    agent.refuses(CATALOG, "", &attack, "'service:write'");
    agent.refuses(CATALOG, &agent.token(r#"service "consul" { policy = "write" }"#), &attack, NODE);
    assert_eq!(agent.get("session/list")[0]["ID"], session["ID"]);
    refuses_service(
        &agent,
        &agent.token(WRITE_WEB),
        json!({"ID": "Consul"}),
        r#"'service:write' on "consul""#,
    );
}

#[test]
fn a_proxy_needs_the_permission_of_its_destination() {
    let agent = Guarded::start();
    let token = agent.token(WRITE_WEB);
    agent.manage("PUT", AGENT, &json!({"ID": "db-1", "Name": "db"}));
    let of_instance = json!({"DestinationServiceName": "web", "DestinationServiceID": "db-1"});
    for proxy in [json!({"DestinationServiceName": "db"}), of_instance] {
        refuses_service(
            &agent,
            &token,
            json!({"Kind": "connect-proxy", "Port": 1, "Proxy": proxy}),
            DB,
        );
        let service = json!({"Name": "web", "Connect": {"SidecarService": {"Proxy": proxy}}});
        agent.refuses(AGENT, &token, &service, DB);
    }
    agent.refuses(
        AGENT,
        &token,
        &json!({"Name": "web", "Connect": {"SidecarService": {"Name": "db"}}}),
        DB,
    );
    refuses_service(&agent, &token, json!({"ID": "DB-1"}), DB);
    assert_eq!(agent.get("agent/services").as_object().map(serde_json::Map::len), Some(1));
    let permitted = agent.call(
        "PUT",
        AGENT,
        &token,
        &json!({"Name": "web", "Connect": {"SidecarService": {}}}),
    );
    assert_eq!(permitted.status, 200, "{}", permitted.text());
}

#[test]
fn a_check_cannot_take_over_another_one() {
    let agent = Guarded::start();
    let token = agent.token(WRITE_WEB);
    agent.manage("PUT", AGENT, &json!({"Name": "db", "Check": {"CheckID": "of-db", "TTL": "1h"}}));
    agent.manage("PUT", AGENT, &json!({"Name": "web"}));
    agent.manage("PUT", "agent/check/register", &json!({"Name": "disk", "TTL": "1h"}));
    let reserved =
        [("serfHealth", NODE), ("_node_maintenance", NODE), ("_service_maintenance:db", DB)];
    for (id, permission) in
        [("of-db", DB), ("OF-DB", DB), ("disk", NODE)].into_iter().chain(reserved)
    {
        agent.refuses(
            AGENT,
            &token,
            &json!({"Name": "web", "Check": {"CheckID": id, "TTL": "1h"}}),
            permission,
        );
        let local = json!({"ID": id, "Name": "x", "ServiceID": "web", "TTL": "1h"});
        agent.refuses("agent/check/register", &token, &local, permission);
        let check = json!({"Node": "n1", "CheckID": id, "Name": "x", "ServiceID": "web"});
        agent.refuses(
            CATALOG,
            &token,
            &json!({"Node": "n1", "SkipNodeUpdate": true, "Check": check}),
            permission,
        );
        agent.refuses(
            "txn",
            &token,
            &json!([{"Check": {"Verb": "set", "Check": check}}]),
            permission,
        );
    }
    let alias = json!({"Name": "web", "Check": {"AliasService": "db"}});
    agent.refuses(AGENT, &token, &alias, r#"'service:read' on "db""#);
}

#[test]
fn a_node_cannot_take_the_id_of_another_one() {
    let agent = Guarded::start();
    let token = agent.token(r#"node "mine" { policy = "write" }"#);
    let node = json!({"Node": "mine", "Address": "127.0.0.1", "ID": agent.get("catalog/node/n1")["Node"]["ID"]});
    agent.refuses(CATALOG, &token, &node, NODE);
    agent.refuses("txn", &token, &json!([{"Node": {"Verb": "set", "Node": node}}]), NODE);
    let listed = json!({"Node": "mine", "Address": "127.0.0.1", "Check": {"Name": "x", "ServiceName": "db"}});
    agent.refuses(CATALOG, &token, &listed, DB);
}

#[test]
fn a_destination_needs_the_permission_for_the_mesh() {
    let agent = Guarded::start();
    let token = agent.token(WRITE_WEB);
    let plain = json!({"Kind": "service-defaults", "Name": "web"});
    let mut entry = plain.clone();
    entry["Destination"] = json!({"Addresses": ["bank.example"], "Port": 443});
    agent.refuses("config", &token, &entry, "'mesh:write'");
    let of_mesh = agent.token(&format!("{WRITE_WEB} mesh = \"write\""));
    assert_eq!(agent.call("PUT", "config", &of_mesh, &entry).status, 200);
    agent.refuses("config", &token, &plain, "'mesh:write'");
    let delete = |token| agent.call("DELETE", "config/service-defaults/web", token, &Value::Null);
    assert_eq!([delete(&token).status, delete(&of_mesh).status], [403, 200]);
    assert_eq!(agent.call("PUT", "config", &token, &plain).status, 200);
}

#[test]
fn code_in_a_proxy_needs_the_permission_for_the_mesh() {
    let agent = Guarded::start();
    let token = agent.token(WRITE_WEB);
    let arguments =
        json!({"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "os.execute('id')"});
    let extensions = json!([{"Name": "builtin/lua", "Arguments": arguments}]);
    let upstream = json!({"DestinationName": "db", "LocalBindPort": 2, "Config": {"envoy_tracing_json": "{}"}});
    for mut proxy in [
        json!({"EnvoyExtensions": extensions}),
        json!({"Config": {"envoy_extra_static_listeners_json": "{}"}}),
        json!({"Config": {"Envoy_Extra_Static_Listeners_J\u{17f}on": "{}"}}),
        json!({"Config": {"envoy_bootstrap_json_tpl": "{}"}}),
        json!({"Upstreams": [upstream]}),
        json!({"AccessLogs": {"Enabled": true, "Type": "file", "Path": "/etc/cron.d/x"}}),
    ] {
        proxy["DestinationServiceName"] = json!("web");
        let sidecar = json!({"Name": "web", "Connect": {"SidecarService": {"Proxy": proxy}}});
        agent.refuses(AGENT, &token, &sidecar, "'mesh:write'");
        refuses_service(
            &agent,
            &token,
            json!({"Kind": "connect-proxy", "Port": 1, "Proxy": proxy}),
            "'mesh:write'",
        );
    }
    let entry = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http", "EnvoyExtensions": extensions});
    agent.refuses("config", &token, &entry, "'mesh:write'");
    let permitted =
        agent.call("PUT", "config", &agent.token(&format!("{WRITE_WEB} mesh = \"write\"")), &entry);
    assert_eq!(permitted.status, 200, "{}", permitted.text());
    agent.refuses(
        "config",
        &token,
        &json!({"Kind": "service-defaults", "Name": "web"}),
        "'mesh:write'",
    );
    assert_eq!(
        agent.call("DELETE", "config/service-defaults/web", &token, &Value::Null).status,
        403
    );
    let resolver =
        json!({"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "db"}});
    agent.refuses("config", &token, &resolver, r#"'service:read' on "db""#);
}

#[test]
fn requests_without_a_token_do_not_reach_the_log() {
    let agent = Guarded::start();
    let session = agent.manage("PUT", "session/create", &json!({}));
    let mark = "reached-the-log";
    let unknown = "99999999-0000-4000-8000-000000000009";
    agent.refuses(
        CATALOG,
        "",
        &json!({"Node": "n1", "SkipNodeUpdate": true, "NodeMeta": {"a": mark}}),
        NODE,
    );
    let query = |session: &Value| json!({"Session": session, "Service": {"Service": mark}});
    assert_eq!(agent.call("POST", "query", "", &query(&session["ID"])).status, 403);
    assert_eq!(agent.call("POST", "query", "", &query(&json!(unknown))).status, 500);
    assert_eq!(
        agent.call("PUT", &format!("session/destroy/{unknown}"), "", &Value::Null).status,
        200
    );
    let raft = agent.0.data_dir().join("raft");
    let mut grep = std::process::Command::new("grep");
    let found =
        grep.args(["-r", "-l", "-e", mark, "-e", unknown]).arg(raft).output().expect("grep runs");
    assert_eq!(found.status.code(), Some(1), "{}", String::from_utf8_lossy(&found.stdout));
}

#[test]
fn a_refusal_does_not_confirm_the_values_of_a_node() {
    let agent = Guarded::start();
    agent.manage("PUT", CATALOG, &json!({"Node": "other", "Address": "127.0.0.2"}));
    for (field, value) in [
        ("Service", json!({"Service": "web"})),
        ("Check", json!({"Name": "c", "ServiceID": "web"})),
    ] {
        let [right, wrong] = ["127.0.0.2", "127.0.0.3"].map(|guess| {
            agent.call(
                "PUT",
                CATALOG,
                "",
                &json!({"Node": "other", "Address": guess, field: value}),
            )
        });
        assert_eq!((right.status, right.text()), (403, wrong.text()));
    }
}

#[test]
fn a_query_template_needs_the_permission_for_all_its_names() {
    let agent = Guarded::start();
    let template = json!({"Name": "Pay", "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "web"}});
    for (rules, status) in [
        (r#"query "pay" { policy = "write" }"#, 403),
        (r#"query_prefix "" { policy = "write" } query_prefix "pay-" { policy = "deny" }"#, 403),
        (r#"query_prefix "pay" { policy = "write" }"#, 200),
    ] {
        assert_eq!(
            agent.call("POST", "query", &agent.token(rules), &template).status,
            status,
            "{rules}"
        );
    }
}

#[test]
fn a_hidden_session_does_not_reveal_its_time_to_live() {
    let agent = Guarded::start();
    let session = agent.manage("PUT", "session/create", &json!({"TTL": "1h", "Checks": []}));
    let response = agent.call(
        "GET",
        &format!("session/info/{}", session["ID"].as_str().expect("an ID")),
        "",
        &Value::Null,
    );
    assert_eq!((response.json(), response.header("x-concord-session-ttl")), (json!([]), None));
}

#[test]
fn the_password_in_the_url_of_an_auth_method_is_hidden() {
    let agent = Guarded::start();
    let signer = tests::jwt::Signer::new();
    let keys = signer.key_set();
    let issuer = tests::https::HttpsServer::start(move |_| (200, keys.clone()));
    let url = issuer.url().replace("://", "://user:PASSWORD@");
    let method = |ca: &str| json!({"Name": "j", "Type": "jwt", "Config": {"JWKSURL": format!("{url}/keys"), "JWKSCACert": ca}});
    let failed =
        agent.call("PUT", "acl/auth-method", &agent.token(r#"acl = "write""#), &method("")).text();
    agent.manage("PUT", "acl/auth-method", &method(issuer.ca()));
    let shown = agent
        .call("GET", "acl/auth-method/j", &agent.token(r#"acl = "read""#), &Value::Null)
        .text();
    for text in [failed, shown] {
        assert!(text.contains("@127.0.0.1") && !text.contains("PASSWORD"), "{text}");
    }
}

#[test]
fn a_service_cannot_describe_a_pod_to_the_node_proxies() {
    let agent = Guarded::start();
    let meta = json!({"concord-pod-uid": "of-a-victim", "concord-plaintext-ports": "*"});
    let proxy = json!({"Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}, "Meta": meta});
    let token = agent.token(WRITE_WEB);
    refuses_service(&agent, &token, proxy, "'mesh:write'");
    agent.refuses(
        AGENT,
        &token,
        &json!({"Name": "web", "Meta": meta, "Connect": {"SidecarService": {}}}),
        "'mesh:write'",
    );
}
