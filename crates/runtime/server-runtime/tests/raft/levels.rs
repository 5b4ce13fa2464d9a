//! Tests of servers that differ: in their versions, in their states, or in the requests that reach
//! them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use model::{KvChange, KvVerb};
use raft::node::ProposeError;
use raft::settings::MULTIPLIER_MAX;
use rpc::message::Method;
use server::request::Consistency;
use state::{Command, Level, Outcome, Store};
use tokio::time::timeout;
use uuid::Uuid;

use crate::harness::{Options, TIMEOUT, TestServer, get, put, until};

fn current() -> Options {
    Options {
        multiplier: Some(MULTIPLIER_MAX),
        compare_interval: Some(Duration::from_millis(400)),
        ..Options::default()
    }
}

fn older() -> Options {
    Options { level: Some(Level::FIRST), ..current() }
}

fn gossip(servers: &[TestServer]) {
    let known: Vec<_> = servers.iter().map(TestServer::as_known).collect();
    servers.iter().for_each(|server| server.directory.update_from_gossip(known.clone()));
}

/// Forms a cluster whose first server leads.
async fn form(servers: &[TestServer]) {
    gossip(servers);
    let members: Vec<_> = servers.iter().map(TestServer::as_new).collect();
    servers[0].raft.bootstrap(&members).await.unwrap();
    until("the first server leads", || servers[0].raft.is_leader()).await;
    put(&servers[0].backend, "first", "1").await.unwrap();
}

async fn start(options: &[Options]) -> Vec<TestServer> {
    let mut servers = Vec::new();
    for options in options {
        servers.push(TestServer::start(Uuid::new_v4(), options).await);
    }
    servers
}

fn set(key: &str) -> Command {
    Command::KvChange(KvChange { verb: KvVerb::Set, key: key.into(), ..KvChange::default() })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_command_is_used_only_after_all_servers_know_it() {
    let dir = tempfile::tempdir().unwrap();
    let on_disk = |options| Options { data_dir: Some(dir.path().to_owned()), ..options };
    let mut servers = start(&[current(), current(), on_disk(older())]).await;
    form(&servers).await;
    let (leader, id) = (servers[0].raft.clone(), servers[2].id);
    let propose = || leader.propose(Command::Checkpoint(Level::SUPPORTED).encode().into());
    let is_refused = |result| matches!(result, Err(ProposeError::Failed(it)) if it.message.contains(&id.to_string()));
    assert!(is_refused(propose().await));
    put(&servers[2].backend, "mixed", "1").await.unwrap();
    until("the older server follows", || {
        servers[2].raft.reader().load().kv(&"mixed".into()).is_some()
    })
    .await;
    assert_eq!(leader.level(), Level::FIRST);

    servers.remove(2).stop().await;
    assert!(is_refused(propose().await), "a stopped server may return with its old version");
    servers.push(TestServer::start(id, &on_disk(current())).await);
    gossip(&servers);
    until("the level is raised", || servers.iter().all(|it| it.raft.level() == Level::SUPPORTED))
        .await;
    assert!(matches!(propose().await, Ok(Outcome::Bool(true))));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_server_stops_instead_of_skipping_a_command() {
    let servers = start(&[current(), older()]).await;
    form(&servers[..1]).await;
    until("the level is raised", || servers[0].raft.level() == Level::SUPPORTED).await;
    gossip(&servers);
    servers[0].raft.add_learner(&servers[1].as_new()).await.unwrap();
    let reason = timeout(TIMEOUT, servers[1].raft.stopped()).await.unwrap();
    assert!(reason.contains("this server supports levels up to 1"), "{reason}");
    put(&servers[0].backend, "after", "1").await.unwrap();
    assert!(get(&servers[0].backend, "after", Consistency::Default).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_names_a_server_with_another_state() {
    let mut servers = start(&[current(), current()]).await;
    let mut store = Store::new();
    store.apply(1, &set("only here").encode());
    servers.push(TestServer::start_with(Uuid::new_v4(), &current(), store).await);
    form(&servers).await;
    until("all are compared", || servers[0].raft.comparison().compared == 3).await;
    assert_eq!(servers[0].raft.comparison().diverged, [servers[2].as_new().name.to_string()]);
    servers[0].raft.remove(servers[2].id).await.unwrap();
    until("the others agree", || {
        let comparison = servers[0].raft.comparison();
        comparison.compared == 2 && comparison.diverged.is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leadership_transfer_is_repeated_if_its_request_is_lost() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let loses_first = move |method| {
        method == Method::TransferLeader as u8 && counted.fetch_add(1, Ordering::SeqCst) == 0
    };
    let servers =
        start(&[current(), Options { loses: Some(Arc::new(loses_first)), ..current() }]).await;
    form(&servers).await;
    servers[0].raft.transfer_leader(Some(servers[1].id)).await.unwrap();
    assert!(requests.load(Ordering::SeqCst) > 1);
    until("the other server leads", || servers[1].raft.is_leader()).await;
}
