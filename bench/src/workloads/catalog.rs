//! Registration, deregistration and queries of service instances.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, bail};
use load::{Connection, Http, HttpCall, closed_loop};

use super::{WorkloadSettings, measure};
use crate::cluster::Cluster;
use crate::metric::{self, Metrics};

/// Number of connections that prepare data.
const PARTS: usize = 32;

/// Returns the request body that registers an instance with a check on its own node.
pub(super) fn registration(service: &str, instance: usize, output: &str) -> Vec<u8> {
    self::instance(service, instance, output).to_string().into_bytes()
}

/// Returns the body of [`registration`] as a value.
pub(super) fn instance(service: &str, instance: usize, output: &str) -> serde_json::Value {
    let node = format!("node-{service}-{instance}");
    serde_json::json!({
        "Node": node, "Address": format!("10.{}.{}.{}", instance >> 16, (instance >> 8) & 255, instance & 255),
        "Service": {"Service": service, "ID": format!("{service}-{instance}"), "Port": 8080, "Tags": ["v1", "prod"]},
        "Check": {"CheckID": format!("c-{instance}"), "Name": "alive", "Status": "passing", "Output": output,
                  "ServiceID": format!("{service}-{instance}")},
    })
}

/// Sends one `PUT` request for each number over several connections. Each must return status 200.
pub(super) async fn in_parts(
    address: SocketAddr,
    count: usize,
    make: impl Fn(usize) -> (String, Vec<u8>) + Copy + Send + 'static,
) -> Result<()> {
    let mut tasks = tokio::task::JoinSet::new();
    for part in 0..PARTS {
        tasks.spawn(async move {
            let mut connection = Connection::open(address).await?;
            for number in (part..count).step_by(PARTS) {
                let (path, body) = make(number);
                let response = connection.request("PUT", &path, &body).await?;
                if response.status != 200 {
                    bail!(
                        "PUT {path} was answered with {}: {}",
                        response.status,
                        String::from_utf8_lossy(&response.body)
                    );
                }
            }
            Ok(())
        });
    }
    while let Some(part) = tasks.join_next().await {
        part??;
    }
    Ok(())
}

/// Registers a service with exactly this number of instances and returns its name.
pub(super) async fn fill(address: SocketAddr, instances: usize) -> Result<String> {
    let make: fn(usize) -> (String, Vec<u8>) = match instances {
        1 => |number| ("/v1/catalog/register".to_owned(), registration("s1", number, "")),
        50 => |number| ("/v1/catalog/register".to_owned(), registration("s50", number, "")),
        2000 => |number| ("/v1/catalog/register".to_owned(), registration("s2000", number, "")),
        other => bail!("no service of {other} instances is prepared"),
    };
    in_parts(address, instances, make).await?;
    Ok(format!("s{instances}"))
}

pub(super) async fn register(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let serial = Arc::new(AtomicUsize::new(0));
    let mut clients = Vec::new();
    for _ in 0..PARTS {
        let serial = serial.clone();
        let make = move || {
            let body = registration("bulk", serial.fetch_add(1, Ordering::Relaxed), "");
            HttpCall { method: "PUT", path: "/v1/catalog/register".to_owned(), body }
        };
        clients.push(Http::open(cluster.only()?.http(), make).await?);
    }
    Ok(metric::of(
        "register a new instance, 32 clients",
        &closed_loop(clients, settings.time).await?,
    ))
}

/// Deregisters instances created by [`register`]. If there are fewer of them, the remaining
/// requests have no effect; this is the same for both programs.
pub(super) async fn deregister(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
) -> Result<Metrics> {
    let serial = Arc::new(AtomicUsize::new(0));
    let mut clients = Vec::new();
    for _ in 0..PARTS {
        let serial = serial.clone();
        let make = move || {
            let instance = serial.fetch_add(1, Ordering::Relaxed);
            let body = serde_json::json!({"Node": format!("node-bulk-{instance}")})
                .to_string()
                .into_bytes();
            HttpCall { method: "PUT", path: "/v1/catalog/deregister".to_owned(), body }
        };
        clients.push(Http::open(cluster.only()?.http(), make).await?);
    }
    Ok(metric::of("deregister a node, 32 clients", &closed_loop(clients, settings.time).await?))
}

pub(super) async fn health(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
    instances: usize,
    clients: usize,
) -> Result<Metrics> {
    let address = cluster.only()?.http();
    let service = fill(address, instances).await?;
    let mut all = Vec::new();
    for _ in 0..clients {
        let path = format!("/v1/health/service/{service}?passing");
        let make = move || HttpCall { method: "GET", path: path.clone(), body: Vec::new() };
        all.push(Http::open(address, make).await?);
    }
    let name = format!("health of {instances} instances, {clients} clients");
    measure(cluster.only()?, &name, all, settings).await
}
