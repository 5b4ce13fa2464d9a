//! Tests with the data directories and snapshots of releases, which all later versions must read.
//!
//! `NEW_FIXTURE=0.2` adds the data directory and snapshot of the current program to
//! `tests/data/fixtures`. A feature level between releases has a name such as `level-17`. Existing
//! fixtures never change.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Program, eventually};

use crate::data_directory::copy;

const TIMEOUT: Duration = Duration::from_secs(60);
const SETTINGS: [&str; 4] = [
    "-node=fixture",
    // By default, the history of a fixture would expire a week after its creation.
    r#"-hcl=history { retention = "876000h" }"#,
    "-hcl=connect { enabled = true }",
    r#"-hcl=acl { enabled = true default_policy = "deny" enable_token_persistence = true
        tokens { initial_management = "root" default = "root" } }"#,
];
/// Reads of the replicated state.
const REPLICATED: [&str; 13] = [
    "kv/?recurse",
    "catalog/node/outside",
    "health/node/outside",
    "session/list",
    "query",
    "acl/policy/name/reader",
    "acl/role/name/readers",
    "acl/token/self?token=5ec7e700-0000-4000-8000-000000000001",
    "config/mesh/mesh",
    "config/service-defaults/db",
    "config/service-intentions/db",
    "connect/ca/roots",
    "peerings",
];
/// Read of the agent's own files.
const LOCAL: &str = "agent/service/web";
/// Name under which the highest fencing token is recorded.
const FENCING_TOKEN: &str = "fencing token";

fn save(agent: &Agent) -> Vec<u8> {
    agent.request_with_retry("GET", "/v1/snapshot", b"").body
}

fn restore(agent: &Agent, snapshot: &[u8]) {
    agent.request_with_retry("PUT", "/v1/snapshot", snapshot);
}

/// Locks a key with the session of the fixture, and returns the fencing token.
fn fencing_token(agent: &Agent, key: &str) -> u64 {
    let sessions = agent.get_json("/v1/session/list");
    let path = format!("/v1/kv/{key}?acquire={}", sessions[0]["ID"].as_str().unwrap());
    let acquired = agent.request_with_retry("PUT", &path, b"");
    acquired.header("X-Concord-Fencing-Token").unwrap().parse().unwrap()
}

/// Checks that the recorded holder keeps its fencing token, and that the next one is higher.
fn assert_fencing_tokens(agent: &Agent, recorded: &Value) {
    if let Some(highest) = recorded[FENCING_TOKEN].as_u64() {
        assert_eq!(fencing_token(agent, "locked-in-the-log"), highest);
        assert!(fencing_token(agent, "locked-later") > highest);
    }
}

fn fixtures() -> PathBuf {
    Path::new("data/fixtures").canonicalize().expect("tests run in the directory of their package")
}

fn fill(agent: &Agent) {
    let put =
        |path: &str, body: Value| agent.put_with_retry(&format!("/v1/{path}"), &body.to_string());
    let check = json!({"CheckID": "db", "Name": "db", "Status": "passing", "ServiceID": "db"});
    let service = json!({"Service": "db", "Port": 5432, "Tags": ["primary"]});
    put(
        "catalog/register",
        json!({"Node": "outside", "Address": "127.0.0.9", "Service": service, "Check": check}),
    );
    let session: Value =
        serde_json::from_str(&put("session/create", json!({"Node": "outside", "Checks": []})))
            .unwrap();
    put(&format!("kv/lock?acquire={}", session["ID"].as_str().unwrap()), json!("held"));
    put("kv/app/color?flags=7", json!("blue"));
    put(
        "acl/policy",
        json!({"Name": "reader", "Rules": "key_prefix \"app/\" { policy = \"read\" }"}),
    );
    put("acl/role", json!({"Name": "readers", "Policies": [{"Name": "reader"}]}));
    put(
        "acl/token",
        json!({"SecretID": "5ec7e700-0000-4000-8000-000000000001", "Roles": [{"Name": "readers"}]}),
    );
    put("config", json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"}));
    put(
        "config",
        json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "allow"}]}),
    );
    put("agent/service/register", json!({"Name": "web", "Port": 80, "Check": {"TTL": "1h"}}));
    put("agent/token/agent", json!({"Token": "root"}));
    agent.request_with_retry(
        "POST",
        "/v1/query",
        br#"{"Name": "db", "Service": {"Service": "db"}}"#,
    );
    agent.request_with_retry("POST", "/v1/peering/token", br#"{"PeerName": "west"}"#);
}

/// Creates a fixture in which one copy of the data is in the Raft snapshot, and later writes are
/// only in the log.
fn create(dir: &Path) {
    let snapshots =
        "-hcl=raft_snapshot_threshold=30 raft_snapshot_interval=\"10ms\" raft_trailing_logs=5";
    let key = "-encrypt=AAECAwQFBgcICQoLDA0ODw==";
    let mut agent = Agent::server(&Program::ours(), &[&SETTINGS[..], &[snapshots, key]].concat());
    eventually("the registration of the server", TIMEOUT, || {
        match agent.request("GET", "/v1/catalog/service/consul", b"")? {
            response if response.text().contains("fixture") => Ok(()),
            response => Err(response.text()),
        }
    });
    // The first restore ends up in the Raft snapshot, and the second one stays in the log.
    let other = Agent::server(&Program::ours(), &SETTINGS);
    other.wait_until_registered("fixture");
    restore(&agent, &save(&other));
    agent.wait_until_registered("fixture");
    fill(&agent);
    eventually("a snapshot", TIMEOUT, || {
        agent.put_with_retry("/v1/kv/counter", "x");
        fs::metadata(agent.data_dir().join("raft/snapshots/current.snap"))
            .map_err(|error| error.to_string())
    });
    // A regular stop saves the history.
    agent.terminate();
    agent.restart();
    agent.wait_for_leader();
    // The plan of this restore keeps the restriction.
    let unrestricted = save(&agent);
    let mesh = json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}});
    agent.put_with_retry("/v1/config", &mesh.to_string());
    restore(&agent, &unrestricted);
    agent.put_with_retry("/v1/kv/only-in-the-log", "x");
    let token = fencing_token(&agent, "locked-in-the-log");
    let reads = REPLICATED
        .iter()
        .chain(&[LOCAL])
        .map(|path| ((*path).to_owned(), agent.get_json(&format!("/v1/{path}"))));
    let mut reads: serde_json::Map<String, Value> = reads.collect();
    reads.insert(FENCING_TOKEN.to_owned(), token.into());
    let snapshot = save(&agent);
    agent.kill();
    copy(&agent.data_dir(), &dir.join("data"));
    fs::write(dir.join("backup.snap"), snapshot).unwrap();
    fs::write(dir.join("reads.json"), format!("{:#}\n", Value::Object(reads))).unwrap();
}

/// Returns whether a response has all that was recorded. It may have further fields.
fn contains(found: &Value, recorded: &Value) -> bool {
    match (found, recorded) {
        (Value::Object(_), Value::Object(fields)) => fields
            .iter()
            .all(|(name, value)| name == "ContentHash" || contains(&found[name], value)),
        (Value::Array(found), Value::Array(recorded)) => {
            found.len() == recorded.len()
                && found.iter().zip(recorded).all(|(one, other)| contains(one, other))
        }
        _ => found == recorded,
    }
}

fn assert_reads(agent: &Agent, recorded: &Value, paths: &[&str]) {
    for path in paths.iter().filter(|path| !recorded[**path].is_null()) {
        let found = agent.request_with_retry("GET", &format!("/v1/{path}"), b"").json();
        assert!(
            contains(&found, &recorded[*path]),
            "{path}: {found} instead of {}",
            recorded[*path]
        );
    }
}

#[test]
fn the_data_of_each_release_can_be_read() {
    if let Some(name) = std::env::var_os("NEW_FIXTURE") {
        let dir = fixtures().join(name);
        assert!(!dir.exists(), "{} exists, and must not change", dir.display());
        create(&dir);
    }
    let releases: Vec<PathBuf> =
        fs::read_dir(fixtures()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!releases.is_empty());
    for release in releases {
        println!("{}", release.display());
        let recorded: Value =
            serde_json::from_slice(&fs::read(release.join("reads.json")).unwrap()).unwrap();
        let data = tempfile::tempdir().unwrap();
        copy(&release.join("data"), data.path());
        let data_dir = format!("-data-dir={}", data.path().display());
        let agent = Agent::server(&Program::ours(), &[&SETTINGS[..], &[&data_dir]].concat());
        assert_reads(&agent, &recorded, &[&REPLICATED[..], &[LOCAL]].concat());
        // This change is older than the Raft snapshot, so only the file of the history has it.
        let history = agent.get_json("/v1/history?kind=key&name=app/color");
        let entries = history["Entries"].as_array().unwrap();
        assert!(entries.iter().any(|it| it["Name"] == "app/color"), "{history}");
        agent.put_with_retry("/v1/kv/after", "x");
        assert_fencing_tokens(&agent, &recorded);
        assert!(!agent.log().contains("damaged"), "{}", agent.log());

        let agent = Agent::server(&Program::ours(), &SETTINGS);
        eventually("the first token", TIMEOUT, || {
            match agent.request("GET", "/v1/acl/token/self", b"")? {
                response if response.status == 200 => Ok(()),
                response => Err(response.text()),
            }
        });
        restore(&agent, &fs::read(release.join("backup.snap")).unwrap());
        assert_reads(&agent, &recorded, &REPLICATED);
        assert_fencing_tokens(&agent, &recorded);
    }
}
