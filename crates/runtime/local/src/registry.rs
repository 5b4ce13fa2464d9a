//! In-memory registry of this agent's services and checks, with their synchronization state. It
//! uses neither files nor a clock.
//!
//! Every entry has a revision, so that the response to an older write does not mark a newer change
//! as synchronized.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use budget::RequestContext;
use model::{CheckId, HealthCheck, NodeService, ServiceId, Status, Token};
use server::cost::{Excess, weight};

use super::build::BuiltCheck;
use super::build::check_copies;
use super::expose::Exposed;
use super::limits::REGISTERED;
use super::spec::{CheckSpec, Source};
use super::sync_failures::SyncFailures;

/// Context of the request that made a change, until the catalog has that change. Anti-entropy
/// writes in this context, so that the history names the application. `None` for the agent's own
/// changes.
pub type Requester = Option<Arc<RequestContext>>;

fn current_requester() -> Requester {
    Some(RequestContext::current()).filter(|it| *it != RequestContext::default()).map(Arc::new)
}

/// Registered service.
#[derive(Clone, Debug)]
pub struct ServiceEntry {
    /// Size of the definition in bytes.
    pub size: u64,
    /// Catalog record.
    pub service: Arc<NodeService>,
    /// Token for writing it to the catalog.
    pub token: Token,
    /// Origin.
    pub source: Source,
    /// The service is the sidecar of another local service and is removed with it.
    pub is_sidecar: bool,
    /// Requester of the pending change.
    pub requester: Requester,
    /// The catalog is up to date.
    pub in_sync: bool,
    /// Revision, incremented by every change.
    pub revision: u64,
}

/// Registered check.
#[derive(Clone, Debug)]
pub struct CheckEntry {
    /// Size of the definition in bytes.
    pub size: u64,
    /// Catalog record.
    pub check: Arc<HealthCheck>,
    /// Configuration of the check; `None` for maintenance checks.
    pub spec: Option<CheckSpec>,
    /// Token for writing it to the catalog.
    pub token: Token,
    /// Origin.
    pub source: Source,
    /// The catalog is up to date.
    pub in_sync: bool,
    /// Revision, incremented by every change.
    pub revision: u64,
    /// Time at which changed output is written to the catalog, if any.
    pub output_due: Option<Instant>,
    /// Start of the current critical state.
    pub critical_since: Option<Instant>,
    /// Requester of a new check, until the catalog has that check.
    pub requester: Requester,
    /// Sender of the status; `None` if the catalog has that status.
    pub reporter: Option<Requester>,
}

/// Delay for changes in check output.
#[derive(Clone, Copy, Debug)]
pub enum OutputDelay {
    /// Write it with the next synchronization.
    None,
    /// Write it after this time.
    After(Duration),
}

/// All registrations of this agent.
#[derive(Debug, Default)]
pub struct Registry {
    pub(super) services: BTreeMap<ServiceId, ServiceEntry>,
    pub(super) checks: BTreeMap<CheckId, CheckEntry>,
    /// IDs of the checks of each service.
    checks_by_service: BTreeMap<ServiceId, BTreeSet<CheckId>>,
    /// Total size of the services and checks in bytes.
    size: u64,
    /// Services that were removed locally but may still be in the catalog, with the token for
    /// removing them.
    pub(super) gone_services: BTreeMap<ServiceId, (Token, Requester)>,
    pub(super) gone_checks: BTreeMap<CheckId, (Token, Requester)>,
    pub(super) node_in_sync: bool,
    pub(super) sync_failures: SyncFailures,
    /// Checks that go through proxies.
    pub(super) exposed: Exposed,
    revision: u64,
}

impl Registry {
    fn next_revision(&mut self) -> u64 {
        self.revision += 1;
        self.revision
    }

    /// Returns the services by ID.
    #[must_use]
    pub fn services(&self) -> &BTreeMap<ServiceId, ServiceEntry> {
        &self.services
    }

    /// Returns the checks by ID.
    #[must_use]
    pub fn checks(&self) -> &BTreeMap<CheckId, CheckEntry> {
        &self.checks
    }

    /// Returns the IDs of a service's checks.
    #[must_use]
    pub fn checks_of(&self, service: &ServiceId) -> Vec<CheckId> {
        self.checks_by_service.get(service).into_iter().flatten().cloned().collect()
    }

    /// Checks that the agent has capacity for new or replaced checks and for the service that they
    /// belong to. The checks in `dropped` are removed at the same time.
    pub(crate) fn check_capacity(
        &self,
        service: Option<&NodeService>,
        checks: &[BuiltCheck],
        dropped: &[CheckId],
    ) -> Result<(), Excess> {
        let replaced: BTreeSet<_> =
            checks.iter().map(|it| &it.check.check_id).chain(dropped).collect();
        let mut new: u64 = checks.iter().map(|it| weight(&(&it.check, &it.spec))).sum();
        let mut old: u64 = replaced.iter().filter_map(|id| Some(self.checks.get(*id)?.size)).sum();
        if let Some(service) = service {
            let kept =
                self.checks_of(&service.id).iter().filter(|id| !replaced.contains(id)).count();
            check_copies(service, kept + checks.len())?;
            let size = |it: &NodeService| weight(it) + kept as u64 * weight(&it.tags);
            new += size(service);
            old += self.services.get(&service.id).map_or(0, |it| size(&it.service));
        }
        if new <= old {
            return Ok(());
        }
        REGISTERED.check("the size of this agent's services and checks", self.size + new - old)
    }

    /// Adds or replaces a service. Its name and tags are copied to its checks. An unchanged
    /// definition from a file is not sent again. One from the API is, because its caller expects to
    /// find it in the catalog even if somebody has removed it there.
    pub fn put_service(&mut self, service: NodeService, token: Token, source: Source) {
        let revision = self.next_revision();
        let id = service.id.clone();
        self.gone_services.remove(&id);
        self.exposed.put(&service);
        let in_sync = source == Source::Local
            && !self.sync_failures.has_service(&id)
            && self
                .services
                .get(&id)
                .is_some_and(|old| old.in_sync && old.token == token && *old.service == service);
        for check in self.checks_by_service.get(&id).into_iter().flatten() {
            let Some(entry) = self.checks.get_mut(check) else { continue };
            let check = Arc::make_mut(&mut entry.check);
            check.service_name = service.service.clone();
            let (added, removed) = (weight(&service.tags), weight(&check.service_tags));
            entry.size = entry.size + added - removed;
            self.size = self.size + added - removed;
            check.service_tags.clone_from(&service.tags);
        }
        let service = Arc::new(service);
        let entry = ServiceEntry {
            size: weight(&service),
            service,
            token,
            source,
            is_sidecar: false,
            requester: current_requester().filter(|_| !in_sync),
            in_sync,
            revision,
        };
        self.size += entry.size;
        self.size -= self.services.insert(id, entry).map_or(0, |old| old.size);
    }

    /// Marks a service as the sidecar of another one.
    pub fn mark_sidecar(&mut self, id: &ServiceId) {
        if let Some(entry) = self.services.get_mut(id) {
            entry.is_sidecar = true;
        }
    }

    /// Adds or replaces a check. A replaced check keeps its status and output.
    pub fn put_check(&mut self, built: BuiltCheck, token: Token, source: Source, now: Instant) {
        let BuiltCheck { mut check, spec } = built;
        if let Some(existing) = self.checks.get(&check.check_id) {
            check.status.clone_from(&existing.check.status);
            check.output.clone_from(&existing.check.output);
        }
        self.insert_check(check, Some(spec), token, source, now);
    }

    /// Adds a check with a static status (maintenance).
    pub fn put_fixed_check(&mut self, check: HealthCheck, token: Token, now: Instant) {
        self.insert_check(check, None, token, Source::Local, now);
    }

    fn insert_check(
        &mut self,
        mut check: HealthCheck,
        spec: Option<CheckSpec>,
        token: Token,
        source: Source,
        now: Instant,
    ) {
        if let Some(spec) = &spec {
            check.show_timing(spec.interval, spec.timeout);
        }
        let revision = self.next_revision();
        self.gone_checks.remove(&check.check_id);
        let critical_since = check.is_critical().then(|| {
            let before = self.checks.get(&check.check_id).and_then(|entry| entry.critical_since);
            before.unwrap_or(now)
        });
        // A repeated registration keeps the status, so it takes over no pending change.
        let (requester, reporter) = match self.checks.get(&check.check_id) {
            Some(entry) => (entry.requester.clone(), entry.reporter.clone()),
            None => (current_requester(), None),
        };
        // The catalog only copies the name and tags of a changed service when its check is written.
        let unchanged = self.take_check(&check.check_id).filter(|old| {
            source == Source::Local
                && old.in_sync
                && old.token == token
                && *old.check == check
                && !self.sync_failures.has_check(&check.check_id)
                && self.services.get(&check.service_id).is_none_or(|it| it.in_sync)
        });
        let of_service = self.checks_by_service.entry(check.service_id.clone()).or_default();
        of_service.insert(check.check_id.clone());
        let entry = CheckEntry {
            size: weight(&(&check, &spec)),
            check: Arc::new(check),
            spec,
            token,
            source,
            in_sync: unchanged.is_some(),
            revision,
            output_due: unchanged.and_then(|old| old.output_due),
            critical_since,
            requester,
            reporter,
        };
        self.size += entry.size;
        self.checks.insert(entry.check.check_id.clone(), entry);
    }

    /// Removes a check from the map, the index and the total size.
    fn take_check(&mut self, id: &CheckId) -> Option<CheckEntry> {
        let entry = self.checks.remove(id)?;
        self.size -= entry.size;
        let service = &entry.check.service_id;
        if self.checks_by_service.get_mut(service).is_some_and(|it| it.remove(id) && it.is_empty())
        {
            self.checks_by_service.remove(service);
        }
        Some(entry)
    }

    /// Removes a service. Its checks must have been removed before.
    pub fn remove_service(&mut self, id: &ServiceId) -> Option<ServiceEntry> {
        let entry = self.services.remove(id)?;
        self.size -= entry.size;
        self.exposed.remove(id);
        self.next_revision();
        self.gone_services.insert(id.clone(), (entry.token.clone(), current_requester()));
        Some(entry)
    }

    /// Removes a check.
    pub fn remove_check(&mut self, id: &CheckId) -> Option<CheckEntry> {
        let entry = self.take_check(id)?;
        self.exposed.remove_check(id);
        self.next_revision();
        self.gone_checks.insert(id.clone(), (entry.token.clone(), current_requester()));
        Some(entry)
    }

    /// Sets the result of a check. A changed status is written immediately, changed output after
    /// the delay. Returns the effect, or `None` if the check does not exist.
    pub fn set_result(
        &mut self,
        id: &CheckId,
        status: Status,
        output: &str,
        delay: OutputDelay,
        now: Instant,
    ) -> Option<Change> {
        let revision = self.revision + 1;
        let entry = self.checks.get_mut(id)?;
        let same_status = entry.check.status.as_str() == status.as_str();
        if same_status && entry.check.output == output {
            return Some(Change::Nothing);
        }
        let check = Arc::make_mut(&mut entry.check);
        // A new check is critical from the start, so only its first output says why it fails.
        let is_first_failure =
            check.is_critical() && check.output.is_empty() && check.kind != "ttl";
        output.clone_into(&mut check.output);
        if same_status {
            if let OutputDelay::After(time) = delay
                && !is_first_failure
            {
                entry.output_due.get_or_insert(now + time);
                return Some(Change::Output);
            }
        } else {
            check.status = status.into();
            entry.critical_since = (status == Status::Critical).then_some(now);
        }
        entry.in_sync = false;
        entry.output_due = None;
        entry.revision = revision;
        if !same_status || entry.reporter.is_none() {
            entry.reporter = Some(current_requester());
        }
        self.revision = revision;
        Some(if same_status { Change::Output } else { Change::Status })
    }

    /// Sets the port on which a proxy exposes a check; 0 for none. Returns whether it has changed.
    pub fn set_exposed_port(&mut self, id: &CheckId, port: u16) -> bool {
        let revision = self.revision + 1;
        let Some(entry) =
            self.checks.get_mut(id).filter(|entry| entry.check.exposed_port != i64::from(port))
        else {
            return false;
        };
        Arc::make_mut(&mut entry.check).exposed_port = port.into();
        (entry.in_sync, entry.revision, self.revision) = (false, revision, revision);
        true
    }

    /// Marks changed outputs whose delay has expired for writing. Returns the next expiration time.
    pub fn release_outputs(&mut self, now: Instant) -> Option<Instant> {
        let mut next: Option<Instant> = None;
        for entry in self.checks.values_mut() {
            match entry.output_due {
                Some(due) if due <= now => {
                    entry.output_due = None;
                    entry.in_sync = false;
                }
                Some(due) => next = Some(next.map_or(due, |earlier| earlier.min(due))),
                None => {}
            }
        }
        next
    }

    /// Returns the services with a check that has been critical for longer than allowed.
    #[must_use]
    pub fn critical_for_too_long(&self, now: Instant) -> Vec<ServiceId> {
        let mut services: Vec<ServiceId> = Vec::new();
        for entry in self.checks.values() {
            let (Some(since), Some(spec)) = (entry.critical_since, &entry.spec) else { continue };
            let Some(limit) = spec.deregister_after() else { continue };
            let service = &entry.check.service_id;
            if !service.is_empty()
                && now.saturating_duration_since(since) > limit
                && !services.contains(service)
            {
                services.push(service.clone());
            }
        }
        services
    }
}

/// Effect of a check result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Nothing has changed.
    Nothing,
    /// Only the output has changed.
    Output,
    /// The status has changed.
    Status,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ttl_check(id: &str, status: &str, more: &str) -> BuiltCheck {
        let spec =
            serde_json::from_str(&format!(r#"{{"TTL":"1s"{more}}}"#)).expect("a test's own JSON");
        let check = HealthCheck {
            check_id: id.into(),
            status: status.into(),
            service_id: "web".into(),
            ..HealthCheck::default()
        };
        BuiltCheck { check, spec }
    }

    fn registry_with(check: BuiltCheck, now: Instant) -> Registry {
        let mut registry = Registry::default();
        registry.put_check(check, Token::default(), Source::Remote, now);
        registry
    }

    #[test]
    fn a_changed_output_is_delayed_and_a_changed_status_is_not() {
        let id = CheckId::from("c");
        let now = Instant::now();
        let mut registry = registry_with(ttl_check("c", "passing", ""), now);
        registry.checks.get_mut(&id).expect("just added").in_sync = true;
        let delay = OutputDelay::After(Duration::from_secs(100));
        let minute = Duration::from_secs(60);
        assert_eq!(
            registry.set_result(&id, Status::Passing, "a", delay, now),
            Some(Change::Output)
        );
        assert_eq!(
            registry.set_result(&id, Status::Passing, "b", delay, now + minute),
            Some(Change::Output)
        );
        assert!(registry.checks[&id].in_sync, "the output waits");
        assert_eq!(registry.release_outputs(now + minute), Some(now + Duration::from_secs(100)));
        assert_eq!(registry.release_outputs(now + 2 * minute), None);
        assert!(!registry.checks[&id].in_sync, "the first change counts, not the last");

        registry.checks.get_mut(&id).expect("still there").in_sync = true;
        assert_eq!(
            registry.set_result(&id, Status::Critical, "b", delay, now),
            Some(Change::Status)
        );
        assert!(!registry.checks[&id].in_sync);
        assert_eq!(
            registry.set_result(&id, Status::Critical, "b", delay, now),
            Some(Change::Nothing)
        );
        assert_eq!(registry.set_result(&"other".into(), Status::Critical, "", delay, now), None);
    }

    #[test]
    fn the_first_failure_of_a_probe_is_not_delayed() {
        let id = CheckId::from("c");
        let now = Instant::now();
        let mut probe = ttl_check("c", "critical", "");
        probe.check.kind = "tcp".to_owned();
        let mut registry = registry_with(probe, now);
        let delay = OutputDelay::After(Duration::from_secs(100));
        for (output, is_delayed) in [("refused", false), ("timeout", true)] {
            registry.set_result(&id, Status::Critical, output, delay, now);
            assert_eq!(registry.checks[&id].output_due.is_some(), is_delayed);
        }
    }

    #[test]
    fn a_check_registered_again_keeps_its_status() {
        let id = CheckId::from("c");
        let now = Instant::now();
        let mut registry = registry_with(ttl_check("c", "critical", ""), now);
        registry.set_result(&id, Status::Warning, "hot", OutputDelay::None, now);
        registry.put_check(ttl_check("c", "passing", ""), Token::default(), Source::Remote, now);
        assert_eq!(registry.checks[&id].check.status, model::Status::Warning);
        assert_eq!(registry.checks[&id].check.output, "hot");
    }

    #[test]
    fn services_that_stay_critical_are_named_after_their_time() {
        let now = Instant::now();
        let check = ttl_check("c", "critical", r#","DeregisterCriticalServiceAfter":"90s""#);
        let mut registry = registry_with(check, now);
        assert!(registry.critical_for_too_long(now + Duration::from_secs(89)).is_empty());
        assert_eq!(
            registry.critical_for_too_long(now + Duration::from_secs(91)),
            [ServiceId::from("web")]
        );
        registry.set_result(&"c".into(), Status::Passing, "", OutputDelay::None, now);
        assert!(registry.critical_for_too_long(now + Duration::from_secs(91)).is_empty());
    }
}
