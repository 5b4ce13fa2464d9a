//! Data of client agents, peers and snapshots, sent to servers with ACLs and TLS.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use tests::attacks::wire::{self, PEERING, REQUESTS, Tls};
use tests::pki::TestCa;
use tests::{Agent, Cluster, Program, eventually, http};

use crate::server_identity::{issued, rpc};

const TIMEOUT: Duration = Duration::from_secs(60);
const ROOT: &str = "11111111-2222-4333-8444-555555555555";

fn start(servers: usize) -> (TestCa, Cluster) {
    let authority = TestCa::new("the operator's");
    authority.issue("server", &["server.dc1.consul", "localhost"], 2090);
    authority.issue("client", &["client.dc1.consul"], 2090);
    let config = format!(
        r#"-hcl={} verify_incoming_rpc = true verify_outgoing = true verify_server_hostname = true
        connect {{ enabled = true }}
        acl {{ enabled = true default_policy = "deny"
          tokens {{ initial_management = "{ROOT}" default = "{ROOT}" }} }}"#,
        authority.config("server")
    );
    let cluster = Cluster::start(&Program::ours(), servers, &[&config]);
    let node = json!({"Node": "n", "Address": "10.0.0.1"});
    manage(&cluster.servers[0], "PUT", "catalog/register", &node);
    (authority, cluster)
}

fn call(agent: &Agent, token: &str, method: &str, path: &str, body: &Value) -> http::Response {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (address, headers) = (agent.address().port(8500), [("X-Consul-Token", token)]);
    http::request(address, method, &format!("/v1/{path}"), &headers, body.as_bytes())
        .expect("a response")
}

/// Repeats a request with the management token until it succeeds.
fn manage(agent: &Agent, method: &str, path: &str, body: &Value) -> http::Response {
    eventually(path, TIMEOUT, || match call(agent, ROOT, method, path, body) {
        response if response.status == 200 => Ok(response),
        response => Err(response.text()),
    })
}

/// Sends an RPC request with the certificate of a client agent.
fn as_client(authority: &TestCa, server: &Agent, token: &str, action: &Value) -> String {
    let mut stream =
        rpc(authority, server, &issued(authority, "client"), REQUESTS).expect("accepted");
    stream.write_all(&wire::call(0, &wire::request(token, action))).expect("sent");
    wire::response(&mut stream).expect("a response").1
}

#[test]
fn a_client_agent_cannot_choose_a_path_as_a_session_id() {
    let (authority, cluster) = start(1);
    let create = json!({"Write": {"SessionCreate": {"ID": "../../kv/prod/config", "Node": "n"}}});
    let response = as_client(&authority, &cluster.servers[0], ROOT, &create);
    assert!(response.contains("it must be a UUID"), "{response}");
}

#[test]
fn an_escaped_name_is_never_redirected_to_another_endpoint() {
    let (_authority, cluster) = start(1);
    for endpoint in ["session/destroy", "agent/force-leave", "config/service-defaults", "unknown"] {
        for name in ["..%2F..%2Fkv%2Fprod%2Fconfig", "/%2e%2e%2f%2e%2e%2fkv%2f%2fa"] {
            let path = format!("{endpoint}/{name}");
            let response = call(&cluster.servers[0], ROOT, "PUT", &path, &Value::Null);
            assert_eq!(response.header("Location"), None, "{path}");
        }
    }
}

#[test]
fn a_local_registration_needs_a_valid_port() {
    let (_authority, cluster) = start(1);
    for (path, body) in [
        ("agent/service/register", json!({"Name": "a", "Port": 70_000})),
        (
            "agent/service/register",
            json!({"Name": "a", "Connect": {"SidecarService": {"Port": 70_000}}}),
        ),
        (
            "catalog/register",
            json!({"Node": "n", "Address": "a", "Service": {"Service": "a", "Port": 70_000}}),
        ),
    ] {
        let text = call(&cluster.servers[0], ROOT, "PUT", path, &body).text();
        assert!(text.contains("Invalid port 70000"), "{body}: {text}");
    }
}

/// Returns the secret of the servers from the Raft log in a directory.
fn secret_on_disk(path: &std::path::Path) -> Option<String> {
    const COMMAND: &[u8] = b"\x2f\x82\xa5$from";
    const FIELD: &[u8] = b"\xa6secret";
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.flatten().find_map(|entry| secret_on_disk(&entry.path()));
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path).ok()?.take(1 << 20).read_to_end(&mut bytes).ok()?;
    let at = bytes.windows(COMMAND.len()).rposition(|window| window == COMMAND)?;
    let field = at + bytes[at..].windows(FIELD.len()).position(|window| window == FIELD)?;
    rmp_serde::from_slice(&bytes[field + FIELD.len()..]).ok()
}

#[test]
fn the_secret_of_the_servers_is_in_no_snapshot() {
    let (_authority, cluster) = start(1);
    let secret = secret_on_disk(&cluster.servers[0].data_dir()).expect("a secret");
    let (archive, mut content) =
        (manage(&cluster.servers[0], "GET", "snapshot", &Value::Null), Vec::new());
    flate2::read::GzDecoder::new(&archive.body[..]).read_to_end(&mut content).expect("an archive");
    let content = String::from_utf8_lossy(&content);
    assert!(content.contains(ROOT) && !content.contains(&secret));
}

#[test]
fn the_secret_of_the_servers_is_no_token_but_works_between_servers() {
    let (authority, cluster) = start(3);
    let (leader, follower) =
        (&cluster.servers[cluster.leader()], &cluster.servers[cluster.follower()]);
    let secret = secret_on_disk(&leader.data_dir()).expect("a secret");
    for server in [leader, follower] {
        for (method, path) in [
            ("GET", "acl/tokens"),
            ("GET", "snapshot?stale"),
            ("GET", "agent/self"),
            ("PUT", "kv/a"),
        ] {
            assert_eq!(call(server, &secret, method, path, &Value::Null).status, 403, "{path}");
        }
        let response =
            as_client(&authority, server, &secret, &json!({"Cluster": "AutopilotState"}));
        assert!(response.contains("ACL not found"), "{response}");
    }
    // The follower passes the message of a peer on with the secret.
    manage(follower, "GET", "connect/ca/configuration?stale", &Value::Null);
    Peer::new(follower, "east", "east.consul");
}

/// Cluster that has dialed the server, and sends what the test wants.
struct Peer<'a> {
    server: &'a Agent,
    name: &'static str,
    token: Value,
}

impl<'a> Peer<'a> {
    /// Establishes a peering whose root names a trust domain.
    fn new(server: &'a Agent, name: &'static str, domain: &str) -> Self {
        let peer = Self::invited(server, name, &json!({}));
        let response = peer.push(&json!({"roots": [root(domain)]}));
        assert!(response.contains("Done"), "{response}");
        peer
    }

    fn invited(server: &'a Agent, name: &'static str, meta: &Value) -> Self {
        let token =
            manage(server, "POST", "peering/token", &json!({"PeerName": name, "Meta": meta}))
                .json();
        let token =
            model::decode_base64(token["PeeringToken"].as_str().expect("a token")).expect("base64");
        Self { server, name, token: serde_json::from_slice(&token).expect("JSON") }
    }

    fn push(&self, exports: &Value) -> String {
        let tls = Tls::trusting(&self.server.get_json("/v1/connect/ca/roots")).expect("a root");
        let socket = TcpStream::connect(self.server.address().port(8503)).expect("a connection");
        let mut stream = tls.wrap(socket, &[PEERING], None);
        let call = json!({
            "peering": self.token["PeerID"],
            "establishment_secret": self.token["EstablishmentSecret"],
            "secret": "chosen",
            "message": {"Push": exports},
        });
        stream
            .write_all(&wire::call(0, &rmp_serde::to_vec(&call).expect("encoded")))
            .expect("sent");
        wire::response(&mut stream).expect("a response").1
    }

    /// Exports `db` with mesh endpoints on these ports. Returns the number of imported ones.
    fn export(&self, domain: &str, ports: &[i64]) -> usize {
        let meta = json!({"SNI": [format!("db.default.default.us.external.{domain}")], "SpiffeID": ["spiffe://a"]});
        let row = |port| {
            let service = json!({"Service": "proxy", "Port": port, "Connect": {"PeerMeta": meta}});
            json!({"Node": {"Node": "n", "Address": "10.0.0.1"}, "Service": service, "Checks": []})
        };
        let rows: Vec<_> = ports.iter().map(row).collect();
        self.push(&json!({"services": [{"Service": "db", "MeshInstances": rows}]}));
        self.count(&format!("health/connect/db?peer={}", self.name))
    }

    fn count(&self, path: &str) -> usize {
        manage(self.server, "GET", path, &Value::Null).json().as_array().expect("a list").len()
    }
}

fn root(domain: &str) -> String {
    let mut params = rcgen::CertificateParams::default();
    params
        .subject_alt_names
        .push(rcgen::SanType::URI(format!("spiffe://{domain}").try_into().expect("ASCII")));
    params.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("a root").pem()
}

#[test]
fn only_the_valid_instances_of_a_peer_are_imported() {
    let (_authority, cluster) = start(1);
    let peer = Peer::new(&cluster.servers[0], "east", "east.consul");
    assert_eq!(peer.export("east.consul", &[70_000, 443]), 1);
}

#[test]
fn a_peer_cannot_claim_the_route_of_another_one() {
    let (_authority, cluster) = start(1);
    let thief = Peer::new(&cluster.servers[0], "thief", "thief.consul");
    let owner = Peer::new(&cluster.servers[0], "owner", "owner.consul");
    assert_eq!(thief.export("owner.consul", &[443]), 0);
    assert!(
        thief.push(&json!({"roots": [root("owner.consul")]})).contains("belongs to another peer")
    );
    assert_eq!(thief.export("owner.consul", &[443]), 0);
    assert_eq!(owner.export("owner.consul", &[443]), 1);
}

#[test]
fn a_peer_cannot_exceed_its_limits() {
    let (_authority, cluster) = start(1);
    let peer = Peer::new(&cluster.servers[0], "east", "east.consul");
    for first in [0, 3000] {
        let services: Vec<_> =
            (first..first + 3000).map(|it| json!({"Service": format!("s{it}")})).collect();
        peer.push(&json!({"services": services}));
    }
    assert_eq!(peer.count("imported-services"), 4096);
    assert!(
        peer.push(&json!({"removed": ["s1"], "services": [{"Service": "new"}]})).contains("Done")
    );
    assert!(peer.push(&json!({"roots": vec!["a"; 1000]})).contains("at most 128 roots"));
}

#[test]
fn only_an_administrator_lets_peers_share_a_trust_domain() {
    let (_authority, cluster) = start(1);
    let server = &cluster.servers[0];
    Peer::new(server, "owner", "owner.consul");
    for (name, meta, imported) in
        [("thief", json!({}), 0), ("sibling", json!({"shared-trust-domain": "owner.consul"}), 1)]
    {
        let peer = Peer::invited(server, name, &meta);
        peer.push(&json!({"roots": [root("owner.consul")]}));
        assert_eq!(peer.export("owner.consul", &[443]), imported, "{name}");
    }
    let mut token = Peer::invited(server, "template", &json!({})).token;
    token["PeerID"] = ROOT.into();
    token["ServerName"] = "server.dc1.peering.owner.consul".into();
    let body = json!({"PeerName": "dialed", "PeeringToken": model::encode_base64(token.to_string().as_bytes())});
    let text = call(server, ROOT, "POST", "peering/establish", &body).text();
    assert!(text.contains("belongs to another peer"), "{text}");
}

#[test]
fn a_replaced_secret_of_the_servers_is_useless() {
    let (authority, cluster) = start(1);
    let server = &cluster.servers[0];
    let works = |secret: &str| {
        let mut stream =
            rpc(&authority, server, &issued(&authority, "server"), REQUESTS).expect("accepted");
        let mut frame =
            wire::call(1, &wire::request(secret, &json!({"Cluster": "AutopilotState"})));
        // The method with which servers forward requests.
        frame[5] = 3;
        stream.write_all(&frame).expect("sent");
        !wire::response(&mut stream).expect("a response").1.contains("ACL not found")
    };
    let secret = || secret_on_disk(&server.data_dir()).expect("a secret");
    let old = secret();
    assert!(works(&old));
    server.request_with_retry("POST", "/v1/operator/server-secret/rotate", b"");
    assert!(!works(&old) && works(&secret()));
}
