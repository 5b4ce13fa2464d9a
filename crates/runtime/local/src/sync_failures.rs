//! Failures of anti-entropy that leave an outdated status in the catalog.

use std::collections::{BTreeMap, HashSet};

use model::{CheckId, ServiceId};
use server::request::{ErrorKind, RequestError};
use tokio::sync::watch;
use verdict::sync::{SyncFailure, SyncReport};

use super::LocalAgent;
use super::compare::{Differences, Settled};
use super::registry::Registry;

/// Registrations that the agent has failed to write, with the causes.
#[derive(Debug, Default)]
pub(crate) struct SyncFailures {
    /// Failure that affects all registrations.
    pub(crate) of_node: Option<SyncFailure>,
    /// Refusal of the agent's own token, without which it cannot compare anything.
    pub(crate) of_agent_token: Option<SyncFailure>,
    services: BTreeMap<ServiceId, SyncFailure>,
    checks: BTreeMap<CheckId, SyncFailure>,
}

/// Returns the cause that a report names for an error.
pub(crate) fn failure_of(error: &RequestError) -> SyncFailure {
    match error.kind {
        ErrorKind::NoLeader => SyncFailure::NoLeader,
        ErrorKind::Busy => SyncFailure::Throttled,
        _ if error.is_outage() => SyncFailure::Unreachable,
        _ if error.reason.is_token_unknown() => SyncFailure::UnknownToken,
        ErrorKind::Denied => SyncFailure::Denied,
        _ => SyncFailure::Rejected,
    }
}

fn set<K: Ord + Clone>(all: &mut BTreeMap<K, SyncFailure>, id: &K, failure: Option<SyncFailure>) {
    match failure {
        Some(failure) => all.insert(id.clone(), failure),
        None => all.remove(id),
    };
}

impl SyncFailures {
    /// Records the outcome of a write. A refused record of the node is no failure here, because it
    /// has no status.
    pub(crate) fn note_write(&mut self, written: &Settled, failure: Option<SyncFailure>) {
        use SyncFailure::{NoLeader, Throttled, Unreachable};
        self.of_node = failure.filter(|it| matches!(it, Unreachable | NoLeader | Throttled));
        if self.of_node.is_some() {
            return;
        }
        for id in written.services.iter().map(|(id, _)| id).chain(&written.gone_service) {
            set(&mut self.services, id, failure);
        }
        for id in written.checks.iter().map(|(id, _)| id).chain(&written.gone_check) {
            set(&mut self.checks, id, failure);
        }
    }

    /// Returns whether the last write of a service has failed.
    pub(crate) fn has_service(&self, id: &ServiceId) -> bool {
        self.services.contains_key(id)
    }

    /// Returns whether the last write of a check has failed.
    pub(crate) fn has_check(&self, id: &CheckId) -> bool {
        self.checks.contains_key(id)
    }

    /// Forgets the registrations that no longer differ from the catalog.
    pub(crate) fn note_comparison(&mut self, found: &Differences) {
        let services: HashSet<_> = found.services.iter().chain(&found.unknown_services).collect();
        let checks: HashSet<_> = found.checks.iter().collect();
        self.services.retain(|id, _| services.contains(id));
        self.checks.retain(|id, _| checks.contains(id));
    }
}

impl Registry {
    /// Marks the registrations whose last write has failed for another attempt.
    pub(crate) fn retry_refused(&mut self) {
        for id in self.sync_failures.services.keys() {
            self.services.get_mut(id).into_iter().for_each(|it| it.in_sync = false);
        }
        for id in self.sync_failures.checks.keys() {
            self.checks.get_mut(id).into_iter().for_each(|it| it.in_sync = false);
        }
    }

    /// Returns the report for the gossip pool.
    fn sync_report(&self) -> SyncReport {
        let SyncFailures { of_node, of_agent_token, services, checks } = &self.sync_failures;
        let of_node = of_node.or(*of_agent_token);
        let services = services.iter().map(|(id, failure)| (&**id, *failure));
        let checks = checks
            .iter()
            .filter_map(|(id, failure)| Some((&*self.checks.get(id)?.check.service_id, *failure)));
        SyncReport::new(of_node.map(|it| ("", it)).into_iter().chain(services).chain(checks))
    }
}

impl LocalAgent {
    /// Returns a receiver for the report of the registrations that the agent fails to write.
    #[must_use]
    pub fn sync_reports(&self) -> watch::Receiver<SyncReport> {
        self.sync_report.subscribe()
    }

    /// Changes the known failures, and publishes their report if it has changed.
    pub(crate) fn update_sync_failures(&self, change: impl FnOnce(&mut SyncFailures)) {
        let report = self.with_registry_mut(|registry| {
            change(&mut registry.sync_failures);
            registry.sync_report()
        });
        self.sync_report.send_if_modified(|last| std::mem::replace(last, report) != *last);
    }

    /// Records an error that keeps the agent from writing any registration.
    pub(crate) fn note_blocked_sync(&self, error: &RequestError) {
        self.update_sync_failures(|failures| failures.of_node = Some(failure_of(error)));
    }
}
