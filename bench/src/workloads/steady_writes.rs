//! Writes at a rate at which the history records each of them. At the highest rate it sheds most
//! entries, which hides its cost.

use anyhow::{Result, ensure};
use load::{Connection, Http, open_loop};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::WorkloadSettings;
use super::requests::Request;
use crate::cluster::Cluster;
use crate::metric::{self, Metrics, Unit};

/// Requests per second.
const RATE: f64 = 200.0;
/// Number of connections, so that a slow write does not delay the next one.
const CLIENTS: usize = 8;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct History {
    gaps: Vec<IgnoredAny>,
}

pub(super) async fn keys(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    run(cluster, settings, Request::Write(CLIENTS)).await
}

pub(super) async fn registrations(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
) -> Result<Metrics> {
    run(cluster, settings, Request::Register).await
}

async fn run(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
    request: Request,
) -> Result<Metrics> {
    let server = &*cluster.only()?;
    let mut control = Connection::open(server.http()).await?;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(Http::open(server.http(), move || request.call()).await?);
    }
    let gaps = count_gaps(&mut control).await?;
    let before = server.cpu_seconds()?;
    let outcome = open_loop(clients, RATE, settings.time).await?;
    ensure!(count_gaps(&mut control).await? == gaps, "the history has dropped entries");
    let name = format!("{}, {RATE} per second", request.action());
    let mut metrics = metric::of(&name, &outcome, server.cpu_seconds()? - before);
    metrics.retain(|metric| metric.unit != Unit::PerSecond);
    Ok(metrics)
}

/// Makes the history write its buffer, and returns its number of gaps; `None` without a history.
async fn count_gaps(control: &mut Connection) -> Result<Option<usize>> {
    let response = control.request("GET", "/v1/history?limit=1", b"").await?;
    if response.status == 404 {
        return Ok(None);
    }
    Ok(Some(serde_json::from_slice::<History>(&response.body)?.gaps.len()))
}
