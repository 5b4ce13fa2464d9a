//! The gRPC methods for Consul Dataplane and consul-k8s: through the Go library that both use,
//! through recorded calls, and through calls that neither would make.

mod access;
mod client;
mod entrances;
mod library;
mod limits;
mod moves;
mod recorded;

use std::time::Duration;

use serde_json::{Value, json};
use tests::jwt::Signer;
use tests::{Agent, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(60);
const ROOT: &str = "root";
const ACLS: &str =
    r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
/// Arguments for the port without TLS, and for the mesh.
const PLAIN: &str = "-hcl=ports { grpc = 8502 } connect { enabled = true }";

/// Starts a server with ACLs.
fn server(arguments: &[&str]) -> Agent {
    let agent = Agent::server(&Program::ours(), &[&[ACLS, PLAIN, "-node=n1"], arguments].concat());
    wait_for_root(&agent);
    agent
}

fn wait_for_root(agent: &Agent) {
    eventually("the management token", TIMEOUT, || {
        as_root(agent, "GET", "/v1/acl/token/self", &Value::Null)
    });
}

fn as_root(agent: &Agent, method: &str, path: &str, body: &Value) -> Result<Value, String> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers = [("X-Consul-Token", ROOT)];
    let response =
        http::request(agent.address().port(8500), method, path, &headers, body.as_bytes())?;
    if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
}

fn put(agent: &Agent, path: &str, body: &Value) -> Value {
    as_root(agent, "PUT", path, body).unwrap_or_else(|error| panic!("PUT {path}: {error}"))
}

/// Creates the auth method `pods`, and returns a bearer token for the service `web`.
fn allow_logins(agent: &Agent) -> String {
    let signer = Signer::new();
    let config =
        json!({"JWTValidationPubKeys": [signer.public_key], "JWTSupportedAlgs": ["ES256"]});
    put(agent, "/v1/acl/auth-method", &json!({"Name": "pods", "Type": "jwt", "Config": config}));
    let rule = json!({"AuthMethod": "pods", "BindType": "service", "BindName": "web"});
    put(agent, "/v1/acl/binding-rule", &rule);
    signer.sign(&json!({"sub": "web", "iat": 1_700_000_000, "exp": 4_102_444_800_u64}))
}

/// Returns the tokens from logins.
fn logins(agent: &Agent) -> Vec<Value> {
    let listed = eventually("the list of tokens", TIMEOUT, || {
        as_root(agent, "GET", "/v1/acl/tokens?authmethod=pods", &Value::Null)
    });
    listed.as_array().expect("a list").clone()
}

/// Registers a service with its sidecar, as consul-k8s does.
fn register(agent: &Agent, name: &str, address: &str) {
    let service = json!({"ID": name, "Service": name, "Address": address, "Port": 80});
    let proxy = json!({
        "ID": format!("{name}-proxy"), "Service": format!("{name}-sidecar-proxy"), "Port": 20000,
        "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": name},
    });
    for service in [service, proxy] {
        let node = json!({"Node": "worker-virtual", "Address": "127.9.9.9", "Service": service});
        put(agent, "/v1/catalog/register", &node);
    }
}
