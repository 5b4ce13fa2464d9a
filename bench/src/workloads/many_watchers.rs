//! Server load of 100 clients that each watch 100 services while one service changes per second.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use load::Connection;
use tokio::task::JoinSet;

use super::WorkloadSettings;
use super::catalog::{in_parts, registration};
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::summary::counted;

/// Number of clients, and of services that each of them watches.
const CLIENTS: usize = 100;
const SERVICES: usize = 100;
/// Number of changes, one per second.
const CHANGES: usize = 10;
/// Time for the blocking queries to reach the server, after their first responses.
const SETTLE: Duration = Duration::from_secs(2);

/// Responses received by all watchers.
#[derive(Default)]
struct Seen {
    responses: AtomicU64,
    bytes: AtomicU64,
}

pub(super) async fn run(cluster: &mut Cluster, _: WorkloadSettings) -> Result<Metrics> {
    let server = cluster.only()?;
    let address = server.http();
    in_parts(address, SERVICES, |number| {
        ("/v1/catalog/register".to_owned(), registration(&format!("crowd-{number}"), 0, ""))
    })
    .await?;
    let seen = Arc::new(Seen::default());
    let mut watchers = JoinSet::new();
    for number in 0..CLIENTS * SERVICES {
        let path = format!("/v1/health/service/crowd-{}", number % SERVICES);
        watchers.spawn(watch(address, path, seen.clone()));
    }
    while seen.responses.load(Ordering::Relaxed) < (CLIENTS * SERVICES) as u64 {
        check(&mut watchers)?;
        tokio::time::sleep(SETTLE / 10).await;
    }
    tokio::time::sleep(SETTLE).await;
    let (responses, bytes) =
        (seen.responses.load(Ordering::Relaxed), seen.bytes.load(Ordering::Relaxed));
    let cpu = server.cpu_seconds()?;
    let mut control = Connection::open(address).await?;
    let mut second = tokio::time::interval(Duration::from_secs(1));
    for change in 0..CHANGES {
        second.tick().await;
        let body =
            registration(&format!("crowd-{}", change % SERVICES), 0, &format!("change {change}"));
        let response = control.request("PUT", "/v1/catalog/register", &body).await?;
        ensure!(response.status == 200, "a change was answered with {}", response.status);
    }
    second.tick().await;
    check(&mut watchers)?;
    let woken = seen.responses.load(Ordering::Relaxed) - responses;
    ensure!(
        woken >= (CHANGES * CLIENTS) as u64,
        "{woken} answers to {CHANGES} changes for {CLIENTS} clients each"
    );
    let name = format!(
        "{} of {SERVICES} services, {CHANGES} changes",
        counted(CLIENTS * SERVICES, "watcher")
    );
    let metrics = vec![
        Metric::new(
            format!("{name}: CPU time"),
            Unit::CpuMillis,
            (server.cpu_seconds()? - cpu) * 1000.0,
        ),
        Metric::new(format!("{name}: memory"), Unit::Mb, server.memory_mb()?),
        Metric::new(
            format!("{name}: size of responses"),
            Unit::Mb,
            (seen.bytes.load(Ordering::Relaxed) - bytes) as f64 / f64::from(1 << 20),
        ),
    ];
    watchers.shutdown().await;
    Ok(metrics)
}

/// Returns the error of a watcher that has ended.
fn check(watchers: &mut JoinSet<Result<()>>) -> Result<()> {
    match watchers.try_join_next() {
        Some(ended) => ended?,
        None => Ok(()),
    }
}

/// Repeats a blocking query with the index of the previous response until the task is aborted.
async fn watch(address: SocketAddr, path: String, seen: Arc<Seen>) -> Result<()> {
    let mut connection = super::watches::accepted(address).await?;
    let mut index = 0;
    loop {
        let response =
            connection.request("GET", &format!("{path}?index={index}&wait=300s"), b"").await?;
        ensure!(response.status == 200, "{path} was answered with {}", response.status);
        seen.responses.fetch_add(1, Ordering::Relaxed);
        seen.bytes.fetch_add(response.body.len() as u64, Ordering::Relaxed);
        index = response.index;
    }
}
