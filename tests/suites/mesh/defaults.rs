//! Changes of the default for intentions, with a rolling restart of the servers alone.

use serde_json::json;
use tests::proxies::{RunningEnvoy, RunningProxy, connect, echo_at, register};
use tests::{Agent, Cluster, Program, eventually};

use crate::revocation::until_closed;
use crate::{GRPC, TIMEOUT};

const TOKENS: &str = r#"-hcl=acl { tokens { initial_management = "root" default = "root" } }"#;
const ALLOW: &str = r#"acl { enabled = true default_policy = "allow" }"#;
const DENY: &str = r#"acl { enabled = true default_policy = "deny" }"#;
const SERVICES: [&str; 4] = ["api", "cache", "db", "queue"];

/// Restarts the servers with `after`, while a client agent keeps `before`. Returns all agents.
fn closes_all_proxies(before: &str, after: &str) -> (Cluster, Agent) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let file = dir.path().join("servers.hcl");
    std::fs::write(&file, before).expect("a file");
    let config = format!("-config-file={}", file.display());
    let mut cluster = Cluster::start(&Program::ours(), 3, &[GRPC, TOKENS, &config]);
    let join = format!("-retry-join={}", cluster.servers[0].address());
    let own = format!("-hcl={before}");
    let client = Agent::start(&Program::ours(), &["-node=c1", &join, GRPC, TOKENS, &own]);
    client.wait_until_registered("c1");
    // The proxies on this server return while the leader still has the old default.
    let (first, leader) = (cluster.follower(), cluster.leader());
    let hosts = [(&client, &SERVICES[..2]), (&cluster.servers[first], &SERVICES[2..])];
    let _proxies = hosts.map(|(agent, names)| {
        echo_at(agent.address().port(5000));
        register(agent, names[0], 5000, 21000, &[]);
        register(agent, names[1], 5000, 21001, &[]);
        let envoy = RunningEnvoy::start(agent, names[0], 19000, dir.path());
        (envoy, RunningProxy::start(agent.program(), agent, &["-sidecar-for", names[1]]))
    });
    register(&client, "web", 81, 21010, &Vec::from_iter(SERVICES.into_iter().zip(9000..)));
    let _web = RunningProxy::start(client.program(), &client, &["-sidecar-for", "web"]);
    let ports = [9000, 9001, 9002, 9003].map(|port| client.address().port(port));
    let open = || ports.map(|port| eventually("a connection", TIMEOUT, || connect(port)));
    let streams = open();
    assert_ne!(anonymous_nodes(&client), "[]");

    std::fs::write(&file, after).expect("a file");
    for at in [first, 3 - first - leader, leader] {
        cluster.servers[at].restart();
        eventually("the server has caught up", TIMEOUT, || {
            let response = cluster.servers[at].request("GET", "/v1/agent/ready", b"")?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
    }
    for (name, port) in SERVICES.into_iter().zip(ports) {
        eventually(&format!("{name} denies web"), TIMEOUT / 2, || match connect(port) {
            Ok(_) => Err("it allows the call".to_owned()),
            Err(_) => Ok(()),
        });
    }
    streams.iter().for_each(until_closed);
    let uri = "spiffe://any.consul/ns/default/dc/dc1/svc/web";
    let body = json!({"Target": "api", "ClientCertURI": uri}).to_string();
    let verdict = client.request_with_retry("POST", "/v1/agent/connect/authorize", body.as_bytes());
    assert_eq!(verdict.json()["Authorized"], false);
    // Only the default has closed them.
    let intention = "/v1/connect/intentions/exact?source=web&destination=*";
    client.put_with_retry(intention, r#"{"Action": "allow"}"#);
    drop(open());
    (cluster, client)
}

fn anonymous_nodes(agent: &Agent) -> String {
    agent.get_json("/v1/catalog/service/consul?cached&token=anonymous").to_string()
}

fn until_cache_is_empty(client: &Agent) {
    eventually("the cache follows the default", TIMEOUT, || match anonymous_nodes(client) {
        text if text == "[]" => Ok(()),
        text => Err(text),
    });
}

#[test]
fn a_new_default_policy_reaches_all_proxies_and_caches() {
    let (_cluster, client) = closes_all_proxies(ALLOW, DENY);
    until_cache_is_empty(&client);
    eventually("the client agent denies", TIMEOUT, || {
        let status = client.request("GET", "/v1/agent/self?token=anonymous", b"")?.status;
        if status == 403 { Ok(()) } else { Err(status.to_string()) }
    });
}

#[test]
fn a_new_default_for_intentions_reaches_all_proxies() {
    let policy = |policy| format!(r#"default_intention_policy = "{policy}""#);
    closes_all_proxies(&policy("allow"), &policy("deny"));
}

#[test]
fn acls_that_are_turned_on_reach_all_proxies_and_caches() {
    let (_cluster, client) = closes_all_proxies("acl { enabled = false }", DENY);
    until_cache_is_empty(&client);
}
