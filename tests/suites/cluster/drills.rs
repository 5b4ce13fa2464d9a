//! Restores of a snapshot into other servers: a drill leaves the original cluster alone, and a
//! recovery replaces it.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::time::Duration;

use serde_json::{Value, json};
use tests::balancer::{SHARING, application_address};
use tests::{Agent, Program, eventually};

use crate::peering::{MESH, establish, export, register, wait_for_rows, wait_for_state};

const TIMEOUT: Duration = Duration::from_secs(60);

fn save(agent: &Agent) -> Vec<u8> {
    agent.request_with_retry("GET", "/v1/snapshot", b"").body
}

fn restored(snapshot: &[u8], arguments: &[&str]) -> Agent {
    let agent = Agent::server(&Program::ours(), arguments);
    agent.request_with_retry("PUT", "/v1/snapshot", snapshot);
    agent
}

fn client_of(server: &Agent) -> Agent {
    let join = format!("-retry-join={}", server.address().port(8301));
    let client = Agent::start(&Program::ours(), &["-node=worker", &join]);
    server.wait_until_registered("worker");
    client
}

fn names(agent: &Agent, path: &str, field: &str) -> Vec<String> {
    let all = agent.get_json(path);
    let name = |it: &Value| it[field].as_str().expect("a name").to_owned();
    let mut names = Vec::from_iter(all.as_array().expect("a list").iter().map(name));
    names.sort();
    names
}

/// Returns a peer, and a server that dials it and exports the service `web`.
fn peered() -> (Agent, Agent) {
    let peer = Agent::server(&Program::ours(), &["-datacenter=dc2", MESH]);
    let production = Agent::server(&Program::ours(), &["-node=production", MESH]);
    establish(&peer, &production);
    register(&production, "web", "passing");
    export(&production, &["web"], "west");
    wait_for_rows(&peer, "/v1/health/service/web?peer=east", 1);
    (peer, production)
}

#[test]
fn a_drill_neither_joins_production_nor_dials_its_peers() {
    let (peer, production) = peered();
    let mut client = client_of(&production);
    let snapshot = save(&production);
    let mut drill = Agent::server(&Program::ours(), &["-node=drill", MESH]);
    // The drill is undone and repeated.
    for snapshot in [&snapshot, &save(&drill), &snapshot] {
        drill.request_with_retry("PUT", "/v1/snapshot", snapshot);
    }
    register(&drill, "only-in-drill", "passing");
    export(&drill, &["only-in-drill"], "west");
    wait_for_state(&drill, "west", "FAILING");

    client.terminate();
    client.restart();
    // Neither its own snapshot, nor a second restore, nor a restart ends the standby.
    for snapshot in [save(&drill), snapshot] {
        assert_eq!(
            drill.request_with_retry("PUT", "/v1/snapshot", &snapshot).json()["Standby"],
            true
        );
    }
    drill.terminate();
    drill.restart();
    wait_for_state(&drill, "west", "FAILING");
    drill.request_with_retry("DELETE", "/v1/peering/west", b"");
    eventually("the deletion", TIMEOUT, || {
        match drill.request("GET", "/v1/peering/west", b"")?.status {
            404 => Ok(()),
            status => Err(status.to_string()),
        }
    });

    assert_eq!(peer.get_json("/v1/peering/east")["State"], "ACTIVE");
    assert_eq!(names(&peer, "/v1/catalog/service/web?peer=east", "ServiceName"), ["web"]);
    assert_eq!(names(&drill, "/v1/agent/members", "Name"), ["drill"]);
    assert_eq!(names(&production, "/v1/agent/members", "Name"), ["production", "worker"]);
    assert_eq!(names(&production, "/v1/catalog/service/consul", "Node"), ["production"]);
}

#[test]
fn a_recovery_takes_over_with_its_first_agent_or_on_request() {
    let (peer, mut production) = peered();
    let client = client_of(&production);
    let snapshot = save(&production);
    production.kill();
    for (name, has_agent) in [("first", true), ("second", false)] {
        let new = restored(&snapshot, &[&format!("-node={name}"), MESH]);
        if has_agent {
            let _ = new.output_of(&["join", &client.address().port(8301).to_string()]);
        } else {
            assert!(new.output_of(&["operator", "takeover"]).contains("has taken over"));
        }
        register(&new, name, "passing");
        export(&new, &[name], "west");
        wait_for_rows(&peer, &format!("/v1/health/service/{name}?peer=east"), 1);
    }
}

#[test]
fn restored_checks_only_run_once_the_original_servers_are_gone() {
    let arguments = |name| [name, SHARING];
    let mut production = Agent::server(&Program::ours(), &arguments("-node=production"));
    production.wait_until_registered("production");
    let listener = TcpListener::bind((application_address(), 0)).expect("a port");
    listener.set_nonblocking(true).expect("a listener");
    let target = listener.local_addr().expect("an address");
    let add = |server: &Agent, name: &str, target: String| {
        let service = json!({"Name": name, "Address": "10.0.0.1", "Check": {"TCP": target, "Interval": "1s"}});
        server.put_with_retry("/v1/agent/service/register", &service.to_string());
        wait_for_rows(server, &format!("/v1/health/service/{name}?passing"), 1);
    };
    add(&production, "web", target.to_string());
    let snapshot = save(&production);
    production.put_with_retry("/v1/agent/service/deregister/web", "");
    let other = TcpListener::bind((target.ip(), 0)).expect("a port");
    let other = other.local_addr().expect("an address").to_string();
    // A later probe has succeeded, so those of the removed check are over.
    add(&production, "later", other.clone());
    while listener.accept().is_ok() {}

    let drill = restored(&snapshot, &arguments("-node=drill"));
    for name in ["a", "b", "c"] {
        add(&drill, name, other.clone());
    }
    assert_eq!(listener.accept().err().map(|it| it.kind()), Some(ErrorKind::WouldBlock));

    production.kill();
    let probed =
        || eventually("a probe", TIMEOUT, || listener.accept().map_err(|it| it.to_string()));
    probed();
    drop(drill);
    while listener.accept().is_ok() {}
    let _recovered = restored(&snapshot, &arguments("-node=recovered"));
    probed();
}

/// Acquires a lock with a new session, releases it, and returns its fencing token.
fn fencing_token(agent: &Agent) -> u64 {
    let session = json!({"Node": "n1", "NodeChecks": []}).to_string();
    let session = agent.request_with_retry("PUT", "/v1/session/create", session.as_bytes()).json();
    let session = session["ID"].as_str().expect("an ID");
    let acquired = agent.request_with_retry("PUT", &format!("/v1/kv/lock?acquire={session}"), b"");
    agent.put(&format!("/v1/kv/lock?release={session}"), "");
    acquired.header("X-Concord-Fencing-Token").expect("a token").parse().expect("a number")
}

#[test]
fn fencing_tokens_grow_in_each_restore_into_empty_servers() {
    let mut server = Agent::server(&Program::ours(), &["-node=n1"]);
    server.wait_until_registered("n1");
    let snapshot = save(&server);
    server.request_with_retry("PUT", "/v1/snapshot", &snapshot);
    assert!(fencing_token(&server) < 1000, "a cluster that knows all tokens skips none");
    for _ in 0..2 {
        let highest = (0..20).map(|_| fencing_token(&server)).max().expect("tokens");
        server.kill();
        server = restored(&snapshot, &["-node=n1"]);
        let next = fencing_token(&server);
        assert!(next > highest && next < 10_u64.pow(14), "{next} after {highest}");
        let index = &server.get_json("/v1/kv/lock")[0]["ModifyIndex"];
        assert!(index.as_u64().is_some_and(|it| it < 1000), "{index}");
    }
}

#[test]
fn consul_lock_passes_fencing_tokens_and_not_indexes_after_a_restore() {
    let lost = Agent::server(&Program::ours(), &["-node=lost"]);
    lost.wait_until_registered("lost");
    let server = restored(&save(&lost), &["-node=n1"]);
    server.wait_until_registered("n1");
    let client = client_of(&server);
    let mut highest = fencing_token(&server);
    for (agent, limit) in [(&server, 1), (&server, 2), (&client, 1), (&client, 2)] {
        let (limit, prefix) = (format!("-n={limit}"), format!("jobs/{limit}"));
        let output = agent.output_of(&["lock", &limit, &prefix, "echo $CONSUL_LOCK_FENCING_TOKEN"]);
        let token: u64 = output.trim().parse().expect("a number");
        assert!(token > highest, "{limit}: {token} after {highest}");
        highest = token;
    }
    assert!(fencing_token(&server) > highest);
    let index = server.get_json("/v1/kv/lock")[0]["ModifyIndex"].as_u64().expect("an index");
    assert!(index < 1000, "{index}");
}

/// Runs `snapshot inspect -drill` on a snapshot, and checks that it leaves no files.
fn inspect(snapshot: &[u8]) -> Result<Value, String> {
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::write(dir.path().join("backup"), snapshot).expect("a file");
    let mut command = std::process::Command::new(Program::ours().path());
    command.args(["snapshot", "inspect", "-drill", "-format=json", "backup"]).current_dir(&dir);
    let output = command.env("TMPDIR", dir.path()).output().expect("it runs");
    assert_eq!(dir.path().read_dir().expect("a folder").count(), 1);
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(serde_json::from_slice(&output.stdout).expect("JSON"))
}

#[test]
fn one_command_restores_a_snapshot_without_contacting_its_cluster() {
    let mut production = Agent::server(&Program::ours(), &["-node=production"]);
    production.wait_until_registered("production");
    production.put_with_retry("/v1/kv/a", "1");
    register(&production, "web", "passing");
    let snapshot = save(&production);
    production.kill();
    let address = production.address().port(8301);
    let gossip = std::net::UdpSocket::bind(address).expect("a free port");
    let listeners =
        [8300, 8301, 8500].map(|port| TcpListener::bind(production.address().port(port)));

    let report = inspect(&snapshot).expect("a report");
    let counts = ["Keys", "Services", "Tokens"].map(|name| report["Counts"][name].clone());
    assert_eq!(json!([report["SavedBy"], counts]), json!(["Concord", [1, 2, 0]]));
    gossip.set_nonblocking(true).expect("a socket");
    assert_eq!(gossip.recv(&mut [0]).map_err(|it| it.kind()), Err(ErrorKind::WouldBlock));
    for listener in listeners.map(|it| it.expect("a free port")) {
        listener.set_nonblocking(true).expect("a socket");
        assert_eq!(listener.accept().err().map(|it| it.kind()), Some(ErrorKind::WouldBlock));
    }

    let error = inspect(&snapshot[..snapshot.len() - 9]).expect_err("a damaged file");
    assert!(error.contains("Error verifying snapshot"), "{error}");
    let report = inspect(include_bytes!("../../data/consul-1.16/rich.snap")).expect("a report");
    assert_eq!(report["SavedBy"], "Consul");
    for name in ["Keys", "Tokens", "Intentions", "MeshRoots"] {
        assert!(report["Counts"][name].as_u64() > Some(0), "{report}");
    }
}
