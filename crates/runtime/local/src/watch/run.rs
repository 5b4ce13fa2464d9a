//! Execution of watches: retries with backoff, and replacement of an agent's watches on reload.

use std::sync::Arc;
use std::time::Duration;

use client::dial::CheckTls;
use client::{AddressError, Client};
use model::{Json, Token};
use parking_lot::Mutex;
use serde_json::Map;
use tokio_util::task::AbortOnDropHandle;

use super::handler::{self, Handler};
use super::{Follower, InvalidWatch, PlanError, Watch, parse};

/// Delay after the first failure; it grows with the square of the number of failures.
const BACKOFF_FIRST: Duration = Duration::from_secs(5);
/// Maximum delay.
const BACKOFF_MAX: Duration = Duration::from_secs(180);
/// Timeout of a request. Blocking queries take up to ten minutes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(660);

/// Returns the delay after this number of consecutive failures.
#[must_use]
pub fn backoff(failures: u32) -> Duration {
    (BACKOFF_FIRST * failures.saturating_mul(failures).min(1000)).min(BACKOFF_MAX)
}

/// Running watches of an agent.
#[derive(Default)]
pub struct Watches {
    running: Mutex<Vec<AbortOnDropHandle<()>>>,
}

/// Parsed watch from the configuration.
#[derive(Debug)]
pub struct WatchPlan {
    watch: Watch,
    handler: Handler,
}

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

impl Watches {
    /// Stops the running watches and starts new ones, which use the client that `connect` returns.
    /// Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// If there is no client, or a token is invalid.
    pub fn replace<E: From<AddressError>>(
        &self,
        planned: Vec<WatchPlan>,
        connect: impl FnOnce() -> Result<Client, E>,
        tls: &Arc<CheckTls>,
    ) -> Result<(), E> {
        let mut running = self.running.lock();
        running.clear();
        if planned.is_empty() {
            return Ok(());
        }
        let client = connect()?.with_stall_timeout(RESPONSE_TIMEOUT);
        for WatchPlan { watch, handler } in planned {
            let client = client.clone().with_token(&Token::new(&watch.token))?;
            let task = tokio::spawn(follow(Follower::new(watch, client), handler, tls.clone()));
            running.push(AbortOnDropHandle::new(task));
        }
        Ok(())
    }
}

async fn follow(mut follower: Follower, handler: Handler, tls: Arc<CheckTls>) {
    let mut failures = 0;
    loop {
        match follower.next().await {
            Ok(change) => {
                failures = 0;
                match handler.invoke(&change, &tls).await {
                    Ok(output) => {
                        tracing::debug!(target: "agent::watch", output, "watch handler output");
                    }
                    Err(error) => {
                        tracing::error!(target: "agent::watch", %error, "Failed to run watch handler");
                    }
                }
            }
            Err(error) => {
                failures += 1;
                let backoff = backoff(failures);
                tracing::error!(target: "agent::watch", %error, retry = ?backoff, "Watch errored");
                tokio::time::sleep(backoff).await;
            }
        }
    }
}
