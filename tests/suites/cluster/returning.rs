//! Locks and discovery while machines and networks return from an outage.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tests::dns::Question;
use tests::{Agent, Cluster, Program, eventually, machines};

const TIMEOUT: Duration = Duration::from_secs(100);
const ALIVE: u8 = 1;
const SECURE: &str = r#"-hcl=encrypt = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="
    acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;

/// Client agent with an instance of `web`, and a lock of its own name.
struct Holder {
    name: &'static str,
    agent: Agent,
    session: Value,
}

impl Holder {
    fn start(server: &Agent, name: &'static str) -> Self {
        let (node, join) = (format!("-node={name}"), format!("-retry-join={}", server.address()));
        let service = r#"-hcl=services { name = "web" }"#;
        let agent = Agent::start(&Program::ours(), &[&node, &join, service, SECURE]);
        let session = eventually("a session", TIMEOUT, || {
            let body = json!({"Node": name}).to_string();
            let response = server.request("PUT", "/v1/session/create", body.as_bytes())?;
            if response.status == 200 {
                Ok(response.json()["ID"].clone())
            } else {
                Err(response.text())
            }
        });
        server.put_with_retry(
            &format!("/v1/kv/{name}?acquire={}", session.as_str().expect("an ID")),
            "",
        );
        let holder = Self { name, agent, session };
        holder.wait_for_dns(server, true);
        holder
    }

    fn wait_for_dns(&self, server: &Agent, is_listed: bool) {
        let address = self.agent.address().to_string();
        eventually(&format!("{} is in DNS: {is_listed}", self.name), TIMEOUT, || {
            let text = Question::parse("web.service.consul A tcp")
                .send_request(server.address().port(8600))?;
            let is_right = text.split_whitespace().any(|word| word == address) == is_listed;
            if is_right && text.contains("127.") { Ok(()) } else { Err(text) }
        });
    }

    fn assert_has_lock(&self, server: &Agent) {
        let key = server.request_with_retry("GET", &format!("/v1/kv/{}", self.name), b"").json();
        assert_eq!(key[0]["Session"], self.session, "{} has lost its lock", self.name);
    }
}

fn wait_for_members(observer: &Agent, count: usize) {
    eventually(&format!("{count} members are alive"), TIMEOUT, || {
        let members = observer.request("GET", "/v1/agent/members", b"")?.json();
        let found = members.as_array().into_iter().flatten().filter(|it| it["Status"] == ALIVE);
        if found.count() == count { Ok(()) } else { Err(members.to_string()) }
    });
}

fn wait_for_log(agent: &Agent, text: &str, count: usize) {
    eventually(text, TIMEOUT, || {
        let log = agent.log();
        if log.matches(text).count() >= count { Ok(()) } else { Err(log) }
    });
}

/// Drops the packets between agents that match one of these expressions of nftables, and no others.
fn drop_packets(expressions: &[&str]) {
    let rules = Vec::from_iter(expressions.iter().map(|it| format!("{it} drop;"))).join(" ");
    let script = format!(
        "flush ruleset; table ip cut {{ chain input {{ type filter hook input priority 0; \
         ip saddr 127.0.0.1 accept; ip daddr 127.0.0.1 accept; {rules} }}; }}"
    );
    assert!(Command::new("nft").arg(script).status().expect("nft starts").success());
}

#[test]
#[ignore = "needs root"]
fn a_node_that_returns_in_one_direction_first_ends_no_other_locks() {
    if !machines::enter("returning::a_node_that_returns_in_one_direction_first_ends_no_other_locks")
    {
        return;
    }
    let server = Agent::server(&Program::ours(), &["-node=server", SECURE]);
    let [bystanders @ .., cut] = ["a", "b", "c", "cut"].map(|name| Holder::start(&server, name));
    wait_for_members(&cut.agent, 5);
    let [from, to] = ["saddr", "daddr"].map(|side| format!("ip {side} {}", cut.agent.address()));
    drop_packets(&[&from, &to]);
    wait_for_log(&cut.agent, "suspecting a member", 4);
    // The suspicions are lost, so nobody has refuted the failures that the server now receives.
    drop_packets(&[&format!("{from} ip daddr != {}", server.address()), &to]);
    wait_for_log(&cut.agent, "EventMemberFailed", 4);
    cut.wait_for_dns(&server, false);
    drop_packets(&[]);
    cut.wait_for_dns(&server, true);
    for bystander in &bystanders {
        bystander.assert_has_lock(&server);
        bystander.wait_for_dns(&server, true);
    }
}

#[test]
#[ignore = "needs root"]
fn only_real_failures_count_after_an_outage_of_the_whole_network() {
    if !machines::enter("returning::only_real_failures_count_after_an_outage_of_the_whole_network")
    {
        return;
    }
    let cluster = Cluster::start(&Program::ours(), 3, &[SECURE]);
    let server = &cluster.servers[0];
    let [healthy, mut dead] = ["healthy", "dead"].map(|name| Holder::start(server, name));
    for server in &cluster.servers {
        wait_for_members(server, 5);
    }
    drop_packets(&[""]);
    dead.agent.kill();
    for server in &cluster.servers {
        wait_for_log(server, "EventMemberFailed: healthy", 1);
        wait_for_log(server, "EventMemberFailed: dead", 1);
    }
    drop_packets(&[]);
    dead.wait_for_dns(server, false);
    wait_for_members(&cluster.servers[cluster.leader()], 4);
    healthy.assert_has_lock(server);
}

#[test]
fn a_node_that_misses_a_restart_of_all_leaves_discovery_and_keeps_its_lock() {
    let mut server = Agent::server(&Program::ours(), &["-node=server", SECURE]);
    let [mut early, mut late] = ["early", "Late"].map(|name| Holder::start(&server, name));
    for agent in [&mut server, &mut early.agent, &mut late.agent] {
        agent.kill();
    }
    server.restart();
    wait_for_log(&server, "most nodes do not answer", 1);
    early.wait_for_dns(&server, true);
    late.wait_for_dns(&server, true);

    early.agent.restart();
    late.wait_for_dns(&server, false);
    late.assert_has_lock(&server);

    late.agent.restart();
    for holder in [&early, &late] {
        holder.wait_for_dns(&server, true);
        holder.assert_has_lock(&server);
    }
}
