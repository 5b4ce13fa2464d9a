//! Tags that follow a check (`TagWhilePassing`).
//!
//! Only the agent knows the result of such a check. Its catalog record is always passing, so
//! clients, sessions, aliases and removals need no special case, and servers of any version store
//! it. The tags are derived from the results in memory, and never stored on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use model::{NodeService, ServiceId, Status, Token, same_name};
use server::cost::check_service_limits;
use tokio::time::sleep;

use crate::build::BuiltCheck;
use crate::limits::{WITHDRAWAL_STALL_MAX, WITHDRAWAL_TIME_MAX};
use crate::{CheckSpec, InvalidCheck, LocalAgent, LocalError, Registry, sidecar};

/// End of the output until the first result.
pub(crate) const NO_RESULT: &str = "no result yet";

/// Returns the published output for a result. `consul troubleshoot dns` finds the check of a tag by
/// the start of this text.
pub(crate) fn output(tag: &str, status: Status, output: &str) -> String {
    let state = if status == Status::Passing { "set" } else { "absent" };
    let separator = if output.is_empty() { "" } else { ": " };
    format!("Tag {tag:?} is {state}{separator}{output}")
}

/// Checks that the tag of a check, if it has one, can follow it. `service` is the definition of its
/// service, if that is known.
pub(crate) fn validate(spec: &CheckSpec, service: Option<&NodeService>) -> Result<(), LocalError> {
    let Some(tag) = spec.tag() else { return Ok(()) };
    let conflicts = [
        (tag.trim() != tag, "cannot begin or end with white space"),
        (spec.is_alias(), "cannot follow an alias check: use a probe or a TTL"),
        (
            spec.status == Status::Passing.as_str(),
            "needs a result, so the check cannot start as passing: remove Status",
        ),
        (
            spec.deregister_critical_service_after.0 > 0,
            "never removes a service: move DeregisterCriticalServiceAfter to another check",
        ),
        (
            service.is_some_and(|it| it.enable_tag_override),
            "cannot be combined with EnableTagOverride, which leaves the tags to another program",
        ),
        (
            service.is_some_and(|it| it.tags.iter().any(|it| same_name(it, tag))),
            "names a tag that the service always has: remove it from Tags",
        ),
    ];
    if let Some((_, cause)) = conflicts.into_iter().find(|(applies, _)| *applies) {
        return Err(InvalidCheck::Tag(cause).into());
    }
    // The servers must not refuse the tag in the middle of a failover.
    let Some(mut tagged) = service.cloned() else { return Ok(()) };
    tagged.tags.push(tag.to_owned());
    tagged.validate()?;
    Ok(check_service_limits(&tagged)?)
}

impl LocalAgent {
    /// Stops the checks of tags, and waits until the catalog lacks their tags. The node can stay
    /// healthy for a while after its agent has stopped, but nobody would report a demotion.
    pub async fn withdraw_tags(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        let checks: Vec<_> = self.with_registry(|registry| {
            let of_tags = registry.checks().values().filter(|it| it.tag().is_some());
            of_tags.map(|it| it.check.check_id.clone()).collect()
        });
        for id in &checks {
            self.runner.stop(id);
            self.set_result(id, Status::Critical, "The agent has stopped");
        }
        if checks.is_empty() {
            return;
        }
        if self.with_registry(|it| it.sync_failures.of_node.is_some()) {
            // The servers may be back, and the next retry far away.
            self.sync_now();
        }
        let stalled = async {
            loop {
                let before = self.responses.load(Ordering::Relaxed);
                sleep(WITHDRAWAL_STALL_MAX).await;
                if self.responses.load(Ordering::Relaxed) == before {
                    break;
                }
            }
        };
        tokio::select! {
            () = self.synchronized() => return,
            () = stalled => {}
            () = sleep(WITHDRAWAL_TIME_MAX) => {}
        }
        tracing::warn!(target: "agent::agent", "the servers did not respond in time, so the catalog may keep tags that follow a check");
    }
}

impl Registry {
    /// Returns the tags that checks decide for a service, by their lower case. Each has its spelling
    /// if all its checks pass. A sidecar also follows the checks of its service, because the mesh
    /// selects instances by the tags of their proxies.
    pub(crate) fn check_tags(
        &self,
        id: &ServiceId,
        is_sidecar: bool,
    ) -> BTreeMap<String, Option<&str>> {
        let parent = sidecar::parent_id(id).filter(|_| is_sidecar);
        let mut tags = BTreeMap::new();
        for entry in parent.iter().chain([id]).flat_map(|id| self.entries_of(id)) {
            let Some(tag) = entry.tag() else { continue };
            let spelling = tags.entry(tag.to_lowercase()).or_insert(Some(tag));
            spelling.take_if(|_| entry.tag_status != Some(Status::Passing));
        }
        tags
    }

    /// Returns whether a check withholds a tag from a service.
    pub(crate) fn lacks_check_tag(&self, id: &ServiceId) -> bool {
        let entry = self.services.get(id);
        entry.is_some_and(|it| self.check_tags(id, it.is_sidecar).values().any(Option::is_none))
    }

    /// Returns the catalog record for a definition. Checks that were registered separately can
    /// contradict it, and take precedence.
    pub(crate) fn with_check_tags(
        &self,
        defined: &Arc<NodeService>,
        is_sidecar: bool,
    ) -> Arc<NodeService> {
        let tags = self.check_tags(&defined.id, is_sidecar);
        let mut service = Arc::clone(defined);
        if !tags.is_empty() {
            let service = Arc::make_mut(&mut service);
            service.enable_tag_override = false;
            service.tags.retain(|it| !tags.contains_key(&it.to_lowercase()));
            service.tags.extend(tags.into_values().flatten().map(str::to_owned));
        }
        service
    }

    /// Removes the tags from a definition that follow a check which `checks` do not replace. A
    /// client that reads a service and registers it again would make them permanent.
    pub(crate) fn drop_copied_tags(&self, service: &mut NodeService, checks: &[BuiltCheck]) {
        let replaced = BTreeSet::from_iter(checks.iter().map(|it| &it.check.check_id));
        let kept = self.entries_of(&service.id).filter(|it| !replaced.contains(&it.check.check_id));
        let tags = BTreeSet::from_iter(kept.filter_map(|it| Some(it.tag()?.to_lowercase())));
        service.tags.retain(|it| !tags.contains(&it.to_lowercase()));
    }

    /// Returns whether a definition repeats the check of a tag, whose result then stays valid.
    pub(crate) fn continues_tag_check(&self, built: &BuiltCheck, token: &Token) -> bool {
        built.spec.tag().is_some()
            && self.checks.get(&built.check.check_id).is_some_and(|old| {
                old.spec.as_ref() == Some(&built.spec)
                    && old.check.service_id == built.check.service_id
                    && old.token == *token
            })
    }
}

#[cfg(test)]
mod tests;
