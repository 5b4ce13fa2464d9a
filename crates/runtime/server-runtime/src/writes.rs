//! Writes on the leader: validates them, proposes their commands, and converts the outcomes.

use backend::pipeline::busy;
use budget::{Queue, RequestContext};
use model::{KvVerb, Token, TxnOp, TxnRead};
use raft::node::ProposeError;
use server::acl::{Caller, rows};
use server::endpoint::{self, Prepared};
use server::limits::TREE_RESULT_PART;
use server::request::{Consistency, ErrorKind, Expense, MeshWrite, RequestError, Response, Write};
use state::limits::OTHER_STEPS;
use state::{Cost, Outcome, View};

use crate::metrics;
use crate::server::{Attempt, Server};

impl Server {
    /// Returns the commands for the coordinates received since the last call.
    pub fn take_coordinates(&self) -> Vec<state::Command> {
        self.coordinates.lock().take(&self.raft.reader().load())
    }

    /// Checks the cost of a command that is already authorized, and proposes it.
    pub(crate) async fn propose_limited(
        &self,
        command: &state::Command,
    ) -> Result<Outcome, ProposeError> {
        let admitted = self.admit_cost(command)?;
        unless_outdated(self.raft.propose(admitted.into()).await?)
    }

    /// Like [`Self::propose_limited`]. It keeps `held` until the proposal ends, even if it is
    /// canceled.
    pub(crate) async fn propose_holding<T: Send + 'static>(
        &self,
        command: &state::Command,
        held: T,
    ) -> Result<Outcome, ProposeError> {
        let admitted = self.admit_cost(command)?;
        unless_outdated(self.propose_in_task(admitted, held).await?)
    }

    /// Checks the cost of a command, and encodes it.
    fn admit_cost(&self, command: &state::Command) -> Result<Vec<u8>, ProposeError> {
        server::cost::admit(
            &self.raft.reader().load(),
            &Caller::everything(),
            command,
            self.quota(),
        )
        .map_err(ProposeError::Failed)
    }

    /// Proposes a command when there is memory for it and its result, and capacity for its `steps`
    /// in the queue. A canceled request does not withdraw its command, so a task keeps both.
    pub(super) async fn propose_counted(
        &self,
        token: &Token,
        command: Vec<u8>,
        result_bytes: u64,
        steps: u64,
        depends_on_state: bool,
    ) -> Result<Outcome, ProposeError> {
        let account = self.account(token);
        let take = async |queue: Queue, amount: u64| {
            let taken = account.enqueue(queue, usize::try_from(amount).unwrap_or(usize::MAX)).await;
            taken.map_err(|error| ProposeError::Failed(busy(error)))
        };
        let is_behind =
            depends_on_state && account.controller().queue(Queue::SlowWrites).is_in_use();
        let place = take(Queue::DependentWrites, u64::from(is_behind)).await?;
        let work = take(Queue::SlowWrites, steps).await?;
        let memory = take(Queue::Proposals, result_bytes + command.len() as u64).await?;
        let principal = account.flow().principal.clone();
        let context = RequestContext { principal, ..RequestContext::current() };
        if place.is_empty() && work.is_empty() && memory.is_empty() {
            return context.scope(self.raft.propose(command.into())).await;
        }
        context.scope(self.propose_in_task(command, (place, work, memory))).await
    }

    /// Proposes a command in a task that keeps `held`.
    async fn propose_in_task<T: Send + 'static>(
        &self,
        command: Vec<u8>,
        held: T,
    ) -> Result<Outcome, ProposeError> {
        let raft = self.raft.clone();
        let propose = async move { (raft.propose(command.into()).await, held) };
        let task = tokio::spawn(RequestContext::current().scope(propose));
        task.await
            .map_err(|error| {
                ProposeError::Failed(RequestError::new(ErrorKind::Unknown, error.to_string()))
            })?
            .0
    }

    /// Estimates the memory for the result of a write. The result of a transaction has the rows
    /// that it writes, and the trees that it reads.
    fn result_bytes(&self, write: &Write, cost: &Cost) -> u64 {
        let Write::Txn(operations) = write else { return 0 };
        let is_tree = |operation: &TxnOp| matches!(operation, TxnOp::Read(TxnRead::KvTree { .. }));
        let trees = operations.iter().any(is_tree).then(|| self.raft.reader().load().size());
        cost.written() + trees.unwrap_or(0) / TREE_RESULT_PART
    }

    pub(super) async fn try_write(&self, token: &Token, write: &Write) -> Attempt {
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
        // A new leader must know all tokens and revocations before it checks one. It must also know
        // the state before it finds that a write changes nothing.
        let may_be_skipped = match write {
            Write::Register(_) | Write::RegisterAll(_) => true,
            Write::Mesh(write) => matches!(**write, MeshWrite::PutEntry { cas: None, .. }),
            _ => false,
        };
        if (self.guard.settings().enabled || may_be_skipped)
            && !self.raft.is_ready_to_read(Consistency::Default)
            && let Err(error) = Box::pin(self.raft.ready_to_read(Consistency::Default)).await
        {
            return error.into();
        }
        let context = self.sessions.write_context(&self.datacenter, self.quota());
        let prepare = |view: &View| {
            let caller = self.resolve(view, token)?;
            let prepared = endpoint::prepare_write(view, &caller, write, &context)?;
            let settings = &self.schedule.settings;
            if settings.runs_external_checks && matches!(prepared, Prepared::Propose(..)) {
                agentless::definition::check_external(view, write, &settings.targets)?;
            }
            // Only the results of a transaction need it after the wait.
            Ok::<_, RequestError>((matches!(write, Write::Txn(_)).then_some(caller), prepared))
        };
        // An unknown token is refused without waiting for a permit.
        let is_slow = is_expensive(&self.raft.reader().load(), write);
        let mut pending =
            if may_be_skipped { self.raft.pending_proposals().map(Box::pin) } else { None };
        let prepared = loop {
            let prepared = if is_slow && self.caller(token).is_ok() {
                let work = async { prepare(&self.raft.reader().view()) };
                Box::pin(self.account(token).run_expensive(work)).await
            } else {
                prepare(&self.raft.reader().load())
            };
            // `critical` only looks unchanged while an earlier `passing` is not applied yet.
            let is_skipped = matches!(prepared, Ok((_, Prepared::Respond(_))));
            let Some(earlier) = pending.take().filter(|_| is_skipped) else { break prepared };
            if let Err(error) = earlier.await {
                return error.into();
            }
        };
        let (caller, command, cost) = match prepared {
            Ok((caller, Prepared::Propose(command, cost))) => (caller, command, cost),
            Ok((_, Prepared::Respond(response))) => return self.handle_on_leader(response).await,
            Err(error) => return Attempt::Done(Err(error)),
        };
        if let Write::Coordinate(coordinate) = write {
            // Validated like any write, but proposed later in a batch with the coordinates of other
            // nodes.
            self.coordinates.lock().push(coordinate.clone());
            return Attempt::Done(Ok(Response::Written(true)));
        }
        let started = std::time::Instant::now();
        let proposed = self
            .propose_counted(
                token,
                command,
                self.result_bytes(write, &cost),
                cost.delay(),
                depends_on_state(write),
            )
            .await;
        metrics::written(write, started);
        match proposed {
            Ok(Outcome::Outdated) => Attempt::Retry,
            Ok(outcome) => {
                let mut finished = endpoint::finish_write(outcome);
                if let Ok(Response::Txn(reply)) = &mut finished {
                    match (&caller, write) {
                        (Some(caller), Write::Txn(operations)) => {
                            rows::retain_visible_results(caller, operations, reply);
                        }
                        _ => reply.results.clear(),
                    }
                    if state::repeats_too_much(&reply.results) {
                        finished = Err(RequestError::failed(
                            "the transaction was applied, but its results repeat too much data; read each key or tree once",
                        ));
                    }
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
}

/// Returns an error for a command that a concurrent one has prevented.
fn unless_outdated(outcome: Outcome) -> Result<Outcome, ProposeError> {
    match outcome {
        Outcome::Outdated => {
            Err(ProposeError::failed("a concurrent write has prevented this one; try again"))
        }
        outcome => Ok(outcome),
    }
}

/// Returns whether a write can visit more rows than it names.
fn depends_on_state(write: &Write) -> bool {
    match write {
        // A tree can only be deleted once.
        Write::Kv(_) => false,
        Write::Txn(operations) => operations.iter().any(|operation| match operation {
            TxnOp::Read(read) => matches!(read, TxnRead::KvTree { .. }),
            TxnOp::Kv(change) => change.verb == KvVerb::DeleteTree,
            TxnOp::Node { .. } | TxnOp::Service { .. } | TxnOp::Check { .. } => true,
        }),
        _ => true,
    }
}

/// Returns whether the validation of a write must not run on the threads that serve other requests.
fn is_expensive(view: &View, write: &Write) -> bool {
    match (write.describe().expense, write) {
        (Expense::Expensive | Expense::Throttled, _) => true,
        (Expense::Variable, Write::Txn(operations)) if depends_on_state(write) => {
            view.txn_cost(operations).is_ok_and(|cost| cost.delay() > OTHER_STEPS)
        }
        (Expense::Variable | Expense::Cheap, _) => false,
    }
}
