//! Memory usage of a million keys, and the time to read them, save them and restart with them. It
//! runs only on request, because it takes minutes.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use base64::Engine as _;
use load::{Connection, Outcome};

use super::WorkloadSettings;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::program::Program;

const KEYS: usize = 1_000_000;

/// Number of folders, with the same number of keys in each.
const DIRS: usize = 1_000;

/// Maximum number of operations in a Consul transaction.
const PER_TRANSACTION: usize = 64;

const CLIENTS: usize = 16;

const VALUE_BYTES: usize = 64;

/// Time for background work after a load or a start.
const SETTLE: Duration = Duration::from_secs(3);

/// Number of measured reads of a folder.
const DIR_READS: usize = 50;

fn key(number: usize) -> String {
    format!("app/{:03}/settings/{number:07}", number % DIRS)
}

/// Loads the keys and measures the server.
pub(super) async fn run(cluster: &mut Cluster, _: WorkloadSettings) -> Result<Metrics> {
    let mut metrics = Vec::new();
    let mut note = |name: &str, unit: Unit, value: f64| {
        eprintln!("    {name}: {value:.1} {}", unit.text());
        metrics.push(Metric::new(format!("1,000,000 keys: {name}"), unit, value));
    };
    let program = cluster.only()?;
    let started = Instant::now();
    load(program).await?;
    note("load", Unit::Seconds, started.elapsed().as_secs_f64());
    tokio::time::sleep(SETTLE).await;
    note("memory", Unit::Mb, program.memory_mb()?);
    let mut connection = Connection::open(program.http()).await?;
    let dir = "/v1/kv/app/007/";
    for (name, path, times) in [
        ("recurse of 1,000, p50", format!("{dir}?recurse"), DIR_READS),
        ("keys of 1,000, p50", format!("{dir}?keys"), DIR_READS),
        ("folders of all (separator)", "/v1/kv/app/?keys&separator=/".to_owned(), 5),
        ("keys of all", "/v1/kv/?keys".to_owned(), 3),
        ("recurse of all", "/v1/kv/?recurse".to_owned(), 3),
    ] {
        note(name, Unit::Ms, timed(&mut connection, &path, times).await?);
    }
    note("memory after reads of all", Unit::Mb, program.memory_mb()?);
    let started = Instant::now();
    let archive = connection.request("GET", "/v1/snapshot", b"").await?;
    if archive.status != 200 {
        bail!("the snapshot was answered with {}", archive.status);
    }
    note("snapshot", Unit::Ms, started.elapsed().as_secs_f64() * 1000.0);
    note("snapshot, size", Unit::Mb, archive.body.len() as f64 / f64::from(1 << 20));
    note("peak memory", Unit::Mb, program.peak_memory_mb()?);
    let path = format!("/v1/kv/{}", key(KEYS - 1));
    note("restart to answering after a kill", Unit::Ms, program.restart(&path).await?);
    tokio::time::sleep(SETTLE).await;
    note("memory after the restart", Unit::Mb, program.memory_mb()?);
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

async fn load(program: &Program) -> Result<()> {
    let value = base64::engine::general_purpose::STANDARD.encode([b'v'; VALUE_BYTES]);
    let mut tasks = Vec::new();
    for client in 0..CLIENTS {
        let (address, value) = (program.http(), value.clone());
        tasks.push(tokio::spawn(async move {
            let mut connection = Connection::open(address).await?;
            for first in (client * PER_TRANSACTION..KEYS).step_by(CLIENTS * PER_TRANSACTION) {
                let operations: Vec<_> = (first..KEYS.min(first + PER_TRANSACTION))
                    .map(|number| serde_json::json!({"KV": {"Verb": "set", "Key": key(number), "Value": value}}))
                    .collect();
                let response = connection.request("PUT", "/v1/txn", &serde_json::to_vec(&operations)?).await?;
                if response.status != 200 {
                    bail!("a transaction was answered with {}", response.status);
                }
            }
            Ok(())
        }));
    }
    for task in tasks {
        task.await??;
    }
    Ok(())
}
