//! One, three or five servers whose disks are all equally slow. They must elect a leader and keep
//! it: in a new cluster, after a restart of all servers, after a transfer, and after a failure.

use std::path::Path;
use std::time::Duration;

use raft::RaftNode;
use server::request::Consistency;

use super::world::{self, run_for};
use super::{run, servers};

const SIZES: [usize; 3] = [1, 3, 5];
/// Durations of a write, in milliseconds. A vote needs two syncs, so the last one stands for a disk
/// that takes a second for each.
const WRITES_MS: [u64; 4] = [1, 120, 500, 2000];
/// Default number of seeds, one for each size and disk; `SIMULATION_SEEDS` overrides it.
const SEEDS: u64 = (SIZES.len() * WRITES_MS.len()) as u64;
/// Time for an election on fast disks.
const ELECTION: Duration = Duration::from_secs(2);
/// Number of writes that may add to that time. An election needs six, one after the other.
const ELECTION_WRITES: u32 = 10;
/// Time for which a leader must stay.
const CALM: Duration = Duration::from_secs(8);
const STEP: Duration = Duration::from_millis(50);

fn raft_of(server: usize) -> Option<RaftNode> {
    Some(world::with(|world| world.service(server))?.0.raft().clone())
}

/// Returns the server that can answer reads, and its term.
fn leader() -> Option<(usize, u64)> {
    servers::running().find_map(|server| {
        let raft = raft_of(server).filter(|it| it.is_ready_to_read(Consistency::Default))?;
        Some((server, raft.leadership().current().term))
    })
}

/// Waits for a leader of a term after `former`, and checks that it stays.
fn settle(when: &str, former: u64, limit: Duration) -> Result<(usize, u64), String> {
    let mut waited = Duration::ZERO;
    let elected = loop {
        match leader().filter(|(_, term)| *term > former) {
            Some(elected) => break elected,
            None if waited >= limit => return Err(format!("no leader {limit:?} after {when}")),
            None => run_for(STEP),
        }
        waited += STEP;
    };
    world::with(|world| world.note(&format!("leader {elected:?} {waited:?} after {when}")));
    run_for(CALM);
    match leader() {
        Some(current) if current == elected => Ok(elected),
        current => Err(format!("the leader {elected:?} after {when} became {current:?}")),
    }
}

/// Runs one seed and returns the first violation. The caller ends the world.
pub fn elect(seed: u64, root: &Path) -> Result<(), String> {
    let size = SIZES[seed as usize % SIZES.len()];
    let write = Duration::from_millis(WRITES_MS[seed as usize / SIZES.len() % WRITES_MS.len()]);
    let limit = ELECTION + ELECTION_WRITES * write;
    servers::create(seed, size, servers::Plan::new(root, size));
    servers::all().for_each(|server| world::with(|world| world.slow_down_disk(server, write)));
    servers::all().for_each(servers::start);
    let (_, term) = settle("the first start", 0, limit)?;

    servers::all().for_each(|server| servers::kill(server, false, false));
    servers::all().for_each(servers::start);
    let (server, term) = settle("a restart", term, limit)?;
    if size == 1 {
        return Ok(());
    }

    let raft = raft_of(server).expect("the leader runs");
    let (done, mut transfer) = tokio::sync::oneshot::channel();
    world::on_machine(server, move || {
        tokio::spawn(async move { done.send(raft.transfer_leader(None).await) });
    });
    let (server, next) = settle("a transfer", term, limit)?;
    match transfer.try_recv() {
        Ok(Ok(())) if next == term + 1 => {}
        result => return Err(format!("a transfer took {} terms: {result:?}", next - term)),
    }

    servers::retire(server);
    settle("a failure", next, limit).map(drop)
}

#[test]
fn servers_with_slow_disks_elect_a_leader_and_keep_it() {
    let seeds = run::variable("SIMULATION_SEEDS").and_then(|text| text.parse().ok());
    run::assert_no_violations(run::Mode::SlowDisks, 0..seeds.unwrap_or(SEEDS));
}
