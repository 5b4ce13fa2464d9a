//! Set-ups that are common in public Compose files and scripts, with ACLs, TLS and encrypted gossip.

use std::time::Duration;

use tests::pki::TestCa;
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const MANAGEMENT: &str = "8b1247ac-91fc-4d71-9c2c-3b1a4d1f8e01";
const GOSSIP_KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

/// Shared settings of the agents of one test.
struct Datacenter(TestCa);

impl Datacenter {
    fn new() -> Self {
        let authority = TestCa::new("the cluster's");
        authority.issue("server", &["server.dc1.consul"], 2090);
        Self(authority)
    }

    /// Starts an agent. Spaces separate the flags.
    fn start(&self, flags: &str) -> Agent {
        let settings = format!(
            r#"-hcl={}
            verify_incoming = true verify_outgoing = true verify_server_hostname = true encrypt = "{GOSSIP_KEY}"
            acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#,
            self.0.config("server")
        );
        let flags = Vec::from_iter([settings.as_str()].into_iter().chain(flags.split(' ')));
        Agent::start(&Program::ours(), &flags)
    }
}

fn wait_for_log(agent: &Agent, text: &str, times: usize) {
    eventually(text, TIMEOUT, || {
        let log = agent.log();
        if log.matches(text).count() >= times { Ok(()) } else { Err(log) }
    });
}

#[test]
fn bootstrap_expect_on_one_server_is_enough_and_the_log_explains_a_missing_leader() {
    let datacenter = Datacenter::new();
    let first = datacenter.start("-server -node=n1 -bootstrap-expect=3");
    wait_for_log(&first, "No cluster leader: found 1 of the 3 servers", 1);
    let join = format!("-server -retry-join={}", first.address());
    let others = ["n2", "n3"].map(|node| datacenter.start(&format!("{join} -node={node}")));
    for agent in others.iter().chain([&first]) {
        agent.wait_for_leader();
    }
    drop(others);
    wait_for_log(&first, "No cluster leader: an election needs 2 of the 3 voters", 2);
}

#[test]
fn servers_without_bootstrap_expect_wait_for_the_cluster_at_an_unreachable_address() {
    let datacenter = Datacenter::new();
    let mut old = datacenter.start("-server -node=old -bootstrap-expect=1");
    let leader = old.wait_for_leader();
    old.kill();
    let first = datacenter.start("-server -node=n1 -bootstrap-expect=3");
    let join = format!("-server -retry-join={}", first.address());
    let second = datacenter.start(&format!("{join} -node=n2"));
    let third = datacenter.start(&format!("{join} -node=n3 -retry-join={}", old.address()));
    wait_for_log(&first, "server n3 has not reached all addresses", 1);
    wait_for_log(&third, &format!("Failed to join {}", old.address()), 1);
    old.restart();
    for agent in [&first, &second, &third] {
        assert_eq!(agent.wait_for_leader(), leader);
    }
}
