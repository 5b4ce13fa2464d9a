//! Attacks on the ACL system of a real agent, through the HTTP API.

mod random;
mod reads;
mod registration;
mod restored_agents;
mod restored_edits;
mod restores;
mod revocation;
mod writes;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Program, eventually, http};

const MANAGEMENT: &str = "8b1247ac-91fc-4d71-9c2c-3b1a4d1f8e01";
const LIMIT: Duration = Duration::from_secs(60);
const WRITE_WEB: &str =
    r#"service "web" { policy = "write" } service "web-sidecar-proxy" { policy = "write" }"#;

/// Server `n1` with ACLs and the default policy `deny`.
struct Guarded(Agent);

impl Guarded {
    fn start() -> Self {
        Self::with_flags(&[])
    }

    fn with_flags(flags: &[&str]) -> Self {
        let tokens =
            format!("tokens {{ initial_management = {MANAGEMENT:?} agent = {MANAGEMENT:?} }}");
        let acl = format!(
            r#"-hcl=acl {{ enabled = true default_policy = "deny" token_ttl = "1s" {tokens} }}"#
        );
        let guarded = Self(Agent::server(&Program::ours(), &[&["-node=n1", &acl], flags].concat()));
        eventually("the node is registered", LIMIT, || {
            let response = guarded.call("GET", "health/node/n1", MANAGEMENT, &Value::Null);
            response.text().contains("serfHealth").then_some(()).ok_or_else(|| response.text())
        });
        guarded
    }

    fn call(&self, method: &str, path: &str, token: &str, body: &Value) -> http::Response {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        http::request(
            self.0.address().port(8500),
            method,
            &format!("/v1/{path}"),
            &[("X-Consul-Token", token)],
            &body,
        )
        .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Sends a request with the management token, which must succeed.
    fn manage(&self, method: &str, path: &str, body: &Value) -> Value {
        let response = self.call(method, path, MANAGEMENT, body);
        assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
        if response.text().is_empty() { Value::Null } else { response.json() }
    }

    fn get(&self, path: &str) -> Value {
        self.manage("GET", path, &Value::Null)
    }

    /// Creates a token with these rules and returns its secret.
    fn token(&self, rules: &str) -> String {
        static POLICIES: AtomicUsize = AtomicUsize::new(0);
        let name = format!("p{}", POLICIES.fetch_add(1, Ordering::Relaxed));
        self.manage("PUT", "acl/policy", &json!({"Name": name, "Rules": rules}));
        let token = self.manage("PUT", "acl/token", &json!({"Policies": [{"Name": name}]}));
        token["SecretID"].as_str().expect("a secret").to_owned()
    }

    /// Checks that a write is refused for lack of a permission.
    #[track_caller]
    fn refuses(&self, path: &str, token: &str, body: &Value, permission: &str) {
        let response = self.call("PUT", path, token, body);
        let status = if path == "txn" { 409 } else { 403 };
        let text = response.text().replace("\\\"", "\"");
        assert!(
            response.status == status && text.contains(permission),
            "{path} {body}: {} {text}",
            response.status
        );
    }
}
