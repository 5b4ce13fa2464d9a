//! A run with one seed, and the tests of the simulation itself.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Once;
use std::time::Duration;

use fault_injection::InjectedBug;
use rand::Rng as _;

use super::{clients, disk, faults, forgetting, host, liveness, servers, views, world};

/// Minimum and maximum time with faults, and the time without faults after it.
const FAULT_TIME: (u64, u64) = (5, 25);
const PEACE: Duration = Duration::from_secs(22);
/// Part of the time without faults in which the clients are still active.
const LAST_WORK: Duration = Duration::from_secs(15);
/// Time after the clients have stopped within which all servers must have the same state.
const CONVERGENCE: Duration = Duration::from_secs(30);

/// Bugs that the simulation must detect when they are injected, by name.
const FLAWS: [(&str, InjectedBug); 10] = [
    ("no-sync", InjectedBug::NoSync),
    ("stale-read", InjectedBug::StaleRead),
    ("no-lock-delay", InjectedBug::NoLockDelay),
    ("lost-wake-up", InjectedBug::LostWakeUp),
    ("no-receipt", InjectedBug::NoReceipt),
    ("forgetful-vote", InjectedBug::ForgetfulVote),
    ("endless-leader", InjectedBug::EndlessLeader),
    ("forgotten-lease", InjectedBug::ForgottenLease),
    ("kept-voter", InjectedBug::KeptVoter),
    ("fixed-timeouts", InjectedBug::FixedTimeouts),
];

thread_local! {
    /// Messages of panics in a run. Tasks would otherwise hide them.
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Returns the messages of the panics on this thread since the last call.
pub fn take_panics() -> Vec<String> {
    PANICS.take()
}

struct Verdict {
    broken: Vec<String>,
    trace: u64,
    facts: String,
}

/// Runs a function on a new simulated thread, with a directory for the disks.
pub fn on_simulated_thread<T: Send + 'static>(
    seed: u64,
    run: impl FnOnce(&Path) -> T + Send + 'static,
) -> T {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if fault_injection::is_simulated() {
                PANICS.with_borrow_mut(|panics| panics.push(panic.to_string()));
            }
            hook(panic);
        }));
    });
    // Created outside the simulated thread, because its name is random.
    let dir =
        tempfile::Builder::new().prefix("simulation").tempdir_in(memory_dir()).expect("a folder");
    let root = dir.path().to_owned();
    let thread = std::thread::Builder::new().stack_size(16 * 1024 * 1024).spawn(move || {
        host::simulate(seed);
        run(&root)
    });
    thread.expect("a thread").join().expect("the simulation itself does not panic")
}

fn simulate(seed: u64, bug: Option<InjectedBug>) -> Verdict {
    on_simulated_thread(seed, move |root| {
        fault_injection::set_bug(bug);
        if seed % 50 != 3 {
            return run(seed, root);
        }
        finish(forgetting::forget_a_write(seed, root), "forgotten-writes=1")
    })
}

fn simulate_liveness(seed: u64, bug: Option<InjectedBug>) -> Verdict {
    on_simulated_thread(seed, move |root| {
        fault_injection::set_bug(bug);
        let mut broken = Vec::new();
        if seed % 20 == 2 {
            liveness::restart_during_lease(seed, root);
        } else if seed % 100 == 7 {
            liveness::restart_during_catch_up(seed, root);
        } else if seed % 20 == 5 {
            views::follow_changes(seed, root);
        } else if seed % 20 >= 17 {
            liveness::keep_instances(seed, root);
        } else {
            broken = liveness::outlast_faults(seed, root);
        }
        finish(broken, "")
    })
}

/// Ends a run, and adds the violations and the counters of the world to those of the caller.
fn finish(mut broken: Vec<String>, facts: &str) -> Verdict {
    let disk: u64 = servers::all().map(|server| disk::operations(server - 1)).sum();
    let verdict = world::with(|world| {
        broken.append(&mut world.violations);
        broken.append(&mut take_panics());
        let (faults, messages) = (world.faults, world.messages);
        let facts = format!("faults={faults} messages={messages} disk-operations={disk} {facts}");
        Verdict { broken, trace: world.trace(), facts }
    });
    world::end();
    verdict
}

fn run(seed: u64, root: &Path) -> Verdict {
    let random = &mut <rand::rngs::StdRng as rand::SeedableRng>::seed_from_u64(seed);
    let expect = [3, 3, 3, 5, 5][random.random_range(0..5)];
    let count = expect + random.random_range(0..=2);
    let plan = servers::Plan {
        snapshot_threshold: [10, 50, 200, 5000][random.random_range(0..4)],
        trailing_logs: [0, 5, 50][random.random_range(0..3)],
        ..servers::Plan::new(root, expect)
    };
    servers::create(seed, count, plan);
    world::with(|world| world.note(&format!("{count} servers, {expect} begin")));
    faults::change_conditions();
    (1..=expect).for_each(servers::start);
    clients::start(random.random_range(2..6), random.random_range(0..4), random.random_range(1..3));

    let inject_faults = Duration::from_secs(random.random_range(FAULT_TIME.0..FAULT_TIME.1));
    let heal = inject_faults.as_nanos() as u64;
    world::after(Duration::from_secs(random.random_range(0..4)), move || {
        faults::inject_faults(
            heal,
            if seed % 2 == 1 { faults::Extra::Damage } else { faults::Extra::Removals },
        );
    });
    world::run_until(heal);
    faults::heal();
    let end = heal + LAST_WORK.as_nanos() as u64;
    clients::end_at(end);
    world::run_until(end);
    world::on_machine(world::CLIENTS, || drop(tokio::spawn(clients::read_all_pairs())));
    world::run_until(heal + PEACE.as_nanos() as u64);
    let converged = converge();
    let mut history = clients::take_history();
    // Messages sent before the last change of the network can be delayed by up to the timeout of a
    // connection.
    let mut broken = history.find_violations(Duration::from_nanos(heal) + Duration::from_secs(9));
    broken.extend(converged.err());
    let calls: usize = history.pairs.values().map(Vec::len).sum();
    let (holds, watch_responses) =
        (history.holds.len(), history.watch_responses.values().map(Vec::len).sum::<usize>());
    finish(broken, &format!("calls={calls} holds={holds} sights={watch_responses}"))
}

/// Returns a directory in memory, if possible.
fn memory_dir() -> PathBuf {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() }
}

/// Waits until all members have the same state. Fails after [`CONVERGENCE`].
pub fn converge() -> Result<(), String> {
    let deadline = host::now() + CONVERGENCE.as_nanos() as u64;
    loop {
        let states = states();
        let Some(((_, first), rest)) = states.split_first() else {
            return Err("no server is a member".to_owned());
        };
        if rest.iter().all(|(_, state)| state == first) {
            return Ok(());
        }
        if host::now() > deadline {
            let indexes: Vec<String> =
                states.iter().map(|(server, it)| format!("{server}: {}", it.0)).collect();
            return Err(format!(
                "the servers did not come to the same state; indexes {}",
                indexes.join(", ")
            ));
        }
        world::run_until(host::now() + 500_000_000);
    }
}

/// Returns the index and the content of the state of each server in the cluster.
fn states() -> Vec<(usize, (u64, Vec<u8>))> {
    let of = |server: usize| {
        let local = world::with(|world| world.service(server))?.0;
        let members = local.raft().members();
        if !members.iter().any(|member| member.id == local.raft().id()) {
            return None;
        }
        let view = local.raft().reader().view();
        let mut bytes = Vec::new();
        view.snapshot().write_to(&mut bytes).expect("memory takes everything");
        Some((server, (view.index(), bytes)))
    };
    servers::all().filter_map(of).collect()
}

/// Returns an environment variable if it is set and not empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

/// Runs the seed in `SIMULATION_SEED`. `cargo xtask simulate` starts one process per seed.
#[test]
fn one_seed() {
    let seed = variable("SIMULATION_SEED").and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let wanted = variable("SIMULATION_FLAW").unwrap_or_default();
    let bug = FLAWS.iter().find(|(name, _)| *name == wanted).map(|(_, bug)| *bug);
    assert!(bug.is_some() || wanted.is_empty(), "no flaw has the name {wanted:?}");
    if let Some(level) = variable("SIMULATION_LOG") {
        tracing_subscriber::fmt().with_env_filter(level).with_writer(std::io::stderr).init();
    }
    let (verdict, mode) = match variable("SIMULATION_LIVENESS") {
        Some(_) => (simulate_liveness(seed, bug), " --liveness"),
        None => (simulate(seed, bug), ""),
    };
    let word = if verdict.broken.is_empty() { "kept" } else { "BROKEN" };
    println!("simulation: seed={seed} {word} trace={:016x} {}", verdict.trace, verdict.facts);
    for broken in &verdict.broken {
        println!("  {broken}");
    }
    assert!(verdict.broken.is_empty(), "repeat it with: cargo xtask simulate{mode} --seed={seed}");
}

#[test]
fn a_majority_works_beside_broken_links_and_bad_disks() {
    for seed in [1, 2, 7, 8, 15, 360, 511, 1687, 3370] {
        assert_eq!(simulate_liveness(seed, None).broken, [""; 0], "seed {seed}");
    }
}

#[test]
fn shared_instances_keep_their_true_status_beside_faulty_servers() {
    for seed in [17, 97] {
        assert_eq!(simulate_liveness(seed, None).broken, [""; 0], "seed {seed}");
    }
}

#[test]
fn views_equal_fresh_queries_through_faults_new_permissions_and_a_restore() {
    for seed in [5, 25] {
        assert_eq!(simulate_liveness(seed, None).broken, [""; 0], "seed {seed}");
    }
}

#[test]
fn the_liveness_mode_finds_each_seeded_bug() {
    let cases: [(_, &[u64], _); 4] = [
        (InjectedBug::EndlessLeader, &[9, 4], "reports the lost leader"),
        (InjectedBug::ForgottenLease, &[2, 22, 42, 62], "two servers have a lease"),
        (InjectedBug::KeptVoter, &[33], "the voters are"),
        (InjectedBug::FixedTimeouts, &[16, 21, 28, 15], "No cluster leader"),
    ];
    for (bug, seeds, text) in cases {
        let finds = |seed: &u64| simulate_liveness(*seed, Some(bug)).broken.concat().contains(text);
        assert!(seeds.iter().any(finds), "{bug:?} is not found by the seeds {seeds:?}");
    }
}

/// Runs seeds concurrently, each in its own process, and returns their results.
fn in_processes(seeds: &[u64]) -> Vec<String> {
    let program = std::env::current_exe().expect("this program has a path");
    let start = |seed: &u64| {
        let mut command = Command::new(&program);
        command.args(["simulation::run::one_seed", "--exact", "--nocapture", "--test-threads=1"]);
        command.env("SIMULATION_SEED", seed.to_string()).env_remove("SIMULATION_FLAW");
        command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("this program starts")
    };
    let running: Vec<Child> = seeds.iter().map(start).collect();
    let verdict = |process: Child| {
        let output = process.wait_with_output().expect("it ends");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{text}");
        text.lines().find(|line| line.contains("simulation: ")).expect("a verdict").to_owned()
    };
    running.into_iter().map(verdict).collect()
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let verdicts = in_processes(&[7, 7, 18]);
    assert_eq!(verdicts[0], verdicts[1]);
    let trace = |verdict: &str| {
        verdict.split(' ').find(|word| word.starts_with("trace=")).map(str::to_owned)
    };
    assert_ne!(trace(&verdicts[0]), trace(&verdicts[2]));
}
