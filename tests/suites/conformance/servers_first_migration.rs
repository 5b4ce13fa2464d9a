//! Migration in which the client agents keep running Consul.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;
use tests::kv_clients::KeyUsers;
use tests::{Agent, Program, Running, eventually, text_of};

use crate::live_migration::{Datacenter, MANAGEMENT, complete, create_session, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);
const STOP_WRITES: &str = r#"limits { request_limits { mode = "enforcing", write_rate = 0 } }"#;

/// One run of `consul migrate switch`, which is not repeated.
pub struct Switch {
    process: Running,
    dir: tempfile::TempDir,
}

impl Switch {
    /// Starts the command, and waits until it asks for the limit.
    pub fn start(server: &Agent) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(Program::ours().path());
        command.args(["migrate", "switch"]).env("CONSUL_HTTP_TOKEN", MANAGEMENT);
        command.env("CONSUL_HTTP_ADDR", server.address().port(8500).to_string());
        let switch = Self { process: Running::start(&mut command, &dir.path().join("log")), dir };
        switch.wait_for(STOP_WRITES);
        switch
    }

    fn output(&self) -> String {
        text_of(&self.dir.path().join("log"))
    }

    fn wait_for(&self, text: &str) {
        eventually(text, TIMEOUT, || {
            Some(self.output()).filter(|it| it.contains(text)).ok_or_else(|| self.output())
        });
    }

    /// Adds the limit to the servers' directory of configuration files, and reloads all at once.
    /// Returns the output of the command, which is an error if it has failed.
    pub fn finish(mut self, old: &[Agent], config: &Path) -> Result<String, String> {
        std::fs::write(config.join("stop.hcl"), STOP_WRITES).unwrap();
        let path = format!("/v1/agent/reload?token={MANAGEMENT}");
        std::thread::scope(|scope| {
            for server in old {
                scope.spawn(|| server.put(&path, ""));
            }
        });
        let status = eventually("the end of the switch", 2 * TIMEOUT, || {
            self.process.0.try_wait().unwrap().ok_or_else(|| self.output())
        });
        if status.success() { Ok(self.output()) } else { Err(self.output()) }
    }
}

/// Waits until an old server shuts down, and kills it, because its Raft library can hang then.
pub fn kill_after_shutdown(server: &mut Agent) {
    eventually("the shutdown", TIMEOUT, || {
        server.log().contains("shutting down server").then_some(()).ok_or_else(String::new)
    });
    server.kill();
}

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
    std::fs::write(dir.path().join("stop.hcl"), STOP_WRITES).unwrap();
    // Writes that the followers have admitted then wait for the leader, and must never succeed.
    let leader = datacenter.old.leader();
    datacenter.old.servers[leader].put("/v1/agent/reload", "");
    let followers = Vec::from_iter((0..3).filter(|it| *it != leader));
    refuses(&format!("accept them: n{}, n{}", followers[0] + 1, followers[1] + 1));
    for follower in followers {
        datacenter.old.servers[follower].put("/v1/agent/reload", "");
    }
    complete(&new.servers[0], &["switch"]);
    datacenter.old.servers.iter_mut().for_each(kill_after_shutdown);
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

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn the_servers_move_first_through_elections_on_both_sides() {
    let dir = tempfile::tempdir().unwrap();
    let files = format!("-config-dir={}", dir.path().display());
    let mut datacenter = Datacenter::start_with_flag(Program::reference(), 3, "", &files);
    let client = datacenter.client("c1");
    datacenter.of_servers += "\nconsul_clients { enabled = true }";
    let mut new = datacenter.new_servers(3, MANAGEMENT);
    complete(&new.servers[0], &["follow"]);
    let mut users = KeyUsers::start(Arc::new(Mutex::new(vec![client.address().port(8500)])), 7, "");
    let (leader, asked) = (new.leader(), new.follower());
    let switch = Switch::start(&new.servers[asked]);

    // Consul has no leader until the copy has failed.
    let [first, second] = [datacenter.old.leader(), datacenter.old.follower()];
    for server in [first, second] {
        datacenter.old.servers[server].kill();
    }
    switch.wait_for("the last copy has failed");
    for server in [first, second] {
        datacenter.old.servers[server].restart();
    }
    let write = |path: &str| {
        eventually(path, TIMEOUT, || match client.request("PUT", path, b"")? {
            response if response.status == 200 => Ok(()),
            response => Err(response.text()),
        });
    };
    write("/v1/kv/elected");
    datacenter.old.servers.iter().for_each(|it| drop(it.wait_for_leader()));
    new.servers[leader].kill();
    println!("{}", switch.finish(&datacenter.old.servers, dir.path()).unwrap());
    write("/v1/kv/after");
    users.stop();
    wait_for(&client, "/v1/kv/elected", |found| found[0]["Key"] == "elected");
    assert_eq!(users.check_history(Duration::ZERO).broken, Vec::<String>::new());
}
