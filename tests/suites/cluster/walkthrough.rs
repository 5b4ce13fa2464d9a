//! Tests of the usual introduction to Consul with real processes: two servers and a client, join,
//! members, info, list-peers and leave. Also tests servers that are killed, restarted and moved.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine as _;
use nix::sys::signal::Signal;
use tests::{Agent, LoopbackAddress, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a server that expects `expect` servers and joins `seed`, if given.
fn server(program: &Program, name: &str, expect: u32, seed: Option<&Agent>) -> Agent {
    let (node, expect) = (format!("-node={name}"), format!("-bootstrap-expect={expect}"));
    let join = seed.map(|seed| format!("-retry-join={}", seed.address()));
    let mut arguments = vec!["-server", &node, &expect];
    arguments.extend(join.as_deref());
    Agent::start(program, &arguments)
}

/// Starts three servers and waits until they have a leader and three voters.
fn three_servers(program: &Program) -> Vec<Agent> {
    let first = server(program, "n1", 3, None);
    let second = server(program, "n2", 3, Some(&first));
    let third = server(program, "n3", 3, Some(&first));
    let servers = vec![first, second, third];
    for agent in &servers {
        agent.wait_for_leader();
        wait_for_peers(agent, 3);
    }
    servers
}

fn wait_for_peers(agent: &Agent, count: usize) {
    eventually("the peers", TIMEOUT, || {
        let peers = agent.request("GET", "/v1/status/peers", b"")?;
        let known = peers.json().as_array().map_or(0, Vec::len);
        if known == count { Ok(()) } else { Err(format!("{known} peers: {}", peers.text())) }
    });
}

/// Returns the status of a member in the output of `consul members`.
fn status_of(agent: &Agent, name: &str) -> String {
    let output = agent.command(&["members"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let row = text.lines().find(|line| line.split_whitespace().next() == Some(name)).unwrap_or("");
    row.split_whitespace().nth(2).unwrap_or("absent").to_owned()
}

fn wait_for_status(agent: &Agent, name: &str, wanted: &str) {
    eventually(&format!("{name} is {wanted}"), TIMEOUT, || {
        let status = status_of(agent, name);
        if status == wanted { Ok(()) } else { Err(status) }
    });
}

fn leader_of<'a>(servers: &'a [Agent], asked: &Agent) -> &'a Agent {
    let leader = asked.wait_for_leader();
    let ip = leader.rsplit_once(':').map_or("", |(ip, _)| ip);
    servers
        .iter()
        .find(|agent| agent.address().to_string() == ip)
        .expect("the leader is one of the servers")
}

#[test]
fn two_servers_and_a_client_are_joined_by_hand() {
    let program = Program::ours();
    let first = server(&program, "n1", 2, None);
    let second = server(&program, "n2", 2, None);
    let mut client = Agent::start(&program, &["-node=c1"]);
    eventually("the HTTP API", TIMEOUT, || first.request("GET", "/v1/agent/self", b"").map(drop));
    let before =
        first.request("GET", "/v1/status/leader", b"").expect("an answer without a leader");
    assert_eq!(before.text(), "\"\"", "no leader before the expected number of servers is there");

    for agent in [&second, &client] {
        eventually("the HTTP API", TIMEOUT, || {
            agent.request("GET", "/v1/agent/self", b"").map(drop)
        });
        let output = agent.output_of(&["join", &first.address().to_string()]);
        assert_eq!(output, "Successfully joined cluster by contacting 1 nodes.\n");
    }
    for agent in [&first, &second, &client] {
        agent.wait_for_leader();
        wait_for_peers(agent, 2);
    }

    let members = client.output_of(&["members"]);
    let mut lines = members.lines();
    let header: Vec<&str> = lines.next().unwrap_or("").split_whitespace().collect();
    assert_eq!(
        header,
        ["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment"]
    );
    let names: Vec<&str> = lines.filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(names, ["n1", "n2", "c1"], "servers first, then clients");

    let info = first.output_of(&["info"]);
    for section in ["agent:", "consul:", "raft:", "serf_lan:"] {
        assert!(info.lines().any(|line| line == section), "{section} is missing in\n{info}");
    }
    let peers = client.output_of(&["operator", "raft", "list-peers"]);
    assert_eq!(peers.lines().filter(|line| line.contains("leader")).count(), 1, "{peers}");
    assert_eq!(peers.lines().filter(|line| line.contains("follower")).count(), 1, "{peers}");

    assert_eq!(client.put("/v1/kv/a/b", "through a client"), "true");
    let value = second.request("GET", "/v1/kv/a/b?raw", b"").expect("an answer");
    assert_eq!(value.text(), "through a client");

    eventually("the client in the catalog", TIMEOUT, || {
        let nodes = first.get_json("/v1/catalog/nodes");
        let names: Vec<&str> = nodes
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|node| node["Node"].as_str())
            .collect();
        if names == ["c1", "n1", "n2"] { Ok(()) } else { Err(format!("{names:?}")) }
    });
    let output = client.output_of(&["leave"]);
    assert_eq!(output, "Graceful leave complete\n");
    assert!(client.wait_until_ended().status.success());
    wait_for_status(&first, "c1", "left");
    eventually("the client out of the catalog", TIMEOUT, || {
        let node = first.get_json("/v1/catalog/node/c1");
        if node.is_null() { Ok(()) } else { Err(node.to_string()) }
    });
}

#[test]
fn a_dev_agent_serves_at_once() {
    let address = LoopbackAddress::free();
    let agent = Agent::start_at(&Program::ours(), address, &["-dev"]);
    agent.wait_for_leader();
    assert_eq!(
        agent.put("/v1/kv/x", "1"),
        "true\n",
        "a dev agent indents its JSON, which ends with a line feed"
    );
    let entry = agent.get_json("/v1/kv/x");
    assert_eq!(entry[0]["Value"], base64::engine::general_purpose::STANDARD.encode("1"));
}

#[test]
fn killing_the_leader_loses_no_acknowledged_write() {
    let mut servers = three_servers(&Program::ours());
    let writer = Writer::start(servers.iter().map(|agent| agent.address().port(8500)).collect());
    for _ in 0..2 {
        writer.wait_for_writes(10);
        let asked =
            servers.iter().position(|agent| agent.request("GET", "/v1/status/leader", b"").is_ok());
        let leader = leader_of(&servers, &servers[asked.expect("a server answers")]).address();
        let at =
            servers.iter().position(|agent| agent.address() == leader).expect("the leader is ours");
        servers[at].kill();
        let other = &servers[(at + 1) % servers.len()];
        eventually("another leader", TIMEOUT, || {
            let text = other.request("GET", "/v1/status/leader", b"")?.text();
            let is_other = text.contains(':') && !text.contains(&leader.to_string());
            if is_other { Ok(()) } else { Err(text) }
        });
        servers[at].restart();
        servers[at].wait_for_leader();
    }
    writer.wait_for_writes(10);
    let (acknowledged, longest_gap) = writer.stop();
    println!(
        "measured: {} writes acknowledged over two kills of the leader, longest gap {longest_gap:.2?}",
        acknowledged.len()
    );
    let retained = servers[0].get_json("/v1/kv/w/?keys&consistent");
    let retained: std::collections::HashSet<&str> =
        retained.as_array().into_iter().flatten().filter_map(|key| key.as_str()).collect();
    for key in &acknowledged {
        assert!(retained.contains(key.as_str()), "{key} was acknowledged and is gone");
    }
}

/// Thread that writes keys to any server that accepts them, until the value is dropped.
struct Writer {
    /// Acknowledged keys, with the time of the response.
    acknowledged: Arc<Mutex<Vec<(String, Instant)>>>,
}

impl Writer {
    fn start(targets: Vec<SocketAddr>) -> Self {
        let writer = Self { acknowledged: Arc::default() };
        let shared = Arc::downgrade(&writer.acknowledged);
        std::thread::spawn(move || {
            for (serial, target) in targets.into_iter().cycle().enumerate() {
                let key = format!("w/{serial:06}");
                let response =
                    tests::http::request(target, "PUT", &format!("/v1/kv/{key}"), &[], b"v");
                let Some(acknowledged) = shared.upgrade() else { break };
                if response.is_ok_and(|response| {
                    response.status == 200 && response.text().trim() == "true"
                }) {
                    acknowledged.lock().expect("the lock").push((key, Instant::now()));
                }
            }
        });
        writer
    }

    /// Waits until `count` more writes are acknowledged.
    fn wait_for_writes(&self, count: usize) {
        let total = || self.acknowledged.lock().expect("the lock").len();
        let wanted = total() + count;
        eventually("acknowledged writes", TIMEOUT, || match total() {
            total if total >= wanted => Ok(()),
            total => Err(format!("{total} of {wanted}")),
        });
    }

    /// Returns the acknowledged keys and the longest time between two of them.
    fn stop(self) -> (Vec<String>, Duration) {
        let (keys, times): (_, Vec<Instant>) =
            self.acknowledged.lock().expect("the lock").drain(..).unzip();
        (keys, times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default())
    }
}

#[test]
fn servers_restart_with_their_data_at_new_addresses() {
    let mut servers = three_servers(&Program::ours());
    servers[0].put("/v1/kv/kept", "yes");
    let ids: Vec<_> = servers
        .iter()
        .map(|agent| agent.get_json("/v1/agent/self")["Config"]["NodeID"].clone())
        .collect();
    // One server moves while the others keep running.
    servers[2].restart_at(LoopbackAddress::free());
    servers[2].wait_for_leader();
    // Then all servers stop, and two of them return at new addresses. They must find each other
    // through the third one.
    for agent in &mut servers {
        agent.kill();
    }
    servers[0].restart();
    servers[1].restart_at(LoopbackAddress::free());
    servers[2].restart_at(LoopbackAddress::free());
    for (agent, id) in servers.iter().zip(&ids) {
        agent.wait_for_leader();
        wait_for_peers(agent, 3);
        assert_eq!(
            &agent.get_json("/v1/agent/self")["Config"]["NodeID"],
            id,
            "the identity is kept"
        );
        let value = agent.request("GET", "/v1/kv/kept?raw&consistent", b"").expect("an answer");
        assert_eq!((value.status, value.text().as_str()), (200, "yes"));
    }
}

#[test]
fn a_terminated_leader_transfers_leadership_first() {
    let mut servers = three_servers(&Program::ours());
    let leader = leader_of(&servers, &servers[0]).address();
    let at =
        servers.iter().position(|agent| agent.address() == leader).expect("the leader is ours");
    let rest: Vec<_> = servers
        .iter()
        .filter(|agent| agent.address() != leader)
        .map(|agent| agent.address().port(8500))
        .collect();
    let writer = Writer::start(rest);
    writer.wait_for_writes(10);
    let ended = servers[at].terminate();
    writer.wait_for_writes(10);
    let (acknowledged, gap) = writer.stop();
    println!(
        "measured: longest time without a write while the leader was terminated: {gap:.2?} ({} writes)",
        acknowledged.len()
    );
    assert!(ended.log.contains("leadership"), "the log says what happened:\n{}", ended.log);
    let other = &servers[(at + 1) % 3];
    assert_ne!(other.wait_for_leader(), format!("{leader}:8300"));
    wait_for_peers(other, 3);
}

#[test]
fn a_failed_node_goes_critical_and_passes_again() {
    let program = Program::ours();
    let first = Agent::server(&program, &["-node=n1"]);
    let join = format!("-retry-join={}", first.address());
    let mut client = Agent::start(&program, &["-node=c1", &join]);
    let health = |wanted: &str| {
        eventually(&format!("serfHealth {wanted}"), TIMEOUT, || {
            let checks = first.get_json("/v1/health/node/c1");
            let check = checks
                .as_array()
                .into_iter()
                .flatten()
                .find(|check| check["CheckID"] == "serfHealth")
                .cloned();
            let status = check.map_or_else(String::new, |check| {
                check["Status"].as_str().unwrap_or("").to_owned()
            });
            if status == wanted { Ok(()) } else { Err(status) }
        });
    };
    health("passing");
    client.kill();
    health("critical");
    wait_for_status(&first, "c1", "failed");
    client.restart_at(LoopbackAddress::free());
    health("passing");
    client.signal(Signal::SIGTERM);
    assert!(
        client.wait_until_ended().status.success(),
        "a client that is terminated leaves and exits 0"
    );
    wait_for_status(&first, "c1", "left");
}

/// Two servers must find each other before the third one is running, whose address both have. The
/// third server has no addresses to join.
#[test]
fn servers_that_start_in_any_order_come_together() {
    let program = Program::ours();
    let address = LoopbackAddress::free();
    let join = format!("-retry-join={address}");
    let second = Agent::start(&program, &["-server", "-node=n2", "-bootstrap-expect=3", &join]);
    let beside = format!("-retry-join={}", second.address());
    let third =
        Agent::start(&program, &["-server", "-node=n3", "-bootstrap-expect=3", &join, &beside]);
    wait_for_status(&second, "n3", "alive");
    // It must keep trying to join the first server although it already knows another member.
    let tries = |log: &str| log.matches("Join failed, will retry").count();
    let before = tries(&second.log());
    eventually("one more try", TIMEOUT, || {
        let log = second.log();
        assert!(!log.contains("Join completed"), "{log}");
        if tries(&log) > before { Ok(()) } else { Err(log) }
    });
    let first = Agent::start_at(&program, address, &["-server", "-node=n1", "-bootstrap-expect=3"]);
    for agent in [&first, &second, &third] {
        agent.wait_for_leader();
        wait_for_peers(agent, 3);
    }
}

#[test]
fn development_agents_join_a_development_server() {
    let program = Program::ours();
    let patient = r#"-hcl=gossip_lan { probe_interval = "5s" probe_timeout = "3s" }"#;
    let first = Agent::start(&program, &["-dev", "-node=n1", patient]);
    first.put_with_retry("/v1/kv/shared", "yes");
    let join = format!("-join={}", first.address());
    for (node, role) in [("-node=client", "-server=false"), ("-node=n2", "-server")] {
        let agent = Agent::start(&program, &["-dev", node, role, &join, patient]);
        agent.wait_for_leader();
        assert_eq!(agent.request_with_retry("GET", "/v1/kv/shared?raw", b"").text(), "yes");
    }
}
