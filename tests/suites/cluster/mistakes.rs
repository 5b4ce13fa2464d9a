//! Tests of mistakes of administrators, none of which may lose or mix data.

use std::time::Duration;

use serde_json::json;
use tests::{Agent, Cluster, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const OTHER_CLUSTER: &str = "belong to different Raft clusters";

fn wait_for_log(agent: &Agent, text: &str) {
    eventually(
        text,
        TIMEOUT,
        || if agent.log().contains(text) { Ok(()) } else { Err(agent.log()) },
    );
}

fn keys(agent: &Agent) -> String {
    agent.request_with_retry("GET", "/v1/kv/?keys&stale", b"").text()
}

#[test]
fn joined_clusters_keep_their_own_data() {
    let [production, mut staging] =
        ["-node=production", "-node=staging"].map(|name| Agent::server(&Program::ours(), &[name]));
    production.put("/v1/kv/production", "1");
    // A leader with a later term and a longer log would win.
    staging.restart();
    staging.wait_for_leader();
    for _ in 0..20 {
        staging.put_with_retry("/v1/kv/staging", "1");
    }
    staging.put(&format!("/v1/agent/join/{}", production.address()), "");
    for (server, key) in [(&production, "production"), (&staging, "staging")] {
        wait_for_log(server, OTHER_CLUSTER);
        server.put(&format!("/v1/kv/{key}"), "2");
        assert_eq!(keys(server), json!([key]).to_string());
    }
}

#[test]
fn a_server_that_was_left_out_of_a_recovery_does_not_return_with_its_data() {
    let mut cluster = Cluster::start(&Program::ours(), 2, &[]);
    // With two voters, both have stored it.
    cluster.servers[0].put_with_retry("/v1/kv/before", "1");
    eventually("the applied key", TIMEOUT, || {
        keys(&cluster.servers[1]).contains("before").then_some(()).ok_or(String::new())
    });
    // A server stores what it knows to be committed with the next entry. Until then, it has no data
    // for stale reads after a crash.
    cluster.servers[0].put_with_retry("/v1/kv/before", "2");
    cluster.servers.iter_mut().for_each(Agent::kill);
    let [recovered, other] = &mut cluster.servers[..] else { panic!("two servers") };
    let id = std::fs::read_to_string(recovered.data_dir().join("node-id")).expect("a node ID");
    let peers = json!([{"id": id.trim(), "address": recovered.address().port(8300).to_string()}]);
    std::fs::write(recovered.data_dir().join("raft/peers.json"), peers.to_string())
        .expect("a file");
    recovered.restart();
    recovered.wait_for_leader();
    other.restart();
    wait_for_log(other, OTHER_CLUSTER);
    recovered.put_with_retry("/v1/kv/after", "1");
    assert_eq!(keys(recovered), r#"["after","before"]"#);
    assert!(!keys(other).contains("after"));
}

#[test]
fn a_server_without_a_cluster_does_not_answer_from_its_empty_state() {
    let impatient = r#"-hcl=performance { rpc_hold_timeout = "100ms" }"#;
    let server = Agent::start(&Program::ours(), &["-server", "-bootstrap-expect=3", impatient]);
    eventually("an answer", TIMEOUT, || server.request("GET", "/v1/agent/self", b""));
    for path in ["/v1/kv/?recurse&stale", "/v1/health/service/web?stale", "/v1/snapshot?stale"] {
        let response = server.request("GET", path, b"").expect("an answer");
        assert_eq!((response.status, &*response.text()), (500, "No cluster leader"), "{path}");
    }
}

#[test]
fn an_agent_with_the_name_of_another_one_removes_nothing() {
    let server = Agent::server(&Program::ours(), &["-node=server"]);
    let join = format!("-retry-join={}", server.address());
    let original = Agent::start(
        &Program::ours(),
        &["-node=client", &join, r#"-hcl=service { name = "web" }"#],
    );
    let instances = || server.get_json("/v1/catalog/service/web");
    server.wait_until_registered("client");
    let before = eventually("the service", TIMEOUT, || {
        Some(instances()).filter(|it| *it != json!([])).ok_or_else(|| original.log())
    });
    let ended = Agent::start(&Program::ours(), &["-node=client", &join]).wait_until_ended();
    assert!(!ended.status.success(), "{}", ended.log);
    assert_eq!(instances()[0]["CreateIndex"], before[0]["CreateIndex"]);
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn a_dry_run_changes_nothing_in_consul() {
    let acl = r#"-hcl=primary_datacenter = "dc1" acl { enabled = true tokens { master = "root" default = "root" } }"#;
    let theirs = Agent::server(&Program::required_oracle(), &["-node=n1", acl]);
    eventually("the ACLs of Consul", TIMEOUT, || {
        let response = theirs.request("PUT", "/v1/acl/policy", br#"{"Name": "web"}"#)?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    let before = theirs.get_json("/v1/acl/policies");
    for [verb, name] in [["delete", "-name=web"], ["create", "-name=new"]] {
        let output = std::process::Command::new(Program::ours().path())
            .args(["acl", "policy", verb, name, "-dry-run"])
            .env("CONSUL_HTTP_ADDR", theirs.address().port(8500).to_string())
            .output()
            .expect("it runs");
        assert_eq!(theirs.get_json("/v1/acl/policies"), before);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("does not support the parameter ?dry-run"), "{error}");
    }
}

#[test]
fn errors_do_not_quote_settings_that_were_encoded_twice() {
    let text = json!({"secret_access_key": "the secret"}).to_string();
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("twice.json");
    for (command, content) in [
        ("validate", json!(text)),
        ("snapshot agent -config-file", json!({"snapshot_agent": {"aws_storage": text}})),
    ] {
        std::fs::write(&path, content.to_string()).expect("it is written");
        let output = std::process::Command::new(Program::ours().path())
            .args(command.split(' '))
            .arg(&path)
            .output()
            .expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("twice.json") && !error.contains("the secret"), "{error}");
    }
}
