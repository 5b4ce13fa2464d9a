//! Agents whose tokens and service files a test changes.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{Agent, Program, eventually, http};

/// Management token of a [`secured`] agent.
pub const ROOT: &str = "5d1c7a0e-3b52-4f69-9c84-6e2f0a7b8d13";
/// Path for the registration of a service.
pub const REGISTER: &str = "/v1/agent/service/register";
/// Time for a change. It is below the 30 seconds after which an alias retries, and the minute of a
/// full synchronization.
pub const LIMIT: Duration = Duration::from_secs(25);

/// Sends a request with a token, which can be empty, and returns the body.
///
/// # Errors
/// Fails unless the status is 200.
pub fn send(
    agent: &Agent,
    token: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> Result<String, String> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers = [("X-Consul-Token", token)];
    let response =
        http::request(agent.address().port(8500), method, path, &headers, body.as_bytes())?;
    if response.status == 200 { Ok(response.text()) } else { Err(response.text()) }
}

/// Repeats a `PUT` request until it succeeds, and returns its JSON.
///
/// # Panics
/// Panics when it keeps failing.
pub fn put(agent: &Agent, token: &str, path: &str, body: &Value) -> Value {
    let text = eventually(path, LIMIT, || send(agent, token, "PUT", path, body));
    serde_json::from_str(&text).unwrap_or_default()
}

/// Waits until the JSON of a path has a value at each pointer.
///
/// # Panics
/// Panics when the time is over.
pub fn wait_for(agent: &Agent, path: &str, expected: &[(&str, Value)]) {
    eventually(&format!("{expected:?} in {path}"), LIMIT, || {
        let text = send(agent, ROOT, "GET", path, &Value::Null)?;
        let found: Value = serde_json::from_str(&text).map_err(|it| it.to_string())?;
        let matches = expected.iter().all(|(at, value)| found.pointer(at) == Some(value));
        if matches { Ok(()) } else { Err(text) }
    });
}

/// Starts a server with ACLs, and creates the policy `all`.
///
/// # Panics
/// Panics when a request fails.
#[must_use]
pub fn secured(more: &str) -> Agent {
    let settings = format!(
        r#"-hcl=connect {{ enabled = true }} ports {{ grpc = 8502 }} {more}
        acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }} }}"#
    );
    let agent = Agent::server(&Program::ours(), &["-node=n1", &settings]);
    let rules = r#"service_prefix "" { policy = "write" } node_prefix "" { policy = "write" }
        key_prefix "" { policy = "read" }"#;
    put(&agent, ROOT, "/v1/acl/policy", &json!({"Name": "all", "Rules": rules}));
    agent
}

/// Gives the agent a new token of a kind, and returns it.
///
/// # Panics
/// Panics when a request fails.
pub fn set_token(agent: &Agent, kind: &str) -> Value {
    let token = put(agent, ROOT, "/v1/acl/token", &json!({"Policies": [{"Name": "all"}]}));
    put(agent, ROOT, &format!("/v1/agent/token/{kind}"), &json!({"Token": token["SecretID"]}));
    token
}

/// Deletes a token that [`set_token`] has returned.
///
/// # Panics
/// Panics when a request fails.
pub fn delete(agent: &Agent, token: &Value) {
    let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().expect("a token"));
    send(agent, ROOT, "DELETE", &path, &Value::Null).expect("deleted");
}

/// An agent whose services are the files of a directory.
pub struct Machine {
    /// The agent.
    pub agent: Agent,
    files: tempfile::TempDir,
}

impl Machine {
    /// Starts the agent with the service `b`, and adds `a` with a reload.
    ///
    /// # Panics
    /// Panics when a request fails.
    #[must_use]
    pub fn start(arguments: &[&str]) -> Self {
        let files = tempfile::tempdir().expect("a folder");
        let dir = format!("-config-dir={}", files.path().display());
        let mesh = "-hcl=connect { enabled = true } ports { grpc = 8502 }";
        let agent = Agent::start(&Program::ours(), &[arguments, &[&dir, mesh]].concat());
        agent.wait_for_leader();
        let machine = Self { agent, files };
        for (name, port) in [("b", 21000), ("a", 21001)] {
            let address = machine.agent.address();
            let service = format!(
                r#"service {{ name = "{name}" address = "{address}" port = 1
                  check {{ http = "http://{address}:1/health" interval = "1s" }}
                  connect {{ sidecar_service {{ proxy {{ expose {{ checks = true }} }} }} }} }}"#
            );
            std::fs::write(machine.files.path().join(format!("{name}.hcl")), service)
                .expect("written");
            machine.agent.put("/v1/agent/reload", "");
            machine.wait_for_ports(name, port);
        }
        machine
    }

    fn wait_for_ports(&self, name: &str, port: u16) {
        let sidecar = format!("{name}-sidecar-proxy");
        wait_for(&self.agent, &format!("/v1/agent/service/{sidecar}"), &[("/Port", json!(port))]);
        let of_catalog = [("/0/ServicePort", json!(port))];
        wait_for(&self.agent, &format!("/v1/catalog/service/{sidecar}"), &of_catalog);
        let exposed = [("/0/ExposedPort", json!(port + 500))];
        wait_for(&self.agent, &format!("/v1/health/checks/{name}"), &exposed);
    }

    /// Leaves the data directory as an agent that does not store its ports does.
    pub fn forget_ports(&self) {
        for file in ["ports.json", "copies/ports.json"] {
            drop(std::fs::remove_file(self.agent.data_dir().join(file)));
        }
    }

    /// Restarts the agent, and waits until both services have their earlier ports.
    ///
    /// # Panics
    /// Panics when the time is over.
    pub fn restart(&mut self) {
        self.agent.restart();
        self.wait_for_ports("b", 21000);
        self.wait_for_ports("a", 21001);
    }
}
