//! A large catalog with 172,000 instances on 10,000 nodes, and 10,000 watchers of one service that
//! changes.

use std::time::Instant;

use anyhow::{Result, ensure};
use load::Connection;
use serde_json::json;

use super::{WorkloadSettings, watches};
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::summary::counted;

const NODES: usize = 10_000;
const INSTANCES: usize = 172_000;
/// Number of services, with the same number of instances each.
const SERVICES: usize = 1_000;
const SUBSCRIBERS: usize = 10_000;
/// Maximum number of operations in a Consul transaction.
const OPERATIONS_MAX: usize = 64;
const CLIENTS: usize = 16;

pub(super) async fn run(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    let server = cluster.only()?;
    let (address, empty) = (server.http(), server.memory_mb()?);
    let (nodes, instances) = (NODES / settings.shrink, INSTANCES / settings.shrink);
    let started = Instant::now();
    let mut parts = tokio::task::JoinSet::new();
    for part in 0..CLIENTS {
        parts.spawn(async move {
            let mut connection = Connection::open(address).await?;
            for node in (part..nodes).step_by(CLIENTS) {
                let body = serde_json::to_vec(&operations(node, nodes, instances))?;
                let response = connection.request("PUT", "/v1/txn", &body).await?;
                let text = String::from_utf8_lossy(&response.body);
                ensure!(
                    response.status == 200,
                    "a transaction was answered with {}: {text}",
                    response.status
                );
            }
            anyhow::Ok(())
        });
    }
    while let Some(part) = parts.join_next().await {
        part??;
    }
    let name = format!("{} on {}", counted(instances, "instance"), counted(nodes, "node"));
    let mut metrics = vec![
        Metric::new(
            format!("{name}: time to write"),
            Unit::Seconds,
            started.elapsed().as_secs_f64(),
        ),
        Metric::new(
            format!("{name}: added memory"),
            Unit::Mb,
            cluster.only()?.memory_mb()? - empty,
        ),
    ];
    for metric in watches::wake(cluster, settings, 1, SUBSCRIBERS / settings.shrink).await? {
        // The watchers reuse memory that the writes have freed, so only their times are comparable.
        if metric.unit == Unit::Ms {
            metrics.push(Metric { name: format!("large catalog, {}", metric.name), ..metric });
        }
    }
    let peak = cluster.only()?.peak_memory_mb()?;
    metrics.push(Metric::new(format!("{name}: peak memory with watchers"), Unit::Mb, peak));
    Ok(metrics)
}

/// Returns the operations that register a node and its instances, each with its own port.
fn operations(node: usize, nodes: usize, instances: usize) -> Vec<serde_json::Value> {
    let name = format!("host-{node:05}");
    let address = format!("10.{}.{}.{}", node >> 16, (node >> 8) & 255, node & 255);
    let mut operations =
        vec![json!({"Node": {"Verb": "set", "Node": {"Node": name, "Address": address}}})];
    for instance in (node..instances).step_by(nodes) {
        let service = format!("large-{}", instance % SERVICES);
        operations.push(json!({"Service": {"Verb": "set", "Node": name, "Service":
            {"Service": service, "ID": format!("{service}-{instance}"), "Port": 1024 + instance / nodes}}}));
    }
    debug_assert!(operations.len() <= OPERATIONS_MAX);
    operations
}
