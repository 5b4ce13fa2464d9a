//! Tests of faults that last, with ACLs and TLS: a lost majority, broken links, servers that never
//! return, slow disks and removed Raft data.

use std::process::Command;
use std::time::{Duration, Instant};

use tests::machines::{self, Machine};
use tests::pki::TestCa;
use tests::{Agent, Cluster, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(120);
const TOKEN: &str = "5b0c7a3e-41d2-4c8f-9a66-0d5f3e1b7c24";

/// Returns an authority, and the argument for servers with its certificate and with ACLs.
fn secure() -> (TestCa, String) {
    let authority = TestCa::new("outages");
    authority.issue("server", &["server.dc1.consul"], 2090);
    let argument = format!(
        r#"-hcl={}
        verify_outgoing = true verify_incoming_rpc = true verify_server_hostname = true
        acl {{ enabled = true default_policy = "deny" tokens {{ master = "{TOKEN}" default = "{TOKEN}" }} }}
        autopilot {{ server_stabilization_time = "1s" }} disable_update_check = true"#,
        authority.config("server")
    );
    (authority, argument)
}

/// Repeats a request until it succeeds with this body.
fn until(wanted: &str, request: impl Fn() -> Result<http::Response, String>) {
    eventually(wanted, TIMEOUT, || {
        let response = request()?;
        if response.status == 200 && response.text().trim() == wanted {
            Ok(())
        } else {
            Err(response.text())
        }
    });
}

fn write(agent: &Agent, key: &str) {
    until("true", || agent.request("PUT", &format!("/v1/kv/{key}"), b"value"));
}

fn get(agent: &Agent, path: &str) -> http::Response {
    agent.request("GET", path, b"").expect("a response")
}

fn measured(what: &str, since: Instant) {
    println!("measured: {what} after {:.1} s", since.elapsed().as_secs_f64());
}

#[test]
fn a_server_without_a_majority_admits_it_and_answers_stale_reads() {
    let (_authority, secure) = secure();
    let hold = r#"-hcl=performance { rpc_hold_timeout = "1s" }"#;
    let mut cluster = Cluster::start(&Program::ours(), 3, &[&secure, hold]);
    // A restarted server only applies the entries that it knows to be committed.
    ["key", "later"].into_iter().for_each(|key| write(&cluster.servers[0], key));
    let mut last = cluster.servers.remove(cluster.leader());
    drop(cluster);
    for what in ["no leader without a majority", "no leader after a restart"] {
        let since = Instant::now();
        until("\"\"", || last.request("GET", "/v1/status/leader", b""));
        measured(what, since);
        let stale = get(&last, "/v1/kv/key?stale&raw");
        assert_eq!(
            (&*stale.text(), stale.header("x-consul-knownleader")),
            ("value", Some("false"))
        );
        assert_ne!(stale.header("x-consul-lastcontact"), Some("0"));
        assert_eq!(get(&last, "/v1/kv/key?max_stale=1s").text(), "No cluster leader");
        let stream = get(&last, "/v1/kv/key?stream&max_stale=1s").text();
        assert!(
            stream.starts_with("event: end") && stream.contains("No cluster leader"),
            "{stream}"
        );
        // This is the limit of DNS.
        assert_eq!(get(&last, "/v1/kv/key?raw&max_stale=87600h").text(), "value");
        assert_eq!(last.get_json("/v1/agent/self")["Stats"]["consul"]["leader"], "false");
        let configuration = get(&last, "/v1/operator/raft/configuration?stale").json().to_string();
        assert!(!configuration.contains(r#""Leader":true"#), "{configuration}");
        assert_eq!(get(&last, "/v1/agent/ready").status, 503);
        assert_eq!(get(&last, "/v1/agent/ready?stale").status, 200);
        last.put("/v1/agent/cut-off", "");
        assert_eq!(get(&last, "/v1/agent/ready?stale").status, 503);
        last.restart();
    }
}

#[test]
fn a_cache_without_a_majority_reports_its_age_and_follows_a_rebuilt_cluster() {
    const HEALTH: &str = "/v1/health/service/db";
    let (_authority, secure) = secure();
    let settings = r#"-hcl=performance { rpc_hold_timeout = "1s" } discovery_max_stale = "1h""#;
    let mut cluster = Cluster::start(&Program::ours(), 3, &[&secure, settings]);
    let register = |agent: &Agent, address: &str| {
        let body = format!(r#"{{"Node":"x","Address":"{address}","Service":{{"Service":"db"}}}}"#);
        until("true", || agent.request("PUT", "/v1/catalog/register", body.as_bytes()));
    };
    let cached = |agent: &Agent, address: &str, has_leader: &str| {
        eventually(&format!("{address} with the leader {has_leader}"), TIMEOUT, || {
            let response = agent.request("GET", &format!("{HEALTH}?cached"), b"")?;
            let leader = response.header("x-consul-knownleader");
            let is_wanted = response.text().contains(address) && leader == Some(has_leader);
            if is_wanted { Ok(response) } else { Err(format!("{leader:?} {}", response.text())) }
        })
    };
    register(&cluster.servers[0], "192.0.2.1");
    cached(&cluster.servers[0], "192.0.2.1", "true");
    cluster.servers[1..].iter_mut().for_each(Agent::kill);
    let lost = cached(&cluster.servers[0], "192.0.2.1", "false");
    assert_ne!(lost.header("age"), Some("0"));
    for query in ["cached&max_stale=1s", "leader"] {
        let response = get(&cluster.servers[0], &format!("{HEALTH}?{query}"));
        assert_eq!(response.text(), "No cluster leader", "{query}");
    }
    cluster.servers[1].restart();
    cached(&cluster.servers[0], "192.0.2.1", "true");

    // Without ACLs, because an empty cluster would refuse the token and so end the cached query.
    let mut server = Agent::server(&Program::ours(), &["-node=n1"]);
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(&Program::ours(), &["-node=c1", &join, settings]);
    (0..50).for_each(|_| write(&server, "key"));
    register(&server, "192.0.2.2");
    cached(&client, "192.0.2.2", "true");
    server.kill();
    cached(&client, "192.0.2.2", "false");
    std::fs::remove_dir_all(server.data_dir().join("raft")).unwrap();
    server.restart();
    register(&server, "192.0.2.3");
    client.put(&format!("/v1/agent/join/{}", server.address()), "");
    cached(&client, "192.0.2.3", "true");
}

#[test]
fn a_deleted_token_stays_invalid_without_a_leader() {
    let (_authority, secure) = secure();
    let settings = r#"-hcl=performance { rpc_hold_timeout = "1s" }"#;
    let mut cluster = Cluster::start(&Program::ours(), 2, &[&secure, settings]);
    let join = format!("-retry-join={}", cluster.servers[0].address());
    let ttl = r#"-hcl=acl { token_ttl = "1ms" }"#;
    let client = Agent::start(&Program::ours(), &["-node=c1", &secure, &join, ttl]);
    write(&client, "key");
    let body = br#"{"Policies": [{"Name": "global-management"}]}"#;
    let token = client.request_with_retry("PUT", "/v1/acl/token", body).json();
    let [id, secret] = ["AccessorID", "SecretID"].map(|name| token[name].as_str().expect(name));
    let path = format!("/v1/agent/self?token={secret}");
    assert_eq!(get(&client, &path).status, 200);
    client.request_with_retry("DELETE", &format!("/v1/acl/token/{id}"), b"");
    write(&client, "later");
    until("value", || cluster.servers[0].request("GET", "/v1/kv/later?raw&stale", b""));
    cluster.servers[1].kill();
    until("\"\"", || cluster.servers[0].request("GET", "/v1/status/leader", b""));
    assert_eq!(get(&client, &path).status, 403);
}

#[test]
fn a_removal_that_would_leave_no_majority_is_refused() {
    let (_authority, secure) = secure();
    let mut cluster = Cluster::start(&Program::ours(), 3, &[&secure]);
    write(&cluster.servers[0], "key");
    cluster.servers[2].kill();
    write(&cluster.servers[0], "key");
    let address = cluster.servers[cluster.follower()].address().port(8300);
    let path = format!("/v1/operator/raft/peer?address={address}");
    let refusal = cluster.servers[0].request("DELETE", &path, b"").expect("a response").text();
    assert!(refusal.contains("start or remove the failed servers first"), "{refusal}");
    write(&cluster.servers[0], "key");
}

/// Replaces the server `n3` after `lose` has ended it.
fn replace(what: &str, lose: impl FnOnce(&mut Cluster)) {
    let (_authority, secure) = secure();
    let mut cluster = Cluster::start(&Program::ours(), 3, &[&secure]);
    write(&cluster.servers[0], "key");
    lose(&mut cluster);
    let since = Instant::now();
    cluster.add(&Program::ours(), &[&secure]);
    eventually("three voters", TIMEOUT, || {
        let rows = cluster.configuration(3);
        if rows == ["n1", "n2", "n4"].map(|name| (name.to_owned(), true)) {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    });
    measured(&format!("three voters {what}"), since);
    cluster.servers[0].kill();
    write(&cluster.servers[3], "key");
}

#[test]
fn a_pruned_server_loses_its_vote() {
    replace("without a pruned server", |cluster| {
        cluster.servers[2].kill();
        eventually("the failure", TIMEOUT, || {
            let members = cluster.servers[0].output_of(&["members"]);
            if members.contains("failed") || members.contains("left") {
                Ok(())
            } else {
                Err(members)
            }
        });
        cluster.servers[0].put("/v1/agent/force-leave/n3?prune", "");
    });
}

#[test]
fn a_server_that_does_not_return_from_a_power_cut_loses_its_vote() {
    replace("without a server that gossip does not know", |cluster| {
        cluster.servers.iter_mut().for_each(Agent::kill);
        cluster.servers[..2].iter_mut().for_each(Agent::restart);
    });
}

#[test]
fn a_server_that_returns_as_a_client_loses_its_vote() {
    let dir = tempfile::tempdir().unwrap();
    let role = dir.path().join("role.hcl");
    std::fs::write(&role, "server = true").unwrap();
    let (_authority, secure) = secure();
    let cluster = Cluster::start(&Program::ours(), 2, &[&secure]);
    let (file, join) = (
        format!("-config-file={}", role.display()),
        format!("-retry-join={}", cluster.servers[0].address()),
    );
    let mut third = Agent::start(&Program::ours(), &[&secure, "-node=n3", &file, &join]);
    cluster.wait_for_voters(3);
    std::fs::write(&role, "server = false").unwrap();
    third.restart();
    cluster.wait_for_voters(2);
}

/// Library that delays each sync by 350 ms while the file in `SLOW_DISK` exists.
const SLOW_DISK: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) usleep(350000);
    return syscall(SYS_fsync, file);
}
int fdatasync(int file) { return fsync(file); }
"#;

/// Compiles [`SLOW_DISK`]. Returns the paths of the library and of the file that enables it.
fn slow_disk(dir: &std::path::Path) -> [String; 2] {
    let [source, library, switch] =
        ["slow.c", "slow.so", "on"].map(|name| dir.join(name).display().to_string());
    std::fs::write(&source, SLOW_DISK).unwrap();
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o", &library, &source]).status();
    assert!(compiled.unwrap().success());
    [library, switch]
}

#[test]
fn a_single_server_with_a_slow_disk_leads_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let [library, switch] = slow_disk(dir.path());
    let mut server = Agent::start_with(
        &Program::ours(),
        tests::LoopbackAddress::free(),
        &[("LD_PRELOAD", &library), ("SLOW_DISK", &switch)],
        &["-server", "-bootstrap-expect=1"],
    );
    write(&server, "key");
    std::fs::write(&switch, "").unwrap();
    server.restart();
    write(&server, "key");
}

#[test]
fn servers_with_slow_disks_elect_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let [library, switch] = slow_disk(dir.path());
    let (_authority, secure) = secure();
    let addresses = [(); 3].map(|()| tests::LoopbackAddress::free());
    let start = |number: usize| {
        let (name, join) = (format!("-node=n{number}"), format!("-retry-join={}", addresses[0]));
        let environment = [("LD_PRELOAD", &*library), ("SLOW_DISK", &*switch)];
        let arguments =
            ["-server", "-bootstrap-expect=3", "-retry-interval=1s", &secure, &name, &join];
        Agent::start_with(&Program::ours(), addresses[number], &environment, &arguments)
    };
    let mut cluster = Cluster { servers: (0..3).map(start).collect() };
    cluster.servers.iter().for_each(|server| write(server, "key"));
    std::fs::write(&switch, "").unwrap();
    cluster.servers.remove(cluster.leader());
    let since = Instant::now();
    write(&cluster.servers[0], "key");
    measured("a write with slow disks and a new leader", since);
}

#[test]
fn servers_whose_raft_data_was_removed_form_a_new_cluster_only_together() {
    let (_authority, secure) = secure();
    for count in [3, 1] {
        let mut cluster = Cluster::start(&Program::ours(), count, &[&secure]);
        write(&cluster.servers[0], "saved");
        let snapshot = get(&cluster.servers[0], "/v1/snapshot").body;
        write(&cluster.servers[0], "later");
        // One server with data prevents a new cluster.
        for kept in [1, 0] {
            for server in &cluster.servers {
                until("value", || server.request("GET", "/v1/kv/later?raw&stale", b""));
            }
            // The leader stops last and closes its log, so that it has every entry.
            let leader = cluster.leader();
            cluster.servers.swap(0, leader);
            cluster.servers[1..].iter_mut().for_each(Agent::kill);
            cluster.servers[0].terminate();
            for server in &cluster.servers[kept..] {
                std::fs::remove_dir_all(server.data_dir().join("raft")).unwrap();
            }
            cluster.servers.iter_mut().for_each(Agent::restart);
        }
        let since = Instant::now();
        until("", || cluster.servers[0].request("PUT", "/v1/snapshot", &snapshot));
        measured(&format!("a restore into {count} emptied servers"), since);
        for server in &cluster.servers {
            until(r#"["saved"]"#, || server.request("GET", "/v1/kv/?keys&stale", b""));
        }
    }
}

fn send(machine: &Machine, method: &str, path: &str, body: &str) -> Result<http::Response, String> {
    http::request(machine.http(), method, path, &[], body.as_bytes())
}

/// Starts three servers on their own machines. The leader comes first.
fn machines(arguments: &[&str]) -> [Machine; 3] {
    let mut all = [1, 2, 3].map(|number| Machine::new(&Program::ours(), number));
    let arguments: Vec<String> = arguments.iter().map(|it| (*it).to_owned()).collect();
    all.iter_mut().for_each(|machine| machine.start(&arguments));
    all.iter().for_each(|machine| until("true", || send(machine, "PUT", "/v1/kv/key", "old")));
    let leader = send(&all[0], "GET", "/v1/status/leader", "").unwrap().text();
    all.sort_by_key(|machine| !leader.contains(&format!("{}:", machine.ip())));
    all
}

fn cut(first: &Machine, second: &Machine) {
    first.drop_packets_from(second);
    second.drop_packets_from(first);
}

const JOIN: &str = r#"-hcl=bootstrap_expect = 3 retry_join = ["10.77.1.1"] retry_interval = "1s""#;

#[test]
#[ignore = "needs root"]
fn a_restart_during_a_lease_causes_no_outdated_read() {
    if !machines::enter("outages::a_restart_during_a_lease_causes_no_outdated_read") {
        return;
    }
    let (_authority, secure) = secure();
    let arguments =
        [&secure, JOIN, r#"-hcl=performance { raft_multiplier = 5 rpc_hold_timeout = "1s" }"#];
    let [leader, mut restarted, candidate] = machines(&arguments);
    // A candidate that has missed a write gets no vote, so the first registrations must be over.
    for number in 1..=3 {
        eventually("the registration", TIMEOUT, || {
            let node = send(&leader, "GET", &format!("/v1/catalog/node/n{number}"), "")?.text();
            if node.contains("lan_ipv4") { Ok(()) } else { Err(node) }
        });
    }
    cut(&leader, &candidate);
    eventually("the end of the election timeout", TIMEOUT, || {
        let response = send(&candidate, "GET", "/v1/kv/key?stale", "")?;
        let age = response.header("x-consul-lastcontact").and_then(|it| it.parse::<u64>().ok());
        if age > Some(4000) { Ok(()) } else { Err(format!("{age:?}")) }
    });
    cut(&leader, &restarted);
    restarted.start(&arguments.map(str::to_owned));
    eventually("another leader", TIMEOUT, || {
        let named = send(&candidate, "GET", "/v1/status/leader", "")?.text();
        if named.contains(':') && !named.contains(&format!("{}:", leader.ip())) {
            Ok(())
        } else {
            Err(named)
        }
    });
    until("true", || send(&candidate, "PUT", "/v1/kv/key", "new"));
    assert_ne!(send(&leader, "GET", "/v1/kv/key?raw", "").unwrap().text(), "old");
}

#[test]
#[ignore = "needs root"]
fn all_servers_work_while_one_link_is_broken() {
    if !machines::enter("outages::all_servers_work_while_one_link_is_broken") {
        return;
    }
    let (_authority, secure) = secure();
    let all = machines(&[&secure, JOIN]);
    cut(&all[0], &all[2]);
    let since = Instant::now();
    until("true", || send(&all[2], "PUT", "/v1/kv/key", "new"));
    measured("a write through a server without a link to the leader", since);
    let snapshot = send(&all[2], "GET", "/v1/snapshot", "").unwrap();
    assert_eq!(snapshot.status, 200, "{}", snapshot.text());
    until("", || http::request(all[2].http(), "PUT", "/v1/snapshot", &[], &snapshot.body));
    for machine in &all {
        until("new", || send(machine, "GET", "/v1/kv/key?raw&stale", ""));
    }
    measured("all states current despite a broken link", since);
}

#[test]
#[ignore = "needs root"]
fn requests_avoid_a_link_that_drops_large_packets() {
    if !machines::enter("outages::requests_avoid_a_link_that_drops_large_packets") {
        return;
    }
    let (_authority, secure) = secure();
    let [leader, _relay, follower] = machines(&[&secure, JOIN]);
    leader.drop_large_packets_from(&follower);
    let since = Instant::now();
    until("true", || send(&follower, "PUT", "/v1/kv/key", &"x".repeat(5000)));
    measured("a large write despite a wrong MTU", since);
}

#[test]
#[ignore = "needs root"]
fn a_leader_whose_host_drops_large_packets_steps_down() {
    if !machines::enter("outages::a_leader_whose_host_drops_large_packets_steps_down") {
        return;
    }
    let (_authority, secure) = secure();
    let [leader, first, second] = machines(&[&secure, JOIN]);
    leader.drop_large_packets_from(&first);
    leader.drop_large_packets_from(&second);
    let since = Instant::now();
    until("true", || send(&first, "PUT", "/v1/kv/key", &"x".repeat(5000)));
    measured("a large write despite a wrong MTU at the leader", since);
}
