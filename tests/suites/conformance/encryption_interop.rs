//! Tests of encrypted gossip between Concord and the Consul in `CONCORD_ORACLE`: one pool with one
//! key, key rotations by either program, and refused members without the key. Without the variable,
//! the tests print a message and pass.

use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const OLD: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
const NEW: &str = "qxycTi/SsePj/TZzCBmNXw==";

fn alive(agent: &Agent) -> usize {
    // An agent that is starting does not respond yet.
    let response = agent
        .request("GET", "/v1/agent/members", b"")
        .map(|response| response.text())
        .unwrap_or_default();
    let members: Value = serde_json::from_str(&response).unwrap_or_default();
    members.as_array().map_or(0, |all| all.iter().filter(|member| member["Status"] == 1).count())
}

fn wait_for_members(agents: &[&Agent]) {
    eventually("all are members", TIMEOUT, || {
        let counts: Vec<usize> = agents.iter().map(|agent| alive(agent)).collect();
        if counts.iter().all(|count| *count == agents.len()) {
            Ok(())
        } else {
            Err(format!("{counts:?}"))
        }
    });
}

fn change(agent: &Agent, method: &str, key: &str) {
    let body = json!({ "Key": key }).to_string();
    // Responses are datagrams; if one is lost, the operation fails and must be repeated.
    eventually("the keys are changed", TIMEOUT, || {
        let response =
            agent.request(method, "/v1/operator/keyring?relay-factor=1", body.as_bytes())?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
}

fn lan_keys(agent: &Agent) -> Value {
    let listed = agent.get_json("/v1/operator/keyring?local-only=true");
    json!([listed[0]["Keys"], listed[0]["PrimaryKeys"], listed[0]["NumNodes"]])
}

fn stored_keys(agent: &Agent) -> Vec<String> {
    let text = std::fs::read_to_string(agent.data_dir().join("serf/local.keyring"))
        .expect("a keyring file");
    serde_json::from_str(&text).expect("a list of keys")
}

/// Rotates the key; `server` runs the operations and `client` must follow.
fn rotate(server: &Agent, client: &mut Agent) {
    wait_for_members(&[server, client]);
    assert_eq!(lan_keys(server), json!([{OLD: 2}, {OLD: 2}, 2]));
    change(server, "POST", NEW);
    assert_eq!(stored_keys(client), [OLD, NEW]);
    change(server, "PUT", NEW);
    assert_eq!(lan_keys(server), json!([{OLD: 2, NEW: 2}, {NEW: 2}, 2]));
    change(server, "DELETE", OLD);
    for agent in [server, &*client] {
        assert_eq!(stored_keys(agent), [NEW]);
    }
    // The keyring file takes precedence over the key on the command line, which has been removed.
    client.kill();
    eventually("the death is known", TIMEOUT, || {
        if alive(server) == 1 { Ok(()) } else { Err("no".to_owned()) }
    });
    client.restart();
    wait_for_members(&[server, client]);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn consul_rotates_the_keys_of_concord() {
    let oracle = Program::required_oracle();
    let encrypt = format!("-encrypt={OLD}");
    let theirs = Agent::server(&oracle, &["-node=theirs", &encrypt]);
    let join = format!("-retry-join={}", theirs.address());
    let mut ours = Agent::start(&Program::ours(), &["-node=ours", &encrypt, &join]);
    rotate(&theirs, &mut ours);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn concord_rotates_the_keys_of_consul() {
    let oracle = Program::required_oracle();
    let encrypt = format!("-encrypt={OLD}");
    let ours = Agent::server(&Program::ours(), &["-node=ours", &encrypt]);
    let join = format!("-retry-join={}", ours.address());
    let mut theirs =
        Agent::start(&oracle, &["-node=theirs", &encrypt, &join, "-retry-interval=1s"]);
    rotate(&ours, &mut theirs);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn agents_without_the_key_are_refused_and_encryption_can_be_enabled_at_runtime() {
    let oracle = Program::required_oracle();
    let theirs = Agent::server(&oracle, &["-node=theirs", &format!("-encrypt={OLD}")]);
    let join = format!("-retry-join={}", theirs.address());
    let wrong = Agent::start(&Program::ours(), &["-node=wrong", &format!("-encrypt={NEW}"), &join]);
    let plain = Agent::start(&Program::ours(), &["-node=plain", &join]);
    for outsider in [&wrong, &plain] {
        eventually("the stranger knows that it is refused", TIMEOUT, || {
            let log = outsider.log();
            if log.contains("Join failed") && alive(outsider) == 1 { Ok(()) } else { Err(log) }
        });
    }
    assert_eq!(alive(&theirs), 1);
    drop((wrong, plain));

    // First step of enabling encryption: agents have the key but do not encrypt or require
    // encryption.
    let lenient = "-hcl=encrypt_verify_incoming = false encrypt_verify_outgoing = false";
    let ours =
        Agent::server(&Program::ours(), &["-node=ours", &format!("-encrypt={OLD}"), lenient]);
    let join = format!("-retry-join={}", ours.address());
    let plain = Agent::start(&oracle, &["-node=plain", &join, "-retry-interval=1s"]);
    wait_for_members(&[&ours, &plain]);
    // Second step: the agent encrypts its messages but still accepts unencrypted ones.
    let second = "-hcl=encrypt_verify_incoming = false";
    let sender = Agent::start(
        &Program::ours(),
        &["-node=sender", &format!("-encrypt={OLD}"), second, &join],
    );
    eventually("the sender is in", TIMEOUT, || {
        if alive(&sender) == 3 { Ok(()) } else { Err("not yet".to_owned()) }
    });
}

#[test]
fn agents_that_miss_a_key_rotation_need_the_new_key_in_their_configuration() {
    let encrypt = format!("-encrypt={OLD}");
    let server = Agent::server(&Program::ours(), &["-node=server", &encrypt]);
    let join = format!("-retry-join={}", server.address());
    let mut late =
        Agent::start(&Program::ours(), &["-node=late", &encrypt, &join, "-retry-interval=1s"]);
    wait_for_members(&[&server, &late]);
    late.kill();
    eventually("the death is known", TIMEOUT, || {
        if alive(&server) == 1 { Ok(()) } else { Err("no".to_owned()) }
    });
    for (method, key) in [("POST", NEW), ("PUT", NEW), ("DELETE", OLD)] {
        change(&server, method, key);
    }
    assert_eq!(stored_keys(&server), [NEW]);
    late.restart();
    eventually("it knows that it is refused", TIMEOUT, || {
        let log = late.log();
        if log.contains("Join failed") { Ok(()) } else { Err(log) }
    });
    assert_eq!(alive(&server), 1, "an old key opens nothing");
    late.kill();
    std::fs::write(late.data_dir().join("serf/local.keyring"), json!([NEW]).to_string())
        .expect("written");
    late.restart();
    wait_for_members(&[&server, &late]);
}
