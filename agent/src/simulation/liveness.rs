//! Liveness mode: after random faults, only a majority of the servers is healed. The faults of the
//! others are permanent, and the cluster is checked while they last. At the end, the majority is
//! lost too. The method comes from TigerBeetle's "Simulation Testing For Liveness" (2023).

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use model::Status;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use server::request::Cluster;

use super::probes::{self, Agent, Probe};
use super::servers::{self, Departure};
use super::world::{self, CLIENTS, Cut, run_for};
use super::{applications, clients, disk, faults, followers, host, truth};

/// Time after the last change from which all requests must succeed; see docs/operations/recovery.md.
const RECOVERY: Duration = Duration::from_secs(30);
/// Time after the last change from which all reports about the leader must be true.
const NOTICE: Duration = Duration::from_secs(6);
/// Time after the recovery from which the voters must be the intended ones.
const CLEANUP: Duration = Duration::from_secs(30);
/// Duration of a write on slow disks: two syncs of 350 ms, as for a vote.
const SLOW_WRITE: Duration = Duration::from_millis(700);
/// Time that outlasts a run.
const FOREVER: Duration = Duration::from_secs(3600);

/// Permanent fault of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Dead,
    Paused,
    /// Client agents still reach it.
    CutFromServers,
    CutFromAll,
    Incoming(Cut),
    Outgoing(Cut),
    RandomLinks,
    /// Large requests between it and the other servers are lost.
    SmallMtu,
    SlowDisk,
    StuckDisk,
    FullDisk,
}

const FAULTS: [Fault; 13] = [
    Fault::Dead,
    Fault::Paused,
    Fault::CutFromServers,
    Fault::CutFromAll,
    Fault::Incoming(Cut::Packets),
    Fault::Incoming(Cut::Connections),
    Fault::Outgoing(Cut::Packets),
    Fault::Outgoing(Cut::Connections),
    Fault::RandomLinks,
    Fault::Outgoing(Cut::Entries),
    Fault::SlowDisk,
    Fault::StuckDisk,
    Fault::FullDisk,
];

/// End of a server, and the reaction of the administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    Leave,
    ForceLeave,
    Prune,
    RemovePeer,
    /// Autopilot must remove it when its replacement votes.
    Replace,
    /// The same after a restart of all servers, so that gossip does not know it.
    PowerCut,
}

const REMOVALS: [Removal; 6] = [
    Removal::Leave,
    Removal::ForceLeave,
    Removal::Prune,
    Removal::RemovePeer,
    Removal::Replace,
    Removal::PowerCut,
];

fn make_permanent(fault: Fault, server: usize, random: &mut StdRng) {
    world::with(|world| world.note(&format!("permanent fault {fault:?} at {server}")));
    let cut = |from, to, cut| world::with(|world| world.sever(from, to, cut));
    for other in (CLIENTS..servers::all().end).filter(|other| *other != server) {
        match fault {
            Fault::CutFromServers if other == CLIENTS => {}
            Fault::CutFromServers | Fault::CutFromAll => {
                cut(server, other, Cut::Packets);
                cut(other, server, Cut::Packets);
            }
            Fault::SmallMtu if other != CLIENTS => {
                cut(server, other, Cut::LargeRequests);
                cut(other, server, Cut::LargeRequests);
            }
            Fault::Incoming(kind) => cut(other, server, kind),
            Fault::Outgoing(kind) => cut(server, other, kind),
            Fault::RandomLinks if random.random() => {
                let (from, to) = if random.random() { (server, other) } else { (other, server) };
                cut(from, to, if random.random() { Cut::Packets } else { Cut::Connections });
            }
            _ => {}
        }
    }
    match fault {
        Fault::Dead => servers::retire(server),
        Fault::Paused => world::with(|world| world.pause(server, FOREVER)),
        Fault::SlowDisk => world::with(|world| world.slow_down_disk(server, 2 * SLOW_WRITE)),
        Fault::StuckDisk => world::with(|world| world.slow_down_disk(server, FOREVER)),
        Fault::FullDisk => disk::set_full(server - 1, true),
        _ => {}
    }
}

/// Ends a server permanently. The requests of the administrator go to `healthy`.
fn remove(removal: Removal, server: usize, healthy: usize) {
    world::with(|world| world.note(&format!("{removal:?} of {server}")));
    if removal == Removal::Leave {
        servers::leave(server);
        run_for(Duration::from_secs(7));
    }
    servers::retire(server);
    match removal {
        Removal::Leave | Removal::ForceLeave => servers::announce(server, Departure::Left),
        Removal::Prune => servers::announce(server, Departure::Pruned),
        Removal::RemovePeer => {
            let id = servers::id_of(server).to_string().into();
            faults::request_with_retry(healthy, Cluster::RemovePeer { id, address: String::new() });
        }
        Removal::Replace => {}
        Removal::PowerCut => {
            let running: Vec<usize> = servers::running().collect();
            running.iter().for_each(|server| servers::kill(*server, true, true));
            servers::announce(server, Departure::Pruned);
            running.into_iter().for_each(servers::start);
        }
    }
}

/// Starts a cluster with a read replica, and injects faults that end. The last server stays off.
fn begin(seed: u64, root: &Path, voters: usize, random: &mut StdRng) {
    let replica = Some(voters + 1);
    let snapshot_threshold = *[50, 5000].choose(random).expect("two");
    let trailing_logs = 5;
    let plan = servers::Plan {
        replica,
        snapshot_threshold,
        trailing_logs,
        ..servers::Plan::new(root, voters)
    };
    servers::create(seed, voters + 2, plan);
    servers::retire(voters + 2);
    servers::all().for_each(servers::start);
    run_for(Duration::from_secs(3));
    clients::start(2, 1, 1);
    probes::start_agents();
    world::on_machine(CLIENTS, followers::start);
    let time = Duration::from_secs(random.random_range(0..8));
    faults::inject_faults(host::now() + time.as_nanos() as u64, faults::Extra::None);
    run_for(time);
    faults::heal();
}

/// Runs one seed and returns the violations that the world has not recorded. The caller ends the
/// world.
pub fn outlast_faults(seed: u64, root: &Path) -> Vec<String> {
    let random = &mut StdRng::seed_from_u64(seed);
    let voters = if random.random_ratio(2, 3) { 3 } else { 5 };
    let replica = voters + 1;
    let spare = voters + 2;
    begin(seed, root, voters, random);
    let mut order: Vec<usize> = (1..=voters).collect();
    order.shuffle(random);
    if random.random_ratio(2, 3) {
        let leader = faults::leader();
        order.sort_by_key(|server| *server != leader);
    }
    let (minority, majority) = order.split_at(voters / 2);
    let mut healthy = [majority, &[replica]].concat();
    let removal = REMOVALS.choose(random).copied().filter(|_| random.random_ratio(1, 3));
    let slowness = if random.random_ratio(1, 6) { 3 } else { 1 };
    if slowness > 1 {
        servers::all()
            .for_each(|server| world::with(|world| world.slow_down_disk(server, SLOW_WRITE)));
    }
    let (removed, faulty) = minority.split_at(removal.iter().len());
    // A separate generator keeps the schedules of the seeds that have found bugs.
    let later = &mut StdRng::seed_from_u64(!seed);
    for server in faulty {
        let fault = *FAULTS.choose(random).expect("a fault");
        make_permanent(
            if later.random_ratio(1, 14) { Fault::SmallMtu } else { fault },
            *server,
            random,
        );
    }
    truth::record_progress();
    clients::end_at(host::now() + NOTICE.as_nanos() as u64);
    if let Some(removal) = removal {
        run_for(RECOVERY * slowness);
        remove(removal, removed[0], majority[0]);
        if matches!(removal, Removal::Replace | Removal::PowerCut) || random.random() {
            servers::commission(spare);
            healthy.push(spare);
        }
    }
    run_for(NOTICE);
    truth::wait_for_any_server(RECOVERY * slowness);
    let backup = truth::newest_state().snapshot();
    truth::check_for(RECOVERY * slowness - NOTICE);
    followers::stop_writing();

    let agents = || healthy.iter().copied().map(Agent::Server).chain(probes::client_agents());
    probes::require(Probe::WriteAndRead, agents(), slowness);
    let is_fed = |agent: &Agent| !matches!(agent, Agent::Server(it) if truth::is_out_of_reach(*it));
    probes::require(Probe::Watch, agents().filter(is_fed), slowness);
    let started = truth::started_servers(2 * RECOVERY).into_iter();
    probes::require(Probe::StaleRead, started.filter(|it| *it != spare).map(Agent::Server), 1);
    followers::require_equal("during the faults", probes::TIMEOUT * slowness);
    if removal.is_some() {
        truth::check_for(CLEANUP * slowness);
    }
    let mut intended: BTreeSet<usize> =
        healthy.iter().copied().filter(|it| *it != replica).collect();
    if voters == 3 {
        // Its removal would not make the cluster tolerate more failures.
        intended.extend(faulty);
    }
    // Of two unreachable servers, autopilot cannot know which one was replaced.
    let is_ambiguous = matches!(removal, Some(Removal::Replace | Removal::PowerCut));
    truth::check_members(&intended, if is_ambiguous { minority } else { faulty }, voters);
    clients::use_only(majority);
    world::on_machine(CLIENTS, || drop(tokio::spawn(clients::read_all_pairs())));
    truth::check_for(Duration::from_secs(2) * slowness);
    let broken = clients::take_history().find_violations(FOREVER);
    restore(backup, slowness);
    probes::require(Probe::WriteAndRead, agents(), slowness);
    probes::require(Probe::Watch, agents().filter(is_fed), slowness);
    lose_majority(
        *[replica, majority[0], majority[1]].choose(random).expect("three"),
        random.random(),
    );
    broken
}

/// Runs one seed with shared registrations. A minority of the servers reaches no application, and
/// has a further permanent fault. The caller ends the world.
pub fn keep_instances(seed: u64, root: &Path) {
    let random = &mut StdRng::seed_from_u64(seed);
    let voters = if random.random_ratio(2, 3) { 3 } else { 5 };
    let plan = servers::Plan { shares_services: true, ..servers::Plan::new(root, voters) };
    servers::create(seed, voters, plan);
    servers::all().for_each(servers::start);
    run_for(Duration::from_secs(3));
    world::switch_on(CLIENTS, std::future::pending());
    probes::start_agents();
    applications::start();
    let backup = truth::newest_state().snapshot();
    let mut order: Vec<usize> = servers::all().collect();
    order.shuffle(random);
    if random.random_ratio(2, 3) {
        let leader = faults::leader();
        order.sort_by_key(|server| *server != leader);
    }
    let minority = &order[..voters / 2];
    applications::blind(minority);
    if random.random() {
        let time = Duration::from_secs(random.random_range(1..12));
        faults::inject_faults(host::now() + time.as_nanos() as u64, faults::Extra::None);
        run_for(time);
        faults::heal();
    }
    for server in minority {
        if random.random_ratio(5, 6) {
            let fault = *FAULTS.choose(random).expect("a fault");
            make_permanent(fault, *server, random);
        }
    }
    let observe = |time: Duration| {
        for _ in 0..2 * time.as_secs() {
            run_for(Duration::from_millis(500));
            truth::wait_for_any_server(RECOVERY);
            applications::require_probed_healthy();
        }
        applications::require_answers();
    };
    observe(RECOVERY + NOTICE);
    applications::require_status(None);
    applications::stop_some();
    observe(applications::NOTICE);
    applications::require_status(Some(Status::Critical));
    observe(applications::REMOVAL);
    applications::require_status(None);
    applications::start_successors();
    observe(applications::NOTICE);
    restore(backup, 1);
    observe(applications::NOTICE / 2);
}

/// Restores an earlier state, to which the followers must return.
pub fn restore(backup: state::Snapshot, slowness: u32) {
    let (leader, (done, mut result)) = (faults::leader(), tokio::sync::oneshot::channel());
    world::on_machine(leader, move || {
        if let Some(service) = world::with(|world| world.service(leader)) {
            tokio::spawn(async move {
                let plan = std::future::ready(Ok(Some(state::RestorePlan::default())));
                done.send(service.0.raft().restore(backup, 0, plan, std::sync::Weak::new()).await)
            });
        }
    });
    let result = (0..RECOVERY.as_secs()).find_map(|_| {
        truth::check_for(Duration::from_secs(1));
        result.try_recv().ok()
    });
    if !matches!(result, Some(Ok(()))) {
        world::with(|world| world.record_violation(format!("the restore failed: {result:?}")));
    }
    followers::require_equal("after a restore", probes::TIMEOUT * slowness);
}

/// Stops all servers but one, which must admit that it has no leader, and answer stale reads.
fn lose_majority(survivor: usize, restarts: bool) {
    servers::all().filter(|server| *server != survivor).for_each(servers::retire);
    if restarts {
        servers::kill(survivor, false, false);
        // The time for reading the log is not part of the limits.
        world::with(|world| world.slow_down_disk(survivor, Duration::ZERO));
        servers::start(survivor);
    }
    run_for(NOTICE);
    let agents = || probes::client_agents().chain([Agent::Server(survivor)]);
    probes::require(Probe::StaleRead, agents(), 1);
    probes::require(Probe::NoRecentRead, agents(), 3);
}

/// Runs the schedule in which a follower restarts during the lease of its leader, while the other
/// follower is already asking for votes. The caller ends the world.
pub fn restart_during_lease(seed: u64, root: &Path) {
    servers::create(seed, 3, servers::Plan::new(root, 3));
    servers::all().for_each(servers::start);
    // The candidate must miss no entry, so it is cut off between two checkpoints.
    run_for(Duration::from_secs(6));
    let leader = faults::leader();
    let restarted = leader % 3 + 1;
    let candidate = (leader + 1) % 3 + 1;
    let cut_off = |server| {
        world::with(|world| {
            world.sever(leader, server, Cut::Packets);
            world.sever(server, leader, Cut::Packets);
        });
    };
    cut_off(candidate);
    run_for(Duration::from_millis(1500));
    cut_off(restarted);
    servers::kill(restarted, false, false);
    servers::start(restarted);
    for _ in 0..300 {
        run_for(Duration::from_millis(10));
        truth::check_leases();
    }
    probes::require(Probe::WriteAndRead, [Agent::Server(candidate)].into_iter(), 1);
}

/// Runs the schedule in which a new server restarts again and again while it catches up, and once
/// more when it is the last one. The caller ends the world.
pub fn restart_during_catch_up(seed: u64, root: &Path) {
    const NEW: usize = 4;
    servers::create(seed, NEW, servers::Plan::new(root, 3));
    (1..NEW).for_each(servers::start);
    run_for(Duration::from_secs(3));
    probes::require(Probe::WriteAndRead, [Agent::Server(1)].into_iter(), 1);
    let needed = truth::newest_state().index();
    world::with(|world| world.slow_down_disk(NEW, SLOW_WRITE));
    servers::start(NEW);
    for step in 1..=30 {
        run_for(Duration::from_millis(100) * step);
        (1..NEW).for_each(|other| world::with(|world| world.set_blocked(other, NEW, true)));
        servers::kill(NEW, false, false);
        servers::start(NEW);
        while world::with(|world| world.service(NEW)).is_none() {
            run_for(Duration::from_millis(100));
        }
        world::with(world::World::heal);
        if truth::has_state(NEW, needed) {
            break;
        }
    }
    probes::require(Probe::WriteAndRead, [Agent::Server(1)].into_iter(), 1);
    run_for(RECOVERY);
    (1..NEW).for_each(servers::retire);
    let last = truth::newest_state().index();
    run_for(NOTICE);
    servers::kill(NEW, false, false);
    servers::start(NEW);
    run_for(NOTICE);
    if !truth::has_state(NEW, last) {
        world::with(|world| world.record_violation("the new server has no state".to_owned()));
    }
}
