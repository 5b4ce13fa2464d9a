//! All workloads, in the order in which they run.

mod agents;
mod catalog;
mod changing_service;
mod consul_clients;
pub mod counts;
mod dataplanes;
mod failover;
mod footprint;
mod growth;
mod keys;
mod many_watchers;
pub mod other_programs;
mod proxies;
mod proxy;
mod requests;
mod rollout;
mod snapshot;
mod steady_writes;
mod subscribers;
mod watches;
pub mod wide;

use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use anyhow::Result;

use self::requests::Request;
use crate::cluster::Cluster;
use crate::metric::Metrics;
use crate::options::{Options, Rollout};
use crate::results::Topic;
use crate::side::Side;

/// Settings of all workloads.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadSettings {
    /// Program that is measured.
    pub side: Side,
    /// Duration of each run.
    pub time: Duration,
    /// Divisor for the sizes of large data sets.
    pub shrink: usize,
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

/// Frequency with which a group runs.
#[derive(Clone, Copy, PartialEq)]
pub enum Schedule {
    /// In each round.
    EachRound,
    /// Once, after all rounds.
    Once,
    /// Once, and only if `--only` selects it.
    OnRequest,
}

impl Schedule {
    /// Returns the time after which a workload fails. It sends requests for `time` up to four
    /// times.
    pub fn timeout(self, time: Duration) -> Duration {
        let minutes = match self {
            Self::EachRound => 1,
            Self::Once => 3,
            Self::OnRequest => 60,
        };
        Duration::from_secs(60 * minutes) + 4 * time
    }
}

/// A workload.
pub struct Workload {
    /// Table of the results.
    pub topic: Topic,
    /// Name that `--only` selects.
    pub name: &'static str,
    /// Function that runs the workload.
    pub run: Run,
}

/// Workloads that share a running cluster.
pub struct Group {
    /// Number of servers.
    pub servers: usize,
    /// ACLs are enabled, and deny by default.
    pub has_acls: bool,
    /// Differences from the default configuration, without which the workloads cannot run.
    pub settings: &'static [&'static str],
    /// Frequency of the runs.
    pub schedule: Schedule,
    /// Workloads in the order in which they run.
    pub workloads: &'static [Workload],
}

macro_rules! work {
    ($topic:ident, $name:literal, $body:expr) => {
        Workload {
            topic: Topic::$topic,
            name: $name,
            run: |cluster, settings| {
                let body: fn(_, _) -> _ = $body;
                Box::pin(body(cluster, settings))
            },
        }
    };
}

/// Setting for more than 200 clients, which all have the same address.
const MANY_CONNECTIONS: &str = "limits { http_max_conns_per_client = 15000 }";
/// Setting for the service mesh and its gRPC port, which is closed by default.
const MESH: &str = "connect { enabled = true } ports { grpc = 8502 }";
/// Setting for metrics that count since the start.
const PROMETHEUS: &str = r#"telemetry { prometheus_retention_time = "1h" }"#;
/// Setting for the rows of the keyring.
const GOSSIP_KEY: &str = "encrypt = \"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\"";
/// Setting that the operator makes by default. Consul does not have it.
const SHARED_SERVICES: &str = "shared_services { enabled = true }";
/// Setting with which Concord's servers serve Consul's client agents.
pub const CONSUL_CLIENTS: &str = "consul_clients { enabled = true }";
/// Servers of the wide benchmark, which measures all programs together.
pub const WIDE: Group = Group {
    servers: 1,
    has_acls: true,
    settings: &[MANY_CONNECTIONS, MESH, GOSSIP_KEY, SHARED_SERVICES],
    schedule: Schedule::OnRequest,
    workloads: &[],
};

impl Group {
    /// Starts the servers of a program, with those settings that it has.
    ///
    /// # Errors
    /// See [`Cluster::start`].
    pub async fn start(&self, side: Side, path: &Path, options: &Options) -> Result<Cluster> {
        let is_known = |setting: &&str| {
            side != Side::Consul || ![SHARED_SERVICES, CONSUL_CLIENTS].contains(setting)
        };
        let settings = self.settings.iter().copied().filter(is_known).collect();
        Cluster::start(path, self.servers, self.has_acls, settings, options).await
    }
}

/// Returns each setting that differs from the defaults, with its workloads, in Markdown.
pub fn describe_settings() -> Vec<String> {
    let describe = |setting| {
        let groups = GROUPS.iter().filter(|group| group.schedule != Schedule::OnRequest);
        let groups = groups.filter(|group| group.settings.contains(&setting));
        let names: Vec<_> = groups.flat_map(|group| group.workloads).map(|it| it.name).collect();
        format!("`{setting}` for {}", names.join(", "))
    };
    [MANY_CONNECTIONS, MESH].map(describe).into()
}

/// All groups.
pub const GROUPS: &[Group] = &[
    Group {
        servers: 1,
        has_acls: false,
        settings: &[],
        schedule: Schedule::EachRound,
        workloads: &[
            work!(Footprint, "start-1", footprint::start),
            work!(Keys, "kv-steady", steady_writes::keys),
            work!(Catalog, "register-steady", steady_writes::registrations),
            work!(Keys, "kv-write-1", |c, s| requests::run(c, s, Request::Write(1))),
            work!(Keys, "kv-write-64", |c, s| requests::with_floor(c, s, Request::Write(64))),
            work!(Keys, "kv-read", |c, s| requests::with_floor(c, s, Request::Read)),
            work!(Keys, "kv-plain", |c, s| requests::without_gzip(c, s, Request::Read)),
            work!(Keys, "kv-consistent", |c, s| requests::run(c, s, Request::ConsistentRead)),
            work!(Catalog, "health-1", |c, s| requests::with_floor(c, s, Request::Health(1))),
            work!(Catalog, "health-plain", |c, s| requests::without_gzip(c, s, Request::Health(1))),
            work!(Catalog, "health-50", |c, s| requests::run(c, s, Request::Health(50))),
            work!(Catalog, "health-2000", |c, s| requests::run(c, s, Request::Health(2000))),
            work!(Dns, "dns-1", |c, s| requests::with_floor(c, s, Request::Dns(1))),
            work!(Dns, "dns-50", |c, s| requests::run(c, s, Request::Dns(50))),
            work!(Catalog, "register", |c, s| requests::run(c, s, Request::Register)),
        ],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[MANY_CONNECTIONS],
        schedule: Schedule::EachRound,
        workloads: &[
            work!(Keys, "kv-write-256", |c, s| requests::run(c, s, Request::Write(256))),
            work!(Watches, "wake-1000", |c, s| watches::wake(c, s, 50, 1000)),
        ],
    },
    Group {
        servers: 1,
        has_acls: true,
        settings: &[],
        schedule: Schedule::EachRound,
        workloads: &[
            work!(Acls, "acl-write", |c, s| requests::run(c, s, Request::Write(64))),
            work!(Acls, "acl-read", |c, s| requests::run(c, s, Request::Read)),
            work!(Acls, "acl-health", |c, s| requests::run(c, s, Request::Health(1))),
            work!(Acls, "acl-dns", |c, s| requests::run(c, s, Request::Dns(1))),
        ],
    },
    Group {
        servers: 3,
        has_acls: false,
        settings: &[],
        schedule: Schedule::EachRound,
        workloads: &[
            work!(Footprint, "start-3", footprint::start),
            work!(Cluster, "cluster-write", |c, s| requests::run(c, s, Request::Write(64))),
            work!(Cluster, "cluster-read", requests::through_client),
            work!(Cluster, "leader-killed", failover::killed),
        ],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[],
        schedule: Schedule::EachRound,
        workloads: &[work!(Data, "snapshot", snapshot::save_and_restore)],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[],
        schedule: Schedule::Once,
        workloads: &[
            work!(Footprint, "size", footprint::size),
            work!(Footprint, "idle-1", footprint::idle),
        ],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[MANY_CONNECTIONS],
        schedule: Schedule::Once,
        workloads: &[work!(Watches, "wake-10000", |c, s| watches::wake(c, s, 1, 10_000))],
    },
    Group {
        servers: 3,
        has_acls: false,
        settings: &[],
        schedule: Schedule::Once,
        workloads: &[
            work!(Footprint, "idle-3", footprint::idle),
            work!(Cluster, "leader-stopped", failover::graceful),
        ],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[MANY_CONNECTIONS],
        schedule: Schedule::Once,
        workloads: &[work!(Watches, "crowd", many_watchers::run)],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[],
        schedule: Schedule::Once,
        workloads: &[work!(Changes, "growth", growth::run)],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[MESH],
        schedule: Schedule::Once,
        workloads: &[work!(Mesh, "proxy", proxy::run)],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[MANY_CONNECTIONS],
        schedule: Schedule::Once,
        workloads: &[work!(Data, "large-catalog", subscribers::run)],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[],
        schedule: Schedule::Once,
        workloads: &[work!(Data, "many-keys", keys::run)],
    },
    Group {
        servers: 3,
        has_acls: false,
        settings: &[MESH, PROMETHEUS],
        schedule: Schedule::Once,
        workloads: &[work!(Mesh, "xds", proxies::run)],
    },
    Group {
        servers: 1,
        has_acls: true,
        settings: &[MESH],
        schedule: Schedule::OnRequest,
        workloads: &[work!(Mesh, "dataplanes", dataplanes::run)],
    },
    Group {
        servers: 1,
        has_acls: true,
        settings: &[CONSUL_CLIENTS],
        schedule: Schedule::OnRequest,
        workloads: &[work!(Agents, "consul-clients", consul_clients::run)],
    },
    Group {
        servers: 1,
        has_acls: false,
        settings: &[],
        schedule: Schedule::OnRequest,
        workloads: &[work!(Catalog, "anti-entropy", agents::run)],
    },
    Group {
        servers: 3,
        has_acls: false,
        settings: &[],
        schedule: Schedule::OnRequest,
        workloads: &[work!(Agents, "rollout", rollout::run)],
    },
    Group {
        servers: 1,
        has_acls: true,
        settings: &[MESH],
        schedule: Schedule::OnRequest,
        workloads: &[work!(Footprint, "churn", wide::churn::run)],
    },
];
