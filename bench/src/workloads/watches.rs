//! Latency of many watchers of one service after a change.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use load::{Connection, Outcome};
use tokio::sync::{Barrier, Semaphore};
use tokio::task::JoinSet;

use super::WorkloadSettings;
use super::catalog::{fill, registration};
use super::changing_service::put;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::summary::counted;

/// Time for [`SETTLE_WATCHERS`] blocking queries to reach the server.
const SETTLE: Duration = Duration::from_millis(1500);
const SETTLE_WATCHERS: usize = 2500;
/// Number of watchers that connect at the same time. Thousands would overflow the listen queue.
const CONNECTING_MAX: usize = 64;

/// Opens a connection and waits until the server uses it.
pub(super) async fn accepted(address: std::net::SocketAddr) -> Result<Connection> {
    static CONNECTING: Semaphore = Semaphore::const_new(CONNECTING_MAX);
    let _permit = CONNECTING.acquire().await?;
    let mut connection = Connection::open_as_go_client(address).await?;
    let status = connection.request("GET", "/v1/status/leader", b"").await?.status;
    ensure!(status == 200, "a new connection got status {status}");
    Ok(connection)
}

/// Starts blocking queries for one service, changes it once, and measures the time until each
/// watcher has the new response.
pub(super) async fn wake(
    cluster: &mut Cluster,
    _: WorkloadSettings,
    instances: usize,
    watchers: usize,
) -> Result<Metrics> {
    let address = cluster.only()?.http();
    let service = fill(address, instances).await?;
    let mut control = Connection::open(address).await?;
    let path = format!("/v1/health/service/{service}?passing");
    let index = control.request("GET", &path, b"").await?.index;
    let memory = cluster.only()?.memory_mb()?;
    let ready = Arc::new(Barrier::new(watchers + 1));
    let mut tasks = JoinSet::new();
    for _ in 0..watchers {
        let (ready, path) = (ready.clone(), format!("{path}&index={index}&wait=60s"));
        tasks.spawn(async move {
            let opened = accepted(address).await;
            ready.wait().await;
            let mut connection = opened?;
            let response = connection.request("GET", &path, b"").await?;
            if response.status != 200 || response.index <= index || response.body.is_empty() {
                bail!(
                    "woken with status {} and index {} (was {index})",
                    response.status,
                    response.index
                );
            }
            // Closing the connection would take time from the other watchers.
            Ok((Instant::now(), connection))
        });
    }
    ready.wait().await;
    tokio::time::sleep(SETTLE * u32::try_from(watchers.div_ceil(SETTLE_WATCHERS))?).await;
    let each = (cluster.only()?.memory_mb()? - memory) * 1024.0 / watchers as f64;
    let changed = Instant::now();
    let output = format!("changed {changed:?}");
    put(&mut control, ("/v1/catalog/register".to_owned(), registration(&service, 0, &output)))
        .await?;
    let mut outcome = Outcome::new()?;
    for woken in tasks.join_all().await {
        let delay = woken?.0.checked_duration_since(changed);
        outcome.record(delay.context("a watcher woke before the change")?)?;
    }
    let name = format!("{} of {}", counted(watchers, "watcher"), counted(instances, "instance"));
    let mut metrics = vec![
        Metric::new(format!("{name}: time to wake, p50"), Unit::Ms, outcome.percentile_ms(50.0)),
        Metric::new(format!("{name}: time to wake, p99"), Unit::Ms, outcome.percentile_ms(99.0)),
    ];
    // Fewer watchers fit into memory that earlier workloads have freed.
    if watchers > SETTLE_WATCHERS {
        metrics.push(Metric::new(format!("{name}: memory for each"), Unit::Kb, each));
    }
    Ok(metrics)
}
