//! Decisions of the leader around a restore: the plan that all servers apply, its report, and the
//! takeover from the cluster that has saved the snapshot.

mod agents;

use std::collections::HashMap;

use acl::{Authorizer, Level as AccessLevel, Resource, Rules, Syntax};
use model::restore::{AgentTokens, RestoreOptions, RestoreReport};
use model::{AclPolicy, NodeName, Token};
use parking_lot::Mutex;
use raft::node::ProposeError;
use rpc::message::Method;
use server::acl::AclSettings;
use server::operation;
use server::request::{Consistency, RequestError, Response, RestoreRequest};
use state::{Command, RestoreChange, RestorePlan, RestoreStep, Snapshot, View};

use self::agents::{Access, Lockout, SeenAgentTokens};
use crate::server::Server;

/// Maximum number of objects in each list of a report.
const REPORTED_MAX: usize = 10_000;

/// Reason why restored data is not used, with the fix.
pub(crate) const STANDBY: &str = "this cluster has restored the snapshot of other servers, which may still be running; \
     if it replaces them, run `consul operator takeover`";

/// Knowledge of one server about restores.
#[derive(Default)]
pub(crate) struct Restores {
    pub(crate) agent_tokens: SeenAgentTokens,
    /// Number of the transfer of the last restore, and its report.
    pub(crate) last: Mutex<Option<(u64, RestoreReport)>>,
}

/// Inputs of the plan of a restore, besides the two states.
pub(crate) struct Planner {
    options: RestoreOptions,
    /// Secret of the caller.
    token: Token,
    settings: AclSettings,
    agent_tokens: HashMap<NodeName, String>,
    /// Current Raft configuration.
    servers: Vec<model::RaftServer>,
}

impl Planner {
    /// Returns whether the caller accepts a restore without a plan.
    pub(crate) fn accepts_revival(&self) -> bool {
        self.options.revives && self.options.agent_tokens != AgentTokens::Keep
    }

    /// Returns whether the version `new` of a policy takes away some access. Rules that cannot be
    /// compared count as narrowed.
    fn was_narrowed(&self, old: &AclPolicy, new: &AclPolicy) -> bool {
        let parse = |policy: &AclPolicy| {
            let rules = Rules::parse(&policy.rules, Syntax::Current).ok()?;
            Some(Authorizer::new([&rules], self.settings.default))
        };
        let narrows = || parse(old).zip(parse(new)).is_none_or(|(old, new)| new.narrows(&old));
        let loses_datacenter = !new.datacenters.is_empty()
            && (old.datacenters.is_empty()
                || old.datacenters.iter().any(|it| !new.datacenters.contains(it)));
        loses_datacenter || (old.rules != new.rules && narrows())
    }

    /// Returns the plan for replacing `live` with `snapshot`, and its effects. This can take seconds.
    /// `savers` is the Raft configuration in the archive.
    pub(crate) fn plan(
        &self,
        live: &View,
        snapshot: &Snapshot,
        savers: &[archive::Server],
    ) -> Result<(RestorePlan, RestoreReport), RequestError> {
        // An equal address proves nothing: a drill can run in a copy of the network.
        let has_saved =
            |it: &model::RaftServer| savers.iter().any(|other| other.id == it.id.as_str());
        let saved = snapshot.view();
        let narrowed = live.acl_policies().filter(|new| {
            saved.acl_policy(&new.id).is_some_and(|old| {
                live.is_later_version(new.modify_index, &saved, old.modify_index)
                    && self.was_narrowed(old, new)
            })
        });
        let mut plan = RestorePlan {
            revives: self.options.revives,
            kept_tokens: Vec::new(),
            is_from_own_servers: self.servers.iter().any(has_saved),
            time: backend::tokens::now(),
            narrowed_policies: narrowed.map(|it| it.id.clone()).collect(),
        };
        let (mut restored, mut revoked) = snapshot.rehearse(live, &plan);
        if self.settings.enabled {
            let before = Access::new(live, &self.settings);
            let caller = Access::new(&restored, &self.settings).caller(&self.token);
            if !caller.is_some_and(|it| it.allows(Resource::Acl, "", AccessLevel::Write)) {
                let own = before.caller(&self.token).map(|it| it.accessor().to_owned());
                plan.kept_tokens.extend(own);
                restored = snapshot.rehearse(live, &plan).0;
                // The snapshot of another cluster may have revoked the token.
                if restored.acl_token_by_secret(&self.token).is_none() {
                    plan.kept_tokens.clear();
                }
            }
            let after = Access::new(&restored, &self.settings);
            let lockout = || Lockout::find(&before, &after, &self.agent_tokens);
            match self.options.agent_tokens {
                AgentTokens::Require => lockout().refuse()?,
                AgentTokens::Keep => plan.kept_tokens.extend(lockout().into_tokens()),
                AgentTokens::Drop => {}
            }
        }
        let revoked_count = revoked.len();
        revoked.truncate(REPORTED_MAX);
        let kept = plan.kept_tokens.iter().filter_map(|it| live.reported_token(it));
        let report = RestoreReport {
            revoked,
            revoked_count,
            revived: plan.revives && revoked_count > 0,
            kept: kept.take(REPORTED_MAX).collect(),
            standby: restored.standby().is_some(),
        };
        Ok((plan, report))
    }
}

impl Server {
    /// Returns the planner for a restore that the holder of `token` has requested.
    pub(crate) fn planner(&self, token: Token, options: RestoreOptions) -> Planner {
        Planner {
            options,
            token,
            settings: self.guard.settings().clone(),
            agent_tokens: self.restores.agent_tokens.all(),
            servers: self.raft.configuration().servers,
        }
    }

    /// Executes a request that is already authorized.
    pub(crate) async fn handle_restore(
        &self,
        token: &Token,
        request: RestoreRequest,
    ) -> Result<Response, ProposeError> {
        match request {
            RestoreRequest::Begin(options) => {
                self.begin_restore(token, options).map_err(ProposeError::Failed)
            }
            RestoreRequest::Report { transfer } => {
                let last = self.restores.last.lock().clone();
                let report = last.filter(|(it, _)| *it == transfer).map(|(_, report)| report);
                Ok(Response::RestoreReport(report.map(Box::new)))
            }
            RestoreRequest::TakeOver => self.take_over("requested").await.map(Response::Written),
        }
    }

    /// Ends the standby. Returns false if the cluster has none.
    pub(crate) async fn take_over(&self, cause: &str) -> Result<bool, ProposeError> {
        let Some(since) = self.raft.reader().load().standby().map(|it| it.since) else {
            return Ok(false);
        };
        self.change_standby(since, RestoreStep::TakeOver).await?;
        tracing::info!(target: "agent::server", cause, "took over from the cluster of the restored snapshot");
        Ok(true)
    }

    /// Changes the standby that has begun at the index `since`.
    pub(crate) async fn change_standby(
        &self,
        since: u64,
        step: RestoreStep,
    ) -> Result<(), ProposeError> {
        let command = Command::Restore(RestoreChange { id: since, step });
        self.raft.propose(command.encode().into()).await.map(drop)
    }

    /// Checks that this cluster may change the mounts of its CA in Vault.
    pub(crate) fn require_own_vault(&self) -> Result<(), RequestError> {
        if self.raft.reader().load().standby().is_some_and(|it| it.has_vault) {
            return Err(RequestError::failed(format!(
                "the CA in Vault cannot be changed: {STANDBY}"
            )));
        }
        Ok(())
    }

    /// Returns whether the deletion of the token with this secret is recorded.
    pub(crate) async fn is_token_deleted(&self, token: &Token) -> Result<bool, ProposeError> {
        self.raft.ready_to_read(Consistency::Consistent).await?;
        let [is_local, is_global] =
            [true, false].map(|it| self.raft.reader().load().was_token_deleted(token, it));
        match &self.replicator().primary {
            // Replication also deletes the tokens that a restore in the primary datacenter has dropped.
            Some(primary) if !is_local => {
                let (request, decoder) =
                    operation::is_token_deleted().into_request(&primary.datacenter, token.clone());
                let response = self.datacenters().call(&request, Method::ToPrimary).await;
                response.and_then(|it| decoder.decode(it)).map_err(ProposeError::Failed)
            }
            _ => Ok(is_local || is_global),
        }
    }
}
