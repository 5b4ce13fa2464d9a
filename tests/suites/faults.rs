//! Test of five servers in an unreliable network: partitions, one-way failures, stopped and killed
//! processes, full disks and new addresses. Clients constantly use keys. Their histories must be
//! linearizable, and no acknowledged write may be lost.
//!
//! `cargo xtask faults [RUNS]` executes many runs, also with the real Consul. `FAULTS_SEED` selects
//! the faults of one run.

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tests::Program;
use tests::fleet::Fleet;
use tests::kv_clients::KeyUsers;
use tests::machines::enter;

/// Time with faults, and time for which the clients continue after the last one was repaired.
const FAULT_TIME: Duration = Duration::from_secs(25);
const REST: Duration = Duration::from_secs(4);

/// Executes one run. Returns the number of keys whose history is not linearizable.
fn run(program: &Program, seed: u64, mode: &'static str) -> usize {
    let mut random = StdRng::seed_from_u64(seed);
    let mut fleet = Fleet::start(program, 0, &[]);
    fleet.wait_until_well();
    let mut users = KeyUsers::start(fleet.addresses(), seed, mode);
    let (started, mut faults) = (Instant::now(), Vec::new());
    while started.elapsed() < FAULT_TIME {
        std::thread::sleep(Duration::from_millis(random.random_range(0..2500)));
        faults.push(fleet.one_fault(&mut random));
    }
    fleet.wait_until_well();
    std::thread::sleep(REST);
    users.stop();
    let checked = users.check_history(Duration::ZERO);
    let (name, broken) =
        (if program.is_oracle { "Consul 1.8.7" } else { "Concord" }, checked.broken.len());
    let (calls, keys) = (checked.calls, checked.keys);
    println!(
        "faults: program={name:?} seed={seed} faults={} calls={calls} keys={keys} broken={broken} {faults:?}",
        faults.len()
    );
    checked.broken.iter().for_each(|history| println!("{history}"));
    broken
}

#[test]
fn what_is_promised_holds_in_a_network_that_fails() {
    if !enter("what_is_promised_holds_in_a_network_that_fails") {
        return;
    }
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seed = number("FAULTS_SEED").unwrap_or(1);
    // For the real Consul, anomalies are only printed.
    if number("FAULTS_OF_CONSUL").is_some() {
        let oracle = Program::required_oracle();
        run(&oracle, seed, "?consistent");
        return;
    }
    assert_eq!(run(&Program::ours(), seed, ""), 0, "seed {seed}");
}
