//! Execution of watches: retries with backoff, and replacement of an agent's watches on reload.
//!
//! A reload repeats no result and loses no event: a watch that continues keeps its task, with the
//! handler that is running and the results that it has delivered.

use std::sync::Arc;
use std::time::Duration;

use backend::retry;
use client::dial::CheckTls;
use client::{AddressError, Client};
use model::{Json, Token};
use parking_lot::Mutex;
use serde_json::Map;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use super::handler::{self, Handler};
use super::{Change, Follower, InvalidWatch, PlanError, Watch, WatchedQuery, parse};

/// Delay after the first failure; it grows with the square of the number of failures.
const BACKOFF_FIRST: Duration = Duration::from_secs(5);
/// Maximum delay.
const BACKOFF_MAX: Duration = Duration::from_secs(180);
/// Timeout of a request. Blocking queries take up to ten minutes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(660);
/// Timeout for the question whether the servers are down. An agent holds it during an outage.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the delay after this number of consecutive failures.
#[must_use]
pub fn backoff(failures: u32) -> Duration {
    (BACKOFF_FIRST * failures.saturating_mul(failures).min(1000)).min(BACKOFF_MAX)
}

/// Waits before the next request to an agent, but not beyond the end of an outage.
pub async fn pause(client: &Client, delay: Duration) {
    retry::pause(delay, || async {
        let leader = tokio::time::timeout(LEADER_TIMEOUT, client.leader()).await;
        match leader {
            Ok(Ok(address)) => address.is_empty(),
            // A refusal of this request shows no outage.
            Ok(Err(client::Error::Status { status: ..500, .. })) => false,
            Ok(Err(_)) | Err(_) => true,
        }
    })
    .await;
}

/// Running watches of an agent.
pub struct Watches {
    tls: Arc<CheckTls>,
    /// Changes of the tokens of the agent.
    tokens: watch::Receiver<()>,
    /// The watches, and their tasks. A task can outlive its watch until its handler has ended.
    running: Mutex<(Vec<RunningWatch>, JoinSet<()>)>,
}

struct RunningWatch {
    current: watch::Sender<ReadyWatch>,
    task: AbortHandle,
}

/// Parsed watch from the configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchPlan {
    watch: Watch,
    handler: Handler,
}

/// Watch with the client for its requests.
#[derive(Clone, Debug)]
pub struct ReadyWatch {
    plan: WatchPlan,
    client: Client,
}

impl WatchPlan {
    fn is_for_events(&self) -> bool {
        matches!(self.watch.view, WatchedQuery::Event(_))
    }
}

/// Conditions under which a new watch continues an old one, the closest first. A changed watch of
/// other data starts again, because its first result replaces all earlier ones.
const SUCCESSIONS: [fn(&WatchPlan, &WatchPlan) -> bool; 4] = [
    |old, new| old == new,
    |old, new| {
        old.is_for_events() && old.watch.view == new.watch.view && old.handler == new.handler
    },
    |old, new| old.is_for_events() && old.watch.view == new.watch.view,
    |old, new| old.is_for_events() && new.is_for_events() && old.handler == new.handler,
];

/// Parses the watches of a configuration.
///
/// # Errors
/// Returns the invalid watch and the reason.
pub fn plan(definitions: &[Json]) -> Result<Vec<WatchPlan>, PlanError> {
    let one = |(number, definition): (usize, &Json)| {
        let mut parameters: Map<String, Json> = definition.as_object().cloned().unwrap_or_default();
        let with_context = |cause| PlanError { number, cause };
        let handler = handler::parse(&mut parameters).map_err(with_context)?;
        let watch = parse(&mut parameters).map_err(with_context)?;
        match parameters.keys().next() {
            Some(key) => Err(with_context(InvalidWatch::UnknownParameter(key.clone()))),
            None => Ok(WatchPlan { watch, handler }),
        }
    };
    definitions.iter().enumerate().map(one).collect()
}

/// Gives each watch the client that `connect` returns, with the token of the watch.
///
/// # Errors
/// If there is no client, or a token is invalid.
pub fn connect<E: From<AddressError>>(
    planned: Vec<WatchPlan>,
    connect: impl FnOnce() -> Result<Client, E>,
) -> Result<Vec<ReadyWatch>, E> {
    if planned.is_empty() {
        return Ok(Vec::new());
    }
    let client = connect()?.with_stall_timeout(RESPONSE_TIMEOUT);
    let ready = |plan: WatchPlan| {
        let client = client.clone().with_token(&Token::new(&plan.watch.token))?;
        Ok(ReadyWatch { plan, client })
    };
    planned.into_iter().map(ready).collect()
}

impl Watches {
    /// Creates an empty set, whose HTTP handlers use these TLS settings. `tokens` reports changes
    /// of the agent's tokens.
    #[must_use]
    pub fn new(tls: Arc<CheckTls>, tokens: watch::Receiver<()>) -> Self {
        Self { tls, tokens, running: Mutex::default() }
    }

    /// Returns the tokens of the running watches.
    pub(crate) fn tokens(&self) -> Vec<Token> {
        let token = |it: &RunningWatch| Token::new(&it.current.borrow().plan.watch.token);
        self.running.lock().0.iter().map(token).collect()
    }

    /// Replaces the running watches. Must be called within a Tokio runtime.
    pub fn replace(&self, mut added: Vec<ReadyWatch>) {
        let (running, tasks) = &mut *self.running.lock();
        let mut removed = std::mem::take(running);
        for continues in SUCCESSIONS {
            added.retain(|new| {
                let is_predecessor =
                    |old: &RunningWatch| continues(&old.current.borrow().plan, &new.plan);
                let Some(at) = removed.iter().position(is_predecessor) else { return true };
                let kept = removed.remove(at);
                kept.current.send_replace(new.clone());
                running.push(kept);
                false
            });
        }
        // Nothing would repeat the handler of an event, so it runs to its end.
        for old in removed.iter().filter(|old| !old.current.borrow().plan.is_for_events()) {
            old.task.abort();
        }
        while tasks.try_join_next().is_some() {}
        for new in added {
            let (current, changes) = watch::channel(new);
            let task = tasks.spawn(follow(changes, self.tokens.clone(), Arc::clone(&self.tls)));
            running.push(RunningWatch { current, task });
        }
    }
}

/// Runs a watch until it is removed. Changes to it apply between two runs of its handler.
async fn follow(
    mut current: watch::Receiver<ReadyWatch>,
    mut tokens: watch::Receiver<()>,
    tls: Arc<CheckTls>,
) {
    tokens.mark_unchanged();
    let ReadyWatch { plan, client } = current.borrow_and_update().clone();
    let mut handler = plan.handler;
    let mut follower = Follower::new(plan.watch, client);
    loop {
        tokio::select! {
            biased;
            changed = current.changed() => {
                if changed.is_err() {
                    return;
                }
                let ReadyWatch { plan, client } = current.borrow_and_update().clone();
                handler = plan.handler;
                follower.continue_with(plan.watch, client);
            }
            // The query may wait with the old default token, or the watch may wait for a retry.
            Ok(()) = tokens.changed() => {
                if current.borrow().plan.watch.token.is_empty() {
                    current.mark_changed();
                }
            }
            change = next_change(&mut follower) => match handler.invoke(&change, &tls).await {
                Ok(output) => {
                    tracing::debug!(target: "agent::watch", output, "watch handler output");
                }
                Err(error) => {
                    tracing::error!(target: "agent::watch", %error, "Failed to run watch handler");
                }
            },
        }
    }
}

async fn next_change(follower: &mut Follower) -> Change {
    let mut failures = 0;
    loop {
        match follower.next().await {
            Ok(change) => return change,
            Err(error) => {
                failures += 1;
                let backoff = backoff(failures);
                tracing::error!(target: "agent::watch", %error, retry = ?backoff, "Watch errored");
                pause(&follower.client, backoff).await;
            }
        }
    }
}
