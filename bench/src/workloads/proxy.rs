//! Requests through two proxies with mutual TLS: the built-in proxy of the measured program, and
//! Envoy with Concord.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use load::{Connection, Http, HttpCall, closed_loop, open_loop};
use serde_json::json;

use super::WorkloadSettings;
use crate::cluster::Cluster;
use crate::metric::{self, Metric, Metrics, Unit};
use crate::program::Program;

const CLIENTS: usize = 16;
/// Timeout until a connection through the proxies works.
const START_MAX: Duration = Duration::from_secs(60);
/// Load for the comparison of latencies, as a part of the highest rate of the slower proxy.
const HALF: f64 = 0.5;

/// A caller's and a destination's proxy.
struct Pair {
    name: &'static str,
    /// Local address of the upstream.
    upstream_address: SocketAddr,
    proxies: [Program; 2],
}

pub(super) async fn run(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let (address, agent) = (cluster.only()?.http(), cluster.only()?.ip);
    let mut control = Connection::open(address).await?;
    let this_agent = control.request("GET", "/v1/agent/self", b"").await?;
    let serves_envoy =
        !serde_json::from_slice::<serde_json::Value>(&this_agent.body)?["xDS"]["Ports"].is_null();
    let mut pairs = vec![start(cluster, &mut control, agent, "built-in proxy", 0, None).await?];
    if let Some(envoy) = std::env::var("CONCORD_ENVOY").ok().filter(|_| serves_envoy) {
        pairs.push(start(cluster, &mut control, agent, "Envoy", 1, Some(&envoy)).await?);
    }
    let (mut metrics, mut slowest) = (Metrics::new(), f64::MAX);
    for pair in &pairs {
        let before = pair.cpu_seconds()?;
        let outcome = closed_loop(pair.clients().await?, settings.time).await?;
        slowest = slowest.min(outcome.rate());
        metrics.extend(metric::with_cost(pair.name, &outcome, pair.cpu_seconds()? - before));
        let memory = pair.proxies[0].memory_mb()?;
        metrics.push(Metric::new(format!("{}: memory", pair.name), Unit::Mb, memory));
    }
    for pair in &pairs {
        let outcome = open_loop(pair.clients().await?, slowest * HALF, settings.time).await?;
        let name = format!("{} at half load, p99", pair.name);
        metrics.push(Metric::new(name, Unit::Ms, outcome.percentile_ms(99.0)));
    }
    Ok(metrics)
}

/// Registers two services and starts their proxies. The destination is the agent's own HTTP API.
async fn start(
    cluster: &Cluster,
    control: &mut Connection,
    agent: IpAddr,
    name: &'static str,
    number: u16,
    envoy: Option<&str>,
) -> Result<Pair> {
    let upstream_address = SocketAddr::new(agent, 9000 + number);
    let (api, web) = (format!("api-{number}"), format!("web-{number}"));
    let upstream = json!({"DestinationName": api, "LocalBindAddress": agent, "LocalBindPort": upstream_address.port()});
    let mut proxies = Vec::new();
    for (service, port, upstreams) in [(&api, 21_000, json!([])), (&web, 22_000, json!([upstream]))]
    {
        let proxy = json!({"LocalServiceAddress": agent, "Config": {"bind_address": agent}, "Upstreams": upstreams});
        let check = json!({"Name": "listener", "TCP": format!("{agent}:{}", port + number), "Interval": "1s"});
        let sidecar = json!({"Port": port + number, "Proxy": proxy, "Checks": [check]});
        let body = json!({"Name": service, "Address": agent, "Port": 8500, "Connect": {"SidecarService": sidecar}});
        let response = control
            .request("PUT", "/v1/agent/service/register", body.to_string().as_bytes())
            .await?;
        ensure!(
            response.status == 200,
            "the service was refused: {}",
            String::from_utf8_lossy(&response.body)
        );
        let mut arguments =
            vec!["connect".to_owned(), if envoy.is_some() { "envoy" } else { "proxy" }.to_owned()];
        arguments.extend([format!("-http-addr={agent}:8500"), format!("-sidecar-for={service}")]);
        if let Some(envoy) = envoy {
            let admin = format!("-admin-bind={agent}:{}", 19_000 + port / 1000);
            arguments.extend([
                admin,
                format!("-envoy-binary={envoy}"),
                "--".to_owned(),
                "--log-level".to_owned(),
            ]);
            arguments.push("error".to_owned());
        }
        proxies.push(cluster.run(arguments, agent)?);
    }
    let Ok(proxies) = <[Program; 2]>::try_from(proxies) else {
        unreachable!("two services have two proxies")
    };
    let pair = Pair { name, upstream_address, proxies };
    let deadline = Instant::now() + START_MAX;
    while let Err(error) = pair.try_request().await {
        ensure!(Instant::now() < deadline, "{name}: {error:#}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(pair)
}

fn call() -> HttpCall {
    HttpCall { method: "GET", path: "/v1/agent/version".to_owned(), body: Vec::new() }
}

impl Pair {
    async fn try_request(&self) -> Result<()> {
        Connection::open(self.upstream_address)
            .await?
            .request("GET", "/v1/agent/version", b"")
            .await?;
        Ok(())
    }

    async fn clients(&self) -> Result<Vec<Http<fn() -> HttpCall>>> {
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            clients.push(Http::open(self.upstream_address, call as fn() -> HttpCall).await?);
        }
        Ok(clients)
    }

    fn cpu_seconds(&self) -> Result<f64> {
        Ok(self.proxies[0].cpu_seconds()? + self.proxies[1].cpu_seconds()?)
    }
}
