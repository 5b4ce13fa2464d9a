//! Measures the memory and CPU time that a caller without credentials can cause on each port of a
//! leader, and checks that three servers keep that leader. `cargo xtask attacks` runs it. `ATTACKS`
//! selects ports, such as `8300,8500`.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tests::attacks::{ATTACKS, Attack, Attacker, HARDENED, ROOT, Target};
use tests::usage::{cpu_time, peak_memory_mb};
use tests::{Agent, Cluster, Program, eventually};

/// Duration of each attack.
const DURATION: Duration = Duration::from_secs(3);
/// Connections of the attack from one address: the highest limit of any port.
const CONNECTIONS: usize = 200;
/// Growth at which an attack is stopped to protect the machine, in MB.
const STOP_MB: u64 = 1000;
/// Growth that one address may cause on a server with 512 MiB, in MB.
const GROWTH_MB_MAX: u64 = 300;

/// Returns the highest Raft term of all servers.
fn term(cluster: &Cluster) -> u64 {
    let of_server = |server: &Agent| {
        eventually("the term", Duration::from_secs(120), || {
            let response = server.request("GET", &format!("/v1/agent/self?token={ROOT}"), b"")?;
            let facts: serde_json::Value =
                serde_json::from_str(&response.text()).map_err(|_| response.text())?;
            facts["Stats"]["raft"]["term"]
                .as_str()
                .and_then(|term| term.parse().ok())
                .ok_or_else(|| response.text())
        })
    };
    cluster.servers.iter().map(of_server).max().unwrap_or(0)
}

/// Runs an attack. Returns the growth of the peak memory above `idle_mb`, and the CPU time in
/// cores.
fn measure(
    attack: &Attack,
    (server, target): (&Agent, &Target),
    connections: usize,
    idle_mb: u64,
) -> (u64, f64) {
    let (started, cpu_before, is_over) =
        (Instant::now(), cpu_time(server.pid()), AtomicBool::new(false));
    let growth = || peak_memory_mb(server.pid()).saturating_sub(idle_mb);
    let is_stopped = || is_over.load(Ordering::Relaxed);
    std::thread::scope(|scope| {
        for number in 0..connections {
            let attacker = Attacker {
                target,
                from: Ipv4Addr::new(127, 79, 1, 1),
                number,
                is_over: &is_stopped,
            };
            scope.spawn(move || {
                while !is_stopped() {
                    if (attack.run)(&attacker).is_err() {
                        // Refused attackers must not take the CPU from the servers.
                        std::thread::sleep(Duration::from_millis(connections as u64));
                    }
                }
            });
        }
        while started.elapsed() < DURATION && growth() < STOP_MB {
            std::thread::sleep(Duration::from_millis(20));
        }
        is_over.store(true, Ordering::Relaxed);
        (
            growth(),
            (cpu_time(server.pid()) - cpu_before).as_secs_f64() / started.elapsed().as_secs_f64(),
        )
    })
}

#[test]
fn callers_without_credentials_have_small_budgets() {
    let ports = std::env::var("ATTACKS").unwrap_or_default();
    let mut failed = Vec::new();
    println!("| port | attack | one connection | one address | elections |\n|---|---|---|---|---|");
    for attack in
        ATTACKS.iter().filter(|attack| ports.is_empty() || ports.contains(&attack.port.to_string()))
    {
        let mut cluster = Cluster { servers: Vec::new() };
        (0..3).for_each(|_| {
            cluster.add(&Program::ours().with_memory(512), &["-bootstrap-expect=3", HARDENED]);
        });
        let target = Target::of(&cluster.servers[cluster.leader()]);
        let leader = cluster
            .servers
            .iter()
            .find(|server| server.address() == target.address)
            .expect("the leader");
        let (term_before, idle_mb) = (term(&cluster), peak_memory_mb(leader.pid()));
        let [one, all] = [1, CONNECTIONS]
            .map(|connections| measure(attack, (leader, &target), connections, idle_mb));
        if all.0 >= STOP_MB {
            // It can need minutes for what it has received.
            leader.signal(nix::sys::signal::Signal::SIGKILL);
        }
        let elections = (all.0 < STOP_MB).then(|| term(&cluster) - term_before);
        let cell = |(megabytes, cores): (u64, f64)| format!("{megabytes} MB, {cores:.2} cores");
        let shown = elections.map_or("stopped".to_owned(), |count| count.to_string());
        println!("| {} | {} | {} | {} | {shown} |", attack.port, attack.name, cell(one), cell(all));
        if elections != Some(0) || all.0 > GROWTH_MB_MAX {
            failed.push((attack.port, attack.name));
        }
    }
    assert!(failed.is_empty(), "an election, or more than {GROWTH_MB_MAX} MB: {failed:?}");
}
