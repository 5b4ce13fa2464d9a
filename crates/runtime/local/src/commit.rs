//! Changes of services with their checks: first on disk, as one batch, and then in memory. A change
//! that cannot be stored therefore has no effect, neither now nor after a restart.

use std::time::Instant;

use model::{CheckId, NodeService, ServiceId, Token};
use verdict::hint::Hint;

use crate::build::BuiltCheck;
use crate::store::{Changes, StoredCheck, StoredService};
use crate::{LocalAgent, LocalError, Registry, ServiceEntry, Source, sidecar};

/// Service that is about to be registered.
pub(crate) struct Registration {
    pub service: NodeService,
    pub checks: Vec<BuiltCheck>,
    pub token: Token,
    /// See [`ServiceEntry::may_be_default`].
    pub may_be_default: bool,
    pub source: Source,
    pub is_sidecar: bool,
    /// The agent has chosen the port, for a sidecar from a file.
    pub may_guess_port: bool,
}

impl Registration {
    /// Returns the registration of an ordinary service.
    pub fn new(
        service: NodeService,
        checks: Vec<BuiltCheck>,
        token: Token,
        source: Source,
    ) -> Self {
        Self {
            service,
            checks,
            token,
            may_be_default: false,
            source,
            is_sidecar: false,
            may_guess_port: false,
        }
    }

    /// Returns a registration that repeats a service, and leaves its checks alone.
    pub fn of(entry: &ServiceEntry) -> Self {
        Self {
            may_be_default: entry.may_be_default,
            is_sidecar: entry.is_sidecar,
            ..Self::new((*entry.defined).clone(), Vec::new(), entry.token.clone(), entry.source)
        }
    }

    fn add_to(&self, changes: &mut Changes) {
        let Self { service, checks, token, source, .. } = self;
        changes.expect_results(checks);
        if *source == Source::Local {
            return changes.removed_services.push(service.id.clone());
        }
        changes.checks.extend(checks.iter().map(|it| StoredCheck::of(it, token)));
        changes.services.push(StoredService {
            token: token.clone(),
            is_token_sent: !self.may_be_default && !token.secret().is_empty(),
            service: service.clone(),
            source: *source,
            is_sidecar: self.is_sidecar,
        });
    }
}

impl LocalAgent {
    /// Registers services whose locks the caller holds, and starts their checks.
    pub(crate) async fn put_services(
        &self,
        all: Vec<Registration>,
        replace_checks: bool,
    ) -> Result<(), LocalError> {
        let dropped = self.with_registry(|it| self.dropped_checks(it, &all, replace_checks))?;
        let mut changes = Changes { removed_checks: dropped.clone(), ..Changes::default() };
        all.iter().for_each(|registration| registration.add_to(&mut changes));
        self.commit(changes).await?;
        let mut dropped = dropped.as_slice();
        for registration in all {
            self.apply(registration, std::mem::take(&mut dropped));
        }
        Ok(())
    }

    /// Checks that the agent has capacity for services, and returns the checks that they lose.
    fn dropped_checks(
        &self,
        registry: &Registry,
        all: &[Registration],
        replace_checks: bool,
    ) -> Result<Vec<CheckId>, LocalError> {
        let new = all.iter().filter(|it| !registry.services().contains_key(&it.service.id));
        for Registration { service, .. } in new.clone().filter(|it| !it.is_sidecar) {
            for hint in Hint::of_registration(&service.service, &service.address) {
                tracing::warn!(target: "agent::agent", "{} {}", hint.cause, hint.remedy);
            }
        }
        let checks = all.iter().flat_map(|it| &it.checks);
        self.has_capacity(registry, new.count(), checks.clone().count())?;
        let mut dropped = Vec::new();
        for Registration { service, checks: own, .. } in all {
            let mut old = if replace_checks { registry.checks_of(&service.id) } else { Vec::new() };
            old.retain(|old| !checks.clone().any(|new| new.check.check_id == *old));
            registry.check_capacity(Some(service), own, &old)?;
            dropped.extend(old);
        }
        Ok(dropped)
    }

    /// Puts a service into the registry, starts its checks, and removes the checks in `dropped`.
    pub(crate) fn apply(&self, registration: Registration, dropped: &[CheckId]) {
        let Registration {
            service,
            checks,
            token,
            may_be_default,
            source,
            is_sidecar,
            may_guess_port,
        } = registration;
        let now = Instant::now();
        dropped.iter().for_each(|check| self.runner.stop(check));
        let started = Vec::from_iter(checks.iter().filter(|it| self.stop_replaced(it, &token)));
        self.with_registry_mut(|registry| {
            for check in dropped {
                registry.remove_check(check);
            }
            let id = service.id.clone();
            let behind = ServiceId::from(service.proxy.destination_service_id.as_str());
            registry.put_service(service, token.clone(), source, is_sidecar);
            registry
                .services
                .get_mut(&id)
                .into_iter()
                .for_each(|it| it.may_be_default = may_be_default);
            registry.note_port(&id, self.settings.sidecar_ports.as_ref(), may_guess_port);
            for check in &checks {
                registry.put_check(check.clone(), token.clone(), source, now);
            }
            for service in [&id, &behind] {
                registry.expose_checks_of(service, &self.settings.expose_ports);
            }
        });
        for check in started {
            self.start_check(&check.check.check_id, &check.spec, &token, source, now);
        }
    }

    /// Stops the check that a definition replaces, so that no late result counts for the new one.
    /// Returns false if an unchanged check of a tag runs on: a new start would extend its result.
    pub(crate) fn stop_replaced(&self, built: &BuiltCheck, token: &Token) -> bool {
        let is_replaced = !self.with_registry(|it| it.continues_tag_check(built, token));
        if is_replaced {
            self.runner.stop(&built.check.check_id);
        }
        is_replaced
    }

    /// Removes a service whose locks the caller holds, and its sidecar. Returns whether it existed.
    pub(crate) async fn remove_with_sidecar(&self, id: &ServiceId) -> Result<bool, LocalError> {
        let (services, checks) = self.with_registry(|registry| {
            let sidecar = registry.services().get(&sidecar::sidecar_id(id));
            let found =
                registry.services().get(id).into_iter().chain(sidecar.filter(|it| it.is_sidecar));
            let services = Vec::from_iter(found.map(|it| it.service.id.clone()));
            let checks = Vec::from_iter(services.iter().flat_map(|it| registry.checks_of(it)));
            (services, checks)
        });
        if services.is_empty() {
            return Ok(false);
        }
        let (removed_services, removed_checks) = (services.clone(), checks.clone());
        self.commit(Changes { removed_services, removed_checks, ..Changes::default() }).await?;
        checks.iter().for_each(|check| self.runner.stop(check));
        self.with_registry_mut(|registry| {
            for check in &checks {
                registry.remove_check(check);
            }
            for service in &services {
                registry.remove_service(service);
            }
        });
        self.notify();
        Ok(services.contains(id))
    }

    /// Stores changes, all or none.
    pub(crate) async fn commit(&self, changes: Changes) -> Result<(), LocalError> {
        Ok(self.on_disk(move |store| store.commit(&changes)).await?)
    }
}
