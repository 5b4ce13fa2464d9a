//! Request handling of a server: executes requests that this server can handle, forwards others to
//! the leader, and retries them while there is no leader.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use backend::rate_limit::Rates;
use backend::tokens::now;
use backend::transfer::{Piece, Pull, Push, Transfers};
use backend::{Pending, RequestHandler};
use bytes::Bytes;
use model::{ServerId, SessionId, Token};
use raft::leadership::Leadership;
use raft::node::{ProposeError, RaftNode, pause};
use rpc::connection::CallError;
use rpc::directory::Directory;
use rpc::frame::ConnectionKind;
use rpc::limits;
use rpc::message::{self, Method};
use rpc::pool::{ConnectionPool, Target};
use rpc::router::to_request_error;
use rpc::tls::AgentTls;
use rpc::transfer::{PIECE_TIMEOUT, call_server, push_timeout};
use serf::Pool;
use server::Shared;
use server::acl::{self, AclSettings, Caller, Guard, rows, table};
use server::endpoint::{self, Prepared};
use server::leader::coordinates::CoordinateBatch;
use server::request::{
    Action, Cluster, Consistency, ErrorKind, ReadOptions, Request, RequestError, Response, Write,
};
use state::{Outcome, View};
use telemetry::traces::{Kind, Span};
use tokio::time::Instant;
use uuid::Uuid;

use super::connect_ca::ConnectCa;
use super::datacenters::Datacenters;
use super::metrics;
use super::replication::Replicator;
use crate::auto_config::AutoConfigServer;
use crate::login::Logins;
use crate::membership::{AcceptedOffer, Offer, OfferResponse};
use crate::migrator::Migrator;
use crate::peering_requests::PeerContacts;
use crate::sessions::SessionClocks;

/// Server. HTTP, DNS and the RPC listener share it.
pub struct Server {
    pub(super) datacenter: String,
    datacenters: Arc<Datacenters>,
    pub(super) replicator: Replicator,
    /// LAN gossip pool, once it has started.
    pub(super) lan: OnceLock<Pool>,
    pub(super) raft: RaftNode,
    pub(super) shared: Shared,
    pool: ConnectionPool,
    directory: Directory,
    offer: Mutex<AcceptedOffer>,
    pub(super) sessions: SessionClocks,
    transfers: Transfers,
    pub(super) guard: Guard,
    pub(super) logins: Logins,
    /// File with the reset index of the ACL bootstrap, written by an operator.
    pub(super) bootstrap_reset: Option<PathBuf>,
    hold: Duration,
    coordinates: Mutex<CoordinateBatch>,
    pub(super) rates: Arc<Rates>,
    pub(super) authority: ConnectCa,
    host: Option<AutoConfigServer>,
    pub(super) peer_contacts: PeerContacts,
    pub(super) migrator: Migrator,
}

impl RequestHandler for Server {
    fn respond_immediately(&self, request: &Request) -> Option<Result<Response, RequestError>> {
        self.respond_immediately(request)
    }

    fn call(&self, request: Request) -> Pending<'_, Response> {
        Box::pin(self.call(request))
    }

    fn pull(&self, server: ServerId, pull: Pull) -> Pending<'_, Piece> {
        Box::pin(async move {
            if pull.elsewhere.is_some() || self.raft.id() == server {
                return self.pull(pull).await;
            }
            let way = (&self.pool, &self.directory);
            call_server(way, &server, Method::Pull, message::encode(&pull), PIECE_TIMEOUT).await
        })
    }

    fn push(&self, server: ServerId, push: Push) -> Pending<'_, ()> {
        Box::pin(async move {
            if push.elsewhere.is_some() || self.raft.id() == server {
                return self.push(push).await;
            }
            let (way, limit) = ((&self.pool, &self.directory), push_timeout(&push));
            call_server(way, &server, Method::Push, message::encode(&push), limit).await
        })
    }

    fn caller(&self, token: &Token) -> Option<Caller> {
        // The copy of a token from the primary datacenter is only refreshed by a request.
        self.caller(token).ok().filter(|_| !self.is_remote_token(token))
    }
}

/// Result of an attempt.
pub(super) enum Attempt {
    /// This server cannot execute the request now, and nothing was changed.
    Retry,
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
        let (shared, authority) = (Shared::new(datacenter.clone()), ConnectCa::default());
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
            transfers,
            guard,
            logins: Logins::default(),
            bootstrap_reset,
            hold: limits::HOLD_TIMEOUT,
            coordinates,
            rates: Arc::default(),
            authority,
            host: None,
            peer_contacts: PeerContacts::default(),
            migrator: Migrator::new(None),
        }
    }

    /// Sets the timers of sessions.
    #[must_use]
    pub fn with_sessions(self, sessions: SessionClocks) -> Self {
        Self { sessions, ..self }
    }

    /// Sets the time for which requests are retried while there is no leader
    /// (`performance.rpc_hold_timeout`).
    #[must_use]
    pub fn with_hold(self, hold: Duration) -> Self {
        Self { hold, ..self }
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

    fn resolve(&self, view: &View, token: &Token) -> Result<Caller, RequestError> {
        let started = std::time::Instant::now();
        let caller = self.guard.caller(view, token, now());
        if self.guard.settings().enabled {
            metrics::RESOLVED.since(started);
        }
        caller
    }

    /// Returns the secret that the servers share; empty until the first leader has created it.
    fn own_token(&self) -> Token {
        self.raft.reader().load().server_secret().cloned().unwrap_or_default()
    }

    /// Executes an internal request, authorized by the secret that the servers share.
    ///
    /// # Errors
    /// See [`Server::call`].
    pub async fn call_trusted(&self, mut request: Request) -> Result<Response, RequestError> {
        request.token = self.own_token();
        self.route(request, None).await
    }

    /// Executes an internal request of the leader's tasks. It is never forwarded, because the
    /// decision of a former leader, such as the expiration of a session, may be outdated.
    ///
    /// # Errors
    /// See [`Server::call`]. Returns [`ErrorKind::NoLeader`] if this server is no longer the
    /// leader.
    pub async fn call_as_leader(&self, mut request: Request) -> Result<Response, RequestError> {
        let give_up = Instant::now() + self.hold;
        let mut tries = 0;
        loop {
            request.token = self.own_token();
            match Box::pin(self.call_forwarded(request.clone())).await {
                // A new leader cannot confirm its leadership immediately.
                Err(error)
                    if error.kind == ErrorKind::NoLeader && self.leading_term().is_some() =>
                {
                    if Instant::now() >= give_up {
                        return Err(error);
                    }
                    pause(tries).await;
                    tries += 1;
                }
                response => return response,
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

    /// Responds to an offer to bootstrap a cluster.
    ///
    /// # Errors
    /// Returns an error if Raft has stopped.
    pub async fn handle_offer(&self, offer: &Offer) -> Result<OfferResponse, RequestError> {
        let is_initialized = self.raft.is_initialized().await?;
        let mut accepted = self.offer.lock().unwrap_or_else(PoisonError::into_inner);
        let accepts = !is_initialized && accepted.accept(offer, Instant::now());
        Ok(OfferResponse { is_initialized, accepts })
    }

    /// Returns the Raft node.
    #[must_use]
    pub fn raft(&self) -> &RaftNode {
        &self.raft
    }

    /// Executes a request, on the leader if necessary. While there is no leader, the request is
    /// retried for up to seven seconds by default.
    ///
    /// # Errors
    /// Returns the error with the exact text for the client.
    pub fn call(&self, request: Request) -> impl Future<Output = Result<Response, RequestError>> {
        self.call_encoded(request, None)
    }

    /// Like [`Server::call`]. A follower sends `encoded` to the leader instead of encoding the
    /// request again.
    pub(super) async fn call_encoded(
        &self,
        request: Request,
        encoded: Option<&Bytes>,
    ) -> Result<Response, RequestError> {
        self.rates.before_answering(&request)?;
        self.route(request, encoded).await
    }

    /// Executes a request without rate limits: locally, on the leader or in another datacenter.
    pub(super) async fn route(
        &self,
        request: Request,
        encoded: Option<&Bytes>,
    ) -> Result<Response, RequestError> {
        metrics::received(&request);
        acl::check_enabled(self.guard.settings(), &request.action)?;
        if !self.is_for_us(&request) {
            return Box::pin(
                self.datacenters.call(&self.for_remote_datacenter(request), Method::Across),
            )
            .await;
        }
        if self.replicator.primary.is_some() {
            if let Some(response) = Box::pin(self.at_primary(&request)).await {
                return response;
            }
            Box::pin(self.resolve_in_primary(&request.token)).await;
        }
        if let Some(response) = self.handle_on_any_server(&request).await {
            return response;
        }
        let mut give_up = None;
        let mut leadership = self.raft.leadership();
        let mut tries = 0;
        loop {
            let leader = leadership.current();
            let tried = match &leader.leader {
                _ if leader.is_local => self.try_as_leader(&request).await,
                Some((id, _)) => self.try_at_leader(id, &request, encoded).await,
                None => Attempt::Retry,
            };
            if let Attempt::Done(response) = tried {
                return response;
            }
            // Counted from the first failure, because a blocking query may have waited for minutes.
            let give_up = *give_up.get_or_insert_with(|| Instant::now() + self.hold);
            if Instant::now() >= give_up {
                return Err(self.raft.no_leader());
            }
            wait_for_change(&mut leadership, leader.leader.is_some(), tries, give_up).await;
            tries += 1;
        }
    }

    /// Executes a request that another server forwarded to this one as the leader. It is not
    /// forwarded again, because two servers that disagree about the leader would forward it back
    /// and forth.
    ///
    /// # Errors
    /// See [`Server::call`]. Returns [`ErrorKind::NoLeader`] immediately if this server is not the
    /// leader.
    pub async fn call_forwarded(&self, request: Request) -> Result<Response, RequestError> {
        metrics::received(&request);
        self.check_datacenter(&request)?;
        acl::check_enabled(self.guard.settings(), &request.action)?;
        if !self.raft.leadership().is_local() {
            return Err(RequestError::no_leader());
        }
        if self.replicator.primary.is_some() {
            Box::pin(self.resolve_in_primary(&request.token)).await;
        }
        match self.try_as_leader(&request).await {
            Attempt::Done(response) => response,
            Attempt::Retry => Err(RequestError::no_leader()),
        }
    }

    fn check_datacenter(&self, request: &Request) -> Result<(), RequestError> {
        if self.is_for_us(request) { Ok(()) } else { Err(RequestError::no_path()) }
    }

    pub(super) fn is_for_us(&self, request: &Request) -> bool {
        request.datacenter.is_empty() || request.datacenter == self.datacenter
    }

    /// Executes a request from a server of another datacenter, which may consider this datacenter
    /// the primary one.
    ///
    /// # Errors
    /// See [`Server::call`]. Returns an error immediately if the request is for another datacenter.
    pub async fn call_across(
        &self,
        request: Request,
        is_for_primary: bool,
    ) -> Result<Response, RequestError> {
        if let Some(primary) = self.replicator.primary.as_ref().filter(|_| is_for_primary) {
            let (own, other) = (&self.datacenter, &primary.datacenter);
            let text = format!(
                "{own} is not the primary datacenter, but {other} is: set the same primary_datacenter on all agents"
            );
            return Err(RequestError::failed(text));
        }
        if !self.is_for_us(&request) {
            let text = format!(
                "No path to datacenter {}: this server is in {}",
                request.datacenter, self.datacenter
            );
            return Err(RequestError::failed(text));
        }
        Box::pin(self.call(request)).await
    }

    /// Returns the response if any server can provide it.
    async fn handle_on_any_server(
        &self,
        request: &Request,
    ) -> Option<Result<Response, RequestError>> {
        match &request.action {
            Action::Read(options, query) if options.consistency == Consistency::Stale => {
                if self.is_behind(options) {
                    return None;
                }
                match self.read(&request.token, options, query.clone(), Consistency::Stale).await {
                    // The token may be newer than the state of this server, but the leader knows
                    // it.
                    Err(error)
                        if error == acl::not_found()
                            && !(self.raft.leadership().is_local() && self.owns_data()) =>
                    {
                        None
                    }
                    response => Some(response),
                }
            }
            Action::Read(..) | Action::Write(_) => None,
            Action::Cluster(cluster) => match cluster {
                Cluster::Leader => {
                    let leader = self.raft.leadership().current().leader;
                    Some(Ok(Response::Leader(
                        leader.map(|(_, address)| address.to_string()).unwrap_or_default(),
                    )))
                }
                Cluster::Peers => {
                    let servers =
                        self.raft.configuration().servers.into_iter().filter(|server| server.voter);
                    Some(Ok(Response::Names(servers.map(|server| server.address).collect())))
                }
                Cluster::RaftConfiguration { stale: true } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    Some(checked.map(|()| Response::RaftConfiguration(self.raft.configuration())))
                }
                Cluster::Datacenters => Some(Ok(Response::Names(self.datacenters.names()))),
                Cluster::SaveSnapshot { .. } if self.is_behind(&ReadOptions::default()) => None,
                Cluster::SaveSnapshot { stale: true } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    Some(checked.and_then(|()| self.begin_save(Consistency::Stale)))
                }
                Cluster::AutopilotConfig { stale: true } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    Some(checked.map(|()| Response::AutopilotConfig(self.autopilot_config())))
                }
                Cluster::Usage { stale: true } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    Some(checked.map(|()| self.usage(Consistency::Stale)))
                }
                Cluster::FireEvent { .. } | Cluster::Keys { .. } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    match checked {
                        Ok(()) => self.answer_in_pool(cluster).await,
                        Err(error) => Some(Err(error)),
                    }
                }
                Cluster::AutopilotConfig { stale: false }
                | Cluster::Usage { stale: false }
                | Cluster::AutopilotHealth
                | Cluster::AutopilotState => None,
                Cluster::DatacenterCoordinates => {
                    let here = || {
                        endpoint::datacenter_coordinates(
                            &self.raft.reader().load(),
                            &self.datacenter,
                        )
                    };
                    Some(Ok(Response::DatacenterCoordinates(
                        self.datacenters.coordinates().unwrap_or_else(here),
                    )))
                }
                Cluster::SaveSnapshot { stale: false }
                | Cluster::RestoreSnapshot
                | Cluster::RaftConfiguration { stale: false }
                | Cluster::RemovePeer { .. }
                | Cluster::TransferLeader { .. }
                | Cluster::SignCertificate { .. }
                | Cluster::SignIntermediate { .. }
                | Cluster::Peering(_)
                | Cluster::Migration(_)
                | Cluster::Replication { .. }
                | Cluster::AcceptSource { .. }
                | Cluster::RenewSession { .. } => None,
            },
        }
    }

    async fn try_as_leader(&self, request: &Request) -> Attempt {
        if let Some(attempt) = self.try_migrating(request).await {
            return attempt;
        }
        match &request.action {
            Action::Read(options, query) => {
                self.try_read(&request.token, options, query.clone()).await
            }
            Action::Write(write) => self.try_write(&request.token, write).await,
            Action::Cluster(cluster) => {
                match Box::pin(self.change_cluster(&request.token, cluster)).await {
                    Ok(response) => Attempt::Done(Ok(response)),
                    Err(error) => error.into(),
                }
            }
        }
    }

    /// Returns the commands for the coordinates received since the last call.
    pub fn take_coordinates(&self) -> Vec<state::Command> {
        self.coordinates
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take(&self.raft.reader().load())
    }

    async fn try_write(&self, token: &Token, write: &Write) -> Attempt {
        // The decision is based on this state. Relevant conditions are checked again when the
        // command is applied.
        if let Write::Acl(write) = write {
            return Box::pin(self.try_acl_write(token, write)).await;
        }
        if let Err(error) = self.authority.check_write(write) {
            return Attempt::Done(Err(error));
        }
        if let Some(change) = self.vault_change(write) {
            let changed = Box::pin(self.change_vault(token, write, change)).await;
            return changed.map_or_else(Attempt::from, |response| Attempt::Done(Ok(response)));
        }
        // A new leader must know all tokens and revocations before it checks one.
        if self.guard.settings().enabled
            && !self.raft.is_ready_to_read(Consistency::Default)
            && let Err(error) = Box::pin(self.raft.ready_to_read(Consistency::Default)).await
        {
            return error.into();
        }
        let context = self.sessions.write_context(&self.datacenter);
        let prepare = |view: &View| {
            let caller = self.resolve(view, token)?;
            endpoint::prepare_write(view, &caller, write, &context)
                .map(|prepared| (caller, prepared))
        };
        let prepared = prepare(&self.raft.reader().load());
        let (caller, command) = match prepared {
            Ok((caller, Prepared::Propose(command))) => (caller, command),
            Ok((_, Prepared::Respond(response))) => return self.handle_on_leader(response).await,
            Err(error) => return Attempt::Done(Err(error)),
        };
        if let Write::Coordinate(coordinate) = write {
            // Validated like any write, but proposed later in a batch with those of other nodes.
            self.coordinates
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(coordinate.clone());
            return Attempt::Done(Ok(Response::Written(true)));
        }
        let started = std::time::Instant::now();
        let proposed = self.raft.propose(command.into()).await;
        metrics::written(write, started);
        match proposed {
            Ok(Outcome::Outdated) => Attempt::Retry,
            Ok(outcome) => {
                let mut finished = endpoint::finish_write(outcome);
                if let Ok(Response::Txn(reply)) = &mut finished {
                    rows::retain_visible_results(&caller, reply);
                }
                if let (Ok(_), Write::SessionCreate(session), Some(term)) =
                    (&finished, write, self.leading_term())
                {
                    self.sessions.renew(term, session);
                }
                Attempt::Done(finished)
            }
            Err(propose_error) => propose_error.into(),
        }
    }

    /// Returns a response without a proposal. It is only valid if this server is still the leader.
    async fn handle_on_leader(&self, response: Response) -> Attempt {
        match self.raft.ready_to_read(Consistency::Default).await {
            Ok(()) => Attempt::Done(Ok(response)),
            Err(error) => error.into(),
        }
    }

    /// Returns the current term if this server is the leader.
    pub(super) fn leading_term(&self) -> Option<u64> {
        let state = self.raft.leadership().current();
        state.is_local.then_some(state.term)
    }

    async fn renew_session(&self, id: &SessionId) -> Result<Response, ProposeError> {
        endpoint::check_session_id(id).map_err(ProposeError::Failed)?;
        self.raft.ready_to_read(Consistency::Default).await?;
        let started = std::time::Instant::now();
        let session = self.raft.reader().load().session(id).cloned();
        let term = self.leading_term().ok_or(ProposeError::NotLeader)?;
        let renewed = session.filter(|session| self.sessions.renew(term, session));
        metrics::RENEWED.since(started);
        Ok(Response::Renewed(renewed))
    }

    pub(super) fn check_cluster(
        &self,
        token: &Token,
        cluster: &Cluster,
    ) -> Result<(), RequestError> {
        let view = self.raft.reader().load();
        table::check_cluster(&view, &self.resolve(&view, token)?, cluster)
    }

    async fn change_cluster(
        &self,
        token: &Token,
        cluster: &Cluster,
    ) -> Result<Response, ProposeError> {
        // A new leader must know all tokens before it checks one.
        self.raft.ready_to_read(Consistency::Default).await?;
        if matches!(cluster, Cluster::Replication { is_of_acls: true }) {
            // Available without ACL permissions, as in Consul.
            return Ok(Response::Replication(self.replication(true)));
        }
        self.check_cluster(token, cluster).map_err(ProposeError::Failed)?;
        match cluster {
            Cluster::RaftConfiguration { .. } => {
                Ok(Response::RaftConfiguration(self.raft.configuration()))
            }
            Cluster::RemovePeer { id, address } => {
                let id = self.find_peer(id, address).map_err(ProposeError::Failed)?;
                self.raft.remove(id).await.map(|()| Response::Done)
            }
            Cluster::TransferLeader { id } => {
                let to = if id.is_empty() {
                    None
                } else {
                    Some(parse_id(id).map_err(ProposeError::Failed)?)
                };
                self.raft.transfer_leader(to).await.map(|()| Response::Done)
            }
            Cluster::RenewSession { id } => self.renew_session(id).await,
            Cluster::Replication { is_of_acls } => {
                Ok(Response::Replication(self.replication(*is_of_acls)))
            }
            Cluster::AcceptSource { source } => {
                self.accept_source(source).await.map(|()| Response::Done)
            }
            Cluster::SignCertificate { request } => {
                Box::pin(self.sign(request)).await.map_err(ProposeError::Failed)
            }
            Cluster::SignIntermediate { request } => {
                Box::pin(self.sign_intermediate(request)).await.map_err(ProposeError::Failed)
            }
            Cluster::Peering(request) => Box::pin(self.change_peering(request)).await,
            Cluster::AutopilotConfig { .. }
            | Cluster::AutopilotHealth
            | Cluster::AutopilotState
            | Cluster::Usage { .. } => {
                self.raft.ready_to_read(Consistency::Default).await?;
                Ok(self.autopilot_response(cluster))
            }
            Cluster::SaveSnapshot { .. } => {
                self.raft.ready_to_read(Consistency::Consistent).await?;
                self.begin_save(Consistency::Consistent).map_err(ProposeError::Failed)
            }
            Cluster::RestoreSnapshot => {
                self.raft.ready_to_read(Consistency::Default).await?;
                self.begin_restore().map_err(ProposeError::Failed)
            }
            Cluster::Leader
            | Cluster::Peers
            | Cluster::Datacenters
            | Cluster::DatacenterCoordinates
            | Cluster::Migration(_)
            | Cluster::FireEvent { .. }
            | Cluster::Keys { .. } => Err(ProposeError::NotLeader),
        }
    }

    /// Returns the member of the Raft configuration with this ID or address.
    fn find_peer(&self, id: &ServerId, address: &str) -> Result<Uuid, RequestError> {
        let servers = self.raft.configuration().servers;
        let found = servers.iter().find(|server| {
            if id.is_empty() { server.address == address } else { server.id == *id }
        });
        match found {
            Some(server) => parse_id(&server.id),
            None if id.is_empty() => Err(RequestError::failed(format!(
                "address \"{address}\" was not found in the Raft configuration"
            ))),
            None => Err(RequestError::failed(format!(
                "id \"{id}\" was not found in the Raft configuration"
            ))),
        }
    }

    /// Waits until a request to a leader should be given up, because another server leads. A
    /// stalled leader never responds. One that works still answers its pending writes.
    async fn replacement_of(&self, leader: &ServerId, may_repeat: bool) {
        let mut leadership = self.raft.leadership();
        while leadership.current().leader.is_none_or(|(current, _)| current == *leader) {
            if leadership.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
        if !may_repeat {
            tokio::time::sleep(limits::FORMER_LEADER_WAIT).await;
        }
    }

    async fn try_at_leader(
        &self,
        leader: &ServerId,
        request: &Request,
        encoded: Option<&Bytes>,
    ) -> Attempt {
        let Some(address) = self.directory.address(leader) else { return Attempt::Retry };
        let target = Target {
            address,
            server: Uuid::parse_str(leader).ok(),
            connection_kind: ConnectionKind::Requests,
        };
        let (limit, may_repeat) = (message::time_limit(request), message::is_read(request));
        let span = Span::part("rpc", Kind::Client);
        let payload = span
            .run(async {
                message::with_trace(encoded.cloned().unwrap_or_else(|| message::encode(request)))
            })
            .await;
        let reply = tokio::select! {
            biased;
            reply = self.pool.call(target, Method::Forwarded as u8, payload, limit) => reply,
            () = self.replacement_of(leader, may_repeat) => Err(CallError::Lost("the leader was replaced and does not respond".to_owned())),
        };
        match span.end_with(reply) {
            Ok(reply) => match message::decode_response(&reply) {
                Err(error) if error.kind == ErrorKind::NoLeader => Attempt::Retry,
                response => Attempt::Done(response),
            },
            Err(CallError::NotSent(_) | CallError::Refused) => Attempt::Retry,
            Err(CallError::Lost(_)) if may_repeat => Attempt::Retry,
            Err(error) => Attempt::Done(Err(to_request_error(&error))),
        }
    }
}

/// Waits for a new leader. If there is one, it may not be ready yet, so the wait is short.
async fn wait_for_change(
    leadership: &mut Leadership,
    has_leader: bool,
    tries: u32,
    give_up: Instant,
) {
    let pause = async {
        if has_leader { pause(tries).await } else { tokio::time::sleep_until(give_up).await }
    };
    tokio::select! {
        () = pause => {}
        // If the sender was dropped, Raft has stopped. The delay prevents this loop from spinning.
        Ok(()) = leadership.changed() => {}
    }
}

fn parse_id(id: &str) -> Result<Uuid, RequestError> {
    Uuid::parse_str(id)
        .map_err(|_| RequestError::failed(format!("invalid server ID \"{id}\": it must be a UUID")))
}
