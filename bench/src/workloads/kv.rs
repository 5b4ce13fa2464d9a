//! Reads, writes and transactions in the KV store, through the leader, a follower and a client
//! agent.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use load::{Client, Http, HttpCall, Outcome, closed_loop};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::{WorkloadSettings, measure};
use crate::cluster::Cluster;
use crate::metric::{self, Metrics};

/// Number of keys that are read and written.
const KEYS: u32 = 100_000;
/// Default number of clients.
const CLIENTS: usize = 64;
/// Number of operations in a measured transaction; Consul allows at most 64.
const OPERATIONS: usize = 32;

/// Creates clients, each with its own connection and random number generator.
async fn open(
    address: SocketAddr,
    clients: usize,
    make: fn(&mut SmallRng, usize) -> HttpCall,
    size: usize,
) -> Result<Vec<impl Client>> {
    let mut all = Vec::new();
    for client in 0..clients {
        let mut random = SmallRng::seed_from_u64(client as u64);
        all.push(Http::open(address, move || make(&mut random, size)).await?);
    }
    Ok(all)
}

/// Runs these clients.
async fn run(
    address: SocketAddr,
    clients: usize,
    time: Duration,
    make: fn(&mut SmallRng, usize) -> HttpCall,
    size: usize,
) -> Result<Outcome> {
    closed_loop(open(address, clients, make, size).await?, time).await
}

fn put_call(random: &mut SmallRng, size: usize) -> HttpCall {
    HttpCall { method: "PUT", path: path(random), body: vec![b'v'; size] }
}

fn path(random: &mut SmallRng) -> String {
    format!("/v1/kv/bench/{}", random.random_range(0..KEYS))
}

pub(super) async fn put(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
    clients: usize,
    size: usize,
) -> Result<Metrics> {
    let outcome = run(cluster.only()?.http(), clients, settings.time, put_call, size).await?;
    let of = if size == 256 { String::new() } else { format!(" of {size} bytes") };
    Ok(metric::of(&format!("put{of}, {}", count(clients)), &outcome))
}

fn count(clients: usize) -> String {
    if clients == 1 { "1 client".to_owned() } else { format!("{clients} clients") }
}

pub(super) async fn put_three(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
    clients: usize,
) -> Result<Metrics> {
    let leader = cluster.leader().await?;
    let outcome =
        run(cluster.servers[leader].http(), clients, settings.time, put_call, 256).await?;
    Ok(metric::of(&format!("put to three servers, {}", count(clients)), &outcome))
}

pub(super) async fn get(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
    mode: &'static str,
) -> Result<Metrics> {
    let make = match mode {
        "stale" => |random: &mut SmallRng, _| read(random, "?stale"),
        "consistent" => |random: &mut SmallRng, _| read(random, "?consistent"),
        _ => |random: &mut SmallRng, _| read(random, ""),
    };
    let server = cluster.only()?;
    let clients = open(server.http(), CLIENTS, make, 0).await?;
    let mode = if mode.is_empty() { "default" } else { mode };
    measure(server, &format!("get {mode}, {}", count(CLIENTS)), clients, settings).await
}

fn read(random: &mut SmallRng, query: &str) -> HttpCall {
    HttpCall { method: "GET", path: format!("{}{query}", path(random)), body: Vec::new() }
}

/// Runs nine reads for each write.
pub(super) async fn mixed(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let make = |random: &mut SmallRng, size: usize| {
        if random.random_ratio(1, 10) { put_call(random, size) } else { read(random, "") }
    };
    let outcome = run(cluster.only()?.http(), CLIENTS, settings.time, make, 256).await?;
    Ok(metric::of(&format!("90 % get, 10 % put, {}", count(CLIENTS)), &outcome))
}

pub(super) async fn transactions(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
) -> Result<Metrics> {
    let make = |random: &mut SmallRng, size: usize| {
        let value = base64::engine::general_purpose::STANDARD.encode(vec![b'v'; size]);
        let operation = |_| serde_json::json!({"KV": {"Verb": "set", "Key": format!("t/{}", random.random_range(0..KEYS)), "Value": value}});
        let operations: Vec<_> = (0..OPERATIONS).map(operation).collect();
        let body = serde_json::Value::from(operations).to_string().into_bytes();
        HttpCall { method: "PUT", path: "/v1/txn".to_owned(), body }
    };
    let outcome = run(cluster.only()?.http(), 16, settings.time, make, 64).await?;
    Ok(metric::of(&format!("transactions of {OPERATIONS} keys, 16 clients"), &outcome))
}

pub(super) async fn through_follower(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
) -> Result<Metrics> {
    let leader = cluster.leader().await?;
    let follower = (0..cluster.servers.len()).find(|one| *one != leader).context("no follower")?;
    through(cluster.servers[follower].http(), "a follower", settings).await
}

pub(super) async fn through_client(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
) -> Result<Metrics> {
    let client = cluster.client().await?;
    through(client.http(), "a client agent", settings).await
}

async fn through(address: SocketAddr, other: &str, settings: WorkloadSettings) -> Result<Metrics> {
    let puts = run(address, CLIENTS, settings.time, put_call, 256).await?;
    let gets = run(address, CLIENTS, settings.time, |random, _| read(random, ""), 0).await?;
    let mut metrics = metric::of(&format!("put through {other}, {}", count(CLIENTS)), &puts);
    metrics.extend(metric::of(&format!("get through {other}, {}", count(CLIENTS)), &gets));
    Ok(metrics)
}
