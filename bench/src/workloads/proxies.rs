//! 10,000 proxies that get their configuration from the leader of three servers, and intentions that
//! concern a few and all of them. The workload fails if that causes an election.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use load::{Connection, ProxyStream};
use model::WILDCARD;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use xds::Kind;
use xds::discovery::DeltaDiscoveryResponse;

use super::WorkloadSettings;
use super::catalog::in_parts;
use super::changing_service::put;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::program::Program;
use crate::side::Side;
use crate::summary::{counted, grouped};

const PROXIES: usize = 10_000;
/// Number of services, with the same number of proxies each.
pub(super) const SERVICES: usize = 100;
/// Filter with the intentions of a TCP service.
const FILTER: &str = "intentions-tcp";
/// Number of proxies that connect at the same time.
pub(super) const CONNECTING_MAX: usize = 64;
/// Timeout for the registrations to reach the catalog.
const SYNC_TIMEOUT: Duration = Duration::from_secs(180);
/// Time after a change in which the work for other proxies also counts.
const SETTLE: Duration = Duration::from_millis(500);
/// Interval at which a follower is asked for its last heartbeat.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn run(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    if settings.side != Side::Concord {
        // Consul puts certificates and intentions into listeners, so these streams would wait
        // forever for separate resources.
        return Ok(Vec::new());
    }
    let count = PROXIES / settings.shrink;
    let leader = cluster.leader().await?;
    let (server, follower) =
        (&cluster.servers[leader], &cluster.servers[(leader + 1) % cluster.servers.len()]);
    let (address, agent) = (server.http(), server.grpc());
    let mut control = Connection::open(address).await?;
    in_parts(address, count, |number| {
        let mut body = sidecar(number);
        body["Name"] = "proxy".into();
        ("/v1/agent/service/register".to_owned(), body.to_string().into_bytes())
    })
    .await?;
    wait_for_catalog(&mut control, count).await?;
    let term = raft_statistic(&mut control, "term").await?;
    let before = server.memory_mb()?;
    let started = Instant::now();
    let permits = Arc::new(Semaphore::new(CONNECTING_MAX));
    let opening = JoinSet::from_iter((0..count).map(|number| {
        let permits = Arc::clone(&permits);
        async move {
            let _permit = permits.acquire().await?;
            Ok((service(number), configured(agent, number).await?))
        }
    }));
    let mut proxies = opening.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    let connected = started.elapsed().as_secs_f64();
    let mut metrics = vec![
        Metric::new("time until all have their configuration", Unit::Seconds, connected),
        Metric::new("added memory", Unit::Mb, server.memory_mb()? - before),
    ];
    tokio::time::sleep(SETTLE).await;
    metrics.extend(deny(server, &mut proxies, &service(0)).await?);
    let heartbeats = HeartbeatMonitor::start(follower.http());
    metrics.extend(deny(server, &mut proxies, WILDCARD).await?);
    let gap = heartbeats.longest_gap_ms()?;
    metrics.push(Metric::new("longest time between heartbeats", Unit::Ms, gap));
    ensure!(raft_statistic(&mut control, "term").await? == term, "the proxies caused an election");
    for metric in &mut metrics {
        metric.name = format!("{}: {}", counted(count, "xDS stream"), metric.name);
    }
    Ok(metrics)
}

/// Creates an intention, and waits until the proxies of its destination have it. Each stream comes
/// with the name of its service.
async fn deny(
    server: &Program,
    proxies: &mut Vec<(String, ProxyStream)>,
    destination: &str,
) -> Result<[Metric; 3]> {
    let is_for_all = destination == WILDCARD;
    let concerned = proxies.extract_if(.., |(service, _)| is_for_all || service == destination);
    let waiting = JoinSet::from_iter(concerned.map(|(service, mut stream)| async move {
        while stream.next().await?.type_url != Kind::Filter.type_url() {}
        anyhow::Ok((service, stream))
    }));
    let name = format!("an intention for {}", grouped(waiting.len()));
    let mut control = Connection::open(server.http()).await?;
    let queries = query_count(&mut control).await?;
    let (cpu, changed) = (server.cpu_seconds()?, Instant::now());
    let source = if is_for_all { WILDCARD } else { "web" };
    let path = format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
    put(&mut control, (path, br#"{"Action": "deny"}"#.into())).await?;
    for proxy in waiting.join_all().await {
        proxies.push(proxy?);
    }
    let delay = changed.elapsed().as_secs_f64();
    tokio::time::sleep(SETTLE).await;
    let cpu = server.cpu_seconds()? - cpu;
    let queries = query_count(&mut control).await? - queries;
    Ok([
        Metric::new(format!("{name}, time until the last one has it"), Unit::Ms, delay * 1000.0),
        Metric::new(format!("{name}, CPU time"), Unit::CpuMillis, cpu * 1000.0),
        Metric::new(format!("{name}, new queries"), Unit::Count, queries),
    ])
}

/// Returns the number of reads that the server has received so far.
async fn query_count(control: &mut Connection) -> Result<f64> {
    let response = control.request("GET", "/v1/agent/metrics?format=prometheus", b"").await?;
    let text = String::from_utf8(response.body)?;
    let count = text.lines().find_map(|line| line.strip_prefix("consul_rpc_query "));
    Ok(count.context("the server reports no queries")?.parse()?)
}

/// Waits until all proxies are in the catalog, whose memory must not count as memory of the
/// streams.
async fn wait_for_catalog(control: &mut Connection, wanted: usize) -> Result<()> {
    let deadline = Instant::now() + SYNC_TIMEOUT;
    loop {
        // The list of instances would be large enough to change the measured memory.
        let usage = control.request("GET", "/v1/operator/usage", b"").await?;
        let usage: serde_json::Value = serde_json::from_slice(&usage.body)?;
        let count = &usage["Usage"]["dc1"]["ConnectServiceInstances"]["connect-proxy"];
        if *count == wanted {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "only {count} proxies are in the catalog");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn raft_statistic(control: &mut Connection, name: &str) -> Result<String> {
    let response = control.request("GET", "/v1/agent/self", b"").await?;
    let agent: serde_json::Value = serde_json::from_slice(&response.body)?;
    Ok(agent["Stats"]["raft"][name]
        .as_str()
        .with_context(|| format!("the server reports no {name}"))?
        .to_owned())
}

/// Samples the time since a follower last heard from the leader. It has its own thread, which the
/// proxies cannot delay.
struct HeartbeatMonitor {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<Result<Duration>>,
}

impl HeartbeatMonitor {
    fn start(follower: SocketAddr) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let (mut control, mut longest) =
                (runtime.block_on(Connection::open(follower))?, Duration::ZERO);
            while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let text = runtime.block_on(raft_statistic(&mut control, "last_contact"))?;
                longest = longest.max(model::parse_duration(&text)?);
            }
            Ok(longest)
        });
        Self { stop, thread }
    }

    fn longest_gap_ms(self) -> Result<f64> {
        drop(self.stop);
        Ok(self
            .thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?
            .as_secs_f64()
            * 1000.0)
    }
}

pub(super) fn service(number: usize) -> String {
    format!("meshed-{}", number % SERVICES)
}

pub(super) fn id(number: usize) -> String {
    format!("proxy-{number}")
}

/// Returns a sidecar with one upstream, without its name.
pub(super) fn sidecar(number: usize) -> serde_json::Value {
    let upstream = json!({"DestinationName": service(number + 1), "LocalBindPort": 9000});
    let proxy = json!({"DestinationServiceName": service(number), "Upstreams": [upstream]});
    json!({"Kind": "connect-proxy", "ID": id(number), "Port": 20_000, "Proxy": proxy})
}

async fn configured(agent: SocketAddr, number: usize) -> Result<ProxyStream> {
    let mut stream = ProxyStream::open_for(agent, &id(number), "", Some(Kind::Cluster)).await?;
    configure(&mut stream, Side::Concord).await?;
    Ok(stream)
}

/// Waits for everything that Envoy needs, on a stream that has subscribed to the clusters.
pub(super) async fn configure(stream: &mut ProxyStream, side: Side) -> Result<()> {
    let mut missing = vec![Kind::Cluster, Kind::Endpoints, Kind::Listener];
    if side != Side::Consul {
        missing.extend([Kind::Secret, Kind::Filter]);
    }
    while !missing.is_empty() {
        let kind = Kind::of(&react(stream, side).await?.type_url);
        if kind == Some(Kind::Cluster) && missing.contains(&Kind::Cluster) {
            stream.subscribe(Kind::Listener, Vec::new())?;
        }
        missing.retain(|it| Some(*it) != kind);
    }
    Ok(())
}

/// Returns the next response, after subscribing to the resources that it refers to. Consul puts
/// certificates and intentions into clusters and listeners.
pub(super) async fn react(stream: &mut ProxyStream, side: Side) -> Result<DeltaDiscoveryResponse> {
    let response = stream.next().await?;
    let kind = Kind::of(&response.type_url);
    if kind == Some(Kind::Cluster) {
        let names = response.resources.iter().map(|resource| resource.name.clone());
        stream.need(Kind::Endpoints, names.filter(|name| name != "local_app").collect())?;
    }
    match kind.filter(|_| side != Side::Consul) {
        Some(Kind::Cluster) => stream.need(Kind::Secret, vec!["leaf".into(), "roots".into()])?,
        Some(Kind::Listener) => stream.need(Kind::Filter, vec![FILTER.to_owned()])?,
        _ => {}
    }
    Ok(response)
}
