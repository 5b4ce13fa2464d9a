//! Loading of registrations from disk and from configuration files at startup and on reload.
//!
//! Definitions in configuration files override stored registrations with the same ID. Stored checks
//! start as critical, so that no traffic is sent to services of unknown health, except for TTL
//! checks whose last result has not expired. After a short restart, they then continue with their
//! status in the catalog; see `downtime`.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::Probe;
use crate::check_runner::Start;
use crate::downtime::RestartDeadline;
use crate::limits::RESTART_DEADLINE_INTERVAL;
use crate::store::StoredCheckState;
use model::{CheckId, ServiceId, Status, Token};

use super::agent::{LocalAgent, LocalSettings, ServerCall};
use super::author::Author;
use super::build::{BuiltCheck, add_address_tags};
use super::error::LocalError;
use super::registry::{OutputDelay, Registry};
use super::sidecar::sidecar_id;
use super::spec::{ServiceSpec, Source, StandaloneCheckSpec};
use super::store::{Store, StoreError, StoredCheck, StoredService};

/// Reason why the registrations cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A definition has a value that does not fit its field.
    #[error("invalid definition of a service or check: {0}")]
    Definition(#[from] serde_json::Error),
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
    /// Loads the registrations stored in `data_dir` (`None` disables storage) and the registrations
    /// in the configuration files, and starts their checks. `send_request` sends requests to the
    /// servers, for aliases of other nodes. The caller must also spawn [`LocalAgent::run`] and
    /// [`super::sync::run`].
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
        let (deadline, start) =
            match data_dir.map(|dir| RestartDeadline::open(dir, SystemTime::now())) {
                Some((deadline, true)) if !settings.is_first_start => {
                    (Some(deadline), Start::ShortRestart)
                }
                Some((deadline, _)) => (Some(deadline), Start::Outage),
                None => (None, Start::Registration),
            };
        let stored = store.as_ref().map(Store::load).transpose()?.unwrap_or_default();
        let was_default = |token: &Token| settings.tokens.was_default(token);
        let copied =
            store.as_ref().map(|it| it.copied_tokens(&stored, was_default)).unwrap_or_default();
        let mut registry = restore_services(stored.services, &copied);
        registry.ports.chosen = store.as_ref().map(Store::ports).unwrap_or_default();
        let sidecars = registry.services().values().filter(|it| it.is_sidecar);
        for id in Vec::from_iter(sidecars.map(|it| it.service.id.clone())) {
            registry.note_port(&id, settings.sidecar_ports.as_ref(), false);
        }
        registry.ports.is_starting = true;
        let local = Arc::new_cyclic(|this| {
            Self::new(settings, store, deadline, registry, send_request, this.clone())
        });
        local.runner.set_start(start);
        local.define(services, checks).await?;
        // Stored checks can belong to the services of configuration files.
        for check in stored.checks {
            local.restore_check(check, &copied);
        }
        local.runner.set_start(Start::Registration);
        local.with_registry_mut(|registry| {
            restore_results(registry, &stored.states, SystemTime::now(), Instant::now());
            registry.ports.is_starting = false;
        });
        local.save_ports().await;
        Ok(local)
    }

    /// Lets the checks keep their status if the agent starts again within a few seconds plus
    /// `grace`.
    pub async fn expect_restart(&self, grace: Duration) {
        let Some(deadline) = self.restart_deadline.clone() else { return };
        // The task only fails when the runtime shuts down.
        let _ =
            tokio::task::spawn_blocking(move || deadline.extend(SystemTime::now(), grace)).await;
    }

    /// Keeps the deadline for a restart current while checks depend on it. Runs until dropped.
    pub(super) async fn move_restart_deadline(&self) {
        let mut changes = self.watch();
        loop {
            let (_, periodic) = self.runner.counts();
            if periodic > 0 {
                self.expect_restart(Duration::ZERO).await;
            } else if changes.changed().await.is_err() {
                return;
            }
            tokio::time::sleep(RESTART_DEADLINE_INTERVAL).await;
        }
    }

    /// Replaces the registrations of the previous configuration files. Registrations from the API
    /// are kept.
    ///
    /// # Errors
    /// If a definition is rejected; the preceding ones have been applied.
    pub async fn reload(
        &self,
        services: &[ServiceSpec],
        checks: &[StandaloneCheckSpec],
    ) -> Result<(), OpenError> {
        let defined_services: BTreeSet<_> =
            services.iter().map(service_id).chain(sidecar_ids(services)).collect();
        let (old_services, old_checks) = self.with_registry(|registry| {
            let from_file = |source: Source| source == Source::Local;
            let services = registry.services().values().filter(|entry| from_file(entry.source));
            let services: Vec<_> = services.map(|entry| entry.service.id.clone()).collect();
            // The maintenance check belongs to the agent and has no definition.
            let checks = registry
                .checks()
                .values()
                .filter(|entry| from_file(entry.source) && entry.spec.is_some());
            let checks: Vec<_> = checks.map(|entry| entry.check.clone()).collect();
            (services, checks)
        });
        for id in old_services.iter().filter(|id| !defined_services.contains(*id)) {
            let gone = self.deregister_service(id, &Author::local()).await;
            gone.map_err(|cause| OpenError::Service { name: id.to_string(), cause })?;
        }
        let defined = self.define(services, checks).await;
        // Only once, because each notification makes the watchers read all registrations.
        self.notify();
        self.save_ports().await;
        // Unchanged definitions cause no write, but a reload also repairs the catalog.
        self.sync_now();
        let defined = defined?;
        for check in old_checks.iter().filter(|check| !defined.contains(&check.check_id)) {
            let gone = self.deregister_check(&check.check_id, &Author::local()).await;
            gone.map_err(|cause| OpenError::Check { name: check.name.clone(), cause })?;
        }
        Ok(())
    }

    /// Registers the definitions of configuration files, and returns the IDs of their checks.
    async fn define(
        &self,
        services: &[ServiceSpec],
        checks: &[StandaloneCheckSpec],
    ) -> Result<BTreeSet<CheckId>, OpenError> {
        self.with_registry_mut(|it| it.ports.awaited = sidecar_ids(services).collect());
        let ids = self.define_services(services).await;
        self.with_registry_mut(|it| it.ports.awaited.clear());
        let mut ids = ids?;
        for spec in checks {
            let defined = self.add_check(spec, &Author::local()).await;
            defined.map_err(|cause| OpenError::Check { name: spec.check.name.clone(), cause })?;
            ids.insert(CheckId::new(check_id(spec)));
        }
        for warning in services.iter().filter_map(|spec| self.missing_alias(spec)) {
            tracing::warn!(target: "agent::agent", "{warning}");
        }
        Ok(ids)
    }

    async fn define_services(&self, all: &[ServiceSpec]) -> Result<BTreeSet<CheckId>, OpenError> {
        let mut ids = BTreeSet::new();
        for spec in all {
            let defined = self.add_service(spec, &Author::local(), false).await;
            ids.extend(
                defined
                    .map_err(|cause| OpenError::Service { name: spec.name.to_string(), cause })?,
            );
        }
        Ok(ids)
    }

    /// Adds and starts a stored check, unless a configuration file defines its ID or its service is
    /// gone. A script check only starts if it is still allowed.
    fn restore_check(&self, stored: StoredCheck, copied: &HashSet<Token>) {
        let StoredCheck { mut check, spec, token, is_token_sent, source } = stored;
        let may_be_default = !is_token_sent && copied.contains(&token);
        let id = check.check_id.clone();
        let now = Instant::now();
        check.status = Status::Critical.into();
        // The agent may have a new name, and the catalog refuses checks of another node.
        check.node.clone_from(&self.node().node);
        let is_added = self.with_registry_mut(|registry| {
            if registry.checks().contains_key(&id) {
                return false;
            }
            if !check.service_id.is_empty() && !registry.services().contains_key(&check.service_id)
            {
                tracing::warn!(
                    target: "agent::local", check = %id, service = %check.service_id,
                    "dropped a check without its service"
                );
                return false;
            }
            match spec.clone() {
                Some(spec) => {
                    registry.put_check(BuiltCheck { check, spec }, token.clone(), source, now);
                }
                None => registry.put_fixed_check(check, token.clone(), now),
            }
            registry
                .checks
                .get_mut(&id)
                .into_iter()
                .for_each(|it| it.may_be_default = may_be_default);
            registry.expose_if_routable(&id, &self.settings.expose_ports);
            true
        });
        if let Some(spec) = spec.filter(|_| is_added) {
            self.start_check(&id, &spec, &token, source, now);
        }
    }
}

pub(super) fn service_id(spec: &ServiceSpec) -> ServiceId {
    if spec.id.is_empty() { ServiceId::new(&*spec.name) } else { spec.id.clone() }
}

fn sidecar_ids(services: &[ServiceSpec]) -> impl Iterator<Item = ServiceId> {
    services
        .iter()
        .filter(|spec| spec.sidecar().is_some())
        .map(|spec| sidecar_id(&service_id(spec)))
}

fn check_id(spec: &StandaloneCheckSpec) -> &str {
    if spec.check.check_id.is_empty() { &spec.check.name } else { &spec.check.check_id }
}

/// Returns a registry with the stored services. The tokens in `copied` were default tokens.
fn restore_services(services: Vec<StoredService>, copied: &HashSet<Token>) -> Registry {
    let mut registry = Registry::default();
    for mut service in services {
        // Consul stores a sidecar without them, and adds them when it loads the file.
        add_address_tags(&mut service.service);
        let id = service.service.id.clone();
        let may_be_default = !service.is_token_sent && copied.contains(&service.token);
        registry.put_service(service.service, service.token, service.source, service.is_sidecar);
        registry
            .services
            .get_mut(&id)
            .into_iter()
            .for_each(|it| it.may_be_default = may_be_default);
    }
    registry
}

/// Gives TTL checks their last result, if it is still valid. A tag waits for a new heartbeat,
/// because its role may have moved while the agent was down.
fn restore_results(
    registry: &mut Registry,
    states: &BTreeMap<CheckId, StoredCheckState>,
    wall_clock: SystemTime,
    now: Instant,
) {
    for (id, state) in states.iter().filter(|(_, state)| state.is_valid(wall_clock)) {
        let spec = registry.checks().get(id).and_then(|entry| entry.spec.as_ref());
        let spec = spec.filter(|spec| spec.tag().is_none());
        let has_ttl = spec.is_some_and(|spec| matches!(spec.probe(), Ok(Probe::Ttl(_))));
        if let Some(status) = state.status.parse::<Status>().ok().filter(|_| has_ttl) {
            registry.set_result(id, status, &state.output, OutputDelay::None, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_of_consul_gets_its_tagged_addresses() {
        let stored =
            r#"{"Service": {"ID": "s", "Service": "s", "Address": "10.0.0.1", "Port": 7}}"#;
        let registry = restore_services(
            vec![serde_json::from_str(stored).expect("valid JSON")],
            &HashSet::new(),
        );
        let service = &registry.services().values().next().expect("the service").service;
        assert_eq!(service.tagged_addresses["lan_ipv4"].port, 7);
    }
}
