//! State of a server, and its construction. `routing` handles its requests.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use backend::failures::RecentRefusals;
use backend::rate_limit::Rates;
use backend::tokens::now;
use backend::transfer::Transfers;
use budget::SizeLimits;
use history::History;
use model::{NodeName, Token};
use parking_lot::Mutex;
use raft::node::{ProposeError, RaftNode};
use rpc::directory::Directory;
use rpc::limits;
use rpc::pool::ConnectionPool;
use rpc::tls::AgentTls;
use serf::Pool;
use server::ResultCache;
use server::acl::{AclSettings, Caller, Guard};
use server::leader::coordinates::CoordinateBatch;
use server::request::{Request, RequestError, Response};
use state::{Quota, View};

use super::connect_ca::ConnectCa;
use super::datacenters::Datacenters;
use super::metrics;
use super::replication::Replicator;
use crate::auto_config::AutoConfigServer;
use crate::login::Logins;
use crate::migrator::Migrator;
use crate::offer::AcceptedOffer;
use crate::peering::contacts::PeerContacts;
use crate::peering::deferred::DeferredImports;
use crate::restore::Restores;
use crate::schedule::Schedule;
use crate::sessions::SessionClocks;
use crate::subscriptions::Subscriptions;

/// Server. HTTP, DNS and the RPC listener share it.
pub struct Server {
    pub(super) datacenter: String,
    pub(super) datacenters: Arc<Datacenters>,
    pub(super) replicator: Replicator,
    /// LAN gossip pool, once it has started.
    pub(super) lan: OnceLock<Pool>,
    pub(super) raft: RaftNode,
    pub(super) shared: ResultCache,
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(super) pool: ConnectionPool,
    pub(super) directory: Directory,
    pub(super) offer: Mutex<AcceptedOffer>,
    /// True once this server has reached all its join addresses.
    pub(super) has_joined_all: AtomicBool,
    /// Last time at which a cluster tried to reach another server at this address.
    pub(super) misdirected_raft: Mutex<Option<tokio::time::Instant>>,
    /// Latest reason why this server has not bootstrapped a cluster.
    pub(super) bootstrap_obstacle: Mutex<String>,
    /// Nodes that gossip does not know and that answer no probe. Only the leader knows them.
    pub(super) silent_nodes: Mutex<Vec<Arc<model::Node>>>,
    /// Index of the last restore, and time, at which a report has found no invalid rows.
    pub(super) found_valid: Mutex<Option<(u64, tokio::time::Instant)>>,
    /// Agents that may not write their own node.
    pub(super) denied_nodes: RecentRefusals,
    /// Agents that may not write one of their services or checks.
    pub(super) denied_services: RecentRefusals,
    /// Client agents of Consul that have called a method that Concord lacks.
    pub(super) refused_methods: RecentRefusals,
    /// Client agents of Consul that have set a field that Concord does not know.
    pub(super) unknown_fields: RecentRefusals,
    pub(super) sessions: SessionClocks,
    pub(super) schedule: Schedule,
    pub(super) transfers: Transfers,
    pub(super) restores: Arc<Restores>,
    pub(super) guard: Guard,
    pub(super) logins: Logins,
    /// File with the reset index of the ACL bootstrap, written by an operator.
    pub(super) bootstrap_reset: Option<PathBuf>,
    /// True if the leader creates the first management token from its configuration.
    pub(super) has_initial_token: bool,
    pub(super) hold: Duration,
    quota: Mutex<Quota>,
    pub(super) coordinates: Mutex<CoordinateBatch>,
    pub(super) rates: Arc<Rates>,
    pub(super) authority: ConnectCa,
    host: Option<AutoConfigServer>,
    pub(super) peer_contacts: PeerContacts,
    pub(super) deferred_imports: DeferredImports,
    /// Held while the data of a peer is checked and stored.
    pub(super) imports: Arc<tokio::sync::Mutex<()>>,
    pub(super) migrator: Migrator,
    pub(super) history: Option<History>,
}

/// Result of an attempt.
#[expect(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
pub(super) enum Attempt {
    /// This server cannot execute the request now, and nothing was changed.
    Retry,
    /// Like `Retry`, because the leader has no capacity for the request or its response.
    Refused,
    /// Like `Retry`, because a read got no response.
    Lost {
        /// The connection has worked while the request waited.
        is_new_fault: bool,
    },
    /// The request was executed, successfully or not.
    Done(Result<Response, RequestError>),
}

impl From<ProposeError> for Attempt {
    fn from(propose_error: ProposeError) -> Self {
        match propose_error {
            ProposeError::NotLeader => Self::Retry,
            ProposeError::Failed(error) => Self::Done(Err(error)),
        }
    }
}

/// Settings and configured parts of a server. It has no default, so that none can be forgotten.
pub struct ServerConfig {
    /// Datacenter of the server.
    pub datacenter: String,
    /// Connections to other datacenters.
    pub datacenters: Datacenters,
    /// ACL settings.
    pub guard: Guard,
    /// File with which an operator resets the ACL bootstrap.
    pub bootstrap_reset: Option<PathBuf>,
    /// True if an initial management token is configured, which closes the ACL bootstrap.
    pub has_initial_token: bool,
    /// Timers of sessions.
    pub sessions: SessionClocks,
    /// State for shared registrations, and for the checks that the cluster runs.
    pub schedule: Schedule,
    /// Time for which requests are retried without a leader (`performance.rpc_hold_timeout`).
    pub hold: Duration,
    /// Quota for the state, which applies while this server is the leader.
    pub quota: Quota,
    /// Rate limits for requests to this server.
    pub rates: Arc<Rates>,
    /// Settings of the service mesh; `None` turns its certificate authority off.
    pub mesh: Option<config::Connect>,
    /// Handler for `auto_encrypt` and `auto_config`, if enabled.
    pub auto_config: Option<AutoConfigServer>,
    /// Consul cluster that a new cluster follows.
    pub source: Option<::migration::Source>,
    /// Replication from other datacenters.
    pub replicator: Replicator,
    /// History that observes the store of the Raft node, if enabled.
    pub history: Option<History>,
}

impl ServerConfig {
    /// Returns settings without ACLs, TLS, a quota or rate limits, for tests and benchmarks.
    #[must_use]
    pub fn unprotected(datacenter: &str) -> Self {
        let hold = limits::HOLD_TIMEOUT;
        Self {
            datacenter: datacenter.to_owned(),
            datacenters: Datacenters::new(
                datacenter,
                NodeName::default(),
                AgentTls::off(),
                hold,
                budget::AdmissionController::for_tests(),
            ),
            guard: Guard::new(AclSettings::off()),
            bootstrap_reset: None,
            has_initial_token: false,
            sessions: SessionClocks::default(),
            schedule: Schedule::default(),
            hold,
            quota: Quota::UNLIMITED,
            rates: Arc::default(),
            mesh: None,
            auto_config: None,
            source: None,
            replicator: Replicator::default(),
            history: None,
        }
    }
}

impl Server {
    /// Creates a server for a Raft node.
    #[must_use]
    pub fn new(
        config: ServerConfig,
        raft: RaftNode,
        pool: ConnectionPool,
        directory: Directory,
    ) -> Self {
        Self {
            shared: ResultCache::new(config.datacenter.clone())
                .with_result_bytes_max(SizeLimits::get().response_bytes_max)
                .with_brief_threads(|| !budget::may_take_long()),
            datacenter: config.datacenter,
            datacenters: Arc::new(config.datacenters),
            replicator: config.replicator,
            lan: OnceLock::new(),
            subscriptions: Subscriptions::new(raft.reader().clone()),
            raft,
            pool,
            directory,
            offer: Mutex::default(),
            has_joined_all: AtomicBool::new(false),
            misdirected_raft: Mutex::default(),
            bootstrap_obstacle: Mutex::default(),
            silent_nodes: Mutex::default(),
            found_valid: Mutex::default(),
            denied_nodes: RecentRefusals::default(),
            denied_services: RecentRefusals::default(),
            refused_methods: RecentRefusals::default(),
            unknown_fields: RecentRefusals::default(),
            sessions: config.sessions,
            schedule: config.schedule,
            transfers: Transfers::default(),
            restores: Arc::default(),
            guard: config.guard,
            logins: Logins::default(),
            bootstrap_reset: config.bootstrap_reset,
            has_initial_token: config.has_initial_token,
            hold: config.hold,
            quota: Mutex::new(config.quota),
            coordinates: Mutex::default(),
            rates: config.rates,
            authority: config.mesh.map_or_else(ConnectCa::default, |mesh| {
                ConnectCa::new(mesh.enabled).configured(&mesh.ca_config.into())
            }),
            host: config.auto_config,
            peer_contacts: PeerContacts::default(),
            deferred_imports: DeferredImports::default(),
            imports: Arc::default(),
            migrator: Migrator::new(config.source),
            history: config.history,
        }
    }

    /// Returns the state for the checks that the cluster runs.
    #[must_use]
    pub fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    /// Returns the status of the replication from other datacenters.
    #[must_use]
    pub fn replicator(&self) -> &Replicator {
        &self.replicator
    }

    /// Returns the quota for the state, which applies while this server is the leader.
    #[must_use]
    pub fn quota(&self) -> Quota {
        *self.quota.lock()
    }

    /// Sets [`Quota::team_percent`].
    pub fn set_team_share(&self, percent: u8) {
        self.quota.lock().team_percent = percent;
    }

    /// Returns the other datacenters.
    #[must_use]
    pub fn datacenters(&self) -> &Arc<Datacenters> {
        &self.datacenters
    }

    /// Returns the timers of sessions and lock-delays.
    #[must_use]
    pub fn sessions(&self) -> &SessionClocks {
        &self.sessions
    }

    /// Returns the permissions of a token, as known to this server.
    ///
    /// # Errors
    /// Returns an error if the token does not exist.
    pub fn caller(&self, token: &Token) -> Result<Caller, RequestError> {
        self.resolve(&self.raft.reader().load(), token)
    }

    /// Applies the rate limits for requests to this server.
    pub(super) fn check_rate(&self, request: &Request) -> Result<(), RequestError> {
        let may_replicate = || self.caller(&request.token).is_ok_and(|it| it.may_replicate());
        self.rates.before_answering(request, may_replicate)
    }

    pub(super) fn resolve(&self, view: &View, token: &Token) -> Result<Caller, RequestError> {
        let started = std::time::Instant::now();
        let caller = self.guard.caller_noting_miss(view, token, now(), || metrics::MISSED.count());
        if self.guard.settings().enabled {
            metrics::RESOLVED.since(started);
        }
        caller
    }

    /// Frees the cached rows that the state has replaced, and all cached results while memory is
    /// short. Runs each second, and never returns.
    pub async fn sweep_results(&self) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.shared.sweep(self.raft.reader());
            if self.pool.admission().should_shrink_caches() {
                self.shared.shrink();
            }
        }
    }

    /// Returns the datacenter of this server.
    #[must_use]
    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }

    /// Returns the server part of `auto_encrypt` and `auto_config`, if enabled.
    pub fn host(&self) -> Option<&AutoConfigServer> {
        self.host.as_ref()
    }

    /// Returns the history of changes, if enabled.
    pub fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }

    /// Returns the login handler.
    pub fn logins(&self) -> &Logins {
        &self.logins
    }

    /// Returns the server directory.
    #[must_use]
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Returns the connections to other servers.
    #[must_use]
    pub fn pool(&self) -> &ConnectionPool {
        &self.pool
    }

    /// Returns the open snapshot transfers.
    pub fn transfers(&self) -> &Transfers {
        &self.transfers
    }

    /// Returns the Raft node.
    #[must_use]
    pub fn raft(&self) -> &RaftNode {
        &self.raft
    }

    /// Returns the current term if this server is the leader.
    pub(super) fn leading_term(&self) -> Option<u64> {
        let state = self.raft.leadership().current();
        state.is_local.then_some(state.term)
    }
}
