//! Migration in which the client agents keep running Consul.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;
use tests::kv_clients::KeyUsers;
use tests::{Program, eventually};

use crate::live_migration::{Datacenter, MANAGEMENT, complete, create_session, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn the_plan_offers_servers_first_only_if_consul_can_stop_writes() {
    let consul = Program::required_oracle();
    let can_stop_writes = consul.version() >= (1, 15);
    let datacenter = Datacenter::start(consul, 1);
    let plan = complete(&datacenter.client("c1"), &["plan"]);
    assert_eq!(plan.contains("or servers first"), can_stop_writes, "{plan}");
    let is_refused = plan.contains("Not servers first") && plan.contains("cannot refuse");
    assert_eq!(is_refused, !can_stop_writes, "{plan}");
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn the_servers_move_first_with_all_writes_and_locks() {
    let consul = Program::reference();
    let dir = tempfile::tempdir().unwrap();
    let files = format!("-config-dir={}", dir.path().display());
    let mut datacenter = Datacenter::start_with_flag(consul, 3, "", &files);
    let clients = [datacenter.client("c1"), datacenter.client("c2")];
    let session = create_session(&clients[0], r#"{"TTL":"120s"}"#);
    assert_eq!(clients[0].put(&format!("/v1/kv/held?acquire={session}"), "").trim(), "true");
    let held = clients[0].get_json("/v1/kv/held");
    let plan = complete(&clients[0], &["plan"]);
    assert!(plan.contains("or servers first"), "{plan}");

    datacenter.of_servers += "\nconsul_clients { enabled = true }";
    let new = datacenter.new_servers(3, MANAGEMENT);
    complete(&new.servers[0], &["follow"]);
    let addresses = clients.iter().map(|it| it.address().port(8500)).collect();
    let mut users = KeyUsers::start(Arc::new(Mutex::new(addresses)), 47, "");
    let refuses = |names: &str| {
        let path = format!("/v1/operator/migration/switch?token={MANAGEMENT}");
        eventually(names, TIMEOUT, || {
            let response = new.servers[0].request("POST", &path, b"")?;
            assert_ne!(response.status, 200, "the old servers accept writes");
            let text = response.text();
            if text.trim_end().ends_with(names) { Ok(()) } else { Err(text) }
        });
    };
    refuses("accept them: n1, n2, n3");
    let setting = r#"limits { request_limits { mode = "enforcing", write_rate = 0 } }"#;
    std::fs::write(dir.path().join("stop.hcl"), setting).unwrap();
    // Writes that the followers have admitted then wait for the leader, and must never succeed.
    let leader = datacenter.old.leader();
    datacenter.old.servers[leader].put("/v1/agent/reload", "");
    let followers = Vec::from_iter((0..3).filter(|it| *it != leader));
    refuses(&format!("accept them: n{}, n{}", followers[0] + 1, followers[1] + 1));
    for follower in followers {
        datacenter.old.servers[follower].put("/v1/agent/reload", "");
    }
    complete(&new.servers[0], &["switch"]);
    for server in &mut datacenter.old.servers {
        assert!(server.wait_until_ended().status.success());
    }
    for client in &clients {
        client.put_with_retry("/v1/kv/after", "");
        assert_eq!(client.get_json("/v1/kv/held"), held);
        client.put(&format!("/v1/session/renew/{session}"), "");
    }
    users.stop();
    // The old leader is a cluster of one now. It is stopped again, also if it joins nobody.
    std::fs::remove_file(dir.path().join("stop.hcl")).unwrap();
    datacenter.old.servers[leader].restart();
    assert!(datacenter.old.servers[leader].wait_until_ended().status.success());
    assert_eq!(users.check_history(Duration::ZERO).broken, Vec::<String>::new());
    wait_for(&clients[1], "/v1/health/node/c2", |checks| checks[0]["Status"] == json!("passing"));
}
