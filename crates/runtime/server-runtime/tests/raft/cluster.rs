//! Tests with three servers: forwarding, elections, address changes, leadership transfers,
//! snapshots and removal.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use raft::membership::Rules;
use raft::node::ProposeError;
use raft::settings::MULTIPLIER_MAX;
use rpc::directory::KnownServer;
use server::request::{Action, Cluster, Consistency, ErrorKind, ReadOptions, Write};
use server_runtime::membership::MembershipManager;
use tempfile::TempDir;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::harness::{Options, TIMEOUT, TestServer, get, get_with, on_disk, put, request, until};

struct TestCluster {
    servers: Vec<TestServer>,
    dir: TempDir,
    options: Options,
}

impl TestCluster {
    async fn start(options: Options) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut servers = Vec::new();
        for number in 0..3 {
            let id = Uuid::new_v4();
            let options = Options { ..on(&options, &dir.path().join(number.to_string())) };
            servers.push(TestServer::start(id, &options).await);
        }
        let cluster = Self { servers, dir, options };
        cluster.gossip();
        let members: Vec<_> = cluster.servers.iter().map(TestServer::as_new).collect();
        cluster.servers[0].raft.bootstrap(&members).await.unwrap();
        for server in &cluster.servers {
            server.until_leader_known().await;
        }
        cluster
    }

    /// Updates the addresses in the directories of all servers.
    fn gossip(&self) {
        let known: Vec<_> = self.servers.iter().map(TestServer::as_known).collect();
        for server in &self.servers {
            server.directory.update_from_gossip(known.clone());
            server.directory.remember();
        }
    }

    fn position(&self, is_leader: bool) -> Option<usize> {
        self.servers.iter().position(|server| server.raft.is_leader() == is_leader)
    }

    async fn leader(&self) -> usize {
        leader_of(&self.servers).await
    }

    /// Stops the leader without a leadership transfer, as in a crash.
    async fn take_leader(&mut self) -> (Uuid, usize) {
        let at = self.leader().await;
        let server = self.servers.remove(at);
        let id = server.id;
        server.stop().await;
        (id, at)
    }

    fn dir_of(&self, number: usize) -> std::path::PathBuf {
        self.dir.path().join(number.to_string())
    }
}

/// Waits for a leader and returns its position.
async fn leader_of(servers: &[TestServer]) -> usize {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(at) = servers.iter().position(|server| server.raft.is_leader()) {
            return at;
        }
        assert!(Instant::now() < deadline, "no leader in time");
        let changes = servers.iter().map(|server| {
            let mut leadership = server.raft.leadership();
            Box::pin(async move { leadership.changed().await })
        });
        let _ = timeout(Duration::from_millis(100), futures::future::select_all(changes)).await;
    }
}

/// Returns options with the longest election timeout, so that a busy machine does not change the
/// leader.
fn stable() -> Options {
    Options { multiplier: Some(MULTIPLIER_MAX), ..Options::default() }
}

fn on(options: &Options, dir: &Path) -> Options {
    Options { data_dir: on_disk(dir).data_dir, ..options.clone() }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_server_takes_writes_and_reads() {
    let cluster = TestCluster::start(stable()).await;
    for (number, server) in cluster.servers.iter().enumerate() {
        put(&server.backend, &format!("k/{number}"), "v").await.unwrap();
        for reader in &cluster.servers {
            for consistency in [Consistency::Default, Consistency::Consistent] {
                let value =
                    get(&reader.backend, &format!("k/{number}"), consistency).await.unwrap();
                assert_eq!(value.as_deref(), Some("v"));
            }
        }
    }
    let follower = &cluster.servers[cluster.position(false).unwrap()];
    let configuration = follower.raft.configuration();
    assert_eq!(configuration.servers.iter().filter(|server| server.voter).count(), 3);
    assert_eq!(configuration.servers.iter().filter(|server| server.leader).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_query_on_a_follower_wakes_with_a_write_elsewhere() {
    let cluster = TestCluster::start(Options::default()).await;
    let leader = cluster.leader().await;
    let follower = cluster.position(false).unwrap();
    put(&cluster.servers[leader].backend, "a", "1").await.unwrap();
    let backend = cluster.servers[follower].backend.clone();
    let (index, _) = get_with(&backend, "a", ReadOptions::default()).await.unwrap();
    let options = ReadOptions { min_index: index, wait_ms: 15_000, ..ReadOptions::default() };
    let waiting = tokio::spawn(async move { get_with(&backend, "a", options).await });
    put(&cluster.servers[leader].backend, "a", "2").await.unwrap();
    let (_, value) = timeout(Duration::from_secs(10), waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(value.as_deref(), Some("2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_the_leader_loses_no_acknowledged_write() {
    let mut cluster = TestCluster::start(Options::default()).await;
    let follower = cluster.servers[cluster.position(false).unwrap()].backend.clone();
    let (count, stop) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
    let (counted, stopped) = (Arc::clone(&count), Arc::clone(&stop));
    let writer = tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        let mut number = 0;
        while !stopped.load(Ordering::SeqCst) {
            let key = format!("w/{number}");
            if put(&follower, &key, &number.to_string()).await.is_ok() {
                acknowledged.push((key, number.to_string()));
                counted.fetch_add(1, Ordering::SeqCst);
            }
            number += 1;
        }
        acknowledged
    });
    until("writes are acknowledged", || count.load(Ordering::SeqCst) > 10).await;
    let (id, number) = cluster.take_leader().await;
    let leader = cluster.leader().await;
    put(&cluster.servers[leader].backend, "after", "1").await.unwrap();
    stop.store(true, Ordering::SeqCst);
    let acknowledged = writer.await.unwrap();
    // The server returns at another address, without a membership change.
    let data = cluster.dir_of(number);
    cluster.servers.push(TestServer::start(id, &on(&cluster.options, &data)).await);
    cluster.gossip();
    let back = &cluster.servers[2];
    for (key, value) in &acknowledged {
        let found = get(&back.backend, key, Consistency::Consistent).await.unwrap();
        assert_eq!(found.as_ref(), Some(value), "{key}");
    }
    put(&back.backend, "back", "1").await.unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while get(&back.backend, "back", Consistency::Stale).await.unwrap().is_none() {
        assert!(Instant::now() < deadline, "the restarted server did not catch up");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_servers_come_back_at_other_addresses() {
    let mut cluster = TestCluster::start(Options::default()).await;
    put(&cluster.servers[0].backend, "a", "1").await.unwrap();
    let ids: Vec<Uuid> = cluster.servers.iter().map(|server| server.id).collect();
    for server in cluster.servers.drain(..) {
        server.stop().await;
    }
    for (number, id) in ids.into_iter().enumerate() {
        let data = cluster.dir_of(number);
        cluster.servers.push(TestServer::start(id, &on(&cluster.options, &data)).await);
    }
    cluster.gossip();
    for server in &cluster.servers {
        let value = get(&server.backend, "a", Consistency::Consistent).await.unwrap();
        assert_eq!(value.as_deref(), Some("1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_handed_over_without_waiting_for_an_election() {
    // An election after a timeout begins with a pre-vote, so only a transfer works without them.
    let has_leader = Arc::new(AtomicBool::new(false));
    let is_lossy = Arc::clone(&has_leader);
    let loses = move |method| {
        method == rpc::message::Method::PreVote as u8 && is_lossy.load(Ordering::SeqCst)
    };
    let cluster = TestCluster::start(Options { loses: Some(Arc::new(loses)), ..stable() }).await;
    let old = cluster.leader().await;
    put(&cluster.servers[old].backend, "a", "1").await.unwrap();
    has_leader.store(true, Ordering::SeqCst);
    cluster.servers[old].raft.transfer_leader(None).await.unwrap();
    let follower = &cluster.servers[old];
    put(&follower.backend, "b", "1").await.unwrap();
    assert_ne!(cluster.leader().await, old);
    let not_leader = follower.raft.transfer_leader(None).await;
    assert!(matches!(not_leader, Err(ProposeError::NotLeader)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_lags_gets_a_snapshot() {
    let options =
        Options { snapshot_threshold: Some(100), trailing_logs: Some(10), ..Options::default() };
    let mut cluster = TestCluster::start(options).await;
    let at = cluster.position(false).unwrap();
    let server = cluster.servers.remove(at);
    let id = server.id;
    server.stop().await;
    let leader = cluster.leader().await;
    for number in 0..1000 {
        put(&cluster.servers[leader].backend, &format!("k/{number}"), &number.to_string())
            .await
            .unwrap();
    }
    let data = cluster.dir_of(at);
    cluster.servers.push(TestServer::start(id, &on(&cluster.options, &data)).await);
    cluster.gossip();
    let back = &cluster.servers[2];
    let deadline = Instant::now() + TIMEOUT;
    while get(&back.backend, "k/999", Consistency::Stale).await.unwrap().is_none() {
        assert!(Instant::now() < deadline, "the server did not catch up: {:?}", back.raft.stats());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    until("the server answers from its own state", || !back.raft.lacks_state()).await;
    for number in 0..1000 {
        let value = get(&back.backend, &format!("k/{number}"), Consistency::Stale).await.unwrap();
        assert_eq!(value, Some(number.to_string()));
    }
    until("a snapshot exists", || {
        back.raft.stats()["last_snapshot_index"].parse::<u64>().unwrap() > 100
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_during_the_transfer_of_a_snapshot_cause_no_second_one() {
    let options = Options {
        snapshot_threshold: Some(10),
        trailing_logs: Some(1),
        multiplier: Some(MULTIPLIER_MAX),
        ..Options::default()
    };
    let mut cluster = TestCluster::start(options).await;
    let at = cluster.position(false).unwrap();
    let server = cluster.servers.remove(at);
    let id = server.id;
    server.stop().await;
    let leader = cluster.leader().await;
    let compact = async |leader: &TestServer| {
        for _ in 0..4 {
            let snapshot = || leader.raft.stats()["last_snapshot_index"].clone();
            let before = snapshot();
            while snapshot() == before {
                put(&leader.backend, "k", "old").await.unwrap();
            }
        }
    };
    let raft = &cluster.servers[leader].raft;
    let next = raft.stats()["last_log_index"].parse::<u64>().unwrap() + 1;
    compact(&cluster.servers[leader]).await;
    // The leader keeps its log for the stopped follower until it finds that server unreachable.
    until("the log lacks the follower's next entry", || raft.first_log_index() > next).await;

    let transfers = Arc::new(AtomicUsize::new(0));
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (counter, released) = (transfers.clone(), std::sync::Mutex::new(released));
    let hold = move |method| {
        if method == rpc::message::Method::SnapshotPiece as u8 {
            counter.fetch_add(1, Ordering::Relaxed);
            tokio::task::block_in_place(|| released.lock().unwrap().recv().unwrap_err());
        }
        false
    };
    let options =
        Options { loses: Some(Arc::new(hold)), ..on(&cluster.options, &cluster.dir_of(at)) };
    cluster.servers.push(TestServer::start(id, &options).await);
    cluster.gossip();
    until("the transfer starts", || transfers.load(Ordering::Relaxed) > 0).await;
    compact(&cluster.servers[leader]).await;
    drop(release);
    let applied = |at: usize| cluster.servers[at].raft.reader().load().index();
    until("the follower catches up", || applied(2) >= applied(leader)).await;
    assert_eq!(transfers.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_join_and_leave() {
    let mut cluster = TestCluster::start(stable()).await;
    let leader = cluster.leader().await;
    put(&cluster.servers[leader].backend, "a", "1").await.unwrap();
    let data = cluster.dir_of(3);
    cluster.servers.push(TestServer::start(Uuid::new_v4(), &on(&cluster.options, &data)).await);
    cluster.gossip();
    let fourth = cluster.servers[3].as_new();
    cluster.servers[leader].raft.add_voter(&fourth).await.unwrap();
    let value = get(&cluster.servers[3].backend, "a", Consistency::Consistent).await.unwrap();
    assert_eq!(value.as_deref(), Some("1"));
    let voters = |at: usize| -> BTreeSet<String> {
        let servers = cluster.servers[at].raft.configuration().servers;
        servers
            .into_iter()
            .filter(|server| server.voter)
            .map(|server| server.id.to_string())
            .collect()
    };
    until("there are four voters", || voters(leader).len() == 4).await;
    cluster.servers[leader].raft.remove(fourth.id).await.unwrap();
    until("there are three voters", || voters(leader).len() == 3).await;
    // The leader itself can be removed as well: it transfers leadership, and the next leader
    // removes it.
    let own = cluster.servers[leader].id;
    let remove =
        Cluster::RemovePeer { id: cluster.servers[leader].raft.id(), address: String::new() };
    cluster.servers[leader].backend.call(request(Action::Cluster(remove))).await.unwrap();
    let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    put(&cluster.servers[others[0]].backend, "b", "1").await.unwrap();
    until("the old leader is removed", || !voters(others[0]).contains(&own.to_string())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_of_the_voters_costs_the_majority() {
    let mut cluster = TestCluster::start(stable()).await;
    let data = cluster.dir_of(3);
    cluster.servers.push(TestServer::start(Uuid::new_v4(), &on(&cluster.options, &data)).await);
    cluster.gossip();
    let (leader, fourth) = (cluster.leader().await, cluster.servers[3].as_new());
    cluster.servers[leader].raft.add_learner(&fourth).await.unwrap();
    cluster.servers.remove(3).stop().await;
    cluster.servers.remove((leader + 1) % 3).stop().await;
    let leader = cluster.leader().await;
    let (raft, follower) = (&cluster.servers[leader].raft, cluster.servers[1 - leader].id);
    let changes = [raft.promote(fourth.id).await, raft.demote(follower).await];
    for (change, cause) in changes.iter().zip(["does not respond", "no majority"]) {
        assert!(format!("{change:?}").contains(cause), "{change:?}");
    }
    put(&cluster.servers[leader].backend, "a", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_whose_caller_gives_up_is_completed() {
    let cluster = TestCluster::start(stable()).await;
    let leader = cluster.leader().await;
    put(&cluster.servers[leader].backend, "a", "1").await.unwrap();
    let (raft, removed) = (&cluster.servers[leader].raft, cluster.servers[(leader + 1) % 3].id);
    let (before, mut removal) = (raft.configuration().index, Box::pin(raft.remove(removed)));
    // The second step needs another poll after the first one is committed.
    while raft.configuration().index == before {
        if let std::task::Poll::Ready(done) = futures::poll!(&mut removal) {
            done.unwrap();
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    drop(removal);
    let deadline = Instant::now() + TIMEOUT;
    // The leader does this regularly.
    while raft.configuration().servers.iter().filter(|it| it.voter).count() != 2 {
        assert!(Instant::now() < deadline, "{:?}", raft.configuration());
        raft.complete_change().await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_query_outlasts_several_leaders() {
    let cluster = TestCluster::start(stable()).await;
    let backend = cluster.servers[0].backend.clone();
    put(&backend, "a", "1").await.unwrap();
    let (index, _) = get_with(&backend, "a", ReadOptions::default()).await.unwrap();
    let options = ReadOptions { min_index: index, wait_ms: 300_000, ..ReadOptions::default() };
    let mut waiting = Box::pin(get_with(&backend, "a", options));
    for pause in [Duration::from_secs(1), rpc::limits::HOLD_TIMEOUT + Duration::from_secs(1)] {
        assert!(timeout(pause, &mut waiting).await.is_err());
        // A busy server may take over too late, which is a change of the leader as well.
        let _ = cluster.servers[cluster.leader().await].raft.transfer_leader(None).await;
    }
    let (_, found) = tokio::join!(put(&backend, "a", "2"), waiting);
    assert_eq!(found.unwrap().1.as_deref(), Some("2"));
}

/// A leader that was cut off may decide that a session has expired although the next leader knows
/// that it has not.
#[tokio::test(flavor = "multi_thread")]
async fn leader_decisions_are_not_forwarded() {
    let cluster = TestCluster::start(stable()).await;
    let leader = cluster.leader().await;
    let write = || {
        request(Action::Write(Write::SessionDestroy("11111111-2222-3333-4444-555555555555".into())))
    };
    for (at, server) in cluster.servers.iter().enumerate() {
        assert!(server.backend.call(write()).await.is_ok(), "clients can ask any server");
        let kind = server.local.call_as_leader(write()).await.map_err(|error| error.kind).err();
        assert_eq!(kind, (at != leader).then_some(ErrorKind::NoLeader));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expected_servers_bootstrap_one_cluster_and_later_ones_join_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = Vec::new();
    for number in 0..4 {
        let data = on_disk(&dir.path().join(number.to_string()));
        servers.push(TestServer::start(Uuid::new_v4(), &data).await);
    }
    let rules = Rules { stable_after: Duration::from_millis(300), ..Rules::default() };
    let managers: Vec<_> = servers
        .iter()
        .map(|server| {
            let managers = MembershipManager::new(server.local.clone(), 3, rules.clone());
            tokio::spawn(async move { managers.run().await })
        })
        .collect();
    let gossip = |count: usize| {
        let known: Vec<_> =
            servers[..count].iter().map(|it| KnownServer { expect: 3, ..it.as_known() }).collect();
        for server in &servers {
            server.directory.update_from_gossip(known.clone());
        }
    };
    gossip(2);
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(!servers[0].raft.is_initialized(), "two of three must wait");
    gossip(3);
    put(&servers[2].backend, "a", "1").await.unwrap();
    until("there are three servers", || servers[0].raft.configuration().servers.len() == 3).await;
    gossip(4);
    let deadline = Instant::now() + TIMEOUT;
    while servers[3].raft.configuration().servers.iter().filter(|server| server.voter).count() < 4 {
        assert!(Instant::now() < deadline, "the fourth does not become a voter");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The leader shuts down gracefully, so writes continue immediately.
    let at = leader_of(&servers).await;
    servers[at].local.leave(TIMEOUT).await.unwrap();
    let other = (at + 1) % 4;
    put(&servers[other].backend, "b", "1").await.unwrap();
    until("the leader has left", || servers[other].raft.configuration().servers.len() == 3).await;
    for task in managers {
        task.abort();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn late_gossip_does_not_undo_the_removal_of_a_stopped_server() {
    let mut cluster = TestCluster::start(stable()).await;
    cluster.leader().await;
    let removed = cluster.servers.remove(cluster.position(false).unwrap());
    let id = removed.id;
    let outdated = removed.as_known();
    removed.stop().await;
    let leader = &cluster.servers[cluster.leader().await];
    leader.raft.remove(id).await.unwrap();
    let has_member = |id: Uuid| leader.raft.members().iter().any(|it| *it.id == id.to_string());

    // Servers are added in the order of their IDs, so this one is the last.
    let last = TestServer::start(Uuid::max(), &stable()).await;
    let gossip = |server: KnownServer| {
        let others = cluster.servers.iter().chain([&last]).map(TestServer::as_known);
        leader.directory.update_from_gossip(others.chain([server]).collect());
    };
    put(&leader.backend, "a", "1").await.unwrap();
    gossip(KnownServer { since: Instant::now(), ..outdated });
    let manager = MembershipManager::new(leader.local.clone(), 0, Rules::default());
    let manager = tokio::spawn(async move { manager.run().await });
    until("the new server is added", || has_member(last.id)).await;
    assert!(!has_member(id));

    let returned = TestServer::start(id, &stable()).await;
    gossip(returned.as_known());
    until("the removed server is added after its return", || has_member(id)).await;
    manager.abort();
}
