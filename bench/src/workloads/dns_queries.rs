//! DNS queries over UDP with EDNS.

use anyhow::Result;
use load::Dns;

use super::{WorkloadSettings, catalog, measure};
use crate::cluster::Cluster;
use crate::metric::Metrics;

/// Number of clients, with one pending query each.
pub(super) const CLIENTS: usize = 16;
const A: u16 = 1;
const SRV: u16 = 33;

pub(super) async fn send_queries(
    cluster: &mut Cluster,
    settings: WorkloadSettings,
    instances: usize,
) -> Result<Metrics> {
    let service = catalog::fill(cluster.only()?.http(), instances).await?;
    let mut metrics = Vec::new();
    for (name, kind) in [("A", A), ("SRV", SRV)] {
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            clients.push(
                Dns::open(cluster.only()?.dns(), &format!("{service}.service.consul"), kind)
                    .await?,
            );
        }
        let name = format!("DNS {name} of {instances} instances");
        metrics.extend(measure(cluster.only()?, &name, clients, settings).await?);
    }
    Ok(metrics)
}
