//! Runner of a server: executes the probes that the leader assigns, and reports their results. It
//! decides nothing.

use std::sync::Arc;
use std::time::Duration;

use agentless::limits::{IDLE_TICK, JOBS_MAX, TICK};
use client::dial::CheckTls;
use futures::future::BoxFuture;
use model::NodeName;
use model::agentless::{Job, JobResult, Report, Work};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::checks::{Dialers, output, run_restricted};
use crate::limits::CLUSTER_OUTPUT_BYTES_MAX;

/// Settings of a runner.
pub struct RunnerSettings {
    /// Node name of the server.
    pub node: NodeName,
    /// Run the checks of external nodes too.
    pub takes_external: bool,
    /// Source of connections. The runner only uses the restricted ones.
    pub dialers: Arc<Dialers>,
}

/// Function that sends a report to the leader. It returns `None` if there is no response.
pub type Exchange = Box<dyn Fn(Report) -> BoxFuture<'static, Option<Work>> + Send + Sync>;

/// Runs probes until dropped.
pub fn run(settings: RunnerSettings, exchange: Exchange) -> BoxFuture<'static, ()> {
    let RunnerSettings { node, takes_external, dialers } = settings;
    run_with(node, takes_external, exchange, move |job| run_job(job, dialers.get(true)))
}

/// Like [`run`], with another function for the probes, as in a simulated network.
pub fn run_with<F: Future<Output = JobResult> + Send + 'static>(
    node: NodeName,
    takes_external: bool,
    exchange: Exchange,
    execute: impl Fn(Job) -> F + Send + 'static,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut running = JoinSet::new();
        let mut serial = 0;
        loop {
            let started = Instant::now();
            let results = std::iter::from_fn(|| running.try_join_next()).flatten().collect();
            let report = Report { runner: node.clone(), takes_external, serial, results };
            let lost = Work { is_restart: true, is_idle: true, ..Work::default() };
            let work = exchange(report).await.unwrap_or(lost);
            if work.is_restart {
                running = JoinSet::new();
            }
            serial = work.serial;
            for job in work.jobs.into_iter().take(JOBS_MAX.saturating_sub(running.len())) {
                running.spawn(execute(job));
            }
            sleep_until(started + if work.is_idle { IDLE_TICK } else { TICK }).await;
        }
    })
}

async fn run_job(Job { id, probe, timeout_ms }: Job, dialer: Arc<CheckTls>) -> JobResult {
    let started = Instant::now();
    let host = agentless::definition::host_of(&probe);
    let action = probe.into();
    let timeout = Duration::from_millis(timeout_ms);
    let run = run_restricted(&action, &dialer, timeout);
    let outcome = client::lookup::with_place(&host, run).await.flatten();
    let status_line = outcome.as_ref().and_then(|it| it.output.split(" Output: ").next());
    JobResult {
        id,
        status: outcome.as_ref().map(|it| it.status),
        output: output::truncate(status_line.unwrap_or_default(), CLUSTER_OUTPUT_BYTES_MAX),
        took_ms: started.elapsed().as_millis() as u64,
    }
}
