//! Tests with a server that stores its log, but does not apply it.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use model::AutopilotConfig;
use raft::node::ProposeError;
use raft::settings::MULTIPLIER_MAX;
use uuid::Uuid;

use crate::harness::{Options, TIMEOUT, TestServer, put, until};

/// Servers of which the first leads, and the last applies no command while it is stalled.
struct Stalling {
    servers: Vec<TestServer>,
    is_stalled: Arc<RwLock<bool>>,
}

impl Stalling {
    async fn start(count: usize) -> Self {
        let options = Options { multiplier: Some(MULTIPLIER_MAX), ..Options::default() };
        let is_stalled = Arc::new(RwLock::new(false));
        let (flag, mut store) = (is_stalled.clone(), state::Store::new());
        store.observe(Box::new(move |_| {
            while *flag.read().unwrap() {
                tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(10)));
            }
        }));
        let mut servers = Vec::new();
        for _ in 1..count {
            servers.push(TestServer::start(Uuid::new_v4(), &options).await);
        }
        servers.push(TestServer::start_with(Uuid::new_v4(), &options, store).await);
        for server in &servers {
            server.directory.update_from_gossip(servers.iter().map(TestServer::as_known).collect());
        }
        servers[0].raft.bootstrap(&[servers[0].as_new()]).await.unwrap();
        put(&servers[0].backend, "a", "1").await.unwrap();
        Self { servers, is_stalled }
    }

    fn stall(&self, is_stalled: bool) {
        *self.is_stalled.write().unwrap() = is_stalled;
    }

    /// Returns whether the last server has the whole log, and whether it is healthy.
    fn health(&self) -> (bool, bool) {
        let (leader, last) = (&self.servers[0].raft, self.servers.last().unwrap().raft.id());
        let has_log = leader.members().iter().any(|it| it.id == last && it.lag == Some(0));
        let all = leader.check_health(&AutopilotConfig {
            last_contact_threshold: TIMEOUT,
            ..Default::default()
        });
        (has_log, all.iter().any(|(it, _)| it.id == last && it.healthy))
    }
}

impl Drop for Stalling {
    fn drop(&mut self) {
        self.stall(false);
    }
}

fn is_refused<T>(result: &Result<T, ProposeError>) -> bool {
    matches!(result, Err(ProposeError::Failed(it)) if it.message.contains("has not applied its log"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_server_is_healthy_and_votes_only_after_it_has_applied_its_log() {
    let cluster = Stalling::start(2).await;
    let [old, new] = &cluster.servers[..] else { unreachable!() };
    cluster.stall(true);
    old.raft.add_learner(&new.as_new()).await.unwrap();
    until("the new server has stored the log", || cluster.health().0).await;
    let promoted = old.raft.promote(new.id).await;
    assert!(is_refused(&promoted), "{promoted:?}");
    assert!(!cluster.health().1);

    cluster.stall(false);
    until("the new server is healthy", || cluster.health().1).await;
    old.raft.promote(new.id).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_stays_until_its_only_successor_has_applied_its_log() {
    let cluster = Stalling::start(2).await;
    let [old, new] = &cluster.servers[..] else { unreachable!() };
    old.raft.add_voter(&new.as_new()).await.unwrap();
    cluster.stall(true);
    put(&old.backend, "b", "1").await.unwrap();
    let error = old.local.leave(TIMEOUT).await.unwrap_err();
    assert!(error.message.contains("has not applied its log"), "{error}");
    assert!(old.raft.is_leader());
    put(&old.backend, "c", "1").await.unwrap();
    until("the voter is unhealthy", || cluster.health() == (true, false)).await;

    cluster.stall(false);
    old.local.leave(TIMEOUT).await.unwrap();
    put(&new.backend, "d", "1").await.unwrap();
    assert_eq!(new.raft.members().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_goes_to_a_voter_that_has_applied_its_log() {
    let cluster = Stalling::start(3).await;
    let [leader, working, stalled] = &cluster.servers[..] else { unreachable!() };
    for server in [working, stalled] {
        leader.raft.add_voter(&server.as_new()).await.unwrap();
    }
    cluster.stall(true);
    put(&leader.backend, "b", "1").await.unwrap();
    let transferred = leader.raft.transfer_leader(Some(stalled.id)).await;
    assert!(is_refused(&transferred), "{transferred:?}");
    leader.raft.transfer_leader(None).await.unwrap();
    until("the working server leads", || working.raft.is_leader()).await;
}
