//! Decisions of the leader around a restore: the plan that all servers apply, its report, and the
//! takeover from the cluster that has saved the snapshot.

mod agents;
mod held;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use acl::{Level as AccessLevel, Resource};
use model::Token;
use model::restore::{
    AgentTokens, ReportedObject, RestoreOptions, RestoreReport, RestoreSelection, UsedTokens,
};
use parking_lot::Mutex;
use raft::node::ProposeError;
use rpc::message::Method;
use server::acl::AclSettings;
use server::operation;
use server::request::{Consistency, ErrorKind, RequestError, Response, RestoreRequest};
use state::{Command, Level, RestoreChange, RestorePlan, RestoreStep, Snapshot, View};

use self::agents::{Access, Lockout};
use self::held::{Holdings, SeenAgentTokens};
use crate::server::Server;

/// Maximum number of objects that an error names.
const NAMED_MAX: usize = 5;
/// Maximum number of agents and datacenters in a report.
const UNREPORTED_MAX: usize = 100;
/// Time in which another datacenter must name the tokens of its agents.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of objects in each list of a report.
const REPORTED_MAX: usize = 10_000;

/// Reason why restored data is not used, with the fix.
pub(crate) const STANDBY: &str = "this cluster has restored the snapshot of other servers, which may still be running; \
     if it replaces them, run `consul operator takeover`";

/// Knowledge of one server about restores.
#[derive(Default)]
pub(crate) struct Restores {
    pub(crate) agent_tokens: Arc<SeenAgentTokens>,
    /// Number of the transfer of the last restore, and its report.
    pub(crate) last: Mutex<Option<(u64, RestoreReport)>>,
}

/// Inputs of the plan of a restore, besides the two states.
pub(crate) struct Planner {
    options: RestoreOptions,
    selection: RestoreSelection,
    /// Secret of the caller.
    token: Token,
    settings: AclSettings,
    agent_tokens: Arc<SeenAgentTokens>,
    /// Tokens of the agents in the secondary datacenters, by datacenter.
    remote_tokens: Vec<(String, UsedTokens)>,
    /// Current Raft configuration.
    servers: Vec<model::RaftServer>,
}

fn refusal(cause: &str) -> RequestError {
    RequestError::new(ErrorKind::BadRequest, format!("{cause}; nothing was changed"))
}

/// Returns the selectors of the first objects, for an error.
fn named<'a>(objects: impl IntoIterator<Item = &'a ReportedObject>) -> String {
    Vec::from_iter(objects.into_iter().take(NAMED_MAX).map(ReportedObject::selector)).join(", ")
}

impl Planner {
    /// Returns the report of a restore among servers that know no plans, if the caller accepts it.
    pub(crate) fn report_without_plan(&self) -> Result<RestoreReport, RequestError> {
        if self.options.revives
            && self.options.agent_tokens != AgentTokens::Keep
            && self.selection == RestoreSelection::default()
        {
            return Ok(RestoreReport::default());
        }
        Err(RequestError::failed(
            "not all servers are upgraded, so the restore would bring back revoked access and keep no \
             tokens: finish the upgrade, or pass only -revive (?revive); nothing was changed",
        ))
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
        let mut plan = RestorePlan {
            revives: self.options.revives,
            is_from_own_servers: self.servers.iter().any(has_saved),
            time: backend::tokens::now(),
            ..RestorePlan::default()
        };
        let revived_objects = self.selected(live, snapshot, &plan)?;
        plan.revived = revived_objects.iter().map(ReportedObject::selector).collect();
        server::restore::retain_edits(&mut plan, live, snapshot, &self.settings)?;
        let mut unreported = self.keep_tokens(&mut plan, live, snapshot)?;
        let (restored, revoked) = snapshot.rehearse(live, &plan);
        let blocked = Vec::from_iter(revoked.iter().filter(|it| it.is_among(&plan.revived)));
        if !blocked.is_empty() {
            return Err(refusal(&format!(
                "{} cannot be revived alone, because of its auth method, a deny rule that it would \
                 lose, or a kept object that needs its current version: revive those objects too",
                named(blocked)
            )));
        }
        if plan.level() > live.level() {
            self.lower_level(&mut plan, live, snapshot, &revoked)?;
        }
        let revoked_count = revoked.len();
        let (mut revoked_settings, mut revoked): (Vec<_>, Vec<_>) =
            revoked.into_iter().partition(|it| it.kind.is_setting());
        revoked.truncate(REPORTED_MAX);
        revoked_settings.truncate(REPORTED_MAX);
        unreported.truncate(UNREPORTED_MAX);
        let kept = plan.kept_tokens.iter().chain(&plan.added_tokens);
        let kept = kept.filter_map(|it| live.reported_token(it));
        let report = RestoreReport {
            revoked,
            revoked_settings,
            revoked_count,
            revived: plan.revives && revoked_count > 0,
            revived_objects,
            kept: kept.take(REPORTED_MAX).collect(),
            unreported,
            standby: restored.standby().is_some(),
            dry_run: self.selection.is_dry_run,
        };
        Ok((plan, report))
    }

    /// Returns the objects that the caller has selected among those that would stay revoked.
    fn selected(
        &self,
        live: &View,
        snapshot: &Snapshot,
        plan: &RestorePlan,
    ) -> Result<Vec<ReportedObject>, RequestError> {
        let selectors = &self.selection.revived;
        if selectors.is_empty() {
            return Ok(Vec::new());
        }
        let mut plan = plan.clone();
        server::restore::retain_edits(&mut plan, live, snapshot, &self.settings)?;
        let mut objects = snapshot.rehearse(live, &plan).1;
        objects.retain(|it| it.is_among(selectors));
        let is_known =
            |selector| objects.iter().any(|it| it.is_among(std::slice::from_ref(selector)));
        match selectors.iter().find(|it| !is_known(*it)) {
            Some(unknown) => Err(refusal(&format!(
                "{unknown:?} is not among the objects that stay revoked or restricted: write \
                 KIND/ID of an object that -dry-run (?dry-run) lists"
            ))),
            None => Ok(objects),
        }
    }

    /// Adapts a plan to servers that cannot retain edits, if that brings back no access silently.
    fn lower_level(
        &self,
        plan: &mut RestorePlan,
        live: &View,
        snapshot: &Snapshot,
        revoked: &[ReportedObject],
    ) -> Result<(), RequestError> {
        plan.retained.clear();
        plan.kept_tokens.append(&mut plan.added_tokens);
        if plan.revives {
            return Ok(());
        }
        let known = snapshot.rehearse(live, plan).1;
        let known =
            std::collections::BTreeSet::from_iter(known.iter().map(ReportedObject::selector));
        let cause = match named(revoked.iter().filter(|it| !known.contains(&it.selector()))) {
            _ if !self.selection.revived.is_empty() => {
                "single objects cannot be revived".to_owned()
            }
            lost if lost.is_empty() => return Ok(()),
            lost => format!("the restore would undo restrictions, such as those of {lost}"),
        };
        Err(refusal(&format!(
            "not all servers have feature level {}, so {cause}: finish the upgrade, or pass -revive \
             (?revive) to bring back all revoked access",
            Level::RETAINED_EDITS
        )))
    }

    /// Adds the tokens of the caller, the agents and the queries to a plan. Returns the agents and
    /// datacenters whose tokens had to be guessed.
    fn keep_tokens(
        &self,
        plan: &mut RestorePlan,
        live: &View,
        snapshot: &Snapshot,
    ) -> Result<Vec<String>, RequestError> {
        if !self.settings.enabled {
            return Ok(Vec::new());
        }
        let mut restored = snapshot.rehearse(live, plan).0;
        let before = Access::new(live, &self.settings);
        let caller = Access::new(&restored, &self.settings).caller(&self.token);
        if !caller.is_some_and(|it| it.allows(Resource::Acl, "", AccessLevel::Write)) {
            let own = before.caller(&self.token).map(|it| it.accessor().to_owned());
            plan.kept_tokens.extend(own);
            restored = snapshot.rehearse(live, plan).0;
            // The snapshot of another cluster may have revoked the token.
            if restored.acl_token_by_secret(&self.token).is_none() {
                plan.kept_tokens.clear();
            }
        }
        let after = Access::new(&restored, &self.settings);
        let seen = self.agent_tokens.all();
        let holdings = Holdings::of(live, &seen);
        let lockout = || Lockout::find(&before, &after, &seen, &holdings);
        let mut added = agents::of_queries(&before, &after);
        let unreported = match self.options.agent_tokens {
            AgentTokens::Require => lockout().refuse().map(|()| Vec::new())?,
            AgentTokens::Keep => {
                let mut tokens = lockout().into_tokens();
                let needed = agents::needed(&before, &after, &holdings, &self.remote_tokens);
                tokens.extend(needed.held);
                added.extend(needed.guessed);
                tokens.retain(|it| !plan.kept_tokens.contains(it));
                plan.kept_tokens.extend(tokens);
                let datacenters = self.remote_tokens.iter().filter(|(_, it)| !it.is_complete);
                let datacenters = datacenters.map(|(name, _)| format!("datacenter {name}"));
                datacenters.chain(holdings.unreported.iter().map(|it| it.to_string())).collect()
            }
            AgentTokens::Drop => Vec::new(),
        };
        for kept in &plan.kept_tokens {
            added.remove(kept);
        }
        plan.added_tokens.extend(added);
        Ok(unreported)
    }
}

impl Server {
    /// Returns the planner for a restore that the holder of `token` has requested.
    pub(crate) fn planner(&self, token: Token, options: RestoreOptions) -> Planner {
        Planner {
            options,
            selection: RestoreSelection::default(),
            token,
            settings: self.guard.settings().clone(),
            agent_tokens: Arc::clone(&self.restores.agent_tokens),
            remote_tokens: Vec::new(),
            servers: self.raft.configuration().servers,
        }
    }

    /// Asks the secondary datacenters for the tokens of their agents, which may be global ones.
    async fn remote_tokens(&self, token: &Token) -> Vec<(String, UsedTokens)> {
        if !self.guard.settings().enabled || self.replicator().primary.is_some() {
            return Vec::new();
        }
        let others = self.datacenters().names().into_iter().filter(|it| it != self.datacenter());
        let asked = others.map(|datacenter| async move {
            let (request, decoder) =
                operation::used_tokens().into_request(&datacenter, token.clone());
            let call = self.datacenters().call(&request, Method::Across);
            let response = tokio::time::timeout(REMOTE_TIMEOUT, call).await.ok();
            let used = response.and_then(|it| it.and_then(|it| decoder.decode(it)).ok());
            (datacenter, used.unwrap_or_default())
        });
        futures::future::join_all(Vec::from_iter(asked)).await
    }

    async fn begin_with(
        &self,
        token: &Token,
        options: RestoreOptions,
        selection: RestoreSelection,
    ) -> Result<Response, ProposeError> {
        let mut planner = Planner { selection, ..self.planner(token.clone(), options) };
        if options.agent_tokens == AgentTokens::Keep {
            planner.remote_tokens = self.remote_tokens(token).await;
        }
        self.begin_restore(token, planner).map_err(ProposeError::Failed)
    }

    /// Executes a request that is already authorized.
    pub(crate) async fn handle_restore(
        &self,
        token: &Token,
        request: &RestoreRequest,
    ) -> Result<Response, ProposeError> {
        match request {
            RestoreRequest::Begin(options) => {
                self.begin_with(token, *options, RestoreSelection::default()).await
            }
            RestoreRequest::BeginWith(options, selection) => {
                self.begin_with(token, *options, RestoreSelection::clone(selection)).await
            }
            RestoreRequest::HoldTokens(held) => {
                self.restores.agent_tokens.hold(held);
                Ok(Response::Done)
            }
            RestoreRequest::UsedTokens => {
                self.raft.ready_to_read(Consistency::Default).await?;
                let (view, seen) = (self.raft.reader().view(), self.restores.agent_tokens.all());
                Ok(Response::UsedTokens(Box::new(Holdings::of(&view, &seen).used())))
            }
            RestoreRequest::Report { transfer } => {
                let last = self.restores.last.lock().clone();
                let report = last.filter(|(it, _)| it == transfer).map(|(_, report)| report);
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
