//! Memory usage of many keys, and the time to read them, save them and restart with them.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use base64::Engine as _;
use load::{Connection, Outcome};

use super::WorkloadSettings;
use super::catalog::in_parts;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::summary::counted;

const KEYS: usize = 500_000;

/// Number of keys in a folder.
const DIR_KEYS: usize = 1_000;

/// Maximum number of operations in a Consul transaction.
const PER_TRANSACTION: usize = 64;

pub(super) const VALUE_BYTES: usize = 64;

/// Time for background work after a load.
const SETTLE: Duration = Duration::from_secs(3);

/// Number of measured reads of a folder.
const DIR_READS: usize = 50;

pub(super) fn key(number: usize) -> String {
    format!("app/{:03}/settings/{number:07}", number / DIR_KEYS)
}

/// Loads the keys and measures the server.
pub(super) async fn run(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let (mut metrics, count) = (Vec::new(), KEYS / settings.shrink);
    let keys = format!("{} of {VALUE_BYTES} bytes", counted(count, "key"));
    let mut note = |name: &str, unit: Unit, value: f64| {
        metrics.push(Metric::new(format!("{keys}: {name}"), unit, value));
    };
    let program = cluster.only()?;
    let started = Instant::now();
    fill(program.http(), count, key, VALUE_BYTES).await?;
    note("time to write", Unit::Seconds, started.elapsed().as_secs_f64());
    tokio::time::sleep(SETTLE).await;
    note("memory", Unit::Mb, program.memory_mb()?);
    let mut connection = Connection::open(program.http()).await?;
    let dir = "/v1/kv/app/007/";
    for (name, path, times) in [
        ("time to read a folder", format!("{dir}?recurse"), DIR_READS),
        ("time to list a folder", format!("{dir}?keys"), DIR_READS),
        ("time to list all", "/v1/kv/?keys".to_owned(), 1),
        ("time to read all", "/v1/kv/?recurse".to_owned(), 1),
    ] {
        note(name, Unit::Ms, timed(&mut connection, &path, times).await?);
    }
    let started = Instant::now();
    let archive = connection.request("GET", "/v1/snapshot", b"").await?;
    if archive.status != 200 {
        bail!("the snapshot was answered with {}", archive.status);
    }
    note("time to save a snapshot", Unit::Ms, started.elapsed().as_secs_f64() * 1000.0);
    note("snapshot size", Unit::Mb, archive.body.len() as f64 / f64::from(1 << 20));
    note("peak memory", Unit::Mb, program.peak_memory_mb()?);
    let path = format!("/v1/kv/{}", key(count - 1));
    note("time to restart after a kill", Unit::Ms, program.restart(&path).await?);
    note("data directory", Unit::Mb, cluster.disk_mb()?);
    Ok(metrics)
}

/// Returns the median time of a read in milliseconds. A write before each read prevents cached
/// responses.
async fn timed(connection: &mut Connection, path: &str, times: usize) -> Result<f64> {
    let mut taken = Outcome::new()?;
    for number in 0..times {
        let changed = format!("/v1/kv/app/007/changed/{number}");
        let written = connection.request("PUT", &changed, path.as_bytes()).await?;
        if written.status != 200 {
            bail!("a write was answered with {}", written.status);
        }
        let started = Instant::now();
        let response = connection.request("GET", path, b"").await?;
        if response.status != 200 || response.body.len() < 1000 {
            bail!("{path} was answered with {} and {} bytes", response.status, response.body.len());
        }
        taken.record(started.elapsed())?;
    }
    Ok(taken.percentile_ms(50.0))
}

/// Writes `count` keys with values of `bytes`, in transactions.
pub(super) async fn fill(
    server: SocketAddr,
    count: usize,
    key: fn(usize) -> String,
    bytes: usize,
) -> Result<()> {
    in_parts(server, count.div_ceil(PER_TRANSACTION), move |transaction| {
        let value = base64::engine::general_purpose::STANDARD.encode(vec![b'v'; bytes]);
        let set =
            |number| serde_json::json!({"KV": {"Verb": "set", "Key": key(number), "Value": value}});
        let numbers = (transaction * PER_TRANSACTION..count).take(PER_TRANSACTION);
        let operations: serde_json::Value = numbers.map(set).collect();
        ("/v1/txn".to_owned(), operations.to_string().into_bytes())
    })
    .await
}
