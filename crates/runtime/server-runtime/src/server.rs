//! State of a server, and its construction. `routing` handles its requests.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use backend::rate_limit::Rates;
use backend::tokens::now;
use backend::transfer::Transfers;
use budget::{Exhausted, Transit};
use model::Token;
use raft::node::{ProposeError, RaftNode};
use rpc::directory::Directory;
use rpc::limits;
use rpc::pool::ConnectionPool;
use rpc::tls::AgentTls;
use serf::Pool;
use server::Shared;
use server::acl::{AclSettings, Caller, Guard};
use server::leader::coordinates::CoordinateBatch;
use server::request::{ErrorKind, Request, RequestError, Response};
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
use crate::schedule::Schedule;
use crate::sessions::SessionClocks;

/// Server. HTTP, DNS and the RPC listener share it.
pub struct Server {
    pub(super) datacenter: String,
    pub(super) datacenters: Arc<Datacenters>,
    pub(super) replicator: Replicator,
    /// LAN gossip pool, once it has started.
    pub(super) lan: OnceLock<Pool>,
    pub(super) raft: RaftNode,
    pub(super) shared: Shared,
    pub(super) pool: ConnectionPool,
    pub(super) directory: Directory,
    pub(super) offer: Mutex<AcceptedOffer>,
    pub(super) sessions: SessionClocks,
    pub(super) schedule: Schedule,
    pub(super) transfers: Transfers,
    pub(super) guard: Guard,
    pub(super) logins: Logins,
    /// File with the reset index of the ACL bootstrap, written by an operator.
    pub(super) bootstrap_reset: Option<PathBuf>,
    /// True if the leader creates the first management token from its configuration.
    pub(super) has_initial_token: bool,
    pub(super) hold: Duration,
    pub(super) quota: Quota,
    pub(super) coordinates: Mutex<CoordinateBatch>,
    pub(super) rates: Arc<Rates>,
    pub(super) authority: ConnectCa,
    host: Option<AutoConfigServer>,
    pub(super) peer_contacts: PeerContacts,
    /// Held while the data of a peer is checked and stored.
    pub(super) imports: tokio::sync::Mutex<()>,
    pub(super) migrator: Migrator,
}

/// Result of an attempt.
pub(super) enum Attempt {
    /// This server cannot execute the request now, and nothing was changed.
    Retry,
    /// Like `Retry`, because the leader has no room for the request or its response.
    Refused,
    /// Like `Retry`, because a read got no response.
    Lost,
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

/// Returns the error for a request that was not started for lack of memory.
pub(super) fn busy(error: Exhausted) -> RequestError {
    RequestError::new(ErrorKind::Busy, error.to_string())
}

impl Server {
    /// Creates a server for a Raft node.
    #[must_use]
    pub fn new(
        datacenter: impl Into<String>,
        raft: RaftNode,
        pool: ConnectionPool,
        directory: Directory,
    ) -> Self {
        let (offer, transfers, coordinates) =
            (Mutex::default(), Transfers::default(), Mutex::default());
        let (datacenter, sessions) = (datacenter.into(), SessionClocks::default());
        let (guard, bootstrap_reset) = (Guard::new(AclSettings::off()), None);
        let (shared, authority) = (
            Shared::new(datacenter.clone())
                .with_result_bytes_max(Transit::get().responses.single_bytes_max()),
            ConnectCa::default(),
        );
        let datacenters = Datacenters::new(
            datacenter.clone(),
            Default::default(),
            AgentTls::off(),
            limits::HOLD_TIMEOUT,
        );
        Self {
            datacenter,
            datacenters: Arc::new(datacenters),
            replicator: Replicator::default(),
            lan: OnceLock::new(),
            raft,
            shared,
            pool,
            directory,
            offer,
            sessions,
            schedule: Schedule::default(),
            transfers,
            guard,
            logins: Logins::default(),
            bootstrap_reset,
            has_initial_token: false,
            hold: limits::HOLD_TIMEOUT,
            quota: Quota::UNLIMITED,
            coordinates,
            rates: Arc::default(),
            authority,
            host: None,
            peer_contacts: PeerContacts::default(),
            imports: tokio::sync::Mutex::default(),
            migrator: Migrator::new(None),
        }
    }

    /// Sets the timers of sessions.
    #[must_use]
    pub fn with_sessions(self, sessions: SessionClocks) -> Self {
        Self { sessions, ..self }
    }

    /// Sets the state for shared registrations, and for the checks that the cluster runs.
    #[must_use]
    pub fn with_schedule(self, schedule: Schedule) -> Self {
        Self { schedule, ..self }
    }

    /// Returns the state for the checks that the cluster runs.
    #[must_use]
    pub fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    /// Sets the time for which requests are retried while there is no leader
    /// (`performance.rpc_hold_timeout`).
    #[must_use]
    pub fn with_hold(self, hold: Duration) -> Self {
        Self { hold, ..self }
    }

    /// Sets the quota for the state, which applies while this server is the leader.
    #[must_use]
    pub fn with_quota(self, quota: Quota) -> Self {
        Self { quota, ..self }
    }

    /// Sets the rate limits for requests to this server.
    #[must_use]
    pub fn with_rates(self, rates: Arc<Rates>) -> Self {
        Self { rates, ..self }
    }

    /// Sets the connections to other datacenters.
    #[must_use]
    pub fn with_datacenters(self, datacenters: Arc<Datacenters>) -> Self {
        Self { datacenters, ..self }
    }

    /// Sets the Consul cluster that a new cluster follows.
    #[must_use]
    pub fn with_source(self, source: Option<::migration::Source>) -> Self {
        Self { migrator: Migrator::new(source), ..self }
    }

    /// Enables the replication from other datacenters.
    #[must_use]
    pub fn with_replicator(self, replicator: Replicator) -> Self {
        Self { replicator, ..self }
    }

    /// Returns the status of the replication from other datacenters.
    #[must_use]
    pub fn replicator(&self) -> &Replicator {
        &self.replicator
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

    /// Sets the ACL settings. `bootstrap_reset` is the file with which an operator resets the ACL
    /// bootstrap.
    #[must_use]
    pub fn with_acls(self, guard: Guard, bootstrap_reset: Option<PathBuf>) -> Self {
        Self { guard, bootstrap_reset, ..self }
    }

    /// Closes the ACL bootstrap if an initial management token is configured.
    #[must_use]
    pub fn with_initial_token(self, token: &Token) -> Self {
        Self { has_initial_token: !token.secret().is_empty(), ..self }
    }

    /// Sets whether this server runs the Connect CA, and its configuration.
    #[must_use]
    pub fn with_mesh(self, mesh: &config::Connect) -> Self {
        Self {
            authority: ConnectCa::new(mesh.enabled).configured(&mesh.ca_config.clone().into()),
            ..self
        }
    }

    /// Sets the handler for `auto_encrypt` and `auto_config`, if enabled.
    #[must_use]
    pub fn with_auto_config(self, host: Option<AutoConfigServer>) -> Self {
        Self { host, ..self }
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
        let caller = self.guard.caller(view, token, now());
        if self.guard.settings().enabled {
            metrics::RESOLVED.since(started);
        }
        caller
    }

    /// Frees the cached rows that the state has replaced, each second. Never returns.
    pub async fn sweep_results(&self) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.shared.drop_outdated_rows(self.raft.reader().load().index());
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
