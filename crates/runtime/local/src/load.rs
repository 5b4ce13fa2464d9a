//! Loading of registrations from disk and from configuration files at startup and on reload.
//!
//! Definitions in configuration files override stored registrations with the same ID. Stored checks start as critical,
//! so that no traffic is sent to services of unknown health, except for TTL checks whose last result has not expired.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use crate::Probe;
use crate::store::StoredCheckState;
use model::{CheckId, HealthCheck, ServiceId, Status};

use super::agent::{LocalAgent, LocalSettings, ServerCall};
use super::author::Author;
use super::build::BuiltCheck;
use super::error::LocalError;
use super::registry::{OutputDelay, Registry, Source};
use super::sidecar::sidecar_id;
use super::spec::{ServiceSpec, StandaloneCheckSpec};
use super::store::{Store, StoreError, StoredRegistrations};

/// Reason why the registrations cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A service in a configuration file is invalid.
    #[error("Failed to register service {name:?}: {cause}")]
    Service {
        /// Service name.
        name: String,
        /// Cause of the error.
        cause: LocalError,
    },
    /// A check in a configuration file is invalid.
    #[error("Failed to register check {name:?}: {cause}")]
    Check {
        /// Check name.
        name: String,
        /// Cause of the error.
        cause: LocalError,
    },
}

impl LocalAgent {
    /// Loads the registrations stored in `data_dir` (`None` disables storage) and those of the configuration files, and
    /// starts their checks. `send_request` sends requests to the servers, for aliases of other nodes. The caller must also spawn
    /// [`LocalAgent::run`] and [`super::sync::run`].
    ///
    /// # Errors
    /// If the data directory cannot be used, or a definition is rejected.
    pub async fn open(
        settings: LocalSettings,
        data_dir: Option<&Path>,
        services: &[ServiceSpec],
        checks: &[StandaloneCheckSpec],
        send_request: Option<ServerCall>,
    ) -> Result<Arc<Self>, OpenError> {
        let store = data_dir.map(Store::open).transpose()?;
        let stored = store.as_ref().map(Store::load).transpose()?.unwrap_or_default();
        let states = stored.states.clone();
        let registry = restore(stored, SystemTime::now(), Instant::now());
        let local = Arc::new_cyclic(|this| Self::new(settings, store, registry, send_request, this.clone()));
        local.runner.set_restoring(data_dir.is_some());
        local.start_restored();
        local.define(services, checks).await?;
        local.runner.set_restoring(false);
        // The checks of configuration files did not exist before.
        local.with_registry_mut(|registry| restore_results(registry, &states, SystemTime::now(), Instant::now()));
        Ok(local)
    }

    /// Replaces the registrations of the previous configuration files. Registrations from the API are kept.
    ///
    /// # Errors
    /// If a definition is rejected; the preceding ones have been applied.
    pub async fn reload(&self, services: &[ServiceSpec], checks: &[StandaloneCheckSpec]) -> Result<(), OpenError> {
        let is_defined_service = |id: &ServiceId| {
            services.iter().any(|spec| {
                service_id(spec) == *id || (spec.sidecar().is_some() && sidecar_id(&service_id(spec)) == *id)
            })
        };
        let is_defined_check = |check: &HealthCheck| checks.iter().any(|spec| check_id(spec) == &*check.check_id);
        let (old_services, old_checks) = self.with_registry(|registry| {
            let from_file = |source: Source| source == Source::Local;
            let services = registry.services().values().filter(|entry| from_file(entry.source));
            let services: Vec<_> = services.map(|entry| entry.service.id.clone()).collect();
            // The maintenance check belongs to the agent and has no definition.
            let checks = registry.checks().values().filter(|entry| from_file(entry.source) && entry.spec.is_some());
            let checks: Vec<_> = checks.map(|entry| entry.check.clone()).collect();
            (services, checks)
        });
        for id in old_services.iter().filter(|id| !is_defined_service(id)) {
            let gone = self.deregister_service(id, &Author::local()).await;
            gone.map_err(|cause| OpenError::Service { name: id.to_string(), cause })?;
        }
        for check in old_checks.iter().filter(|check| check.service_id.is_empty() && !is_defined_check(check)) {
            let gone = self.deregister_check(&check.check_id, &Author::local()).await;
            gone.map_err(|cause| OpenError::Check { name: check.name.clone(), cause })?;
        }
        self.define(services, checks).await
    }

    async fn define(&self, services: &[ServiceSpec], checks: &[StandaloneCheckSpec]) -> Result<(), OpenError> {
        for spec in services {
            let defined = self.register_service(spec, &Author::local(), true).await;
            defined.map_err(|cause| OpenError::Service { name: spec.name.to_string(), cause })?;
        }
        for spec in checks {
            let defined = self.register_check(spec, &Author::local()).await;
            defined.map_err(|cause| OpenError::Check { name: spec.check.name.clone(), cause })?;
        }
        Ok(())
    }

    /// Starts the restored checks. Script checks are only started if they are still allowed.
    fn start_restored(&self) {
        let now = Instant::now();
        let restored: Vec<_> = self.with_registry(|registry| {
            let entries = registry.checks().values();
            entries
                .filter_map(|entry| {
                    Some((entry.check.check_id.clone(), entry.spec.clone()?, entry.token.clone(), entry.source))
                })
                .collect()
        });
        for (id, spec, token, source) in restored {
            self.start_check(&id, &spec, &token, source, now);
        }
    }
}

fn service_id(spec: &ServiceSpec) -> ServiceId {
    if spec.id.is_empty() { ServiceId::new(&*spec.name) } else { spec.id.clone() }
}

fn check_id(spec: &StandaloneCheckSpec) -> &str {
    if spec.check.check_id.is_empty() { &spec.check.name } else { &spec.check.check_id }
}

/// Restores the stored registrations. Checks without their service are dropped.
fn restore(stored: StoredRegistrations, wall_clock: SystemTime, now: Instant) -> Registry {
    let mut registry = Registry::default();
    for service in stored.services {
        let id = service.service.id.clone();
        registry.put_service(service.service, service.token, service.source);
        if service.is_sidecar {
            registry.mark_sidecar(&id);
        }
    }
    for entry in stored.checks {
        let mut check = entry.check;
        let id = check.check_id.clone();
        if !check.service_id.is_empty() && !registry.services().contains_key(&check.service_id) {
            tracing::warn!(
                target: "agent::local", check = %id, service = %check.service_id,
                "dropped a check without its service"
            );
            continue;
        }
        check.status = model::Status::Critical.into();
        match entry.spec {
            Some(spec) => registry.put_check(BuiltCheck { check, spec }, entry.token, entry.source, now),
            None => registry.put_fixed_check(check, entry.token, now),
        }
    }
    restore_results(&mut registry, &stored.states, wall_clock, now);
    registry
}

/// Gives TTL checks their last result, if it is still valid.
fn restore_results(
    registry: &mut Registry,
    states: &BTreeMap<CheckId, StoredCheckState>,
    wall_clock: SystemTime,
    now: Instant,
) {
    for (id, state) in states.iter().filter(|(_, state)| state.is_valid(wall_clock)) {
        let spec = registry.checks().get(id).and_then(|entry| entry.spec.as_ref());
        let has_ttl = spec.is_some_and(|spec| matches!(spec.probe(), Ok(Probe::Ttl(_))));
        if let Some(status) = state.status.parse::<Status>().ok().filter(|_| has_ttl) {
            registry.set_result(id, status, &state.output, OutputDelay::None, now);
        }
    }
}
