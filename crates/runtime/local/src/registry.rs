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
use super::credential::Credential;
use super::expose::Exposed;
use super::limits::REGISTERED;
use super::ports::Ports;
use super::sidecar::sidecar_id;
use super::spec::{CheckSpec, Source};
use super::sync_failures::SyncFailures;
use super::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, tag_checks};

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
    /// Record as it was registered, without the tags that follow checks.
    pub defined: Arc<NodeService>,
    /// Token that its author has given; empty for none. See [`Self::credential`].
    pub token: Token,
    /// The token comes from a file in which it may be a copy of a default token.
    pub may_be_default: bool,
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
    /// Current result, if a tag follows the check. The catalog record is always passing then.
    pub tag_status: Option<Status>,
    /// Configuration of the check; `None` for maintenance checks.
    pub spec: Option<CheckSpec>,
    /// Token that its author has given; empty for none.
    pub token: Token,
    /// See [`ServiceEntry::may_be_default`].
    pub may_be_default: bool,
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

impl CheckEntry {
    /// Returns the status of the last result.
    pub(crate) fn status(&self) -> Option<Status> {
        self.tag_status.or_else(|| self.check.status.known())
    }

    /// Returns the tag that follows the check, if it has one.
    pub(crate) fn tag(&self) -> Option<&str> {
        self.spec.as_ref()?.tag()
    }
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
    pub(super) gone_services: BTreeMap<ServiceId, (Credential, Requester)>,
    pub(super) gone_checks: BTreeMap<CheckId, (Credential, Requester)>,
    pub(super) node_in_sync: bool,
    pub(super) sync_failures: SyncFailures,
    /// Checks that go through proxies.
    pub(super) exposed: Exposed,
    pub(super) ports: Ports,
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

    /// Returns the checks of a service.
    pub fn entries_of(&self, service: &ServiceId) -> impl Iterator<Item = &CheckEntry> {
        self.checks_by_service
            .get(service)
            .into_iter()
            .flatten()
            .filter_map(|id| self.checks.get(id))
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
    pub fn put_service(
        &mut self,
        service: NodeService,
        token: Token,
        source: Source,
        is_sidecar: bool,
    ) {
        let revision = self.next_revision();
        let id = service.id.clone();
        let defined = Arc::new(service);
        let service = self.with_check_tags(&defined, is_sidecar);
        self.gone_services.remove(&id);
        self.exposed.put(&service);
        let in_sync = source == Source::Local
            && !self.sync_failures.has_service(&id)
            && self
                .services
                .get(&id)
                .is_some_and(|old| old.in_sync && old.token == token && old.service == service);
        self.copy_to_checks(&service);
        let entry = ServiceEntry {
            size: weight(&defined),
            service,
            defined,
            token,
            may_be_default: false,
            source,
            is_sidecar,
            requester: current_requester().filter(|_| !in_sync),
            in_sync,
            revision,
        };
        self.size += entry.size;
        self.size -= self.services.insert(id, entry).map_or(0, |old| old.size);
    }

    /// Copies the name and the tags of a service to its checks.
    fn copy_to_checks(&mut self, service: &NodeService) {
        for check in self.checks_by_service.get(&service.id).into_iter().flatten() {
            let Some(entry) = self.checks.get_mut(check) else { continue };
            let check = Arc::make_mut(&mut entry.check);
            check.service_name = service.service.clone();
            let (added, removed) = (weight(&service.tags), weight(&check.service_tags));
            entry.size = entry.size + added - removed;
            self.size = self.size + added - removed;
            check.service_tags.clone_from(&service.tags);
        }
    }

    /// Updates the tags of a service and its sidecar, after a check that decides one has changed.
    fn update_tags(&mut self, id: &ServiceId) {
        for id in [id.clone(), sidecar_id(id)] {
            let Some(old) = self.services.get(&id) else { continue };
            let service = self.with_check_tags(&old.defined, old.is_sidecar);
            if service == old.service {
                continue;
            }
            let revision = self.next_revision();
            self.copy_to_checks(&service);
            // The catalog only copies the tags when a check is written.
            for check in self.checks_by_service.get(&id).into_iter().flatten() {
                let Some(entry) = self.checks.get_mut(check) else { continue };
                (entry.in_sync, entry.revision) = (false, revision);
            }
            let Some(entry) = self.services.get_mut(&id) else { continue };
            (entry.service, entry.in_sync, entry.revision) = (service, false, revision);
            entry.requester = entry.requester.take().or_else(current_requester);
        }
    }

    /// Adds or replaces a check. A replaced check keeps its status and output, unless a tag follows
    /// either definition and they differ.
    pub fn put_check(&mut self, built: BuiltCheck, token: Token, source: Source, now: Instant) {
        let is_continued = self.continues_tag_check(&built, &token);
        let BuiltCheck { mut check, spec } = built;
        let existing = self.checks.get(&check.check_id);
        let tagged_before = existing.filter(|it| it.tag().is_some());
        let tagged_before = tagged_before.map(|it| it.check.service_id.clone());
        let tagged = spec.tag().map(|_| check.service_id.clone());
        let mut tag_status = None;
        if let Some(existing) =
            existing.filter(|_| is_continued || tagged_before.is_none() && tagged.is_none())
        {
            check.status.clone_from(&existing.check.status);
            check.output.clone_from(&existing.check.output);
            tag_status = existing.tag_status;
        } else if let Some(tag) = spec.tag() {
            check.status = Status::Passing.into();
            check.output = tag_checks::output(tag, Status::Critical, tag_checks::NO_RESULT);
            tag_status = Some(Status::Critical);
        }
        self.insert_check(check, Some((spec, tag_status)), token, source, now);
        for service in tagged_before.iter().chain(&tagged).filter(|_| !is_continued) {
            self.update_tags(service);
        }
    }

    /// Adds a check with a static status (maintenance).
    pub fn put_fixed_check(&mut self, check: HealthCheck, token: Token, now: Instant) {
        self.insert_check(check, None, token, Source::Local, now);
    }

    fn insert_check(
        &mut self,
        mut check: HealthCheck,
        probe: Option<(CheckSpec, Option<Status>)>,
        token: Token,
        source: Source,
        now: Instant,
    ) {
        let (spec, tag_status) = probe.map_or((None, None), |(spec, status)| (Some(spec), status));
        if let Some(entry) = self.services.get(&check.service_id) {
            check.service_tags.clone_from(&entry.service.tags);
        }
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
            tag_status,
            spec,
            token,
            may_be_default: false,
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
        self.gone_services.insert(id.clone(), (entry.credential(), current_requester()));
        Some(entry)
    }

    /// Removes a check.
    pub fn remove_check(&mut self, id: &CheckId) -> Option<CheckEntry> {
        let entry = self.take_check(id)?;
        self.next_revision();
        self.gone_checks.insert(id.clone(), (self.credential_of(&entry), current_requester()));
        if entry.tag().is_some() {
            self.update_tags(&entry.check.service_id);
        }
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
        let same_status = entry.status() == Some(status);
        let of_tag = entry.tag().map(|tag| tag_checks::output(tag, status, output));
        let output = of_tag.as_deref().unwrap_or(output);
        if same_status && entry.check.output == output {
            return Some(Change::Nothing);
        }
        let check = Arc::make_mut(&mut entry.check);
        // A new check is critical from the start, so only its first output says why it fails.
        let is_first_failure = match of_tag {
            Some(_) => check.output.ends_with(tag_checks::NO_RESULT),
            None => check.is_critical() && check.output.is_empty() && check.kind != "ttl",
        };
        output.clone_into(&mut check.output);
        if same_status {
            if let OutputDelay::After(time) = delay
                && !is_first_failure
            {
                entry.output_due.get_or_insert(now + time);
                return Some(Change::Output);
            }
        } else if of_tag.is_some() {
            entry.tag_status = Some(status);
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
        if of_tag.is_some() {
            let service = entry.check.service_id.clone();
            self.update_tags(&service);
        }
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
    /// `default` is the limit for checks without one; zero for none.
    #[must_use]
    pub fn critical_for_too_long(&self, default: Duration, now: Instant) -> Vec<ServiceId> {
        let mut services: Vec<ServiceId> = Vec::new();
        for entry in self.checks.values() {
            let (Some(since), Some(spec)) = (entry.critical_since, &entry.spec) else { continue };
            let service = &entry.check.service_id;
            // An alias reports the failure of something else.
            let has_default = !default.is_zero() && !spec.is_alias() && self.is_removable(service);
            let default = if has_default { default } else { Duration::ZERO };
            let Some(limit) = spec.deregister_after(default) else { continue };
            if !service.is_empty()
                && now.saturating_duration_since(since) > limit
                && !services.contains(service)
            {
                services.push(service.clone());
            }
        }
        services
    }

    /// Restarts the time in critical state for the checks of a service, or of all services if the
    /// ID is empty, unless a check has its own limit. A service gets time to start after maintenance.
    pub(crate) fn restart_default_limits(&mut self, service: &ServiceId, now: Instant) {
        for entry in self.checks.values_mut() {
            if (service.is_empty() || entry.check.service_id == *service)
                && entry.spec.as_ref().is_some_and(|it| it.deregister_critical_service_after.0 <= 0)
            {
                entry.critical_since = entry.critical_since.map(|_| now);
            }
        }
    }

    /// Returns whether a service that has not asked for it can be removed as dead. Nobody would
    /// register a sidecar or the service of a file again, and maintenance is no failure.
    fn is_removable(&self, id: &ServiceId) -> bool {
        let maintenance = format!("{SERVICE_MAINTENANCE_PREFIX}{id}");
        self.services.get(id).is_some_and(|it| it.source == Source::Remote && !it.is_sidecar)
            && ![NODE_MAINTENANCE, &maintenance].iter().any(|id| self.checks.contains_key(*id))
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
        assert!(
            registry
                .critical_for_too_long(Duration::ZERO, now + Duration::from_secs(89))
                .is_empty()
        );
        assert_eq!(
            registry.critical_for_too_long(Duration::ZERO, now + Duration::from_secs(91)),
            [ServiceId::from("web")]
        );
        registry.set_result(&"c".into(), Status::Passing, "", OutputDelay::None, now);
        assert!(
            registry
                .critical_for_too_long(Duration::ZERO, now + Duration::from_secs(91))
                .is_empty()
        );
    }

    #[test]
    fn the_default_limit_starts_again_after_maintenance() {
        let (now, limit) = (Instant::now(), Duration::from_secs(60));
        let mut registry = registry_with(ttl_check("c", "critical", ""), now);
        let service = NodeService { id: "web".into(), ..NodeService::default() };
        registry.put_service(service, Token::default(), Source::Remote, false);
        registry.restart_default_limits(&"web".into(), now + 9 * limit);
        assert!(registry.critical_for_too_long(limit, now + 10 * limit).is_empty());
        assert_eq!(registry.critical_for_too_long(limit, now + 11 * limit).len(), 1);
    }

    #[test]
    fn the_default_limit_only_removes_dead_services_of_the_api() {
        let now = Instant::now();
        let is_removed = |default, more: &str, source, is_sidecar, maintenance: &str| {
            let mut registry = registry_with(ttl_check("c", "critical", more), now);
            let service = NodeService { id: "web".into(), ..NodeService::default() };
            registry.put_service(service, Token::default(), source, is_sidecar);
            let fixed = ttl_check(maintenance, "critical", "").check;
            registry.put_fixed_check(fixed, Token::default(), now);
            let later = now + Duration::from_secs(600);
            !registry.critical_for_too_long(Duration::from_secs(default), later).is_empty()
        };
        assert!(is_removed(599, "", Source::Remote, false, "other"));
        for default in [0, 600] {
            assert!(!is_removed(default, "", Source::Remote, false, "other"));
        }
        let own_limit = r#","DeregisterCriticalServiceAfter":"1h""#;
        for more in [own_limit, r#","TagWhilePassing":"primary""#, r#","AliasService":"db""#] {
            assert!(!is_removed(60, more, Source::Remote, false, "other"), "{more}");
        }
        assert!(!is_removed(60, "", Source::Local, false, "other"));
        assert!(!is_removed(60, "", Source::Remote, true, "other"));
        for maintenance in [NODE_MAINTENANCE, "_service_maintenance:web"] {
            assert!(!is_removed(60, "", Source::Remote, false, maintenance));
        }
    }
}
