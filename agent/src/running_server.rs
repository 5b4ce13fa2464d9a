//! Parts of a server that client agents do not have: Raft, the RPC listener, membership and the
//! leader's tasks.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use backend::Backend;
use backend::rate_limit::Rates;
use backend::tokens::Tokens;
use budget::threads::Protocol;
use config::Config;
use history::{History, HistorySettings};
use model::{ConfigEntry, KvHistoryLimits, NodeId, NodeName};
use raft::node::RaftNode;
use raft::settings::RaftSettings;
use rpc::consul::ConsulConnection;
use rpc::directory::Directory;
use rpc::listener::{Admission, Listener};
use rpc::pool::ConnectionPool;
use rpc::tls::AgentTls;
use serf::Pool;
use serf::join::Resolver;
use server::acl::{AclSettings, Guard};
use server_runtime::RpcHandler;
use server_runtime::auto_config::AutoConfigServer;
use server_runtime::datacenters::Datacenters;
use server_runtime::leader::{self, LeaderContext};
use server_runtime::peering::listener::{PeerListener, ProxyConnection};
use server_runtime::replication::Replicator;
use server_runtime::server::{Server, ServerConfig};
use server_runtime::sessions::SessionClocks;
use telemetry::Gauge;
use tokio::sync::{mpsc, watch};
use uuid::Uuid;

use crate::tasks::Tasks;

fn guard_of(config: &Config) -> Guard {
    Guard::new(AclSettings {
        enabled: config.acl.enabled,
        default: if config.acl.default_allow {
            ::acl::Default::Allow
        } else {
            ::acl::Default::Deny
        },
        intentions_allow: config.default_intention_allow,
        key_list_policy: config.acl.key_list_policy,
        is_primary: config.primary_datacenter == config.datacenter,
        datacenter: config.datacenter.clone(),
    })
    .with_cache_bytes(budget::SizeLimits::get().permissions_bytes_max)
}

fn kv_history_limits(config: &Config) -> Option<KvHistoryLimits> {
    let limits = &config.limits;
    Some(KvHistoryLimits {
        versions: limits.kv_history_versions?,
        bytes: limits.kv_history_max_bytes,
    })
}

/// Starts to record the changes of a store, unless the history is disabled.
async fn start_history(config: &Config, store: &mut state::Store) -> Result<Option<History>> {
    let config::History { enabled: true, retention, max_bytes } = config.history else {
        return Ok(None);
    };
    let data_dir = config.data_dir.clone();
    let settings = HistorySettings { data_dir, retention, max_bytes, now: backend::tokens::now };
    let history = History::start(settings).await.context("cannot start the history")?;
    store.observe(history.observer());
    let status = history.status();
    telemetry::collect(move |gauges| {
        let status = *status.borrow();
        gauges.push(Gauge::new("history.recording", f64::from(status.is_recording)));
        gauges.push(Gauge::new("history.disk_bytes", status.disk_bytes as f64));
    });
    Ok(Some(history))
}

/// Adds the gauges for the size of the state and its quota.
fn add_state(gauges: &mut Vec<Gauge>, server: &Server) {
    let (view, quota) = (server.raft().reader().load(), server.quota());
    gauges.push(Gauge::new("state.bytes", view.size() as f64));
    gauges.push(Gauge::new("state.quota_bytes", quota.bytes as f64));
    for it in view.team_uses(quota) {
        for (name, bytes) in [("state.team_bytes", it.bytes), ("state.team_share_bytes", it.share)]
        {
            let labels = vec![("team", it.team.clone())];
            gauges.push(Gauge { labels, ..Gauge::new(name, bytes as f64) });
        }
    }
}

/// Connections of a server to other servers and to peered clusters.
pub(crate) struct ServerNetwork<'a> {
    pub connections: &'a ConnectionPool,
    pub directory: &'a Directory,
    pub tls: &'a Arc<AgentTls>,
    pub peer_sockets: Vec<std::net::TcpListener>,
    /// Receiver of the connections of Consul's client agents, if they are served.
    pub consul_clients: Option<mpsc::UnboundedSender<ConsulConnection>>,
}

/// A running server.
pub struct RunningServer {
    raft: RaftNode,
    local: Arc<Server>,
    listener: Listener,
    peer_listener: PeerListener,
    is_repairing: bool,
    entries: watch::Sender<Vec<ConfigEntry>>,
    kv_history: watch::Sender<Option<KvHistoryLimits>>,
}

impl RunningServer {
    /// Opens the state and starts the RPC listener.
    pub(crate) async fn start(
        config: &Config,
        id: &NodeId,
        network: ServerNetwork<'_>,
        rates: &Arc<Rates>,
        proxies: mpsc::Sender<(ProxyConnection, IpAddr)>,
    ) -> Result<Self> {
        let ServerNetwork { connections, directory, tls, peer_sockets, consul_clients } = network;
        let id =
            Uuid::parse_str(id).with_context(|| format!("the node id {id:?} is not a UUID"))?;
        let name = NodeName::new(&config.node_name);
        let address = SocketAddr::new(config.advertise_addr, config.ports.server);
        let settings = RaftSettings {
            multiplier: config.performance.raft_multiplier,
            snapshot_threshold: config.raft_snapshot_threshold,
            snapshot_interval: config.raft_snapshot_interval,
            trailing_logs: config.raft_trailing_logs,
            recovery: config.recover_raft.clone(),
            ..RaftSettings::new(id, name, address, config.data_dir.clone())
        };
        let mut store = state::Store::new();
        let history = start_history(config, &mut store).await?;
        // The tasks of Raft, and the connections that they open, stay on the runtime that starts
        // the node.
        let start = RaftNode::start(settings, store, directory.clone(), connections.clone());
        let raft = Protocol::Raft.runtime().spawn(start).await??;
        let is_repairing = raft.is_rejoining();
        let reset = config.data_dir.as_ref().map(|dir| dir.join("acl-bootstrap-reset"));
        let hold = config.performance.rpc_hold_timeout;
        let others = Datacenters::new(
            &config.datacenter,
            NodeName::new(&config.node_name),
            tls.clone(),
            hold,
            connections.admission().clone(),
        );
        let mut quota = crate::memory::quota(config.limits.state_max_bytes);
        quota.team_percent = config.limits.team_share_percent;
        let settings = ServerConfig {
            datacenter: config.datacenter.clone(),
            datacenters: others.with_source(config.bind_addr),
            guard: guard_of(config),
            bootstrap_reset: reset,
            has_initial_token: !config.acl.tokens.initial_management.secret().is_empty(),
            sessions: SessionClocks::new(config.session_ttl_min)
                .with_early_expiry(config.session_early_expiry),
            schedule: crate::sharing::schedule(config),
            hold,
            quota,
            rates: rates.clone(),
            mesh: Some(config.connect.clone()),
            auto_config: AutoConfigServer::new(config)?,
            source: migration::Source::of(config).context("migration")?,
            replicator: Replicator::of(config),
            history,
        };
        let local = Server::new(settings, raft.clone(), connections.clone(), directory.clone());
        let local = Arc::new(local);
        let reader = raft.reader().clone();
        connections.admission().count_state(move || reader.load().size() as usize);
        let counted = local.clone();
        telemetry::collect(move |gauges| {
            for copy in counted.replicator().states() {
                crate::metrics::add_replication(gauges, copy);
            }
            add_state(gauges, &counted);
            gauges.push(Gauge::new("session_ttl.active", counted.sessions().with_ttl() as f64));
            let (checks, runners) = counted.schedule().counts();
            gauges.push(Gauge::new("cluster_checks.scheduled", checks as f64));
            gauges.push(Gauge::new("cluster_checks.runners", runners as f64));
        });
        let bind = SocketAddr::new(config.bind_addr, config.ports.server);
        let controller = connections.admission().clone();
        let admission = Admission {
            controller: controller.clone(),
            tls: tls.clone(),
            per_address_max: config.limits.rpc_max_conns_per_client as usize,
            handshake_timeout: config.tls.internal_rpc.handshake_timeout,
            consul_clients,
        };
        let listener = Listener::start(bind, id, admission, RpcHandler(local.clone())).await?;
        let connections_max = listener.connections_max();
        telemetry::collect(move |gauges| {
            gauges.push(Gauge::new("rpc.connections", controller.agent_connections() as f64));
            gauges.push(Gauge::new("rpc.connections_max", connections_max as f64));
        });
        let peer_listener = PeerListener::start(peer_sockets, &local, tls, proxies)?;
        let entries = watch::Sender::new(config.connect.bootstrap_entries.clone());
        let kv_history = watch::Sender::new(kv_history_limits(config));
        Ok(Self { raft, local, listener, peer_listener, is_repairing, entries, kv_history })
    }

    /// Applies a reloaded configuration.
    pub(crate) fn reconfigure(&self, config: &Config) {
        self.raft.set_compaction(raft::compaction::Compaction {
            threshold: config.raft_snapshot_threshold,
            interval: config.raft_snapshot_interval,
            trailing_logs: config.raft_trailing_logs,
        });
        self.local.set_team_share(config.limits.team_share_percent);
        self.local.schedule().set_output_bytes_max(crate::sharing::output_bytes_max(config));
        self.kv_history.send_replace(kv_history_limits(config));
        self.entries.send_replace(config.connect.bootstrap_entries.clone());
    }

    /// Returns whether the server has started without its Raft data, because it was damaged.
    pub(crate) fn is_repairing(&self) -> bool {
        self.is_repairing
    }

    /// Returns the backend of this server.
    #[must_use]
    pub fn backend(&self) -> Backend {
        Backend::new(self.local.clone())
    }

    /// Returns the server that handles the requests.
    pub(crate) fn local(&self) -> Arc<Server> {
        self.local.clone()
    }

    /// Returns its Raft node.
    #[must_use]
    pub fn raft(&self) -> &RaftNode {
        &self.raft
    }

    /// Tracks other datacenters through the WAN pool.
    pub(crate) fn follow_datacenters(&self, tasks: &Tasks, wan: &Pool) {
        let datacenters = self.local.datacenters().clone();
        let wan = wan.clone();
        tasks.spawn(async move { datacenters.follow(wan).await });
    }

    /// Starts the membership manager and the leader's tasks.
    pub(crate) fn spawn_tasks(
        &self,
        tasks: &Tasks,
        lan: &Pool,
        config: &Config,
        tokens: &Arc<Tokens>,
    ) {
        self.local.join_pool(lan.clone());
        let local = self.local.clone();
        let pool = lan.clone();
        tasks.spawn(async move { local.admit_former_servers(&pool).await });
        if config.serves_consul_clients {
            tasks.spawn(self.local.clone().attract_consul_clients(lan.clone()));
        }
        let local = self.local.clone();
        tasks.spawn(
            async move { local.sessions().observe_lock_delays(local.raft().reader()).await },
        );
        let local = self.local.clone();
        tasks.spawn(async move { local.sweep_results().await });
        let (local, pool) = (self.local.clone(), lan.clone());
        tasks.spawn(async move { local.observe_health(&pool).await });
        tasks.spawn(crate::state_metrics::follow_failures(self.local.clone()));
        let context = LeaderContext {
            local: self.local.clone(),
            raft: self.raft.clone(),
            lan: lan.clone(),
            node: NodeName::new(&config.node_name),
            datacenter: config.datacenter.clone(),
            has_acls: config.acl.enabled,
            autopilot: config.autopilot.clone(),
            kv_history: self.kv_history.subscribe(),
            failure_limit_percent: config.mass_failure_limit_percent,
            mesh: config.connect.clone(),
            entries: self.entries.subscribe(),
            tokens: tokens.clone(),
        };
        tasks.spawn(leader::run(Arc::new(context)));
        let resolver = Resolver::new(config.ports.serf_lan);
        let entries = config.retry_join.clone();
        tasks.spawn(crate::bootstrap::join_all(
            self.local.clone(),
            lan.clone(),
            resolver.clone(),
            entries.clone(),
        ));
        let expect = if config.bootstrap { 1 } else { config.bootstrap_expect };
        let membership = server_runtime::membership::MembershipManager::new(
            self.local.clone(),
            expect,
            raft::membership::Rules::default(),
        );
        let raft = self.raft.clone();
        let pool = lan.clone();
        tasks.spawn(async move {
            crate::bootstrap::announce_emptiness(&raft).await;
            if expect == 1 {
                crate::bootstrap::search_cluster(&raft, &pool, &resolver, &entries).await;
            }
            membership.run().await;
        });
        let raft = self.raft.clone();
        let stop = tasks.stop.clone();
        tasks.spawn_critical(async move {
            let stopped = stop.run_until_cancelled(raft.stopped()).await;
            stopped.map_or(Ok(()), |reason| Err(anyhow::anyhow!("Raft stopped: {reason}")))
        });
    }

    /// Transfers leadership if this server is the leader, and sends other agents to other servers
    /// once their writes have finished. These need Raft, which still runs.
    pub(crate) async fn hand_over(&self) {
        if self.raft.is_leader() {
            self.raft.handover().await;
        }
        // The others can no longer forward to a leader, and without Raft, the state is frozen.
        self.listener.drain(|| self.raft.is_leader() || !self.raft.is_running()).await;
    }

    /// Stops the RPC listener and then Raft.
    pub(crate) async fn stop(self) {
        drop((self.listener, self.peer_listener));
        self.raft.shutdown().await;
        if let Some(history) = self.local.history() {
            history.close().await;
        }
    }
}
