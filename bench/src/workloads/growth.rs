//! Cost of changing one row of a small and of a large result that client agents follow.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use load::{Client as _, Connection, Dns};
use tokio::task::JoinSet;

use super::WorkloadSettings;
use super::catalog::in_parts;
use super::changing_service::{A, Service, address, put};
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::program::Program;
use crate::summary::counted;
use crate::traffic::Traffic;

const AGENTS: usize = 5;
/// Numbers of rows.
const SIZES: [usize; 2] = [50, 5000];
/// Number of changes before the measurement, during which the agents fetch the whole result.
const WARM_UP: usize = 2;
/// Number of measured changes.
const CHANGES: usize = 10;
/// Time before each change, so that queries are waiting and changes are not merged.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
enum Query {
    Health,
    Dns,
    Keys,
}

pub(super) async fn run(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let sizes = [SIZES[0], SIZES[1] / settings.shrink];
    let mut agents = Vec::new();
    for _ in 0..AGENTS {
        agents.push(cluster.client().await?);
    }
    let server = &*cluster.only()?;
    for rows in sizes {
        Service { instances: rows }.register(server.http()).await?;
        in_parts(server.http(), rows, move |number| key(rows, number)).await?;
    }
    let (mut metrics, mut first) = (Vec::new(), SIZES[1]);
    for (query, name) in [(Query::Health, "health"), (Query::Dns, "DNS"), (Query::Keys, "keys")] {
        for rows in sizes {
            // Otherwise the agents still follow the previous query.
            for agent in &mut agents {
                agent.restart("/v1/kv/bench/ready").await?;
            }
            let name = format!("{name}, {}, {AGENTS} agents", counted(rows, "row"));
            let cost = measure(server, &agents, query, rows, first).await;
            let (bytes, cpu_ms) = cost.with_context(|| name.clone())?;
            metrics.push(Metric::new(format!("{name}: traffic to each"), Unit::Bytes, bytes));
            metrics.push(Metric::new(
                format!("{name}: server's CPU time"),
                Unit::CpuMillis,
                cpu_ms,
            ));
            first += WARM_UP + CHANGES;
        }
    }
    Ok(metrics)
}

/// Returns the path and the body of a write to the keys. Its flags contain the number.
fn key(rows: usize, number: usize) -> (String, Vec<u8>) {
    (format!("/v1/kv/growth-{rows}/{}?flags={number}", number % rows), vec![b'x'; 256])
}

/// Returns the bytes to each agent and the server's CPU time in milliseconds, for one change.
async fn measure(
    server: &Program,
    agents: &[Program],
    query: Query,
    rows: usize,
    first: usize,
) -> Result<(f64, f64)> {
    let service = Service { instances: rows };
    let write =
        |number| if query == Query::Keys { key(rows, number) } else { service.write(number) };
    let mut writer = Connection::open(server.http()).await?;
    let mut readers = Vec::new();
    for agent in agents {
        let http = Connection::open(agent.http()).await?;
        let dns = Dns::open(agent.dns(), &service.domain(), A).await?;
        readers.push(Reader { query, service, http, dns, index: 0 });
    }
    let measured = first + WARM_UP..first + WARM_UP + CHANGES;
    for number in first..measured.start {
        readers = change(&mut writer, write(number), readers, number).await?;
    }
    let mut traffic = Traffic::start(agents).await?;
    let before = server.cpu_seconds()?;
    for number in measured.clone() {
        readers = change(&mut writer, write(number), readers, number).await?;
    }
    tokio::time::sleep(PAUSE).await;
    let cpu_ms = (server.cpu_seconds()? - before) * 1000.0;
    let bytes = traffic.bytes().await? as f64;
    if query == Query::Dns {
        // Responses over UDP have only a few instances, so they did not prove the changes.
        for agent in agents {
            service.wait_for(agent.dns(), measured.end - 1).await;
        }
    }
    Ok((bytes / (CHANGES * AGENTS) as f64, cpu_ms / CHANGES as f64))
}

/// Sends a write, and returns the readers when each has its response.
async fn change(
    writer: &mut Connection,
    write: (String, Vec<u8>),
    readers: Vec<Reader>,
    number: usize,
) -> Result<Vec<Reader>> {
    let tasks: JoinSet<_> = readers.into_iter().map(|reader| reader.watch(number)).collect();
    tokio::time::sleep(PAUSE).await;
    put(writer, write).await?;
    let mut readers = tasks.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    for reader in readers.iter_mut().filter(|reader| reader.query == Query::Dns) {
        reader.dns.call().await?;
    }
    Ok(readers)
}

/// Application on a client agent.
struct Reader {
    query: Query,
    service: Service,
    http: Connection,
    dns: Dns,
    index: u64,
}

impl Reader {
    /// Sends blocking queries until a response shows a write. DNS has no blocking queries.
    async fn watch(mut self, number: usize) -> Result<Self> {
        let (path, expected) = match self.query {
            Query::Dns => return Ok(self),
            Query::Health => (
                format!("health/service/{}?stale", self.service.name()),
                format!("\"{}\"", address(number)),
            ),
            Query::Keys => (
                format!("kv/growth-{}/?recurse", self.service.instances),
                format!("\"Flags\":{number},"),
            ),
        };
        loop {
            let path = format!("/v1/{path}&index={}", self.index);
            let response = self.http.request("GET", &path, b"").await?;
            let body = String::from_utf8(response.body)?;
            ensure!(response.status == 200, "GET {path}: {body}");
            self.index = response.index;
            if body.contains(&expected) {
                return Ok(self);
            }
        }
    }
}
