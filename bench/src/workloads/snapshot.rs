//! Saves and restores a snapshot of keys and instances, and measures memory and disk usage.

use std::time::Instant;

use anyhow::{Result, ensure};
use load::Connection;

use super::{WorkloadSettings, catalog, keys};
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::summary::counted;

const KEYS: usize = 50_000;
const INSTANCES: usize = 2_000;

pub(super) async fn save_and_restore(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
) -> Result<Metrics> {
    let (count, instances) = (KEYS / settings.shrink, INSTANCES / settings.shrink);
    let address = cluster.only()?.http();
    keys::fill(address, count, keys::key, keys::VALUE_BYTES).await?;
    catalog::fill(address, instances).await?;
    let name = format!("{} and {}", counted(count, "key"), counted(instances, "instance"));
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
        Metric::new(format!("{name}: memory"), Unit::Mb, memory),
        Metric::new(format!("{name}: data directory"), Unit::Mb, disk),
        Metric::new(
            format!("{name}: time to save a snapshot"),
            Unit::Ms,
            saved.as_secs_f64() * 1000.0,
        ),
        Metric::new(
            format!("{name}: snapshot size"),
            Unit::Mb,
            archive.body.len() as f64 / f64::from(1 << 20),
        ),
        Metric::new(format!("{name}: time to restore"), Unit::Ms, restored.as_secs_f64() * 1000.0),
    ])
}
