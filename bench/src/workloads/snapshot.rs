//! Saves and restores a snapshot of the data of the other workloads, and measures memory and disk
//! usage.

use std::time::Instant;

use anyhow::{Result, ensure};
use load::Connection;

use super::WorkloadSettings;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};

pub(super) async fn save_and_restore(
    cluster: &mut Cluster,
    _: WorkloadSettings,
) -> Result<Metrics> {
    let disk = cluster.disk_mb()?;
    let server = cluster.only()?;
    let memory = server.memory_mb()?;
    let mut connection = Connection::open(server.http()).await?;
    let started = Instant::now();
    let archive = connection.request("GET", "/v1/snapshot", b"").await?;
    ensure!(archive.status == 200, "the snapshot was answered with {}", archive.status);
    let saved = started.elapsed();
    let started = Instant::now();
    let response = connection.request("PUT", "/v1/snapshot", &archive.body).await?;
    ensure!(response.status == 200, "the restore was answered with {}", response.status);
    let restored = started.elapsed();
    Ok(vec![
        Metric::new("memory after load", Unit::Mb, memory),
        Metric::new("data directory after load", Unit::Mb, disk),
        Metric::new("snapshot", Unit::Ms, saved.as_secs_f64() * 1000.0),
        Metric::new("snapshot, size", Unit::Mb, archive.body.len() as f64 / f64::from(1 << 20)),
        Metric::new("restore", Unit::Ms, restored.as_secs_f64() * 1000.0),
    ])
}
