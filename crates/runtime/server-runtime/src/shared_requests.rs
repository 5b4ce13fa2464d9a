//! Requests about shared registrations and the checks that the cluster runs, on the leader.

use std::sync::Arc;

use agentless::limits::{QUICK_IDS_MAX, RUNS};
use agentless::{Action, is_usable_id, listed_ids, resolve};
use model::agentless::{Origin, Reply, Report, Request, SharedChange, Work};
use model::{Deregistration, HealthCheck, ObjectVerb, Status, Token, TxnOp};
use raft::node::ProposeError;
use server::acl::{Caller, rows, table};
use server::endpoint::{self, Prepared};
use server::operation;
use server::request::{Consistency, ErrorKind, RequestError, Response, Write};
use state::{Command, Level, Outcome, Share};
use tokio::time::{Instant, timeout};

use crate::server::{Attempt, Server};

/// Returns the time for the check scheduler.
pub(crate) fn now() -> std::time::Instant {
    Instant::now().into_std()
}

fn failed<T>(result: Result<T, impl Into<RequestError>>) -> Result<T, ProposeError> {
    result.map_err(|error| ProposeError::Failed(error.into()))
}

impl Server {
    /// Sends the report of this server's runner to the leader. Returns `None` if the cluster has no
    /// use for it, or does not respond.
    pub async fn report_checks(&self, report: Report) -> Option<Work> {
        let is_needed = {
            let view = self.raft.reader().load();
            let settings = &self.schedule.settings;
            view.level() >= Level::BASELINE
                && (settings.runs_external_checks || view.shared_check_count() > 0)
        };
        if !is_needed {
            return None;
        }
        match self.send_trusted(operation::exchange_checks(report)).await {
            Ok(work) => Some(work),
            Err(error) => {
                tracing::debug!(target: "agent::checks", %error, "failed to report to the leader");
                None
            }
        }
    }

    /// Handles a request that [`table::check_cluster`] has authorized.
    pub(crate) async fn handle_agentless(
        &self,
        token: &Token,
        request: &Request,
    ) -> Result<Response, ProposeError> {
        let term = self.leading_term().ok_or(ProposeError::NotLeader)?;
        let reply = match request {
            Request::Change(origin, change) => {
                self.change_shared(term, token, origin, change).await?
            }
            Request::Exchange(report) => self.schedule.with_scheduler(term, |scheduler| {
                if report.takes_external && !scheduler.has_external() {
                    self.schedule.offered.notify_one();
                }
                Reply::Work(scheduler.exchange(report, now()))
            }),
            Request::UnusableIds(origin, list) => {
                let caller = failed(self.caller(token))?;
                let count = listed_ids(&self.raft.reader().load(), (&caller, origin), *list).len();
                let find = async {
                    let view = self.raft.reader().view();
                    let mut ids = listed_ids(&view, (&caller, origin), *list);
                    // The lock is taken for each ID, so that heartbeats do not wait for the list.
                    ids.retain(|id| {
                        !self.schedule.with_scheduler(term, |scheduler| {
                            let settings = &self.schedule.settings;
                            is_usable_id(
                                &view,
                                (&caller, origin),
                                *list,
                                id,
                                scheduler.departures(),
                                settings,
                            )
                        })
                    });
                    Reply::Ids(ids)
                };
                if count <= QUICK_IDS_MAX {
                    find.await
                } else {
                    self.account(token).run_expensive(find).await
                }
            }
            Request::Runs { service, node } => {
                let caller = failed(self.caller(token))?;
                let is_wanted = |check: &HealthCheck| {
                    (service.is_empty() || check.service_name.eq_ignore_ascii_case(service))
                        && (node.is_empty() || check.node.eq_ignore_ascii_case(node))
                        && rows::can_read(&caller, &check.node, &check.service_name)
                };
                let list = async {
                    let mut bytes = 0;
                    let all: Result<Vec<_>, _> = self.schedule.with_scheduler(term, |scheduler| {
                        let counted = scheduler.runs(is_wanted, now()).map(|run| {
                            bytes += state::weight(&run);
                            RUNS.check("the list of checks", bytes).map(|()| run)
                        });
                        counted.collect()
                    });
                    let json = model::to_json(&all?);
                    json.map_err(|error| RequestError::failed(error.to_string()))
                };
                Reply::Runs(failed(self.account(token).run_expensive(list).await)?.into())
            }
        };
        Ok(Response::Agentless(Box::new(reply)))
    }

    async fn change_shared(
        &self,
        term: u64,
        token: &Token,
        origin: &Origin,
        change: &SharedChange,
    ) -> Result<Reply, ProposeError> {
        // During a migration, Consul has the data. Until a new cluster has raised its level, the
        // agents keep the registrations.
        let has_level = self.raft.level() >= Level::BASELINE
            || self.schedule.settings.shares_services && self.raft.supports(Level::BASELINE).await;
        if !self.owns_data() || !has_level {
            return Ok(Reply::NotShared);
        }
        let action = failed(self.schedule.with_scheduler(term, |scheduler| {
            // A view from before the lock could be older than the versions in the check scheduler.
            let view = self.raft.reader().load();
            let caller = self.resolve(&view, token)?;
            let action = resolve(
                &view,
                (&caller, origin),
                change,
                scheduler.departures(),
                &self.schedule.settings,
            )?;
            match &action {
                Action::Heartbeat(check, status, output)
                    if !scheduler.beat(check, (*status, output), &self.schedule.node, now()) =>
                {
                    let id = check.check_id.as_str();
                    return Err(RequestError::failed(format!(
                        "CheckID {id:?} does not have associated TTL"
                    )));
                }
                Action::Remove(Deregistration { node, service_id, check_id, .. }) => {
                    view.check(node, check_id)
                        .inspect(|it| scheduler.departures().add_check(&view, it, &origin.caller));
                    view.instance(node, service_id)
                        .inspect(|it| scheduler.departures().add(&view, it));
                }
                // A pod that was deleted by force can still send requests for a moment.
                Action::Replace(operation) => {
                    if let TxnOp::Service { verb: ObjectVerb::DeleteCas, node, service } =
                        &**operation
                        && let Some(instance) = view.instance(node, &service.id)
                    {
                        scheduler.departures().add(&view, instance);
                    }
                }
                Action::Share(share, _) => {
                    scheduler.departures().add_replaced(&view, share, &origin.caller);
                }
                _ => {}
            }
            Ok(action)
        }))?;
        match action {
            Action::NotShared => return Ok(Reply::NotShared),
            Action::Nothing => {}
            Action::Share(share, succeeded) => {
                self.share(token, (*share).clone()).await?;
                self.schedule.with_scheduler(term, |scheduler| {
                    let view = self.raft.reader().load();
                    let stored = share
                        .checks
                        .iter()
                        .filter_map(|it| view.check(&share.node, &it.check.check_id));
                    stored.for_each(|check| scheduler.restart(check, now()));
                });
                for earlier in succeeded {
                    self.remove_shared(token, earlier).await?;
                }
            }
            Action::Replace(operation) => {
                return Box::pin(self.context_of(token).scope(self.replace_shared(*operation)))
                    .await;
            }
            Action::Remove(removal) => self.remove_shared(token, removal).await?,
            Action::Heartbeat(check, status, _) => self.await_status(term, &check, status).await?,
            Action::CreateSession(session) => {
                let node = session.node.clone();
                let is_homeless = session.bound_checks().next().is_none()
                    && self.raft.reader().load().node(&node).is_none();
                let write = Write::SessionCreate(*session);
                if is_homeless {
                    failed(table::check_write(&failed(self.caller(token))?, &write))?;
                    let datacenter = self.datacenter.clone();
                    let share = Share { node, datacenter, ..Share::default() };
                    self.propose_limited(&Command::Share(share)).await?;
                }
                self.write_once(token, &write).await?;
            }
        }
        Ok(Reply::Done)
    }

    async fn write_once(&self, token: &Token, write: &Write) -> Result<(), ProposeError> {
        match self.try_write(token, write).await {
            Attempt::Done(response) => failed(response).map(drop),
            Attempt::Retry | Attempt::Refused | Attempt::Lost { .. } => {
                Err(ProposeError::NotLeader)
            }
        }
    }

    /// Writes a compare-and-set operation. It changes nothing if a registration has overtaken it.
    async fn replace_shared(&self, operation: TxnOp) -> Result<Reply, ProposeError> {
        let outcome = self.propose_limited(&Command::Txn(vec![operation])).await?;
        Ok(match failed(endpoint::finish_write(outcome))? {
            Response::Txn(response) if response.errors.is_empty() => Reply::Done,
            _ => Reply::NotShared,
        })
    }

    async fn remove_shared(
        &self,
        token: &Token,
        removal: Deregistration,
    ) -> Result<(), ProposeError> {
        match self.write_once(token, &Write::Deregister(removal)).await {
            Err(ProposeError::Failed(error)) if error.is_not_registered => Ok(()),
            result => result,
        }
    }

    /// Authorizes a registration, and writes it unless it changes nothing.
    async fn share(&self, token: &Token, mut share: Share) -> Result<(), ProposeError> {
        share.datacenter.clone_from(&self.datacenter);
        let prepared = {
            let view = self.raft.reader().load();
            let caller: Caller = failed(self.resolve(&view, token))?;
            let is_stored = view.has_shared(&share);
            let prepared =
                endpoint::prepare_command(&view, &caller, &Command::Share(share), self.quota());
            failed(prepared).map(|prepared| (!is_stored).then_some(prepared))?
        };
        let Some(Prepared::Propose(command, cost)) = prepared else { return Ok(()) };
        // By this identity, a restore recognizes the snapshots of this cluster.
        self.identify_data().await;
        match self.propose_counted(token, command, 0, cost.delay(), true).await? {
            // The request is resolved and authorized again.
            Outcome::Outdated => Err(ProposeError::NotLeader),
            outcome => failed(endpoint::finish_write(outcome)).map(drop),
        }
    }

    /// Waits until the status of a heartbeat is stored, or a later one has replaced it.
    async fn await_status(
        &self,
        term: u64,
        check: &Arc<HealthCheck>,
        status: Status,
    ) -> Result<(), ProposeError> {
        let mut written = self.schedule.written.subscribe();
        let is_done = || {
            self.leading_term() != Some(term)
                || !self.schedule.with_scheduler(term, |scheduler| scheduler.awaits(check, status))
        };
        if !is_done() {
            if timeout(self.hold, written.wait_for(|()| is_done())).await.is_err() {
                let text = "the new status of the check is not stored yet; send it again";
                return failed(Err(RequestError::new(ErrorKind::Unknown, text)));
            }
            self.raft.ready_to_read(Consistency::Default).await?;
        }
        // The next leader needs the heartbeat too.
        if self.leading_term() == Some(term) { Ok(()) } else { Err(ProposeError::NotLeader) }
    }
}
