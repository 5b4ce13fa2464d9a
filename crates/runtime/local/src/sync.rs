//! Anti-entropy task: compares the registrations with the catalog at startup and about every
//! minute, writes local changes immediately, and retries after failures. `compare` determines what
//! to write.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use backend::retry::Outage;
use budget::RequestContext;
use futures::future::BoxFuture;
use model::Token;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use serf::{PoolEvent, user_event};
use server::operation;
use server::request::{Action, Consistency, ErrorKind, ReadOptions, Request, RequestError};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::compare::{Dump, Push, Settled};
use super::credential::with_tokens;
use super::limits::{
    RECORDS_AT_ONCE, RESTORE_INTERVAL_MIN, RESTORE_SPREAD, SYNC_INTERVAL, SYNC_RETRY,
    SYNC_SCALE_FROM, WRITES_AT_ONCE,
};
use super::sync_failures::failure_of;
use super::{LocalAgent, ServerCall};

/// Function that returns the number of members, by which the interval of full comparisons is
/// scaled.
pub type ClusterSize = Box<dyn Fn() -> usize + Send + Sync>;

/// Keeps the catalog in sync with the local registrations until the returned future is dropped.
///
/// `call` sends requests to the servers; `cluster_size` returns the number of members in the LAN
/// pool.
pub fn run(
    local: Arc<LocalAgent>,
    call: ServerCall,
    cluster_size: ClusterSize,
    outage: Outage,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = local.watch();
        let mut tokens = local.settings.tokens.changes();
        local.mark_synced(0);
        local.runner.first_results().await;
        let mut rng = rand::make_rng::<SmallRng>();
        let mut backoff = SYNC_RETRY;
        let mut next_full = Instant::now();
        let mut distrusted = None;
        loop {
            let change = *changes.borrow_and_update();
            let full = next_full <= Instant::now();
            let result = if full {
                sync_full(&local, &call, &mut distrusted).await
            } else {
                sync_changes(&local, &call).await
            };
            let output_due =
                local.with_registry_mut(|registry| registry.release_outputs(Instant::now()));
            let mut wake = output_due.map_or(next_full, |due| due.min(next_full));
            // If the servers are unreachable, a local change does not trigger an earlier retry.
            let mut unreachable = false;
            match result {
                Ok(()) => {
                    backoff.failures = 0;
                    local.update_sync_failures(|it| it.of_node = None);
                    if full {
                        next_full = Instant::now() + full_wait(cluster_size(), rng.random());
                        wake = output_due.map_or(next_full, |due| due.min(next_full));
                    }
                }
                Err(error) => {
                    let wait = backoff.advance();
                    log_failure(backoff.failures, full, &error, wait);
                    unreachable = !is_refusal(&error);
                    wake = Instant::now() + wait;
                }
            }
            if !unreachable {
                local.mark_synced(change);
            }
            tokio::select! {
                () = tokio::time::sleep(wake.saturating_duration_since(Instant::now())) => {}
                () = outage.end(), if backoff.failures > 0 => {}
                changed = changes.changed(), if !unreachable => if changed.is_err() { return },
                () = local.full_sync_wanted() => next_full = Instant::now(),
                Ok(()) = tokens.changed() => {
                    // The comparison needs the agent's token, which may still be denied.
                    local.with_registry_mut(super::registry::Registry::retry_refused);
                    (next_full, backoff.failures) = (Instant::now(), 0);
                }
            }
            local.with_registry_mut(|registry| registry.release_outputs(Instant::now()));
        }
    })
}

/// Starts a full comparison after each restore, until the returned future is dropped. Otherwise,
/// the catalog would have the old services of this node until the next regular comparison.
pub fn follow_restores(
    local: Arc<LocalAgent>,
    mut events: Receiver<PoolEvent>,
    cluster_size: ClusterSize,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            match events.recv().await {
                Ok(PoolEvent::UserEvent(event)) if event.name == user_event::RESTORED => {}
                Ok(_) | Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return,
            }
            let position = cluster_size() as f64 * rand::random::<f64>();
            tokio::time::sleep(RESTORE_SPREAD.mul_f64(position)).await;
            // This comparison covers the announcements so far.
            events = events.resubscribe();
            local.sync_now();
            tokio::time::sleep(RESTORE_INTERVAL_MIN).await;
        }
    })
}

/// Logs a failure. The first failures are expected while a cluster is forming.
fn log_failure(failures: u32, full: bool, error: &RequestError, wait: Duration) {
    let retry_in_ms = wait.as_millis();
    if failures < 4 {
        tracing::debug!(target: "agent::anti_entropy", full, %error, retry_in_ms, "failed to sync");
    } else {
        tracing::error!(target: "agent::anti_entropy", full, %error, retry_in_ms, "failed to sync remote state");
    }
}

/// `distrusted` is the last time at which all registrations were written without a comparison.
async fn sync_full(
    local: &LocalAgent,
    call: &ServerCall,
    distrusted: &mut Option<Instant>,
) -> Result<(), RequestError> {
    // Only this agent writes the records of its node, so the response is still valid when it
    // arrives.
    let dump = fetch_dump(local, call).await;
    let denial = dump.as_ref().err().filter(|error| error.kind == ErrorKind::Denied);
    local.update_sync_failures(|it| it.of_agent_token = denial.map(failure_of));
    let dump = match dump {
        // Services can have tokens of their own, and their health must still reach the catalog.
        // A check without a status would be written as critical, which ends its sessions.
        Err(error) if error.kind == ErrorKind::Denied && !local.runner.has_undecided() => {
            local.update_sync_failures(|it| it.of_node = None);
            return sync_changes(local, call).await.and(Err(error));
        }
        // Without a comparison, all registrations are written, so that none depends on the size of
        // others.
        Err(error) if error.kind == ErrorKind::BadRequest => {
            local.runner.continue_from(&[]);
            if distrusted.is_none_or(|at| at.elapsed() >= SYNC_INTERVAL) {
                tracing::warn!(target: "agent::anti_entropy", %error, "cannot read the records of this node, so unknown ones are not removed from the catalog; register fewer or smaller services");
                local.with_registry_mut(super::registry::Registry::distrust);
                *distrusted = Some(Instant::now());
            }
            return sync_changes(local, call).await;
        }
        dump => dump.inspect_err(|error| local.note_blocked_sync(error))?,
    };
    let own = local.node();
    let stored_id = dump.as_ref().map(|(stored, _)| &stored.node.id);
    let is_foreign =
        stored_id.is_some_and(|id| !id.is_empty() && !id.eq_ignore_ascii_case(&own.id));
    if is_foreign {
        // The records belong to another agent with this name. The servers only give the name
        // away if that one has failed. The status of its checks says nothing about this machine.
        local.runner.continue_from(&[]);
        let action = Action::Write(super::compare::node_registration(&own));
        let request = Request { datacenter: String::new(), token: local.agent_token(), action };
        call(request).await.inspect_err(|error| local.note_blocked_sync(error))?;
    }
    local.runner.continue_from(dump.as_ref().map_or(&[], |(_, checks)| checks));
    local.keep_ports_of_catalog(if is_foreign { &None } else { &dump }).await;
    local.with_registry_mut(|registry| {
        let found = super::compare::compare(registry, &local.node(), &dump);
        tracing::debug!(target: "agent::anti_entropy", node_known = dump.is_some(), ?found, "compared");
        registry.sync_failures.note_comparison(&found);
        registry.absorb(found);
    });
    sync_changes(local, call).await
}

async fn fetch_dump(local: &LocalAgent, call: &ServerCall) -> Result<Dump, RequestError> {
    let options = ReadOptions { consistency: Consistency::Default, ..ReadOptions::default() };
    let read = operation::node_dump(local.node().node.clone()).with(options);
    Ok(crate::agent::execute(call, local.agent_token(), read).await?.1)
}

/// Writes the pending changes. A rejected registration does not affect the others.
async fn sync_changes(local: &LocalAgent, call: &ServerCall) -> Result<(), RequestError> {
    let (node, fallbacks) = (local.node(), local.fallbacks());
    let (results, [removals, registrations @ ..]) = local.with_registry(|registry| {
        (registry.results_of_others(&node, &fallbacks), registry.pending(&node, &fallbacks))
    });
    let mut failure = None;
    for (push, error) in send_all(local, call, removals).await? {
        failure = refuse(local, &push, error).or(failure);
    }
    send_all(local, call, results).await?;
    let mut refused = Vec::new();
    for phase in registrations {
        let mut parts = Vec::new();
        for (push, error) in send_all(local, call, phase).await? {
            let mut singles = push.split();
            if singles.len() == 1 {
                refused.push((singles.remove(0), error));
            } else {
                parts.extend(singles);
            }
        }
        refused.extend(send_all(local, call, parts).await?);
    }
    send_health(local, call, &refused).await?;
    for (push, error) in refused {
        failure = refuse(local, &push, error).or(failure);
    }
    failure.map_or(Ok(()), Err)
}

/// Sends the checks of refused registrations, whose previous version may still be in the catalog.
///
/// If the token of a registration was denied, the agent's token takes its place, but only to make a
/// status worse, or to remove a tag whose check fails. A failed instance then leaves discovery,
/// and a revoked one cannot return.
async fn send_health(
    local: &LocalAgent,
    call: &ServerCall,
    refused: &[(Push, RequestError)],
) -> Result<(), RequestError> {
    let node = local.node();
    let (mut failing, mut tagged, mut alone) = (Vec::new(), Vec::new(), Vec::new());
    for (push, cause) in refused {
        if cause.kind == ErrorKind::Denied {
            let checks = push.checks().filter(|check| !check.is_passing());
            failing.extend(checks.map(|check| (check, &push.requester)));
            let services = push.settles.services.iter().map(|(id, _)| id);
            tagged.extend(services.filter(|id| local.with_registry(|it| it.lacks_check_tag(id))));
        } else {
            alone.extend(push.checks_alone(&node));
        }
    }
    // The servers refuse the checks of a service that they lack.
    send_all(local, call, alone).await?;
    if failing.is_empty() && tagged.is_empty() {
        return Ok(());
    }
    let dump = match fetch_dump(local, call).await {
        Ok(dump) => dump,
        Err(error) if is_refusal(&error) => {
            // Without a comparison, only this status is certain to improve nothing.
            failing.retain(|(check, _)| check.is_critical());
            None
        }
        Err(error) => return Err(error),
    };
    let stored = dump.iter().flat_map(|(_, checks)| checks);
    let stored: HashMap<_, _> = stored.map(|check| (&check.check_id, check)).collect();
    failing.retain(|(check, _)| match stored.get(&check.check_id) {
        Some(stored) => check.is_worse_than(stored),
        // A check of the node that was never permitted would take all its services out for good.
        None => !check.service_id.is_empty() || &*check.check_id == crate::NODE_MAINTENANCE,
    });
    let token = local.agent_token();
    let mut pushes: Vec<Push> = failing
        .into_iter()
        .map(|(check, requester)| {
            Push::check_alone(&node, check, std::slice::from_ref(&token), requester)
        })
        .collect();
    // The local definition could add to the catalog, if the agent's token may write services.
    local.with_registry(|registry| {
        let tagged = tagged.iter().filter_map(|id| dump.as_ref()?.0.services.get(id.as_str()));
        pushes.extend(tagged.filter_map(|stored| registry.tag_removal(&node, stored, &token)));
    });
    send_all(local, call, pushes).await.map(drop)
}

/// Sends independent writes, several at a time, and returns those that the servers have refused.
///
/// # Errors
/// If the servers are unreachable.
async fn send_all(
    local: &LocalAgent,
    call: &ServerCall,
    pushes: Vec<Push>,
) -> Result<Vec<(Push, RequestError)>, RequestError> {
    let mut refused = Vec::new();
    let mut pushes = pushes.into_iter().peekable();
    while pushes.peek().is_some() {
        let (mut together, mut records) = (Vec::new(), 0);
        while together.len() < WRITES_AT_ONCE
            && records < RECORDS_AT_ONCE
            && let Some(push) = pushes.next()
        {
            records += push.settles.services.len() + push.settles.checks.len();
            together.push(push);
        }
        let sent = Vec::from_iter(together.iter().map(|push| send(local, call, push)));
        let results = futures::future::join_all(sent).await;
        for (push, result) in together.into_iter().zip(results) {
            match result {
                Ok(()) => {}
                Err(error) if is_refusal(&error) => refused.push((push, error)),
                Err(error) => return Err(error).inspect_err(|it| local.note_blocked_sync(it)),
            }
            local.responses.fetch_add(1, Ordering::Relaxed);
        }
    }
    Ok(refused)
}

async fn send(local: &LocalAgent, call: &ServerCall, push: &Push) -> Result<(), RequestError> {
    let deleted = OnceLock::new();
    let write = |token: Token| {
        let action = Action::Write(push.write.clone());
        let request = Request { datacenter: String::new(), token: token.clone(), action };
        let deleted = &deleted;
        context_of(push).scope(async move {
            let response = call(request).await;
            if response.as_ref().is_err_and(|error| error.reason.is_token_unknown()) {
                deleted.get_or_init(|| token);
            }
            response
        })
    };
    let response = with_tokens(push.tokens.clone(), write).await;
    if let Some(deleted) = deleted.get().filter(|_| response.is_ok() && !is_removal(&push.settles))
    {
        local.with_registry_mut(|registry| registry.forget_copies(deleted));
    }
    let failure = response.as_ref().err().filter(|it| !it.is_not_registered);
    local.update_sync_failures(|it| it.note_write(&push.settles, failure.map(failure_of)));
    match response {
        Ok(_) => {
            log_success(&push.settles);
            local.with_registry_mut(|registry| registry.settle(&push.settles));
            Ok(())
        }
        // The registration does not exist in the catalog, so the removal is complete.
        Err(error) if error.is_not_registered => {
            local.with_registry_mut(|registry| registry.settle(&push.settles));
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// Logs with the wording and the logger of Consul: test containers wait for
/// `agent: Synced node info`.
fn log_success(settled: &Settled) {
    if settled.node {
        tracing::info!(target: "agent::agent", "Synced node info");
    }
    for (service, _) in &settled.services {
        tracing::info!(target: "agent::agent", %service, "Synced service");
    }
    for (check, _) in &settled.checks {
        tracing::info!(target: "agent::agent", %check, "Synced check");
    }
    if let Some(service) = &settled.gone_service {
        tracing::info!(target: "agent::agent", %service, "Deregistered service");
    }
    if let Some(check) = &settled.gone_check {
        tracing::info!(target: "agent::agent", %check, "Deregistered check");
    }
}

/// Returns the caller or the cause under which the history lists a write.
fn context_of(Push { requester, settles, .. }: &Push) -> RequestContext {
    match requester {
        Some(requester) => RequestContext::clone(requester),
        None if is_removal(settles) => RequestContext::caused_by(model::history::UNKNOWN_TO_AGENT),
        None if settles.node || !settles.services.is_empty() => {
            RequestContext::caused_by(model::history::SYNCHRONIZED)
        }
        None => RequestContext::caused_by(model::history::CHECK_RESULT),
    }
}

fn is_removal(settles: &Settled) -> bool {
    settles.gone_service.is_some() || settles.gone_check.is_some()
}

/// Returns whether the servers rejected the request, as opposed to being unreachable.
fn is_refusal(error: &RequestError) -> bool {
    matches!(
        error.kind,
        ErrorKind::BadRequest | ErrorKind::Denied | ErrorKind::Failed | ErrorKind::NotFound
    )
}

/// Handles a rejected write. If the token lacks permission, the write is skipped until the next
/// full comparison; otherwise the error is returned.
fn refuse(local: &LocalAgent, push: &Push, error: RequestError) -> Option<RequestError> {
    if error.kind == ErrorKind::Denied {
        tracing::warn!(
            target: "agent::anti_entropy",
            registration = %push.settles,
            %error,
            "sync blocked by ACLs: set acl.tokens.agent, or give the service a token that may write it"
        );
        local.with_registry_mut(|registry| registry.settle(&push.settles));
        return None;
    }
    tracing::warn!(target: "agent::anti_entropy", registration = %push.settles, %error, "registration rejected");
    Some(error)
}

/// Returns the factor for the synchronization interval, which limits the load of large clusters: 1
/// up to 128 members, 2 up to 256, 3 up to 512, ...
#[must_use]
pub fn scale(cluster_size: usize) -> u32 {
    if cluster_size <= SYNC_SCALE_FROM {
        return 1;
    }
    let doublings = cluster_size.div_ceil(SYNC_SCALE_FROM).next_power_of_two().ilog2();
    doublings + 1
}

/// Returns the time until the next full comparison; `random` (0 to 1) adds jitter.
fn full_wait(cluster_size: usize, random: f64) -> Duration {
    let scaled = SYNC_INTERVAL * scale(cluster_size);
    scaled + scaled.mul_f64(random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_grows_with_the_logarithm_of_the_cluster() {
        for (size, expected) in
            [(0, 1), (1, 1), (128, 1), (129, 2), (256, 2), (257, 3), (512, 3), (513, 4), (1024, 4)]
        {
            assert_eq!(scale(size), expected, "{size} members");
        }
        assert_eq!(scale(8192), 7);
    }

    #[test]
    fn full_comparisons_have_jitter() {
        assert_eq!(full_wait(3, 0.0), Duration::from_secs(60));
        assert_eq!(full_wait(200, 0.5), Duration::from_secs(180));
    }
}
