//! Matches and filters of `http-route` entries that the Kubernetes Gateway API needs.

use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::{eventually, http};

use crate::gateway_backends::register_plain;
use crate::gateway_isolation::{gateway, plain, with};
use crate::gateways::{EDGE, Edge};
use crate::settings::{admins, provider};
use crate::{TIMEOUT, entry, set_entry};

/// Returns a rule that sends the paths with these segments to `api`.
fn rule(prefix: &str, filters: Value) -> Value {
    let path = json!({"Match": "prefix", "Value": prefix, "WholeSegments": true});
    with(json!({"Matches": [{"Path": path}], "Services": [{"Name": "api"}]}), "Filters", filters)
}

fn route(name: &str, rules: &[Value]) -> Value {
    entry("http-route", name, json!({"Parents": [{"Name": EDGE}], "Rules": rules}))
}

fn start(rules: &[Value]) -> Edge {
    let rules = [rules, &[rule("/ready", json!({}))]].concat();
    let login = provider("login", &Signer::new());
    let edge = Edge::start_pod(&[login, gateway(&[plain("a", "")]), route("all", &rules)]);
    edge.until("http://x:8080/ready", &[], "api /ready 200");
    edge
}

fn send(edge: &Edge, method: &str, path: &str, headers: &[(&str, &str)]) -> http::Response {
    http::request(edge.agent.address().port(8080), method, path, headers, b"").expect("a response")
}

#[test]
fn rules_match_rewrite_and_redirect_whole_segments() {
    let rewrite = |prefix, it: Value| rule(prefix, json!({"URLRewrite": it}));
    let redirect =
        |prefix, it: Value| with(rule(prefix, json!({"Redirect": it})), "Services", json!([]));
    let edge = start(&[
        rewrite("/", json!({"Path": "/app"})),
        rewrite("/v2/", json!({"Path": "/new"})),
        rewrite("/strip", json!({"Path": "/"})),
        rewrite("/full", json!({"FullPath": "/one"})),
        rewrite("/host", json!({"FullPath": "/header/host", "Hostname": "inner.test"})),
        rule("/admin", json!({"JWT": admins("login")})),
        redirect("/moved", json!({"Path": "/", "StatusCode": 308})),
        redirect("/tls", json!({"Scheme": "https", "Hostname": "a.test"})),
        redirect("/other", json!({"Hostname": "a.test", "FullPath": "/b", "StatusCode": 301})),
        redirect("/port", json!({"Port": 81})),
    ]);
    for (path, wanted) in [
        ("/x", "api /app/x 200"),
        ("/v2?a", "api /new?a 200"),
        ("/v2/x", "api /new/x 200"),
        ("/v2example", "api /app/v2example 200"),
        ("/strip", "api / 200"),
        ("/strip/x", "api /x 200"),
        ("/full/x?a", "api /one?a 200"),
        ("/host", "api inner.test 200"),
        ("/admin/x", "RBAC: access denied 403"),
        ("/admin%2Fx", "the path is ambiguous 400"),
        ("/admin;a", "the path is ambiguous 400"),
        ("/administrator", "api /app/administrator 200"),
        ("/moved/x?a", " 308http://x:8080/x?a"),
        ("/tls", " 302https://a.test/tls"),
        ("/other/x", " 301http://a.test:8080/b"),
        ("/port", " 302http://x:81/port"),
    ] {
        let flags = ["--write-out", " %{http_code}%{redirect_url}"];
        assert_eq!(edge.get(&format!("http://x:8080{path}"), &flags), wanted, "{path}");
    }
    let older = route("older", &[rewrite("/v2", json!({"Path": "/older"}))]);
    set_entry(&edge.agent, &with(older, "Priority", json!(-1)));
    edge.until("http://x:8080/v2", &[], "api /older 200");
}

#[test]
fn rules_have_timeouts_mirrors_and_cors() {
    let timeout = |prefix, it: Value| rule(prefix, json!({"TimeoutFilter": it}));
    let cors = json!({"AllowOrigins": ["https://*.a.test:443"], "AllowMethods": ["*"], "MaxAgeSeconds": 5});
    let edge = start(&[
        timeout("/never", json!({"BackendTimeout": "50ms", "NoRequestTimeout": true})),
        timeout("/header", json!({"NoRequestTimeout": true})),
        rule("/copied", json!({"Mirrors": [{"Name": "copy", "Kind": "catalog", "Percent": 50}]})),
        rule("/shared", json!({"CORS": cors, "JWT": admins("login")})),
    ]);
    assert_eq!(edge.get("http://x:8080/never", &[]), "upstream request timeout 504");
    // The sidecar adds this header if it has a timeout.
    assert_eq!(edge.get("http://x:8080/header/x-envoy-expected-rq-timeout-ms", &[]), "api  200");

    register_plain(&edge, "copy", 5001);
    eventually("a copy", TIMEOUT, || {
        assert_eq!(edge.get("http://x:8080/copied", &[]), "api /copied 200");
        edge.gateway.metric("cluster.direct~http~copy.upstream_rq_200")
    });

    for (origin, is_allowed) in
        [("https://b.c.a.test", true), ("https://ba.test", false), ("https://b.a.test.evil", false)]
    {
        let headers = [("origin", origin), ("access-control-request-method", "PUT")];
        let response = send(&edge, "OPTIONS", "/shared", &headers);
        assert_eq!(response.status, 200);
        assert_eq!(response.header("access-control-allow-origin"), is_allowed.then_some(origin));
        assert!(!is_allowed || response.header("access-control-allow-methods") == Some("PUT"));
        assert_eq!(send(&edge, "PUT", "/shared", &headers).status, 403);
    }
}
