//! Duration of write outages after the leader stops.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use load::Connection;

use super::WorkloadSettings;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};

/// Timeout for a cluster of three servers to recover.
const RECOVER_MAX: Duration = Duration::from_secs(60);
/// Timeout of a write: a server without a leader may block the request, while another server may
/// already know the new leader.
const TRY_MAX: Duration = Duration::from_millis(300);

/// Stops the leader gracefully, as for an update.
pub(super) async fn graceful(cluster: &mut Cluster, _: WorkloadSettings) -> Result<Metrics> {
    let leader = cluster.leader().await?;
    let survivor = cluster.servers[(leader + 1) % cluster.servers.len()].http();
    let stop = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        cluster.servers[leader].terminate()?;
        cluster.servers[leader].ended().await
    };
    let (gap, ()) = tokio::try_join!(longest_gap(survivor, Duration::from_secs(8)), stop)?;
    Ok(vec![Metric::new(
        "leader stopped: longest time without a write",
        Unit::Ms,
        gap.as_secs_f64() * 1000.0,
    )])
}

/// Kills the leader and measures the time until the next write is accepted.
pub(super) async fn killed(cluster: &mut Cluster, _: WorkloadSettings) -> Result<Metrics> {
    let leader = cluster.leader().await?;
    let survivors: Vec<_> = (1..cluster.servers.len())
        .map(|step| cluster.servers[(leader + step) % cluster.servers.len()].http())
        .collect();
    cluster.servers[leader].kill()?;
    let died = Instant::now();
    while died.elapsed() < RECOVER_MAX {
        for address in &survivors {
            if write(*address).await.is_ok() {
                let ms = died.elapsed().as_secs_f64() * 1000.0;
                return Ok(vec![Metric::new(
                    "leader killed: time until the next write",
                    Unit::Ms,
                    ms,
                )]);
            }
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    bail!("no write was accepted within {RECOVER_MAX:?} of the leader's end")
}

async fn write(address: std::net::SocketAddr) -> Result<()> {
    let put = async {
        let mut connection = Connection::open(address).await?;
        connection.request("PUT", "/v1/kv/bench/failover", b"x").await
    };
    let response = tokio::time::timeout(TRY_MAX, put).await??;
    if response.status == 200 { Ok(()) } else { bail!("status {}", response.status) }
}

/// Writes continuously for some time. Returns the longest time between two accepted writes.
async fn longest_gap(address: std::net::SocketAddr, time: Duration) -> Result<Duration> {
    let started = Instant::now();
    let (mut last, mut longest) = (started, Duration::ZERO);
    // An outage counts until its end, also after `time`.
    while last < started + time {
        if write(address).await.is_ok() {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        } else {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
    Ok(longest)
}
