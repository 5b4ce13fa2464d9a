//! Report of the tokens that this agent holds, from which the leader knows the tokens to keep in a
//! restore. It only contains their digests.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use backend::Backend;
use budget::Backoff;
use futures::future::BoxFuture;
use model::Token;
use model::restore::{HeldTokens, TokenDigest};
use serf::{PoolEvent, user_event};
use server::operation;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{RESTORE_SPREAD, SYNC_INTERVAL};
use crate::sync::{ClusterSize, scale};
use crate::watch::run::Watches;
use crate::{LocalAgent, Registry};

/// Interval at which the agent's own tokens are compared with the last report.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two comparisons, and its increase for each service and check.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(250);
/// Backoff after a failed report. Servers of earlier versions refuse each one.
const RETRY: Backoff =
    Backoff::new(Duration::from_millis(250), SYNC_INTERVAL).with_jitter(0.5..1.0);

fn digests<'a>(tokens: impl IntoIterator<Item = &'a Token>) -> Vec<TokenDigest> {
    let secrets = tokens.into_iter().map(Token::secret).filter(|it| !it.is_empty());
    let secrets = BTreeSet::from_iter(secrets);
    secrets.into_iter().map(|it| TokenDigest::of(&Token::new(it))).collect()
}

fn registered_tokens(registry: &Registry) -> Vec<Token> {
    let of_services = registry.services().values().map(|it| &it.token);
    of_services.chain(registry.checks().values().map(|it| &it.token)).cloned().collect()
}

fn own_tokens(local: &LocalAgent, watches: &Weak<Watches>) -> Vec<TokenDigest> {
    let of_watches = watches.upgrade().map(|it| it.tokens()).unwrap_or_default();
    let tokens = &local.settings().tokens;
    let configured = [
        tokens.agent(),
        tokens.default_token(),
        tokens.dns(),
        tokens.file_registration(),
        tokens.replication(),
    ];
    digests(configured.iter().chain(&of_watches))
}

/// Returns whether a new leader has announced itself since the last call.
fn has_new_leader(events: &mut Receiver<PoolEvent>) -> bool {
    let mut is_announced = false;
    loop {
        match events.try_recv() {
            Ok(PoolEvent::UserEvent(event)) => is_announced |= event.name == user_event::NEW_LEADER,
            Ok(_) | Err(TryRecvError::Lagged(_)) => {}
            Err(TryRecvError::Empty | TryRecvError::Closed) => return is_announced,
        }
    }
}

/// Reports the tokens after each change, to each new leader, and as often as anti-entropy runs,
/// until the returned future is dropped.
pub fn run(
    local: Arc<LocalAgent>,
    watches: Weak<Watches>,
    backend: Backend,
    mut events: Receiver<PoolEvent>,
    cluster_size: ClusterSize,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = local.watch();
        let mut held = HeldTokens::default();
        let (mut backoff, mut due) = (RETRY, Instant::now());
        let mut has_changed = true;
        loop {
            let mut pause = PAUSE;
            let of_registrations = if has_changed {
                let tokens = local.with_registry(registered_tokens);
                pause += PAUSE_PER_ENTRY * tokens.len() as u32;
                digests(&tokens)
            } else {
                held.of_registrations.clone()
            };
            let (node, own) = (local.node().node.clone(), own_tokens(&local, &watches));
            let current = HeldTokens { node, own, of_registrations };
            if has_new_leader(&mut events) {
                let position = cluster_size() as f64 * rand::random::<f64>();
                due = due.min(Instant::now() + RESTORE_SPREAD.mul_f64(position));
            }
            if current != held || due <= Instant::now() {
                held = current;
                let report = operation::hold_tokens(held.clone());
                let wait = match backend.send("", local.agent_token(), report).await {
                    Ok(()) => {
                        backoff = RETRY;
                        (SYNC_INTERVAL * scale(cluster_size())).mul_f64(1.0 + rand::random::<f64>())
                    }
                    Err(error) => {
                        tracing::debug!(target: "agent::anti_entropy", %error, "failed to report the tokens");
                        backoff.advance() * scale(cluster_size())
                    }
                };
                due = Instant::now() + wait;
            }
            sleep(pause).await;
            has_changed = match timeout(POLL_INTERVAL, changes.changed()).await {
                Ok(Ok(())) => true,
                Ok(Err(_)) => return,
                Err(_) => false,
            };
        }
    })
}
