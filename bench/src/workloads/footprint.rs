//! Start time, memory and CPU time of servers without data and requests.

use std::time::Duration;

use anyhow::Result;

use super::WorkloadSettings;
use crate::cluster::Cluster;
use crate::metric::{Metric, Metrics, Unit};
use crate::program::Program;
use crate::summary::counted;

/// Time after the start until a program counts as idle.
const SETTLE: Duration = Duration::from_secs(2);
/// Duration of the measurement, in multiples of the duration of a workload.
const IDLE_RUNS: u32 = 2;

pub(super) async fn start(cluster: &mut Cluster, _: WorkloadSettings) -> Result<Metrics> {
    let name = counted(cluster.servers.len(), "server");
    Ok(vec![Metric::new(format!("{name}: time to the first write"), Unit::Ms, cluster.leader_ms)])
}

pub(super) async fn size(cluster: &mut Cluster, _: WorkloadSettings) -> Result<Metrics> {
    Ok(vec![Metric::new("size of the program", Unit::Mb, cluster.program_mb()?)])
}

/// Measures the average of the servers.
pub(super) async fn idle(cluster: &mut Cluster, settings: WorkloadSettings) -> Result<Metrics> {
    tokio::time::sleep(SETTLE).await;
    let (before, time) = (average(cluster, Program::cpu_seconds)?, settings.time * IDLE_RUNS);
    tokio::time::sleep(time).await;
    let cpu = (average(cluster, Program::cpu_seconds)? - before) * 60_000.0 / time.as_secs_f64();
    let memory = average(cluster, Program::memory_mb)?;
    let name = counted(cluster.servers.len(), "idle server");
    Ok(vec![
        Metric::new(format!("{name}: CPU time per server and minute"), Unit::CpuMillis, cpu),
        Metric::new(format!("{name}: memory per server"), Unit::Mb, memory),
    ])
}

fn average(cluster: &Cluster, of: fn(&Program) -> Result<f64>) -> Result<f64> {
    Ok(cluster.servers.iter().map(of).sum::<Result<f64>>()? / cluster.servers.len() as f64)
}
