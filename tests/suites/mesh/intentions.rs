//! Intentions with unusual names and patterns, and those that Envoy rejects.

use serde_json::{Value, json};
use tests::{eventually, http};

use crate::{Mesh, TIMEOUT, set_entry};

fn set_sources(mesh: &Mesh, sources: &[Value]) {
    set_entry(
        &mesh.agent,
        &json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}),
    );
}

fn web_may(permissions: &[Value]) -> Value {
    json!({"Name": "web", "Permissions": permissions})
}

fn deny(http: &Value) -> Value {
    json!({"Action": "deny", "HTTP": http})
}

/// Returns the status of a request, and checks that `troubleshoot call` predicts Envoy's decision.
fn status(mesh: &Mesh, path: &str, headers: &[(&str, &str)]) -> u16 {
    // A sidecar can serve before its check has passed, and the command reports that check.
    eventually("healthy sidecars", TIMEOUT, || {
        let failing = mesh.agent.get_json("/v1/health/state/critical");
        if failing == json!([]) { Ok(()) } else { Err(failing.to_string()) }
    });
    let response = http::request(mesh.agent.address().port(9001), "GET", path, headers, b"");
    let status = response.expect("a response").status;
    let flags =
        Vec::from_iter(headers.iter().map(|(name, value)| format!("-header={name}:{value}")));
    let mut words = vec!["troubleshoot", "call", "web", "api", "-path", path];
    words.extend(flags.iter().map(String::as_str));
    let output = mesh.agent.command(&words);
    assert_eq!(output.status.code(), Some(if status == 200 { 0 } else { 3 }), "{output:?}");
    status
}

#[test]
fn long_names_and_many_sources_are_enforced() {
    let mesh = Mesh::start();
    // A name with a slash would otherwise be refused as one with a namespace.
    let unusual =
        json!({"Node": "other", "Address": "127.0.0.1", "Service": {"Service": "größe/1"}});
    mesh.agent.put("/v1/catalog/register", &unusual.to_string());
    let names = ["inventory-sync-service", "a.b+(c", "größe/1", "eb", "web2", &"long-".repeat(50)]
        .map(str::to_owned);
    let names =
        names.into_iter().chain((0..1000).map(|number| format!("inventory-sync-service-{number}")));
    let others: Vec<Value> = names.map(|name| json!({"Name": name, "Action": "allow"})).collect();
    for (name, action, response) in
        [("WEB", "deny", "403"), ("web", "allow", "200 api /"), ("*", "deny", "403")]
    {
        set_sources(&mesh, &[&others[..], &[json!({"Name": name, "Action": action})]].concat());
        mesh.until("/", response);
    }
    assert_eq!(mesh.rejected(), json!([]));
}

#[test]
fn large_patterns_and_many_permissions_are_enforced() {
    let mesh = Mesh::start();
    let uuid = "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}";
    let mut permissions = vec![
        deny(&json!({"PathRegex": format!("/users/{uuid}/.{{1,200}}")})),
        deny(&json!({"Header": [{"Name": "x-id", "Regex": format!(r"\pL+-{uuid}")}]})),
    ];
    for number in 0..1000 {
        let action = ["allow", "deny"][number % 2];
        permissions.push(json!({"Action": action, "HTTP": {"PathExact": format!("/{number}")}}));
    }
    set_sources(&mesh, &[web_may(&permissions)]);
    let id = "8b1247ac-91fc-4d71-9c2c-3b1a4d1f8e01";
    mesh.until(&format!("/users/{id}/keys"), "403");
    assert_eq!(status(&mesh, "/", &[("x-id", &format!("user-{id}"))]), 403);
    assert_eq!(
        ["/users/1/keys", "/998", "/999"].map(|path| status(&mesh, path, &[])),
        [200, 200, 403]
    );
    assert_eq!(mesh.rejected(), json!([]));
}

#[test]
fn rejected_intentions_do_not_keep_allowing() {
    let mesh = Mesh::start();
    // A bootstrap configuration from another program can have a lower limit than ours.
    let limit = "/runtime_modify?re2.max_program_size.error_level=1000";
    let admin = mesh.agent.address().port(19000);
    assert_eq!(tests::http::request(admin, "POST", limit, &[], b"").expect("Envoy").status, 200);
    let invalid = deny(&json!({"PathRegex": "/a{900}b{900}"}));
    let other = json!({"Name": "other", "Permissions": [invalid]});
    set_sources(&mesh, &[json!({"Name": "web", "Action": "deny"}), other.clone()]);
    mesh.until("/", "403");
    // Callers without patterns are not affected.
    set_sources(&mesh, &[json!({"Name": "web", "Action": "allow"}), other]);
    mesh.until("/", "200 api /");
    set_sources(&mesh, &[web_may(&[deny(&json!({"PathPrefix": "/admin"})), invalid])]);
    mesh.until("/admin", "403");
    eventually("the agent shows the reason", TIMEOUT, || match mesh.rejected() {
        rejected if rejected[0]["Type"] == "filter" => Ok(()),
        rejected => Err(rejected.to_string()),
    });
    set_sources(&mesh, &[web_may(&[deny(&json!({"PathPrefix": "/admin"}))])]);
    mesh.until("/", "200 api /");
    // The pattern for the other spellings of this path is also too large.
    set_sources(&mesh, &[web_may(&[deny(&json!({"PathPrefix": "/a".repeat(200)}))])]);
    mesh.until("/", "403");
}

#[test]
fn unusual_headers_do_not_get_around_a_rule() {
    let mesh = Mesh::start();
    let role =
        deny(&json!({"Header": [{"Name": "x-role", "Contains": "admin", "IgnoreCase": true}]}));
    let key = deny(
        &json!({"PathExact": "/keyed", "Header": [{"Name": "x-key", "Exact": "k", "Invert": true}]}),
    );
    set_sources(&mesh, &[web_may(&[role, key])]);
    mesh.until("/keyed", "403");
    assert_eq!(status(&mesh, "/keyed", &[("x-key", "k")]), 200);
    assert_eq!(status(&mesh, "/", &[("X-Role", "ADMIN")]), 403);
    assert_eq!(status(&mesh, "/", &[("x-role", "user"), ("x-role", "admin")]), 403);
    assert_eq!(status(&mesh, "/", &[("x-role", "user")]), 200);
}

#[test]
fn spellings_of_a_host_do_not_get_around_a_rule() {
    let mesh = Mesh::start();
    let on_host = |path: &str, name: &str, way: &str, value: &str| json!({"PathExact": path, "Header": [{"Name": name, way: value}]});
    let mut all_but_admin = on_host("/inverted", "host", "Exact", "admin.example");
    all_but_admin["Header"][0]["Invert"] = true.into();
    let permissions = [
        deny(&on_host("/exact", "Host", "Exact", "admin.example")),
        deny(&on_host("/suffix", ":authority", "Suffix", "min.example")),
        deny(&on_host("/regex", "HOST", "Regex", r"^adm.n\.example$")),
        json!({"Action": "allow", "HTTP": all_but_admin}),
        deny(&json!({"PathExact": "/inverted"})),
        deny(&json!({"PathExact": "/ready"})),
    ];
    set_sources(&mesh, &[web_may(&permissions)]);
    mesh.until("/ready", "403");
    for path in ["/exact", "/suffix", "/regex", "/inverted"] {
        for host in [
            "admin.example",
            "ADMIN.Example",
            "admin.example.",
            "admin.example:80",
            "admin.example.:8080",
        ] {
            assert_eq!(status(&mesh, path, &[("Host", host)]), 403, "{path} {host}");
        }
        assert_eq!(status(&mesh, path, &[("Host", "admin.example.org")]), 200, "{path}");
    }
}

#[test]
fn a_list_of_denials_allows_nothing_if_the_default_denies() {
    let mesh = Mesh::start_with(&[r#"-hcl=default_intention_policy = "deny""#]);
    let public = json!({"Action": "allow", "HTTP": {"PathPrefix": "/"}});
    set_sources(&mesh, &[web_may(&[public])]);
    mesh.until("/", "200 api /");
    set_sources(&mesh, &[web_may(&[deny(&json!({"PathPrefix": "/admin"}))])]);
    mesh.until("/admin", "403");
    assert_eq!(status(&mesh, "/", &[]), 403);
}

#[test]
fn the_default_policy_of_acls_denies_although_acls_are_off() {
    let mesh = Mesh::start_with(&[r#"-hcl=acl { default_policy = "deny" }"#]);
    mesh.until("/", "403");
    let public = json!({"Action": "allow", "HTTP": {"PathPrefix": "/public"}});
    set_sources(&mesh, &[web_may(&[public])]);
    mesh.until("/public", "200 api /public");
    assert_eq!(["/public", "/admin"].map(|path| status(&mesh, path, &[])), [200, 403]);
}
