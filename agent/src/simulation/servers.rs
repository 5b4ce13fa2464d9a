//! The servers of the simulation: the real Raft node, log, state and leader tasks, with simulated
//! gossip.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::MemberStatus;
use raft::membership::Rules;
use raft::node::RaftNode;
use raft::settings::RaftSettings;
use rpc::directory::{Directory, KnownServer};
use rpc::pool::ConnectionPool;
use server::acl::{AclSettings, Guard};
use server_runtime::RpcHandler;
use server_runtime::membership::MembershipManager;
use server_runtime::server::{Server, ServerConfig};
use server_runtime::sessions::SessionClocks;
use tokio::time::Instant;
use uuid::Uuid;

use super::{applications, disk, views, world};

/// Interval of gossip updates, and time after which an unreachable server is marked as failed.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);
const SUSPICION: Duration = Duration::from_secs(4);

/// Interval at which the servers compare their states.
const COMPARE_INTERVAL: Duration = Duration::from_secs(4);

/// Minimum TTL of sessions.
const TTL_MIN: Duration = Duration::from_secs(1);

/// Delay after which a supervisor restarts a server that has stopped.
const SUPERVISOR_DELAY: Duration = Duration::from_secs(1);

/// Time for which a server still responds to others after it has left.
const DRAIN: Duration = Duration::from_secs(1);

/// Common settings of all servers.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Directory of the disks.
    pub root: PathBuf,
    /// Number of servers that bootstrap the cluster.
    pub expect: usize,
    /// Number of log entries between two snapshots.
    pub snapshot_threshold: u64,
    /// Number of log entries kept after a snapshot.
    pub trailing_logs: u64,
    /// Server that is a read replica.
    pub replica: Option<usize>,
    /// True if the servers take shared registrations and run their checks.
    pub shares_services: bool,
    /// True if the servers have ACLs, and record results for comparison with views.
    pub has_views: bool,
    /// True if agents run the real RPC transport over `streams`, in place of simulated calls.
    pub has_streams: bool,
}

impl Plan {
    /// Returns the settings of a cluster that takes no snapshots in a short run.
    pub fn new(root: &Path, expect: usize) -> Self {
        Self {
            root: root.to_owned(),
            expect,
            snapshot_threshold: 5000,
            trailing_logs: 50,
            replica: None,
            shares_services: false,
            has_views: false,
            has_streams: false,
        }
    }
}

/// End of a member of the gossip pool.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    Left,
    Pruned,
}

#[derive(Default)]
struct Fleet {
    plan: Plan,
    /// Servers whose flags differ from the plan.
    flags: BTreeMap<usize, Flags>,
    /// Servers that do not start.
    retired: BTreeSet<usize>,
    departures: BTreeMap<usize, Departure>,
    /// Number of address changes of each server.
    moves: BTreeMap<usize, u8>,
    /// State of each server as seen by each other one, and the time since which it is unreachable.
    member_states: BTreeMap<(usize, usize), (KnownServer, Option<u64>)>,
}

impl Fleet {
    fn expect_of(&self, server: usize) -> u32 {
        let planned = if server <= self.plan.expect { self.plan.expect as u32 } else { 0 };
        self.flags.get(&server).map_or(planned, |flags| flags.expect)
    }

    /// Returns whether a server with [`Flags`] has had contact with all servers that it joins.
    fn has_joined_all(&self, server: usize) -> bool {
        let is_known = |other: &usize| self.member_states.contains_key(&(server, *other));
        self.flags.get(&server).is_some_and(|flags| flags.join.iter().all(is_known))
    }
}

/// Command line of one server.
pub struct Flags {
    /// `-bootstrap-expect`; 0 for none.
    pub expect: u32,
    /// Servers in `-retry-join`.
    pub join: Vec<usize>,
}

/// Sets the command line of a server before its first start.
pub fn set_flags(server: usize, flags: Flags) {
    with(|fleet| fleet.flags.insert(server, flags));
}

thread_local! {
    static FLEET: RefCell<Fleet> = RefCell::new(Fleet::default());
}

fn with<T>(act: impl FnOnce(&mut Fleet) -> T) -> T {
    FLEET.with_borrow_mut(act)
}

/// Returns the ID of a server.
pub fn id_of(server: usize) -> Uuid {
    Uuid::from_u128(0xC0_0000 + server as u128)
}

fn name_of(server: usize) -> String {
    format!("server-{server}")
}

/// Returns the data directory of a server.
pub fn data_dir(server: usize) -> PathBuf {
    with(|fleet| fleet.plan.root.join((server - 1).to_string()))
}

/// Creates a simulation with this number of servers, all of them off, and starts gossip.
pub fn create(seed: u64, count: usize, plan: Plan) {
    world::create(seed, count + 1);
    disk::format(&plan.root, count, fault_injection::has(fault_injection::InjectedBug::NoSync));
    with(|fleet| *fleet = Fleet { plan, ..Fleet::default() });
    gossip();
}

/// Starts a server on its disk.
pub fn start(server: usize) {
    if world::with(|world| world.is_on(server)) || with(|fleet| fleet.retired.contains(&server)) {
        return;
    }
    world::with(|world| world.note(&format!("start {server}")));
    disk::thaw(server - 1);
    let (plan, moves) =
        with(|fleet| (fleet.plan.clone(), fleet.moves.get(&server).copied().unwrap_or(0)));
    let address = SocketAddr::from((Ipv4Addr::new(10, 0, moves, server as u8), 8300));
    world::switch_on(server, serve(server, address, plan));
}

/// Creates the connection pool of an agent.
pub fn pool() -> ConnectionPool {
    if with(|fleet| fleet.plan.has_streams) {
        ConnectionPool::with_connector(super::streams::connect)
    } else {
        ConnectionPool::with_transport(world::transport)
    }
}

async fn serve(server: usize, address: SocketAddr, plan: Plan) {
    let dir = data_dir(server);
    let pool = pool();
    let directory = Directory::new(pool.clone(), Some(dir.join("servers.json")));
    let settings = RaftSettings {
        snapshot_threshold: plan.snapshot_threshold,
        trailing_logs: plan.trailing_logs,
        compare_interval: COMPARE_INTERVAL,
        ..RaftSettings::new(id_of(server), name_of(server).as_str().into(), address, Some(dir))
    };
    let raft = match RaftNode::start(settings, state::Store::new(), directory.clone(), pool.clone())
        .await
    {
        Ok(raft) => raft,
        Err(error) => return give_up(server, &format!("cannot start: {error}")),
    };
    let mut config = ServerConfig {
        sessions: SessionClocks::new(TTL_MIN).with_early_expiry(true),
        schedule: applications::schedule(&name_of(server), plan.shares_services),
        ..ServerConfig::unprotected("dc1")
    };
    if plan.has_views {
        config.guard = Guard::new(AclSettings { enabled: true, ..AclSettings::off() });
    }
    let local = Server::new(config, raft.clone(), pool, directory);
    let local = Arc::new(local);
    if plan.has_views {
        tokio::spawn(views::serve(local.clone()));
    }
    if plan.shares_services {
        tokio::spawn(applications::run_checks(server, name_of(server), local.clone()));
    }
    world::with(|world| world.listen(server, id_of(server), address, RpcHandler(local.clone())));
    let observer = local.clone();
    tokio::spawn(
        async move { observer.sessions().observe_lock_delays(observer.raft().reader()).await },
    );
    tokio::spawn(lead(local.clone(), plan.shares_services));
    let expect = with(|fleet| fleet.expect_of(server));
    let manager = MembershipManager::new(local, expect, Rules::default());
    tokio::spawn(async move { manager.run().await });
    tokio::spawn(report_divergence(raft.clone()));
    let reason = raft.stopped().await;
    give_up(server, &format!("Raft stopped: {reason}"));
}

/// Records a violation if this server finds that the states differ.
async fn report_divergence(raft: RaftNode) {
    while raft.comparison().diverged.is_empty() {
        tokio::time::sleep(COMPARE_INTERVAL / 4).await;
    }
    world::with(|world| {
        world.record_violation(format!("the states differ: {:?}", raft.comparison()));
    });
}

/// Stops a server that cannot continue and restarts it later. Only a disk fault may be the cause.
fn give_up(server: usize, cause: &str) {
    // The path of the directory differs between runs.
    let cause = cause.replace(&*with(|fleet| fleet.plan.root.display().to_string()), "");
    // Setting damaged files aside needs space.
    let lacks_space = disk::is_full(&data_dir(server)) && cause.contains("raft.rejoin");
    let is_expected = disk::is_dead(server - 1) || lacks_space;
    world::with(|world| {
        world.note(&format!("server {server} {cause}"));
        if !is_expected {
            world.record_violation(format!(
                "server {server} gave up without a fault of its disk: {cause}"
            ));
        }
    });
    world::after(Duration::ZERO, move || kill(server, false, false));
    world::after(SUPERVISOR_DELAY, move || start(server));
}

/// Runs the leader's tasks that do not depend on gossip.
async fn lead(local: Arc<Server>, shares_services: bool) {
    let raft = local.raft().clone();
    let mut leadership = raft.leadership();
    while leadership.wait_for(|state| state.is_local).await.is_ok() {
        raft.abandon_restores().await;
        tokio::select! {
            () = local.sessions().expire(&local) => {}
            () = server_runtime::leader::schedule_checks(&local), if shares_services => {}
            lost = leadership.wait_for(|state| !state.is_local) => {
                if lost.is_err() {
                    return;
                }
            }
        }
    }
}

/// Kills a server, as by `kill -9` or by a power failure, which loses unsynced data. If `is_silent`
/// is set, its clients only notice through timeouts.
pub fn kill(server: usize, loses_power: bool, is_silent: bool) {
    if !world::with(|world| world.is_on(server)) {
        return;
    }
    disk::freeze(server - 1);
    world::switch_off(server, is_silent);
    let mut lost = 0;
    if loses_power {
        let mut random = world::with(|world| rand::SeedableRng::fork(&mut world.random));
        lost = disk::cut_power(server - 1, &mut random);
    }
    world::with(|world| world.note(&format!("killed {server}, lost {lost} changes")));
}

/// Makes a server leave as the agent does, and then ends its process.
pub fn leave(server: usize) {
    world::on_machine(server, move || {
        let Some(service) = world::with(|world| world.service(server)) else { return };
        tokio::spawn(async move {
            // The server also stops if there is no leader to remove it.
            let _outcome = service.0.leave(server_runtime::leave::SIGNAL_PATIENCE).await;
            tokio::time::sleep(DRAIN).await;
            world::after(Duration::ZERO, move || kill(server, false, false));
        });
    });
}

/// Kills a server, and keeps it off.
pub fn retire(server: usize) {
    with(|fleet| fleet.retired.insert(server));
    kill(server, false, true);
}

/// Starts a server that was kept off.
pub fn commission(server: usize) {
    with(|fleet| fleet.retired.remove(&server));
    start(server);
}

/// Makes gossip report the end of a server to all agents.
pub fn announce(server: usize, departure: Departure) {
    with(|fleet| fleet.departures.insert(server, departure));
}

/// Returns the servers whose process runs and is not paused.
pub fn running() -> impl Iterator<Item = usize> {
    all().filter(|server| world::with(|world| world.is_running(*server)))
}

/// Sends gossip updates to the client agents at regular intervals.
pub fn gossip_to_clients(directory: Directory) {
    directory
        .update_from_gossip(all().filter_map(|other| opinion(world::CLIENTS, other)).collect());
    world::after(GOSSIP_INTERVAL, || {
        world::on_machine(world::CLIENTS, || gossip_to_clients(directory));
    });
}

/// Gives a stopped server a new address from its next start.
pub fn give_new_address(server: usize) {
    with(|fleet| *fleet.moves.entry(server).or_default() += 1);
}

/// Kills the servers whose disk failed during an operation, which simulates a crash at this point.
pub fn kill_after_disk_failure() {
    if !disk::take_death() {
        return;
    }
    for server in all() {
        if disk::is_dead(server - 1) && world::with(|world| world.is_on(server)) {
            let loses_power = world::with(|world| rand::RngExt::random(&mut world.random));
            kill(server, loses_power, loses_power);
            world::after(SUPERVISOR_DELAY, move || start(server));
        }
    }
}

/// Returns the numbers of all servers, running or not.
pub fn all() -> std::ops::Range<usize> {
    1..world::with(|world| world.machines_count())
}

/// Sends gossip updates to every server at regular intervals.
fn gossip() {
    for observer in all() {
        let others: Vec<usize> = all().collect();
        let known: Vec<KnownServer> =
            others.into_iter().filter_map(|other| opinion(observer, other)).collect();
        let has_joined_all = with(|fleet| fleet.has_joined_all(observer));
        world::on_machine(observer, move || {
            if let Some(RpcHandler(local)) = world::with(|world| world.service(observer)) {
                local.directory().update_from_gossip(known);
                local.directory().remember();
                if has_joined_all {
                    local.note_joined_all();
                }
            }
        });
    }
    world::after(GOSSIP_INTERVAL, gossip);
}

/// Returns the state of a server as seen by another one; `None` if the server is unknown to it.
fn opinion(observer: usize, other: usize) -> Option<KnownServer> {
    let now = super::host::now();
    let address = world::with(|world| {
        // Gossip also probes through other members.
        let is_linked = |a, b| a == b || (world.is_open(a, b) && world.is_open(b, a));
        let is_between =
            |it| world.is_running(it) && is_linked(observer, it) && is_linked(it, other);
        let is_reachable = world.is_running(other) && (0..world.machines_count()).any(is_between);
        world.address(other).filter(|_| is_reachable)
    });
    with(|fleet| {
        let expect = fleet.expect_of(other);
        let Some(address) = address else {
            let (known, gone_since) = fleet.member_states.get_mut(&(observer, other))?;
            match fleet.departures.get(&other) {
                Some(Departure::Pruned) => return None,
                Some(Departure::Left) => known.status = MemberStatus::Left,
                None => {}
            }
            let since = *gone_since.get_or_insert(now);
            if known.status == MemberStatus::Alive && now - since > SUSPICION.as_nanos() as u64 {
                (known.status, known.since) = (MemberStatus::Failed, Instant::now());
            }
            return Some(known.clone());
        };
        let fresh = KnownServer {
            id: id_of(other).to_string().into(),
            name: name_of(other).as_str().into(),
            address,
            status: MemberStatus::Alive,
            expect,
            version: String::new(),
            is_non_voter: fleet.plan.replica == Some(other),
            takes_tls: false,
            since: Instant::now(),
        };
        let (known, gone_since) =
            fleet.member_states.entry((observer, other)).or_insert_with(|| (fresh.clone(), None));
        *gone_since = None;
        if known.status != MemberStatus::Alive || known.address != address {
            *known = fresh;
        }
        Some(known.clone())
    })
}
