//! Tests of graceful stops of servers, while other agents send them writes.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tests::pki::TestCa;
use tests::{Agent, Cluster, LoopbackAddress, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(60);
const WRITERS_PER_AGENT: usize = 4;
const SETTINGS: &str = r#"verify_incoming_rpc = true verify_outgoing = true
    performance { raft_multiplier = 3 leave_drain_time = "0s" rpc_hold_timeout = "20s" }
    acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;

/// Stops the writers, also after a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Creates keys through agents while an action runs. Returns the writes that failed, or that found
/// their own key because they were applied twice.
fn failures_during(round: usize, agents: &[LoopbackAddress], action: impl FnOnce()) -> Vec<String> {
    let (stop, count, failures) =
        (AtomicBool::new(false), AtomicUsize::new(0), Mutex::new(Vec::new()));
    let write = |agent: &LoopbackAddress| {
        while !stop.load(Relaxed) {
            let path = format!("/v1/kv/{round}/{}?cas=0", count.fetch_add(1, Relaxed));
            let response = http::request(agent.port(8500), "PUT", &path, &[], b"x");
            let text = response.map_or_else(|error| error, |response| response.text());
            if text != "true" {
                failures.lock().expect("no panic").push(text);
            }
        }
    };
    let more_writes = || {
        let wanted = count.load(Relaxed) + 50;
        eventually("writes", TIMEOUT, || {
            (count.load(Relaxed) > wanted).then_some(()).ok_or_else(String::new)
        });
    };
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for agent in agents.iter().flat_map(|agent| [agent; WRITERS_PER_AGENT]) {
            scope.spawn(|| write(agent));
        }
        more_writes();
        action();
        more_writes();
    });
    failures.into_inner().expect("no panic")
}

#[test]
fn no_write_fails_or_repeats_while_servers_restart_and_leave() {
    let (program, ca) = (Program::ours(), TestCa::new("drain"));
    ca.issue("agent", &["server.dc1.consul"], 2100);
    let settings = format!("-hcl={}{SETTINGS}", ca.config("agent"));
    let mut cluster = Cluster::start(&program, 3, &[&settings]);
    let join = format!("-retry-join={}", cluster.servers[0].address());
    let client = Agent::start(&program, &["-node=c", &settings, &join]);
    client.wait_until_registered("c");
    // Each server stops once, and so do the leader and the server of the client agent.
    for round in 0..4 {
        let leaves = round == 3;
        let at = if leaves { cluster.leader() } else { round };
        let mut others: Vec<_> = cluster.servers.iter().map(Agent::address).collect();
        others[at] = client.address();
        let server = &mut cluster.servers[at];
        let failures = failures_during(round, &others, || {
            if leaves {
                server.put("/v1/agent/leave", "");
                server.wait_until_ended();
            } else {
                server.terminate();
            }
        });
        assert_eq!(failures, [""; 0], "round {round}");
        if !leaves {
            server.restart();
            server.put_with_retry(&format!("/v1/kv/back-{round}"), "x");
            eventually("the server to catch up", TIMEOUT, || {
                let found = server.request("GET", &format!("/v1/kv/back-{round}?stale"), b"")?;
                (found.status == 200).then_some(()).ok_or_else(|| found.text())
            });
            cluster.wait_for_voters(3);
        }
    }
}
