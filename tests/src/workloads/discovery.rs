//! Workloads that register and find services.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use hickory_proto::op::Message;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::data;
use super::installation::{APPLICATION, Installation};
use super::watches::watch_keys;
use crate::Agent;
use crate::dns::Question;

const DNS_PORT: u16 = 8600;
/// Timeout for a DNS response, and for a status to reach the catalog.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Resolves a service. `exchange` sends a packet and returns the response.
async fn resolve(
    installation: &Installation,
    service: usize,
    exchange: impl AsyncFnOnce(Vec<u8>) -> Result<Vec<u8>>,
) {
    let question = format!("service-{service}.service.consul A");
    let lookup = async {
        let response = exchange(Question::parse(&question).packet(1)).await?;
        ensure!(!Message::from_vec(&response)?.answers.is_empty(), "no records");
        Ok(())
    };
    installation.tally.borrow_mut().requests += 1;
    if let Err(error) = tokio::time::timeout(TIMEOUT, lookup).await.context("no response").flatten()
    {
        installation.tally.borrow_mut().fail(&format!("{question}: {error:#}"));
    }
}

/// Each agent resolves 250 names once with its default token. Afterwards, applications start 1,000
/// watches with the same token.
pub(super) async fn dns_on_many_agents(installation: &Installation) {
    data::register(installation, 250, 500).await;
    for host in 0..installation.clients.len() {
        installation.caller(host).put("agent/token/default", &json!({"Token": APPLICATION})).await;
    }
    let resolve_all = async |agent: &Agent| {
        for service in 0..250 {
            let exchange = async |packet: Vec<u8>| {
                let (socket, mut response) =
                    (UdpSocket::bind("127.0.0.1:0").await?, Vec::with_capacity(512));
                socket.send_to(&packet, agent.address().port(DNS_PORT)).await?;
                socket.recv_buf(&mut response).await?;
                Ok(response)
            };
            resolve(installation, service, exchange).await;
        }
    };
    join_all(installation.clients.iter().map(resolve_all)).await;
    watch_keys(installation, 1000, async {}).await;
}

/// CoreDNS with `force_tcp` forwards a burst of 300 lookups. It opens a connection for each, and
/// keeps them for later requests.
pub(super) async fn dns_forwarder(installation: &Installation) {
    data::register(installation, 10, 20).await;
    let forward = async |number: usize| {
        let mut kept = None;
        let exchange = async |packet: Vec<u8>| {
            let stream = kept.insert(
                TcpStream::connect(installation.clients[0].address().port(DNS_PORT)).await?,
            );
            stream.write_all(&[&(packet.len() as u16).to_be_bytes(), &*packet].concat()).await?;
            let mut response = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut response).await?;
            Ok(response)
        };
        resolve(installation, number % 10, exchange).await;
        kept
    };
    join_all((0..300).map(forward)).await;
}

/// Waits until the catalog has this number of healthy instances of a service.
async fn wait_for_instances(installation: &Installation, service: &str, count: usize) {
    let (mut caller, mut index, start) = (installation.caller(0), 0, Instant::now());
    while start.elapsed() < TIMEOUT
        && let Some(response) =
            caller.get(&format!("health/service/{service}?passing&index={index}&wait=5s")).await
    {
        if serde_json::from_slice::<Vec<serde::de::IgnoredAny>>(&response.body)
            .is_ok_and(|it| it.len() == count)
        {
            return;
        }
        index = response.index;
    }
    installation.check(false, &format!("{service} does not have {count} healthy instances"));
}

/// A Nomad client starts 150 allocations at once. It registers their services, reports the results
/// of their checks, compares the registrations, and drains the node.
pub(super) async fn nomad(installation: &Installation) {
    let start = async |number: usize| {
        let (mut caller, id) =
            (installation.caller(0), format!("_nomad-task-{number:036}-job-http"));
        let service =
            json!({"ID": id, "Name": "job", "Port": 20_000 + number, "Check": {"TTL": "10m"}});
        caller.put("agent/service/register", &service).await;
        let result = json!({"Status": "passing", "Output": "o".repeat(1000)});
        caller.put(&format!("agent/check/update/service:{id}"), &result).await;
        caller.get("agent/checks").await;
        (caller, id)
    };
    let mut allocations = join_all((0..150).map(start)).await;
    wait_for_instances(installation, "job", 150).await;
    join_all(allocations.iter_mut().map(|(caller, id)| async move {
        caller.send("PUT", &format!("agent/service/deregister/{id}"), b"").await;
    }))
    .await;
    wait_for_instances(installation, "job", 0).await;
}

/// Four replicas of Traefik refresh their routes: each reads all checks and all of 300 services.
pub(super) async fn traefik(installation: &Installation) {
    data::register(installation, 300, 3000).await;
    let refresh = async |replica| {
        let mut caller = installation.caller(replica);
        caller.get("catalog/services").await;
        caller.get("health/state/any").await;
        for service in 0..300 {
            caller.expect_rows(&format!("health/service/service-{service}?consistent"), 10).await;
        }
    };
    join_all((0..4).map(refresh)).await;
}

/// A database fails, and 100 script checks hang until it returns. The check of another service must
/// still run.
pub(super) async fn hanging_scripts(installation: &Installation) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let path = dir.path().join("database");
    let outage = std::fs::File::create(&path).expect("a file");
    outage.lock().expect("a lock");
    let mut caller = installation.caller(0);
    let hanging =
        json!({"Args": ["flock", "--shared", path, "true"], "Interval": "1s", "Timeout": "2m"});
    caller
        .put("agent/service/register", &json!({"Name": "database", "Checks": vec![hanging; 100]}))
        .await;
    // With one successful run, this check could pass before the others have started.
    let quick = json!({"Args": ["true"], "Interval": "1s", "SuccessBeforePassing": 3});
    caller.put("agent/service/register", &json!({"Name": "web", "Check": quick})).await;
    wait_for_instances(installation, "web", 1).await;
}
