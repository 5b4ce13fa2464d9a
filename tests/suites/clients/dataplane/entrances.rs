//! The same requests through HTTP, our RPC, the RPC of Consul's client agents and gRPC. Each must
//! have the same result, and leave the same records.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde::Deserialize as _;
use serde_json::{Value, json};
use tests::collector::Collector;
use tests::{Agent, Program, eventually, http, text_of};

use super::access::{login, logout};
use super::client::Client;
use super::{ACLS, TIMEOUT, allow_logins, as_root, put, server};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    Http,
    /// HTTP to our client agent, which calls the server.
    Rpc,
    ConsulRpc,
    Grpc,
}

/// Request in all protocols that have it.
struct Case {
    name: &'static str,
    token: String,
    /// Method, route, rest of the path, and body.
    http: (&'static str, &'static str, &'static str, Value),
    /// Method and arguments.
    consul: (&'static str, Value),
    grpc: Option<&'static str>,
    status: u16,
    /// Accessor ID in the audit log.
    accessor: String,
}

/// Sends one call as a client agent of Consul does. Returns whether it has succeeded.
fn call_as_consul(server: &Agent, method: &str, arguments: &Value) -> bool {
    let values = [&json!({"ServiceMethod": method, "Seq": 1}), arguments];
    let call = values.map(|it| rmp_serde::to_vec_named(it).expect("MessagePack")).concat();
    // The byte for yamux, and the head of a frame of data that opens stream 1.
    let start = [4, 0, 0, 0, 1, 0, 0, 0, 1];
    let mut stream = TcpStream::connect(server.address().port(8300)).expect("the server port");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let length = (call.len() as u32).to_be_bytes();
    stream.write_all(&[&start[..], &length, &call].concat()).expect("a sent call");
    loop {
        let mut head = [0; 12];
        stream.read_exact(&mut head).expect("a frame");
        if let [_, 0, .., a, b, c, d] = head
            && [a, b, c, d] != [0; 4]
        {
            let header = Value::deserialize(&mut rmp_serde::Deserializer::new(&mut stream));
            return header.expect("a header")["Error"] == "";
        }
    }
}

impl Case {
    /// Sends the request. Returns its name in the records, and whether it has succeeded.
    fn send(&self, protocol: Protocol, agent: &Agent) -> Option<(String, bool)> {
        Some(match protocol {
            Protocol::Http | Protocol::Rpc => {
                let (method, route, rest, body) = &self.http;
                let body = if body.is_null() { String::new() } else { body.to_string() };
                let (path, headers) =
                    (format!("{route}{rest}"), [("X-Consul-Token", &*self.token)]);
                let response = http::request(
                    agent.address().port(8500),
                    method,
                    &path,
                    &headers,
                    body.as_bytes(),
                );
                (route.to_string(), response.expect("a response").status == 200)
            }
            Protocol::ConsulRpc => {
                let (method, mut arguments) = self.consul.clone();
                (arguments["Token"], arguments["Datacenter"]) = (json!(self.token), json!("dc1"));
                (method.to_owned(), call_as_consul(agent, method, &arguments))
            }
            Protocol::Grpc => {
                let (method, client) = (self.grpc?, Client::new(agent));
                let is_ok = match self.http.3["BearerToken"].as_str() {
                    Some(bearer) => login(&client, bearer).is_ok(),
                    None => logout(&client, &self.token).is_ok(),
                };
                (method.to_owned(), is_ok)
            }
        })
    }
}

/// Prepares the server for the cases. For each endpoint, those that are allowed come first.
fn cases(server: &Agent) -> Vec<Case> {
    let auth = json!({"AuthMethod": "pods", "BearerToken": allow_logins(server)});
    let identity = |token: Value| {
        ["SecretID", "AccessorID"].map(|it| token[it].as_str().expect("text").to_owned())
    };
    let of_login = identity(as_root(server, "POST", "/v1/acl/login", &auth).expect("a login"));
    let root =
        identity(as_root(server, "GET", "/v1/acl/token/self", &Value::Null).expect("a token"));
    let powerless = identity(put(server, "/v1/acl/token", &json!({})));
    let anonymous = [String::new(), model::ANONYMOUS_ACCESSOR.to_owned()];
    let unknown = ["11111111-2222-3333-4444-555555555555".to_owned(), String::new()];
    let instance = json!({"Node": "x", "Address": "127.9.9.9", "Service": {"Service": "web"}, "Check": {"Name": "disk"}});
    put(server, "/v1/catalog/register", &instance);
    let both = json!({"Node": "x", "ServiceID": "web", "CheckID": "disk"});

    let login = (
        ("POST", "/v1/acl/login", "", auth.clone()),
        ("ACL.Login", json!({"Auth": auth})),
        Some("Login"),
    );
    let logout =
        (("POST", "/v1/acl/logout", "", Value::Null), ("ACL.Logout", json!({})), Some("Logout"));
    let of_mesh = json!({"ServiceName": "web", "Connect": true});
    let proxies = (
        ("GET", "/v1/health/connect/", "web", Value::Null),
        ("Health.ServiceNodes", of_mesh),
        None,
    );
    let of_peer = json!({"ServiceName": "web", "Connect": true, "PeerName": "p"});
    let imported = (
        ("GET", "/v1/health/connect/", "web?peer=p", Value::Null),
        ("Health.ServiceNodes", of_peer),
        None,
    );
    let removal =
        (("PUT", "/v1/catalog/deregister", "", both.clone()), ("Catalog.Deregister", both), None);
    let node = json!({"Node": "x"});
    let of_node =
        (("PUT", "/v1/catalog/deregister", "", node.clone()), ("Catalog.Deregister", node), None);
    let table = [
        ("login", &login, &anonymous, 200),
        ("logout", &logout, &of_login, 200),
        ("logout of another kind of token", &logout, &root, 403),
        ("proxies", &proxies, &root, 200),
        ("proxies without service:read", &proxies, &powerless, 403),
        ("proxies of a peer without service:read", &imported, &powerless, 403),
        ("proxies with an unknown token", &proxies, &unknown, 403),
        ("deregistration of an instance and a check", &removal, &root, 200),
        ("deregistration without node:write", &of_node, &powerless, 403),
    ];
    Vec::from_iter(table.map(|(name, request, identity, status)| {
        let ((http, consul, grpc), [token, accessor]) = (request.clone(), identity.clone());
        Case { name, token, http, consul, grpc, status, accessor }
    }))
}

fn check(protocol: Protocol) {
    let (dir, collector) = (tempfile::tempdir().expect("a temporary folder"), Collector::start());
    let records = |name: &str| {
        format!(
            r#"-hcl=audit {{ enabled = true sink "file" {{ type = "file" path = {:?} }} }}
            telemetry {{ otlp_endpoint = "http://{}" otlp_headers {{ x-key = "abc" }} }}"#,
            dir.path().join(name),
            collector.address,
        )
    };
    let server = server(&[&records("server"), "-hcl=consul_clients { enabled = true }"]);
    let client = (protocol == Protocol::Rpc).then(|| {
        let join = format!("-retry-join={}", server.address());
        let client = Agent::start(&Program::ours(), &[ACLS, &join, &records("client")]);
        client.wait_for_leader();
        client
    });
    let (agent, log) = client.as_ref().map_or((&server, "server"), |it| (it, "client"));
    let mut expected = Vec::new();
    for case in cases(&server) {
        let Some((endpoint, is_ok)) = case.send(protocol, agent) else { continue };
        assert_eq!(is_ok, case.status == 200, "{}", case.name);
        expected.push(endpoint.clone());
        // The preparation has logged in too.
        let earlier = usize::from(protocol == Protocol::Http && endpoint.ends_with("login"));
        let count = earlier + expected.iter().filter(|it| **it == endpoint).count();
        let is_of_case = |name: &Value| name.as_str().is_some_and(|it| it.contains(&endpoint));

        let event = eventually("the audit log", TIMEOUT, || {
            let text = text_of(&dir.path().join(log));
            let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let mut ends = events.map(|mut it| it["payload"].take()).filter(|it| {
                it["stage"] == "OperationComplete" && is_of_case(&it["request"]["endpoint"])
            });
            ends.nth(count - 1).ok_or_else(|| case.name.to_owned())
        });
        assert_eq!(event["response"]["status"], case.status.to_string(), "{}", case.name);
        assert_eq!(event["auth"]["accessor_id"], case.accessor, "{}", case.name);

        let top = as_root(agent, "GET", "/v1/operator/top", &Value::Null).expect("the callers");
        let callers = top[if client.is_some() { "LocalCallers" } else { "Callers" }].as_array();
        let rows =
            callers.into_iter().flatten().flat_map(|it| it["Endpoints"].as_array()).flatten();
        let rows = Vec::from_iter(rows.filter(|it| is_of_case(&it["Name"])));
        let has_rejections = rows.iter().any(|it| it["RejectionsPerSecond"] != 0.0);
        assert!(!rows.is_empty() && has_rejections != is_ok, "{}: {top}", case.name);
        println!("{protocol:?}: {}: {}", case.name, case.status);
    }
    eventually("a span for each request", TIMEOUT, || {
        let spans = collector.spans();
        let count = |endpoint: &str| {
            let names = spans.iter().filter_map(|(_, span)| span["name"].as_str());
            names.filter(|name| name.contains(endpoint)).count()
        };
        let missing = expected
            .iter()
            .find(|it| count(it) < expected.iter().filter(|other| other == it).count());
        missing.map_or(Ok(()), |endpoint| Err(endpoint.clone()))
    });
    if protocol != Protocol::Grpc {
        let checks = as_root(&server, "GET", "/v1/health/node/x", &Value::Null);
        assert_eq!(checks, Ok(json!([])));
    }
}

#[test]
fn http_has_the_common_rules_and_records() {
    check(Protocol::Http);
}

#[test]
fn our_rpc_has_the_common_rules_and_records() {
    check(Protocol::Rpc);
}

#[test]
fn the_rpc_of_consul_has_the_common_rules_and_records() {
    check(Protocol::ConsulRpc);
}

#[test]
fn grpc_has_the_common_rules_and_records() {
    check(Protocol::Grpc);
}
