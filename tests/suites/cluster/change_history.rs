//! Tests of `consul history` with real servers. The crate `history` tests its limits.

use std::process::Command;
use std::time::Duration;

use model::history::{ChangeKind, HistoryEntry, HistoryPage};
use serde_json::{Value, json};
use tests::attacks::{HARDENED, ROOT};
use tests::pki::TestCa;
use tests::{Agent, Cluster, Disk, Program, Running, eventually, http, text_of};

const TIMEOUT: Duration = Duration::from_secs(60);
const FILE: &str = "history/changes.redb";

/// Repeats a request until it succeeds.
fn send(agent: &Agent, token: &str, method: &str, path: &str, body: &[u8]) -> http::Response {
    eventually(path, TIMEOUT, || {
        let headers = [("X-Consul-Token", token)];
        let response = http::request(agent.address().port(8500), method, path, &headers, body)?;
        if response.status == 200 { Ok(response) } else { Err(response.text()) }
    })
}

fn put(agent: &Agent, token: &str, path: &str, body: &Value) -> http::Response {
    send(agent, token, "PUT", path, body.to_string().as_bytes())
}

fn history(agent: &Agent, token: &str, query: &str) -> HistoryPage {
    let response = send(agent, token, "GET", &format!("/v1/history?{query}"), b"");
    serde_json::from_slice(&response.body).unwrap()
}

/// Waits for an entry whose row in the table contains a text.
fn entry(agent: &Agent, query: &str, text: &str) -> HistoryEntry {
    eventually(text, TIMEOUT, || {
        let page = history(agent, ROOT, query);
        let found = page.entries.iter().find(|entry| entry.cells().join(" ").contains(text));
        found.cloned().ok_or_else(|| format!("{page:#?}"))
    })
}

/// Creates the token of an application, and returns its accessor ID and its secret.
fn application(agent: &Agent) -> [String; 2] {
    let body = json!({"Description": "web app", "ServiceIdentities": [{"ServiceName": "web"}]});
    let token = put(agent, ROOT, "/v1/acl/token", &body).json();
    ["AccessorID", "SecretID"].map(|field| token[field].as_str().unwrap().to_owned())
}

#[test]
fn a_change_through_an_agent_names_the_application_or_its_cause() {
    let program = Program::ours();
    let server = Agent::server(&program, &[HARDENED]);
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&program, &[HARDENED, "-node=worker", &join]);
    let [owner, secret] = application(&server);
    let [remover, other_secret] = application(&server);
    let service = json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}});
    put(&client, &secret, "/v1/agent/service/register", &service);
    let created = entry(&client, "service=web&kind=instance", "created").caller.unwrap();
    assert_eq!([&*created.accessor_id, &*created.description], [&*owner, "web app"]);
    assert!(created.address.is_some() && created.agent.is_some(), "{created:?}");

    let dir = tempfile::tempdir().unwrap();
    let output = dir.path().join("follow");
    let mut command = Command::new(program.path());
    command.args(["history", "service", "web", "-since", "1h", "-follow", "-token", &secret]);
    command.env("CONSUL_HTTP_ADDR", client.address().port(8500).to_string());
    let mut follower = Running::start(&mut command, &output);
    let printed = |text: &str| {
        eventually(text, TIMEOUT, || {
            Some(text_of(&output)).filter(|it| it.contains(text)).ok_or_else(|| text_of(&output))
        })
    };
    printed("created");
    let check = json!({"Name": "service:web", "ServiceID": "web", "TTL": "100ms"});
    put(&client, &secret, "/v1/agent/check/register", &check);
    let expired = entry(&client, "service=web&current", "passing -> critical");
    assert_eq!((&*expired.cause, expired.caller), ("TTL expired", None));
    assert_eq!(expired.writer.unwrap().accessor_id, owner);
    put(&client, &other_secret, "/v1/agent/service/deregister/web", &Value::Null);
    let deleted = entry(&client, "service=web&kind=instance", "deleted").caller.unwrap();
    assert_eq!(deleted.reported_accessor_id, remover);
    let text = printed("deleted");
    assert!(text.matches("-> critical").count() == 1 && !text.contains(&owner[..8]), "{text}");

    let headers = [("X-Consul-Token", ROOT), ("X-Concord-Cause", "pod ended")];
    let path = format!("/v1/acl/token/{owner}");
    http::request(client.address().port(8500), "DELETE", &path, &headers, b"").unwrap();
    assert_eq!(entry(&client, &format!("kind=token&name={owner}"), "deleted").cause, "pod ended");
    printed("ACL not found");
    assert_eq!(follower.0.wait().unwrap().code(), Some(1));
    let anonymous = client.command(&["history", "-format=json"]);
    assert_eq!(anonymous.status.code(), Some(2), "{anonymous:?}");
}

#[test]
fn the_history_outlasts_a_restore_a_new_leader_and_the_majority_and_has_no_secrets() {
    let authority = TestCa::new("history");
    authority.issue("server", &["server.dc1.consul"], 2090);
    let tls =
        format!("-hcl={}verify_incoming = true verify_outgoing = true", authority.config("server"));
    let default_token = format!("-hcl=acl {{ tokens {{ default = {ROOT:?} }} }}");
    let mut cluster = Cluster::start(&Program::ours(), 3, &[HARDENED, &tls, &default_token]);
    let follower = &cluster.servers[cluster.follower()];
    let [_, secret] = application(follower);
    let snapshot = send(follower, ROOT, "GET", "/v1/snapshot", b"").body;
    put(follower, ROOT, "/v1/kv/app/password", &json!("CANARY"));
    for value in ["CANARY 1", "CANARY 2"] {
        let config = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"key": value}});
        put(follower, ROOT, "/v1/config", &config);
    }
    let check = json!({"Name": "c", "Output": format!("GET http://a/?key=CANARY: {secret}")});
    put(
        follower,
        ROOT,
        "/v1/catalog/register",
        &json!({"Node": "x", "Address": "a", "Check": check}),
    );
    send(follower, ROOT, "PUT", "/v1/snapshot", &snapshot);
    entry(follower, "kind=config", "changed Config");
    let query = "kind=key&name=app/password";
    let before = history(follower, ROOT, query).entries;
    assert_eq!(
        Vec::from_iter(before.iter().map(|it| it.change)),
        [ChangeKind::Restored, ChangeKind::Created]
    );
    assert!(
        before[0].caller.is_some()
            && before[0].caller.as_ref().map(|it| &it.accessor_id)
                == before[1].caller.as_ref().map(|it| &it.accessor_id)
    );

    let first = cluster.leader();
    cluster.servers[first].kill();
    let second = cluster.leader();
    let last = 3 - first - second;
    entry(&cluster.servers[last], "kind=leader&limit=1&stale", &format!("n{} elected", second + 1));
    assert_eq!(history(&cluster.servers[last], ROOT, query).entries, before);
    cluster.servers[second].kill();
    let alone = &mut cluster.servers[last];
    assert_eq!(history(alone, ROOT, query).entries, before);
    alone.terminate();
    let file =
        String::from_utf8_lossy(&std::fs::read(alone.data_dir().join(FILE)).unwrap()).into_owned();
    assert!(file.contains("app/password"));
    for hidden in ["CANARY", ROOT, &secret, "PRIVATE KEY"] {
        assert!(!file.contains(hidden), "{hidden}");
    }
    alone.restart();
    let page = history(alone, ROOT, query);
    assert_eq!(page.entries, before);
    assert_eq!(page.gaps, []);
}

#[test]
fn a_query_folds_searches_and_ends_at_a_time() {
    let server = Agent::server(&Program::ours(), &[HARDENED]);
    for (value, key) in ["limit", "leader", "leader", "leader", "leader"].iter().enumerate() {
        put(&server, ROOT, &format!("/v1/kv/db/{key}"), &json!(value));
    }
    let folded = history(&server, ROOT, "kind=key&fold").entries;
    assert_eq!(Vec::from_iter(folded.iter().map(|it| it.repeats)), [2, 0, 0]);
    assert_eq!(history(&server, ROOT, "search=DB/LIM%20created").entries, folded[2..]);
    assert_eq!(history(&server, ROOT, "until=1d").entries, []);
    for query in ["fold&current", "since=1h&until=2h", "until=never"] {
        let path = format!("/v1/history?{query}");
        let response = http::request(server.address().port(8500), "GET", &path, &[], b"");
        assert_eq!(response.unwrap().status, 400, "{query}");
    }
}

#[test]
fn an_overwritten_instance_is_not_shown_as_deregistered() {
    let server = Agent::server(&Program::ours(), &[]);
    for name in ["web", "db"] {
        let body = json!({"Node": "x", "Address": "a", "Service": {"ID": "app", "Service": name}});
        put(&server, "", "/v1/catalog/register", &body);
    }
    assert_eq!(entry(&server, "service=web", "deleted").cause, "ID reused by another service");
}

#[test]
fn a_lost_lock_says_why_its_session_ended() {
    let server = Agent::server(&Program::ours(), &[]);
    let node = |status: &str| json!({"Node": "x", "Address": "a", "Check": {"Name": "c", "Status": status}});
    for (key, checks, operation, body, reason) in [
        ("a", json!(["c"]), "register", node("critical"), "checks became critical"),
        (
            "b",
            json!(["c"]),
            "deregister",
            json!({"Node": "x", "CheckID": "c"}),
            "checks was deregistered",
        ),
        ("c", json!([]), "deregister", json!({"Node": "x"}), "node was deregistered"),
    ] {
        put(&server, "", "/v1/catalog/register", &node("passing"));
        let session = json!({"Node": "x", "NodeChecks": checks, "Behavior": "delete"});
        let session = put(&server, "", "/v1/session/create", &session).json();
        let id = session["ID"].as_str().unwrap();
        put(&server, "", &format!("/v1/kv/{key}?acquire={id}"), &Value::Null);
        put(&server, "", &format!("/v1/catalog/{operation}"), &body);
        for (kind, change) in [("lock", "released"), ("key", "deleted")] {
            let found = entry(&server, &format!("kind={kind}&name={key}"), change);
            assert!(found.detail.ends_with(reason), "{found:?}");
            assert!(found.caller.is_none() && found.writer.is_some(), "{found:?}");
        }
    }
}

#[test]
fn a_server_continues_its_history_after_a_kill_and_after_damage() {
    let mut server = Agent::server(&Program::ours(), &[]);
    server.put_with_retry("/v1/kv/a", "1");
    let before = entry(&server, "kind=key", "created");
    server.kill();
    server.restart();
    server.put_with_retry("/v1/kv/b", "1");
    assert_eq!(history(&server, "", "kind=key&name=a").entries, [before]);
    server.kill();
    std::fs::write(server.data_dir().join(FILE), [7; 10_000]).unwrap();
    server.restart();
    server.put_with_retry("/v1/kv/c", "1");
    let text = server.output_of(&["history", "key"]);
    assert!(text.contains("key c") && text.contains("was damaged"), "{text}");
    assert!(server.data_dir().join("history/set-aside.redb").exists());
}

#[test]
fn a_new_server_that_leads_shows_what_happened_before_it_joined() {
    let program = Program::ours();
    let snapshots = r#"-hcl=raft_snapshot_threshold = 1 raft_trailing_logs = 1 raft_snapshot_interval = "50ms"
        autopilot { server_stabilization_time = "100ms" }"#;
    let mut cluster = Cluster::start(&program, 1, &[snapshots]);
    cluster.servers[0].put_with_retry("/v1/kv/early", "1");
    let early = entry(&cluster.servers[0], "kind=key", "early");
    eventually("a purged log", TIMEOUT, || {
        cluster.servers[0].put_with_retry("/v1/kv/other", "1");
        let own = cluster.servers[0].get_json("/v1/agent/self");
        let text = own["Stats"]["raft"]["last_snapshot_index"].as_str().unwrap();
        if text.parse::<u64>().unwrap() > early.id.index + 10 {
            Ok(())
        } else {
            Err(text.to_owned())
        }
    });
    cluster.add(&program, &[]);
    cluster.wait_for_voters(2);
    let new = &cluster.servers[1];
    send(new, "", "POST", "/v1/operator/raft/transfer-leader", b"");
    entry(new, "kind=leader", "n2 elected");
    let own = history(new, "", "kind=key&name=early&stale");
    assert!(own.entries.is_empty() && own.gaps.len() == 1, "{own:?}");
    assert_eq!(entry(new, "kind=key&name=early", "created"), early);
}

#[test]
#[ignore = "needs root"]
fn the_history_gives_its_space_to_the_raft_log() {
    let disk = Disk::with_megabytes(32);
    let server = Agent::server(&Program::ours(), &[&disk.flag()]);
    server.put_with_retry("/v1/kv/before", "1");
    entry(&server, "kind=key", "before");
    let file = disk.path().join("data").join(FILE);
    let filler = disk.fill();
    eventually("the deletion", TIMEOUT, || if file.exists() { Err(server.log()) } else { Ok(()) });
    send(&server, "", "PUT", "/v1/kv/during", b"1");
    std::fs::remove_file(filler).unwrap();
    eventually("a new file", TIMEOUT, || if file.exists() { Ok(()) } else { Err(server.log()) });
    server.put_with_retry("/v1/kv/after", "1");
    let text = server.output_of(&["history", "key"]);
    assert!(text.contains("key after") && text.contains("nearly full"), "{text}");
}
