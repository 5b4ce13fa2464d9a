//! Start of an agent: node ID, sockets, gossip, server or router, registrations, interfaces,
//! joining.
//!
//! All sockets are bound before the agent announces itself, so that a port in use is an error
//! instead of a partly started agent.

use std::net::{IpAddr, Ipv4Addr, TcpListener as StdListener};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use backend::Backend;
use backend::acl_resolver::AclResolver;
use backend::cache::ResponseCache;
use backend::connection_limit::ConnectionLimiter;
use backend::leaf_certificates::LeafCertCache;
use backend::query_cache::QueryCache;
use backend::rate_limit::Rates;
use backend::tokens::Tokens;
use client::dial::CheckTls;
use client::tls::TlsSettings;
use config::Config;
use http_api::control::ControlHandle;
use http_api::{AgentContext, HttpState};
use inspection::Inspector;
use local::events::Events;
use local::remote_exec::RemoteExec;
use local::watch::run::{ReadyWatch, Watches};
use local::{Definitions, LocalAgent, watch};
use model::{Json, NodeName};
use raft::lock::DataDirLock;
use raft::node::RaftNode;
use rpc::directory::Directory;
use rpc::pool::{ConnectionPool, Origin};
use rpc::router::Router;
use rpc::tls::{AgentTls, Role};
use rpc::views::Views;
use serf::{Pool, PoolEvent, coordinates, member_tags};
use server_runtime::peering;
use server_runtime::peering::listener::ProxyConnection;
use telemetry::audit::Audit;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use verdict::reload::ReloadReport;
use xds_server::ServerList;

use crate::agent_info::Handles;
use crate::auto_config::{self, AutoConfigResult};
use crate::cluster_affinity::ClusterAffinity;
use crate::joining::{self, Belonging};
use crate::running_server::{RunningServer, ServerNetwork};
use crate::systemd::Notifier;
use crate::tasks::Tasks;
use crate::{agent_info, metrics, serf_pools, server_list};

/// Parts of a running agent.
pub struct RunningAgent {
    /// The LAN pool.
    pub lan: Pool,
    /// The WAN pool, on servers that use it.
    pub wan: Option<Pool>,
    /// Local registrations.
    pub local: Arc<LocalAgent>,
    /// Tokens of this agent.
    pub tokens: Arc<Tokens>,
    /// Raft and RPC, on a server.
    pub server: Option<RunningServer>,
    /// Certificates for HTTPS and RPC.
    pub tls: Arc<AgentTls>,
    /// Rate limits.
    pub rates: Arc<Rates>,
    /// Limit of HTTP connections per client.
    pub http_connections: Arc<ConnectionLimiter>,
    /// DNS server.
    pub dns: Arc<dns_server::Current>,
    /// List of servers for dataplanes, on a server.
    pub server_list: Option<Arc<ServerList>>,
    /// `DebugConfig` of `/v1/agent/self`.
    pub debug_config: Arc<parking_lot::Mutex<Json>>,
    /// Lock of a client's data directory; on servers, the Raft node holds it.
    _lock: Option<DataDirLock>,
    /// Notified when the agent has joined the LAN pool or has no addresses to join.
    pub joined: Arc<Notify>,
    /// Notifications to the service manager.
    pub notifier: Notifier,
    /// Watches of the configuration.
    pub watches: WatchRunner,
    /// Result of the last reload, which gossip announces.
    pub reload_report: tokio::sync::watch::Sender<ReloadReport>,
    tasks: Tasks,
    failures: mpsc::Receiver<anyhow::Error>,
}

impl RunningAgent {
    /// Waits for the first failure of a vital part. Never returns if there is none.
    pub async fn failure(&mut self) -> anyhow::Error {
        match self.failures.recv().await {
            Some(error) => error,
            None => std::future::pending().await,
        }
    }

    /// Stops all tasks and closes all sockets.
    pub async fn stop(self) {
        self.tasks.shutdown().await;
        if let Some(server) = self.server {
            server.stop().await;
        }
        self.lan.shutdown().await;
        if let Some(wan) = self.wan {
            wan.shutdown().await;
        }
    }
}

/// Envoy proxies that can wait for their configuration after the TLS handshake.
const PROXIES_WAITING_MAX: usize = 64;

/// Returns the connections to the servers of this datacenter.
fn connection_pool(config: &Config, tls: &Arc<AgentTls>) -> ConnectionPool {
    let origin = Origin { address: Some(config.bind_addr), is_server: config.server };
    ConnectionPool::new(tls.clone(), crate::admission::start(config)).with_origin(origin)
}

/// Returns the backend of a client agent, which forwards requests to the servers.
fn remote_backend(
    config: &Config,
    connections: ConnectionPool,
    directory: &Directory,
    rates: &Arc<Rates>,
) -> Backend {
    let router = Router::new(config.datacenter.clone(), connections, directory.clone());
    let router = router.with_hold(config.performance.rpc_hold_timeout).with_rates(rates.clone());
    Backend::new(Arc::new(Views::new(router, config.acl.enabled.then(|| (&config.acl).into()))))
}

/// Builds and starts all parts.
pub(crate) async fn start(
    mut config: Arc<Config>,
    debug_config: Json,
    control: ControlHandle,
    issued: Option<AutoConfigResult>,
) -> Result<RunningAgent> {
    let lock = hold_data_dir(&config)?;
    let id = local::load_node_id(config.data_dir.as_deref(), config.node_id.as_deref())?;
    let tls = load_tls(&config)?;
    let (proxies, tls_proxies) = mpsc::channel(PROXIES_WAITING_MAX);
    let sockets = Sockets::bind(&mut config, &tls, tls_proxies)?;
    let peer_sockets = peering::listener::bind(&mut config)?;
    let http_connections = sockets.http_connections.clone();
    let rates = Arc::new(Rates::new(&config.limits));
    let (tasks, failures) = Tasks::new();

    metrics::start(&config, &tasks, &tls);
    metrics::trace(&config, &tasks)?;
    let tokens = Arc::new(tokens(&config)?);
    let settings = agent_info::local_settings(&config, &id, tokens.clone());
    let connections = connection_pool(&config, &tls);
    let addresses = config.data_dir.as_ref().map(|dir| dir.join("servers.json"));
    let directory = Directory::new(connections.clone(), addresses);
    let (consul_clients, of_consul) = mpsc::unbounded_channel();
    // A server must accept RPC requests before gossip announces it.
    let server = if config.server {
        let network = ServerNetwork {
            connections: &connections,
            directory: &directory,
            tls: &tls,
            peer_sockets,
            consul_clients: config.serves_consul_clients.then_some(consul_clients),
        };
        Some(RunningServer::start(&config, &id, network, &rates, proxies).await?)
    } else {
        None
    };
    let backend = match &server {
        Some(server) => server.backend(),
        None => remote_backend(&config, connections.clone(), &directory, &rates),
    };
    let received = issued.as_ref().and_then(|issued| issued.settings.clone());
    follow_authority(&config, &tasks, &tls, (&backend, &directory), &tokens, issued)?;
    let raft = server.as_ref().map(RunningServer::raft);
    let lan = serf_pools::start_lan(&config, &id, raft.and_then(RaftNode::cluster)).await?;
    watch_name(&tasks, &lan);
    let is_repairing = server.as_ref().is_some_and(RunningServer::is_repairing);
    let wan = serf_pools::start_wan(&config, &id, is_repairing).await?;
    serf_pools::start_tasks(&tasks, &lan, wan.as_ref(), &config);
    if let Some((wan, server)) = wan.as_ref().zip(server.as_ref()) {
        server.follow_datacenters(&tasks, wan);
    }
    if let Some(used) = received {
        tasks.spawn(auto_config::compare_settings(config.clone(), tls.clone(), used, lan.clone()));
    }
    let heard = lan.events();
    let belonging = follow_servers(&tasks, &lan, &directory, &connections, &config, raft);
    if let Some(server) = &server {
        server.spawn_tasks(&tasks, &lan, &config, &tokens);
    }
    collect_metrics(&tasks, &lan, raft, &config.datacenter);
    let local = start_registrations(&config, &tasks, &lan, &backend, settings, &belonging).await?;
    let events = Events::new(lan.clone(), local.clone(), backend.admission().clone());
    tasks.spawn(events.clone().run(heard, remote_exec(&config, &backend, &tokens)));
    let sharing =
        server.as_ref().and_then(|it| crate::sharing::start(&config, &tasks, it.local(), &local));
    let server_list =
        config.server.then(|| server_list::start(&tasks, &directory, &lan, wan.clone()));
    let client_data_dir = config.data_dir.clone().filter(|_| !config.server);
    let inspector = Inspector { lan: lan.clone(), connections, directory, client_data_dir };
    let handles =
        Handles { local: &local, sharing, inspector, wan: wan.clone(), events, raft, control };
    let context = agent_info::context(&config, debug_config, handles);
    let debug_config = context.debug_config.clone();
    start_coordinate_updates(&config, &tasks, &lan, &backend, &tokens);
    let interfaces = Interfaces { agent: context, sockets, server_list: server_list.clone() };
    let (state, dns) = start_interfaces(&config, &tasks, &tokens, &backend, interfaces)?;
    tasks.spawn(serve_consul_clients(&config, &state, server.as_ref(), &tls, of_consul));
    tasks.spawn(tls.clone().follow_files(rpc::tls::POLL_INTERVAL));
    let watches = WatchRunner::run(&config, &tokens)?;
    watches.report_tokens(&tasks, &lan, &backend, &local);
    let joined = joining::start(&config, &tasks, (&lan, wan.as_ref()), &belonging, &local);
    Ok(RunningAgent {
        reload_report: announce_reloads(&tasks, &lan),
        lan,
        wan,
        local,
        tokens,
        server,
        tls,
        rates,
        http_connections,
        dns,
        server_list,
        debug_config,
        _lock: lock,
        joined,
        notifier: Notifier::from_env(),
        watches,
        tasks,
        failures,
    })
}

/// Returns the sender of the results of reloads.
fn announce_reloads(tasks: &Tasks, lan: &Pool) -> tokio::sync::watch::Sender<ReloadReport> {
    let (sender, reports) = tokio::sync::watch::channel(ReloadReport::Applied);
    tasks.spawn(serf::sync_report::announce(lan.clone(), reports));
    sender
}

/// Creates the data directory. Returns its lock on clients; on servers, the Raft node holds it.
fn hold_data_dir(config: &Config) -> Result<Option<DataDirLock>> {
    let Some(dir) = &config.data_dir else { return Ok(None) };
    crate::data_dir::create_private(dir)?;
    if config.server { Ok(None) } else { Ok(Some(DataDirLock::take(dir)?)) }
}

/// Returns the executor of `consul exec`, if it is enabled.
fn remote_exec(
    config: &Config,
    backend: &Backend,
    tokens: &Arc<Tokens>,
) -> Option<Arc<RemoteExec>> {
    let node = NodeName::new(&config.node_name);
    let exec = || Arc::new(RemoteExec::new(backend.clone(), tokens.clone(), node));
    (!config.disable_remote_exec).then(exec)
}

/// Starts sending the agent's network coordinates to the servers, if this is enabled.
fn start_coordinate_updates(
    config: &Config,
    tasks: &Tasks,
    lan: &Pool,
    backend: &Backend,
    tokens: &Arc<Tokens>,
) {
    if !config.disable_coordinates {
        let node = NodeName::new(&config.node_name);
        tasks.spawn(coordinates::run(backend.clone(), lan.clone(), node, tokens.clone()));
    }
}

/// Starts collecting the metrics of gossip and Raft.
fn collect_metrics(tasks: &Tasks, lan: &Pool, raft: Option<&RaftNode>, datacenter: &str) {
    metrics::collect(lan, raft, datacenter.to_owned());
    tasks.spawn(metrics::follow_members(lan.clone()));
    tasks.spawn(metrics::follow_queues(lan.clone()));
    if let Some(raft) = raft {
        tasks.spawn(metrics::follow_raft(raft.clone()));
        tasks.spawn(metrics::follow_totals());
        tasks.spawn(crate::state_metrics::follow(raft.clone(), datacenter.to_owned()));
    }
}

/// Uses and renews the certificate that the servers issued. A server that issues certificates also
/// starts to accept them.
fn follow_authority(
    config: &Arc<Config>,
    tasks: &Tasks,
    tls: &Arc<AgentTls>,
    (backend, directory): (&Backend, &Directory),
    tokens: &Arc<Tokens>,
    issued: Option<AutoConfigResult>,
) -> Result<()> {
    let tls = tls.clone();
    let backend = backend.clone();
    if let Some(issued) = issued {
        tls.give(issued.given()?).context("the certificate issued by the servers")?;
        tasks.spawn(auto_config::renew_certificate(
            config.clone(),
            tls,
            (backend, directory.clone()),
            tokens.clone(),
            issued,
        ));
    } else if config.auto_config.is_offered() {
        tasks.spawn(server_runtime::auto_config::follow_roots(tls, backend));
    }
    Ok(())
}

/// Returns the tokens of this agent, including persisted ones.
pub(crate) fn tokens(config: &Config) -> Result<Tokens> {
    let token_dir = config.data_dir.as_deref().filter(|_| config.acl.token_persistence);
    let open =
        if config.acl.is_token_persistence_given { Tokens::open } else { Tokens::open_current };
    open(config.acl.tokens.clone(), token_dir).context("cannot read acl-tokens.json in the data directory; repair it, or remove it and its copy to use the configured tokens")
}

/// Loads the certificates for HTTPS and RPC.
pub(crate) fn load_tls(config: &Config) -> Result<Arc<AgentTls>> {
    let datacenter = config.datacenter.clone();
    let domain = config.domain.clone();
    let accepts_no_client_cert = config.auto_config.is_offered();
    let role = Role { is_server: config.server, datacenter, domain, accepts_no_client_cert };
    AgentTls::load(role, &config.tls).context("TLS")
}

/// Binds the sockets for HTTP and HTTPS.
fn bind_http(config: &Config, tls: &Arc<AgentTls>) -> Result<Vec<http_api::Listener>> {
    let mut sockets = http_api::bind(&config.http_addrs(), None)?;
    sockets.extend(http_api::bind(&config.https_addrs(), Some(tls))?);
    if config.ports.http.is_some() {
        sockets.extend(http_api::bind_unix(&config.addresses.http_sockets, &config.unix_sockets)?);
    }
    Ok(sockets)
}

/// Stops the agent when another node has the same name and most members side with that node, or
/// when this agent is a clone of it.
fn watch_name(tasks: &Tasks, lan: &Pool) {
    let mut events = lan.events();
    let name = lan.local().name.clone();
    let stop = tasks.stop.clone();
    tasks.spawn_critical(async move {
        let lost = async {
            loop {
                match events.recv().await {
                    Ok(PoolEvent::NameLost { rival }) => anyhow::bail!(
                        "another agent at {rival} has the node name {name:?} too, and most members side with it; give each \
                         agent a unique node_name"
                    ),
                    Ok(PoolEvent::Cloned { original }) => anyhow::bail!(
                        "the running agent at {original} has the same node ID, so this one is a clone; give it its own \
                         node_name and an empty data directory"
                    ),
                    Err(tokio::sync::broadcast::error::RecvError::Closed) => return Ok(()),
                    Ok(_) | Err(_) => {}
                }
            }
        };
        stop.run_until_cancelled(lost).await.unwrap_or(Ok(()))
    });
}

/// Updates the server directory and its file from gossip. Returns the agent's bond to its cluster.
fn follow_servers(
    tasks: &Tasks,
    lan: &Pool,
    directory: &Directory,
    connections: &ConnectionPool,
    config: &Config,
    raft: Option<&RaftNode>,
) -> Belonging {
    remember_servers(tasks, directory);
    let belonging = match raft {
        Some(raft) => Belonging::Server(Box::new(raft.clone())),
        None => Belonging::Client(ClusterAffinity::start(
            tasks,
            directory,
            connections,
            config.data_dir.as_deref(),
        )),
    };
    let observer = belonging.clone();
    let lan = lan.clone();
    let directory = directory.clone();
    let datacenter = config.datacenter.clone();
    let mut changes = lan.changes();
    tasks.spawn(async move {
        let mut members = lan.members();
        loop {
            let known = member_tags::known_servers(
                &members,
                &datacenter,
                &directory.servers(),
                Instant::now(),
            );
            if let Belonging::Client(affinity) = &observer {
                affinity.observe(&members, &known);
            }
            directory.update_from_gossip(known);
            loop {
                let before = std::mem::replace(&mut members, changes.next().await);
                let changed = serf::differences(&before, &members).flat_map(<[_; 2]>::from);
                if changed.flatten().any(|it| {
                    member_tags::kind(it) == Some(member_tags::AgentKind::Server)
                        || it.tags.get(member_tags::JOINED_TAG).is_some()
                }) {
                    break;
                }
            }
        }
    });
    belonging
}

/// Stores the directory when its addresses change.
fn remember_servers(tasks: &Tasks, directory: &Directory) {
    let directory = directory.clone();
    let mut changes = directory.changes();
    tasks.spawn(async move {
        while changes.changed().await.is_ok() {
            let changed = directory.clone();
            if tokio::task::spawn_blocking(move || changed.remember()).await.is_err() {
                return;
            }
        }
    });
}

/// Runner for the watches of the configuration.
pub struct WatchRunner {
    watches: Arc<Watches>,
    /// Configuration at the start, which has the addresses that the agent listens on.
    initial: Arc<Config>,
}

impl WatchRunner {
    /// Starts the watches of a configuration.
    fn run(config: &Arc<Config>, tokens: &Tokens) -> Result<Self> {
        let watches =
            Watches::new(Arc::new(CheckTls::new(TlsSettings::default())), tokens.changes());
        let runner = Self { watches: Arc::new(watches), initial: Arc::clone(config) };
        runner.replace(runner.prepare(config)?);
        Ok(runner)
    }

    /// Reports the tokens of the agent to the leader, together with those of the watches.
    fn report_tokens(&self, tasks: &Tasks, lan: &Pool, backend: &Backend, local: &Arc<LocalAgent>) {
        if self.initial.acl.enabled {
            let (local, watches, pool) =
                (local.clone(), Arc::downgrade(&self.watches), lan.clone());
            let size = Box::new(move || pool.member_count());
            tasks.spawn(local::token_report::run(
                local,
                watches,
                backend.clone(),
                lan.events(),
                size,
            ));
        }
    }

    /// Checks the watches of a configuration. They send their requests to this agent over HTTP.
    pub(crate) fn prepare(&self, config: &Config) -> Result<Vec<ReadyWatch>> {
        let planned = watch::run::plan(&config.watches)?;
        watch::run::connect(planned, || own_client(&self.initial, &config.tls))
    }

    /// Replaces the running watches.
    pub(crate) fn replace(&self, watches: Vec<ReadyWatch>) {
        self.watches.replace(watches);
    }
}

/// Returns a client for this agent's own API: over HTTP, or else a Unix socket, or else HTTPS.
fn own_client(config: &Config, tls: &config::Tls) -> Result<client::Client> {
    let reachable = |scheme: &str, addresses: Vec<std::net::SocketAddr>| {
        let mut address = *addresses.first()?;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Some(format!("{scheme}://{address}"))
    };
    let socket = config.addresses.http_sockets.first().filter(|_| config.ports.http.is_some());
    let socket = socket
        .and_then(|path| std::path::absolute(path).ok())
        .map(|path| format!("unix://{}", path.display()));
    let address = reachable("http", config.http_addrs())
        .or(socket)
        .or_else(|| reachable("https", config.https_addrs()));
    let address =
        address.context("watches need the HTTP API of the agent; set ports.http or ports.https")?;
    let https = &tls.https;
    let tls = TlsSettings {
        ca_file: https.ca_file.clone(),
        ca_path: https.ca_path.clone(),
        cert_file: https.cert_file.clone(),
        key_file: https.key_file.clone(),
        ..TlsSettings::default()
    };
    Ok(client::Client::with_tls(&address, &tls)?)
}

async fn start_registrations(
    config: &Arc<Config>,
    tasks: &Tasks,
    lan: &Pool,
    backend: &Backend,
    settings: local::LocalSettings,
    belonging: &Belonging,
) -> Result<Arc<LocalAgent>> {
    let Definitions { services, checks } = Definitions::read(&config.services, &config.checks)?;
    let (outage, backend) = (backend.outage(), backend.clone());
    let pool = lan.clone();
    let call: local::ServerCall = Arc::new(move |request| {
        let backend = backend.clone();
        Box::pin(async move { backend.call(request).await })
    });
    let local = LocalAgent::open(
        settings,
        config.data_dir.as_deref(),
        &services,
        &checks,
        Some(call.clone()),
    )
    .await?;
    tasks.spawn(local.clone().run());
    let cluster_size = Box::new(move || pool.member_count());
    tasks.spawn(local::sync::follow_restores(local.clone(), lan.events(), cluster_size.clone()));
    tasks.spawn(serf::sync_report::announce(lan.clone(), local.sync_reports()));
    if let Belonging::Client(affinity) = belonging {
        // The catalog of another cluster lacks the registrations.
        let local = local.clone();
        tasks.spawn(affinity.clone().follow_moves(move || local.sync_now()));
    }
    tasks.spawn(local::sync::run(local.clone(), call, cluster_size, outage));
    Ok(local)
}

/// Bound sockets of the interfaces for clients.
struct Sockets {
    http: Vec<http_api::Listener>,
    http_connections: Arc<ConnectionLimiter>,
    dns: Vec<dns_server::Listener>,
    xds: xds_server::Listeners<ProxyConnection>,
}

impl Sockets {
    /// Binds the sockets. `accepted` are Envoy proxies that connect to the port that a server
    /// shares with its peers.
    fn bind(
        config: &mut Arc<Config>,
        tls: &Arc<AgentTls>,
        accepted: mpsc::Receiver<(ProxyConnection, IpAddr)>,
    ) -> Result<Self> {
        let http = bind_http(config, tls)?;
        let dns = dns_server::bind(&config.dns_addrs())?;
        let http_connections =
            ConnectionLimiter::new(config.limits.http_max_conns_per_client as usize);
        let tls_sockets = xds_server::bind(config.xds_tls_addrs())?;
        let unix_sockets = config.xds.sockets.iter().map(|path| {
            backend::listen::unix(path, &config.unix_sockets)
                .with_context(|| format!("cannot listen on {} (addresses.grpc)", path.display()))
        });
        let xds = xds_server::Listeners {
            unix_sockets: unix_sockets.collect::<Result<_>>()?,
            sockets: bind_xds(config)?,
            tls_sockets,
            fallback_sockets: xds_server::bind(&config.xds.fallback_addrs)?,
            has_https: config.tls.https.has_identity(),
            tls: Arc::clone(tls),
            accepted,
        };
        Ok(Self { http, http_connections, dns, xds })
    }
}

/// Binds the port for Envoy proxies. In dev mode the agent starts without it if another agent has
/// the port.
fn bind_xds(config: &mut Arc<Config>) -> Result<Vec<StdListener>> {
    match xds_server::bind(&config.xds.addrs) {
        Ok(sockets) => Ok(sockets),
        Err(error) if config.xds.is_port_given => Err(error.into()),
        Err(error) => {
            tracing::warn!(target: "agent::xds", %error, "cannot serve Envoy proxies: set ports.grpc");
            Arc::make_mut(config).xds.addrs.clear();
            Ok(Vec::new())
        }
    }
}

/// Returns the parts of the agent that the configuration of proxies needs.
fn shared_with_proxies(
    config: &Config,
    state: &HttpState,
    dns: Arc<dns_server::Current>,
    servers: Option<Arc<ServerList>>,
) -> Arc<xds_server::XdsContext> {
    Arc::new(xds_server::XdsContext {
        backend: state.backend.clone(),
        acl_resolver: state.acl_resolver.clone(),
        local: Arc::clone(&state.agent.local),
        cache: Arc::clone(&state.cache),
        inputs: xds_server::FollowedInputs::default(),
        leaf_certificates: Arc::clone(&state.leaf_certificates),
        datacenter: config.datacenter.clone(),
        dns_domain: config.domain.clone(),
        default: xds_server::IntentionDefault::new(state.default_intention_allow),
        proxies: Arc::clone(&state.proxies),
        dns,
        audit: state.audit.clone(),
        servers,
    })
}

/// Returns the task that serves the client agents of Consul. It does nothing on a client agent.
fn serve_consul_clients(
    config: &Config,
    state: &HttpState,
    server: Option<&RunningServer>,
    tls: &Arc<AgentTls>,
    connections: mpsc::UnboundedReceiver<rpc::consul::ConsulConnection>,
) -> impl Future<Output = ()> + use<> {
    let context = server.map(|server| consul_clients::Context {
        backend: state.backend.clone(),
        server: server.local(),
        acl_resolver: state.acl_resolver.clone(),
        audit: state.audit.clone(),
        tls: tls.clone(),
        settings: consul_clients::Settings::of(config),
    });
    async move {
        if let Some(context) = context {
            consul_clients::serve(context, connections).await;
        }
    }
}

/// Sockets for HTTP, DNS and gRPC, and the parts of the agent that their callers can see.
struct Interfaces {
    agent: Arc<AgentContext>,
    sockets: Sockets,
    server_list: Option<Arc<ServerList>>,
}

fn start_interfaces(
    config: &Config,
    tasks: &Tasks,
    tokens: &Arc<Tokens>,
    backend: &Backend,
    Interfaces { agent, sockets, server_list }: Interfaces,
) -> Result<(Arc<HttpState>, Arc<dns_server::Current>)> {
    let node_name = NodeName::new(&config.node_name);
    let acl_resolver =
        AclResolver::new((&config.acl).into(), node_name.clone(), tokens.clone(), backend.clone());
    let audit =
        config.audit.as_ref().map(Audit::open).transpose().context("cannot open the audit log")?;
    let policy =
        http_api::Policy::new(&config.http, config.acl.default_allow)?.with_own_names(config);
    let dns_handler = dns_server::server_of(config, backend.clone(), tokens.clone());
    let dns_handler = Arc::new(dns_server::Current::from_pointee(dns_handler));
    let state = Arc::new(HttpState {
        backend: backend.clone(),
        agent,
        acl_resolver,
        datacenter: config.datacenter.clone(),
        domain: config.domain.clone(),
        node_name,
        cache: Arc::new(ResponseCache::default()),
        query_cache: QueryCache::default(),
        compressor: http_api::Compressor::default(),
        use_cache: config.http.use_cache,
        discovery_stale_ms_max: match config.discovery_max_stale {
            std::time::Duration::ZERO => None,
            age => Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        },
        has_mesh: config.connect.enabled,
        has_peering: config.peering.enabled,
        default_intention_allow: (config.default_intention_allow)
            .or((!config.acl.default_allow).then_some(false)),
        leaf_certificates: Arc::new(LeafCertCache::new(config.datacenter.clone())),
        proxies: Arc::default(),
        translate_wan_addresses: config.translate_wan_addrs,
        has_coordinates: !config.disable_coordinates,
        pretty_always: config.dev_mode,
        ui: config.ui.enabled.then(|| http_api::Ui::new(ui_settings(config))),
        metrics_proxy: config.ui.metrics.as_ref().map(http_api::MetricsProxy::new).transpose()?,
        audit: audit.map(Arc::new),
        dns: (!sockets.dns.is_empty()).then(|| dns_handler.clone()),
        limits: http_api::Limits {
            kv_value_bytes_max: config.limits.kv_max_value_size,
            txn_bytes_max: config.limits.txn_max_req_len,
            configured: config.limits.http,
            txn_operations_max: config.limits.txn_max_ops,
            wait_default: config.default_query_time,
            wait_max: config.max_query_time,
        },
        policy,
    });
    metrics::collect_caches(state.clone());
    tasks.spawn(crate::admission::shrink_cache(backend.admission().clone(), state.cache.clone()));
    tasks.spawn_critical(xds_server::serve(
        shared_with_proxies(config, &state, dns_handler.clone(), server_list),
        sockets.xds,
        tasks.stop.clone(),
    ));
    tasks.spawn_critical(http_api::serve(
        state.clone(),
        sockets.http,
        sockets.http_connections,
        tasks.stop.clone(),
    ));
    tasks.spawn_critical(dns_server::serve(dns_handler.clone(), sockets.dns, tasks.stop.clone()));
    Ok((state, dns_handler))
}

fn ui_settings(config: &Config) -> http_api::UiSettings {
    http_api::UiSettings {
        base: config.ui.content_path.clone(),
        datacenter: config.datacenter.clone(),
        acls: config.acl.enabled,
        dashboards: config.ui.dashboards.clone().into_iter().collect(),
        dir: config.ui.dir.clone(),
        has_metrics: config.ui.metrics.is_some(),
    }
}
