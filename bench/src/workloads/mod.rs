//! All workloads, in the order in which they run: later ones use the data of earlier ones.

mod agents;
mod catalog;
mod changing_service;
mod costs;
mod dns_queries;
mod failover;
mod fleet;
mod growth;
mod keys;
mod kv;
mod many_watchers;
pub mod other_programs;
mod proxies;
mod proxy;
mod rollout;
mod snapshot;
mod subscribers;
mod watches;

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use anyhow::Result;
use load::{Client, closed_loop};

use crate::cluster::Cluster;
use crate::metric::{self, Metrics};
use crate::options::Rollout;
use crate::program::Program;

/// Settings of all workloads.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadSettings {
    /// Duration of each run.
    pub time: Duration,
    /// Number of client agents, instead of the workload's default.
    pub agents: Option<usize>,
    /// Sizes of the rollout.
    pub rollout: Rollout,
    /// Workloads that have a floor measure it too.
    pub has_floor: bool,
}

type Run = for<'a> fn(
    &'a mut Cluster,
    WorkloadSettings,
) -> Pin<Box<dyn Future<Output = Result<Metrics>> + Send + 'a>>;

/// Runs clients against a server. Returns their metrics and the server's cost per request.
async fn measure<C: Client>(
    server: &Program,
    name: &str,
    clients: Vec<C>,
    settings: WorkloadSettings,
) -> Result<Metrics> {
    let before = server.cpu_seconds()?;
    let outcome = closed_loop(clients, settings.time).await?;
    Ok(metric::with_cost(name, &outcome, server.cpu_seconds()? - before))
}

/// A workload.
pub struct Workload {
    /// Name that `--only` selects.
    pub name: &'static str,
    /// Function that runs the workload.
    pub run: Run,
}

/// Workloads that share a running cluster.
pub struct Group {
    /// Name in the progress output.
    pub name: &'static str,
    /// Number of servers.
    pub servers: usize,
    /// ACLs are enabled, and deny by default.
    pub has_acls: bool,
    /// The group runs only when `--only` selects it, because it takes minutes.
    pub on_request: bool,
    /// Workloads in the order in which they run.
    pub workloads: &'static [Workload],
}

macro_rules! work {
    ($name:literal, $body:expr) => {
        Workload {
            name: $name,
            run: |cluster, settings| {
                let body: fn(_, _) -> _ = $body;
                Box::pin(body(cluster, settings))
            },
        }
    };
}

/// Workloads with a floor.
const COSTS: &[Workload] = &[
    work!("cost: read", costs::read),
    work!("cost: health", costs::health),
    work!("cost: dns", costs::dns),
    work!("cost: write", costs::write),
];

/// All groups.
pub const GROUPS: &[Group] = &[
    Group { name: "costs", servers: 1, has_acls: false, on_request: false, workloads: COSTS },
    Group { name: "costs, ACLs", servers: 1, has_acls: true, on_request: false, workloads: COSTS },
    Group {
        name: "one idle server",
        servers: 1,
        has_acls: false,
        on_request: false,
        workloads: &[
            work!("idle 1", costs::idle),
            work!("wake 10000", |c, s| watches::wake(c, s, 1, 10_000)),
        ],
    },
    Group {
        name: "three idle servers",
        servers: 3,
        has_acls: false,
        on_request: false,
        workloads: &[work!("idle 3", costs::idle)],
    },
    Group {
        name: "many agents",
        servers: 3,
        has_acls: false,
        on_request: true,
        workloads: &[work!("fleet", fleet::run)],
    },
    Group {
        name: "small and large results",
        servers: 1,
        has_acls: false,
        on_request: true,
        workloads: &[work!("growth", growth::run)],
    },
    Group {
        name: "many agents that follow a service",
        servers: 3,
        has_acls: false,
        on_request: true,
        workloads: &[work!("rollout", rollout::run)],
    },
    Group {
        name: "one server",
        servers: 1,
        has_acls: false,
        on_request: false,
        workloads: &[
            work!("put 1", |c, s| kv::put(c, s, 1, 256)),
            work!("put 64", |c, s| kv::put(c, s, 64, 256)),
            work!("put 256", |c, s| kv::put(c, s, 256, 256)),
            work!("put 64 of 1 KB", |c, s| kv::put(c, s, 64, 1024)),
            work!("get default", |c, s| kv::get(c, s, "")),
            work!("get stale", |c, s| kv::get(c, s, "stale")),
            work!("get consistent", |c, s| kv::get(c, s, "consistent")),
            work!("mixed", kv::mixed),
            work!("transactions", kv::transactions),
            work!("register", catalog::register),
            work!("deregister", catalog::deregister),
            work!("health 1", |c, s| catalog::health(c, s, 1, 64)),
            work!("health 50", |c, s| catalog::health(c, s, 50, 64)),
            work!("dns 1", |c, s| dns_queries::send_queries(c, s, 1)),
            work!("dns 50", |c, s| dns_queries::send_queries(c, s, 50)),
            work!("wake 1000 of 50", |c, s| watches::wake(c, s, 50, 1000)),
            work!("health 2000", |c, s| catalog::health(c, s, 2000, 16)),
            work!("dns 2000", |c, s| dns_queries::send_queries(c, s, 2000)),
            work!("wake 100 of 2000", |c, s| watches::wake(c, s, 2000, 100)),
            work!("snapshot", snapshot::save_and_restore),
        ],
    },
    Group {
        name: "three servers",
        servers: 3,
        has_acls: false,
        on_request: false,
        workloads: &[
            work!("three: put 64", |c, s| kv::put_three(c, s, 64)),
            work!("three: put 256", |c, s| kv::put_three(c, s, 256)),
            work!("three: through a follower", kv::through_follower),
            work!("three: through a client", kv::through_client),
            work!("three: leader stopped", failover::graceful),
            work!("three: leader killed", failover::killed),
        ],
    },
    Group {
        name: "a crowd of watchers",
        servers: 1,
        has_acls: false,
        on_request: false,
        workloads: &[work!("crowd", many_watchers::run)],
    },
    Group {
        name: "services through an agent",
        servers: 1,
        has_acls: false,
        on_request: true,
        workloads: &[work!("agent 10000", agents::run)],
    },
    Group {
        name: "a million keys",
        servers: 1,
        has_acls: false,
        on_request: true,
        workloads: &[work!("keys 1000000", keys::run)],
    },
    Group {
        name: "a large catalog",
        servers: 1,
        has_acls: false,
        on_request: true,
        workloads: &[work!("subscribers", subscribers::run)],
    },
    Group {
        name: "the service mesh",
        servers: 1,
        has_acls: false,
        on_request: true,
        workloads: &[work!("proxy", proxy::run)],
    },
    Group {
        name: "many proxies",
        servers: 3,
        has_acls: false,
        on_request: true,
        workloads: &[work!("proxies", proxies::run)],
    },
];
