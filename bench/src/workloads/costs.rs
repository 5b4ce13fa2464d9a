//! CPU time of the cheapest requests, beside the floor, and of idle servers.

use std::time::Duration;

use anyhow::Result;
use load::{Client, Dns, Http, HttpCall, closed_loop};

use super::catalog::{fill, in_parts};
use super::{WorkloadSettings, dns_queries};
use crate::cluster::Cluster;
use crate::floor::{self, Sample};
use crate::metric::{Metric, Metrics, Unit};
use crate::program::Program;

/// Number of keys; all of them exist.
const KEYS: usize = 1000;
const VALUE_BYTES: usize = 256;
const READERS: usize = 64;
const WRITERS: usize = 256;
/// Duration of the measurement of idle servers, in multiples of the duration of a workload.
const IDLE_RUNS: u32 = 3;

fn key(number: usize) -> String {
    format!("/v1/kv/cost/{}", number % KEYS)
}

async fn http_clients(
    server: &Program,
    count: usize,
    make: fn(usize) -> HttpCall,
) -> Result<Vec<impl Client>> {
    let mut clients = Vec::new();
    for mut number in 0..count {
        let next = move || {
            number += count + 1;
            make(number)
        };
        clients.push(Http::open(server.http(), next).await?);
    }
    Ok(clients)
}

pub(super) async fn read(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    in_parts(cluster.only()?.http(), KEYS, |number| (key(number), vec![b'v'; VALUE_BYTES])).await?;
    let make = |number| HttpCall { method: "GET", path: key(number), body: Vec::new() };
    compare(cluster, "KV read", Sample::Http("GET", &key(0)), Load::Http(READERS, make), settings)
        .await
}

pub(super) async fn write(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    // Values differ, because a write that changes nothing costs less.
    let make = |number| HttpCall {
        method: "PUT",
        path: key(number),
        body: format!("{number:VALUE_BYTES$}").into_bytes(),
    };
    compare(cluster, "KV write", Sample::Http("PUT", &key(0)), Load::Http(WRITERS, make), settings)
        .await
}

pub(super) async fn health(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    const PATH: &str = "/v1/health/service/s1?passing";
    fill(cluster.only()?.http(), 1).await?;
    let make = |_| HttpCall { method: "GET", path: PATH.to_owned(), body: Vec::new() };
    let load = Load::Http(READERS, make);
    compare(cluster, "health of one instance", Sample::Http("GET", PATH), load, settings).await
}

pub(super) async fn dns(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    fill(cluster.only()?.http(), 1).await?;
    compare(cluster, DNS, Sample::Dns(DNS_NAME), Load::Dns, settings).await
}

/// Name of the row of DNS requests.
pub(super) const DNS: &str = "DNS A";
const DNS_NAME: &str = "s1.service.consul";

/// Clients of a measurement.
#[derive(Clone, Copy)]
pub(super) enum Load {
    /// HTTP clients with their number, and the request for each serial number.
    Http(usize, fn(usize) -> HttpCall),
    Dns,
}

/// Measures the server, and the floor too if the settings ask for it.
async fn compare(
    cluster: &mut Cluster,
    name: &str,
    sample: Sample<'_>,
    load: Load,
    settings: WorkloadSettings,
) -> Result<Metrics> {
    let name = format!("{name}{}", if cluster.has_acls() { " with ACLs" } else { "" });
    let server = cluster.only()?;
    let mut metrics = cost(server, &name, load, settings.time).await?;
    if settings.has_floor {
        let dir = tempfile::tempdir_in(std::env::current_dir()?)?;
        let floor = floor::start(server, sample, dir.path()).await?;
        let measured = cost(&floor, &name, load, settings.time).await?;
        metrics.extend(measured.into_iter().map(|metric| Metric { is_floor: true, ..metric }));
    }
    Ok(metrics)
}

/// Returns the CPU time of a server per request, and its rate.
pub(super) async fn cost(
    server: &Program,
    name: &str,
    load: Load,
    time: Duration,
) -> Result<Metrics> {
    let before = server.cpu_seconds()?;
    let outcome = match load {
        Load::Http(count, make) => {
            closed_loop(http_clients(server, count, make).await?, time).await
        }
        Load::Dns => {
            let mut clients = Vec::new();
            for _ in 0..dns_queries::CLIENTS {
                clients.push(Dns::open(server.dns(), DNS_NAME, 1).await?);
            }
            closed_loop(clients, time).await
        }
    }?;
    let each = (server.cpu_seconds()? - before) * 1e6 / outcome.count().max(1) as f64;
    Ok(vec![
        Metric::new(format!("{name}, cost of one"), Unit::CpuMicros, each),
        Metric::new(name, Unit::PerSecond, outcome.rate()),
    ])
}

/// Measures the average CPU time of the servers without requests.
pub(super) async fn idle(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let used = || cluster.servers.iter().map(Program::cpu_seconds).sum::<Result<f64>>();
    let (before, time, count) = (used()?, settings.time * IDLE_RUNS, cluster.servers.len());
    tokio::time::sleep(time).await;
    let each = (used()? - before) / count as f64 * 60_000.0 / time.as_secs_f64();
    Ok(vec![Metric::new(format!("idle minute of one server of {count}"), Unit::CpuMillis, each)])
}
