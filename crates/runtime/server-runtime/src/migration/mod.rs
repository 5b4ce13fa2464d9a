//! Migration from a running Consul. Until the switch, Consul owns the data and these servers have a
//! copy.
//!
//! `follow` keeps the copy up to date and makes the switch. `forward` sends requests to Consul.
//! `servers_first` has the further steps if the client agents of Consul stay. This file decides which requests the copy can answer.

mod follow;
mod forward;
mod servers_first;

use std::time::Duration;

use migration::Source;
use model::{ErrorReason, MemberStatus, MigrationPhase, MigrationStatus, Token, TxnOp};
use raft::node::ProposeError;
use serf::member_tags::{self, AgentKind};
use server::acl::{AclWrite, Login};
use server::request::migration::{Forwarded, MigrationReply, MigrationRequest};
use server::request::{
    Action, Cluster, Consistency, ReadOptions, Request, RequestError, Response, Write,
};
use state::{Command, MigrationStep, Outcome, Table};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::migrator::{Migrator, Progress, Standstill, SwitchOrder};
use crate::server::{Attempt, Server};

impl Migrator {
    fn source(&self) -> Result<&Source, RequestError> {
        let text = "the leader cannot reach Consul: add the migration block to the configuration of all servers";
        self.source.as_ref().ok_or_else(|| RequestError::failed(text))
    }
}

fn aborted() -> RequestError {
    RequestError::failed(
        "the migration was aborted: use Consul, or continue with `consul migrate follow`",
    )
}

impl Server {
    /// Returns the phase of the migration; `None` if this cluster has none.
    fn migration_phase(&self) -> Option<MigrationPhase> {
        let view = self.raft.reader().load();
        let is_expected = || self.migrator.source.is_some() && view.is_new();
        view.migration()
            .map(|it| it.phase)
            .or_else(|| is_expected().then_some(MigrationPhase::Waiting))
    }

    /// Accepts the servers of Consul in the pool once the state shows that they were replaced. If
    /// one starts again, rejecting it would also reject each client agent that knows it.
    pub async fn admit_former_servers(&self, lan: &serf::Pool) {
        self.until_switched().await;
        lan.admit_consul_servers();
    }

    /// Waits until the state shows a completed migration.
    async fn until_switched(&self) {
        loop {
            // The first copy and an installed snapshot fire this watch, but the switch changes no row.
            let watches = self.raft.reader().load().watches(state::Source::Tables(&[Table::Nodes]));
            match self.migration_phase() {
                Some(MigrationPhase::Switched) => return,
                Some(_) => tokio::time::sleep(migration::limits::SWITCH_POLL_INTERVAL).await,
                None => watches.fired().await,
            }
        }
    }

    /// Returns whether this cluster may change its data.
    pub(crate) fn owns_data(&self) -> bool {
        matches!(self.migration_phase(), None | Some(MigrationPhase::Switched))
    }

    /// Returns whether the state of this server is good enough for a read, as far as a migration is
    /// concerned.
    pub(crate) fn has_data_for(&self, options: &ReadOptions) -> bool {
        match self.migration_phase() {
            None | Some(MigrationPhase::Switched) => true,
            Some(MigrationPhase::Following) => !options.needs_source,
            Some(MigrationPhase::Waiting | MigrationPhase::Aborted) => false,
        }
    }

    /// Handles a request on the leader if the migration affects it.
    pub(crate) async fn try_migrating(&self, request: &Request) -> Option<Attempt> {
        let is_affected = match &request.action {
            Action::Cluster(Cluster::Migration(wanted)) => {
                let reply = Box::pin(self.migrate(&request.token, wanted)).await;
                return Some(reply.map_or_else(Attempt::from, |it| {
                    Attempt::Done(Ok(Response::Migration(it.into())))
                }));
            }
            Action::Read(options, _) => !self.has_data_for(options),
            Action::Write(_)
            | Action::Cluster(
                Cluster::AutopilotConfig { .. }
                | Cluster::RenewSession { .. }
                | Cluster::RestoreSnapshot
                | Cluster::Restore(_)
                | Cluster::Peering(_),
            ) => !self.owns_data(),
            Action::Cluster(Cluster::SaveSnapshot { .. }) => {
                !self.has_data_for(&ReadOptions::default())
            }
            Action::Cluster(_) => false,
        };
        if !is_affected {
            if !self.owns_data() {
                Box::pin(self.wait_for_token(&request.token)).await;
            } else if matches!(request.action, Action::Write(_)) && self.shares_consul_clients() {
                Box::pin(self.migrator.sole_source.cancelled()).await;
            }
            return None;
        }
        Some(Box::pin(self.leave_to_source(request)).await.unwrap_or_else(Attempt::from))
    }

    /// Waits until the copy has a token that is newer than it. Agents would cache its absence.
    async fn wait_for_token(&self, token: &Token) {
        let (Err(_), Some(source)) = (self.caller(token), &self.migrator.source) else { return };
        let path = "/v1/acl/token/self".to_owned();
        let request = Forwarded { method: "GET".to_owned(), path, ..Forwarded::default() };
        let arrival = async {
            if !source
                .forward(&self.account(token), token, &request)
                .await
                .is_ok_and(|reply| reply.status == 200)
            {
                return;
            }
            self.migrator.outdated.notify_one();
            self.arrival_of(token).await;
        };
        // After the timeout, the token is unknown.
        let _ = tokio::time::timeout(migration::limits::TOKEN_WAIT, arrival).await;
    }

    /// Waits until the copy has a token.
    async fn arrival_of(&self, token: &Token) {
        loop {
            let watches =
                self.raft.reader().load().watches(state::Source::Tables(&[Table::AclTokens]));
            if self.caller(token).is_ok() {
                return;
            }
            watches.fired().await;
        }
    }

    /// Sends the writes to Consul that do not only come from the HTTP API: registrations, logins
    /// and logouts. For other requests, returns the error that makes the agent forward them.
    async fn leave_to_source(&self, request: &Request) -> Result<Attempt, ProposeError> {
        self.raft.ready_to_read(Consistency::Default).await?;
        let error = match self.migration_phase() {
            None | Some(MigrationPhase::Switched) => return Ok(Attempt::Retry),
            Some(MigrationPhase::Aborted) => return Err(ProposeError::Failed(aborted())),
            Some(MigrationPhase::Waiting) => self.waiting(),
            Some(MigrationPhase::Following) => RequestError::failed(
                "this request is not available until the migration is switched: repeat it after \
                 `consul migrate switch`",
            ),
        };
        let is_for_source = match &request.action {
            Action::Write(Write::Register(one)) => {
                return self.register_in_source(&request.token, [&**one]).await;
            }
            Action::Write(Write::RegisterAll(all)) => {
                return self.register_in_source(&request.token, all).await;
            }
            Action::Write(Write::Deregister(one)) => {
                return self.deregister_in_source(&request.token, one).await;
            }
            Action::Write(Write::Acl(write)) => match &**write {
                AclWrite::Login(Login::Bearer { auth_method, bearer, meta }) => {
                    return self.log_in_at_source(auth_method, bearer, meta).await;
                }
                AclWrite::Logout => return self.log_out_at_source(&request.token).await,
                _ => true,
            },
            // Agents send them again and again.
            Action::Write(Write::Coordinate(_)) => {
                return Ok(Attempt::Done(Ok(Response::Written(true))));
            }
            // Consul would ignore the TTL.
            Action::Write(Write::Txn(all)) => {
                !all.iter().any(|it| matches!(it, TxnOp::Kv(change) if change.ttl > 0))
            }
            _ => true,
        };
        Ok(Attempt::Done(Err(RequestError { is_for_source, ..error })))
    }

    fn waiting(&self) -> RequestError {
        let cause = &self.migrator.progress.lock().last_error;
        let text = format!(
            "waiting for the first copy of Consul's state{}{cause}",
            if cause.is_empty() { "" } else { ": " }
        );
        RequestError::failed(text).with_reason(ErrorReason::AwaitingCopy)
    }

    async fn migrate(
        &self,
        token: &Token,
        request: &MigrationRequest,
    ) -> Result<MigrationReply, ProposeError> {
        self.raft.ready_to_read(Consistency::Default).await?;
        if let MigrationRequest::Forward(forwarded) = request {
            return self.forward(token, forwarded).await;
        }
        let refuse = |text: &str| Err(ProposeError::Failed(RequestError::failed(text)));
        let phase = self.migration_phase();
        if phase == Some(MigrationPhase::Waiting) && self.guard.settings().enabled {
            // No token is known yet.
            return Err(ProposeError::Failed(self.waiting()));
        }
        self.check_cluster(token, &Cluster::Migration(Box::new(request.clone())))
            .map_err(ProposeError::Failed)?;
        let Some(phase) = phase else {
            return refuse(match self.migrator.source {
                Some(_) => follow::HAS_DATA,
                None => "this cluster has no migration: see docs/operations/migrating.md",
            });
        };
        let mut pause = None;
        match (request, phase) {
            (MigrationRequest::Status | MigrationRequest::Forward(_), _)
            | (MigrationRequest::Follow, MigrationPhase::Waiting | MigrationPhase::Following)
            | (MigrationRequest::Switch { .. }, MigrationPhase::Switched) => {}
            (MigrationRequest::Follow | MigrationRequest::Abort, MigrationPhase::Switched) => {
                return refuse(
                    "the migration is switched already: see `consul migrate export` for the way back",
                );
            }
            (MigrationRequest::Follow, MigrationPhase::Aborted) => {
                // The last comparison is from before the abort.
                let resumed = Some(Instant::now());
                *self.migrator.progress.lock() = Progress { resumed, ..Progress::default() };
                self.take_step(MigrationStep::Resume).await?;
            }
            (MigrationRequest::Abort, _) => self.abort().await?,
            (MigrationRequest::Switch { .. }, MigrationPhase::Waiting) => {
                return Err(ProposeError::Failed(self.waiting()));
            }
            (MigrationRequest::Switch { .. }, MigrationPhase::Aborted) => {
                return Err(ProposeError::Failed(aborted()));
            }
            (MigrationRequest::Switch { is_partial, pause_ms_max }, MigrationPhase::Following) => {
                let pause_max = Duration::from_millis(*pause_ms_max);
                let mut standstill = None;
                if self.keeps_consul_clients() {
                    // The caller polls until writes have stopped, and each order copies the state.
                    self.check_ready(*is_partial).map_err(ProposeError::Failed)?;
                    standstill = self.standstill().await.map_err(|error| {
                        ProposeError::Failed(self.check_last_copy(pause_max).err().unwrap_or(error))
                    })?;
                }
                pause = Some(self.order_switch(*is_partial, pause_max, standstill).await?);
            }
        }
        Ok(MigrationReply::Status(MigrationStatus {
            pause_ms: pause.map(millis),
            ..self.migration_status()
        }))
    }

    async fn abort(&self) -> Result<(), ProposeError> {
        let moved = self.running(AgentKind::Client);
        if !moved.is_empty() {
            let text = format!(
                "these agents depend on the new servers: {}; move them back first",
                moved.join(", ")
            );
            return Err(ProposeError::Failed(RequestError::failed(text)));
        }
        self.take_step(MigrationStep::Abort).await
    }

    async fn order_switch(
        &self,
        is_partial: bool,
        pause_max: Duration,
        standstill: Option<Standstill>,
    ) -> Result<Duration, ProposeError> {
        let (done, result) = oneshot::channel();
        let orders = self.migrator.switches.lock().clone().ok_or(ProposeError::NotLeader)?;
        orders
            .send(SwitchOrder { is_partial, pause_max, standstill, done })
            .await
            .map_err(|_| ProposeError::NotLeader)?;
        // A switch can be repeated, so the next leader is asked if this one has stopped following.
        result.await.map_err(|_| ProposeError::NotLeader)?.map_err(ProposeError::Failed)
    }

    async fn take_step(&self, step: MigrationStep) -> Result<(), ProposeError> {
        applied(self.raft.propose(Command::Migration(step).encode().into()).await?)
            .map_err(ProposeError::Failed)
    }

    /// Returns the sorted names of the running agents of a kind.
    fn running(&self, kind: AgentKind) -> Vec<String> {
        self.agents(kind, MemberStatus::Alive)
    }

    fn agents(&self, kind: AgentKind, status: MemberStatus) -> Vec<String> {
        let members = self.lan.get().map(serf::Pool::members).unwrap_or_default();
        let found = members.iter().filter(|member| member_tags::status(member.status) == status);
        let mut names: Vec<String> = found
            .filter(|member| member_tags::kind(member) == Some(kind))
            .map(|it| it.name.to_string())
            .collect();
        names.sort();
        names
    }

    /// Returns the version of Consul's oldest running server, or else the oldest supported one.
    fn consul_version(&self) -> state::ConsulVersion {
        let members = self.lan.get().map(serf::Pool::members).unwrap_or_default();
        let oldest = member_tags::consul_builds(&members).map(migration::parse_version).min();
        oldest.flatten().unwrap_or(state::OLDEST_CONSUL)
    }

    fn migration_status(&self) -> MigrationStatus {
        let stored = self.raft.reader().load().migration().unwrap_or_default();
        let progress = self.migrator.progress.lock().clone();
        let is_following = stored.phase == MigrationPhase::Following;
        MigrationStatus {
            phase: stored.phase,
            source_index: stored.source_index.max(progress.source_index),
            lag_ms: progress
                .compared
                .filter(|_| is_following)
                .map(|compared| millis(compared.elapsed())),
            records: progress.records,
            digest: progress.digest,
            last_error: progress.last_error,
            consul_servers: self.running(AgentKind::ConsulServer),
            consul_clients: self.running(AgentKind::ConsulClient),
            moved_clients: self.running(AgentKind::Client),
            left_out: progress.left_out,
            differences: progress.differences.len() as u64,
            pause_ms: None,
            keeps_consul_clients: self.keeps_consul_clients(),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts the outcome of a step.
fn applied(outcome: Outcome) -> Result<(), RequestError> {
    match outcome {
        Outcome::Bool(true) => Ok(()),
        Outcome::Error(text) => Err(RequestError::failed(text)),
        _ => Err(RequestError::failed(
            "the migration has changed in the meantime: see `consul migrate status`",
        )),
    }
}
