//! Local registrations of this agent: registering, deregistering, check results, and the views for
//! the HTTP API. Changes are stored on disk before they are acknowledged; `sync` writes them to the
//! catalog.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use backend::tokens::Tokens;
use client::dial::Reach;
use client::tls::TlsSettings;
use futures::future::BoxFuture;
use model::owner::{self, OwnerChange};
use model::{CheckId, Locality, Node, NodeService, ServiceId, Status, Token};
use parking_lot::{Mutex, MutexGuard};
use server::acl::objects::WriteSet;
use server::operation::Operation;
use server::request::{Request, RequestError, Response};
use tokio::sync::{Notify, watch};

use super::author::{Author, Grant, LocalNode};
use super::build::{
    Rules, build_service, build_service_as, build_service_checks, build_standalone_check,
};
use super::checks::{CheckContext, Dialers};
use super::commit::Registration;
use super::coverage::Coverage;
use super::downtime::RestartDeadline;
use super::error::LocalError;
use super::expose::rerouted;
use super::keyed_locks::KeyedLocks;
use super::limits::{
    CATALOG_WAIT_MAX, CHECKS_MAX, OUTPUT_EXTRA_BYTES, OUTPUTS_BYTES_MAX, REAP_INTERVAL,
    SERVICES_MAX,
};
use super::probe::Action;
use super::registry::{Change, CheckEntry, OutputDelay, Registry};
use super::sidecar;
use super::spec::{CheckSpec, ServiceSpec, Source, StandaloneCheckSpec};
use super::store::{Changes, Store, StoreError, StoredCheck, StoredCheckState};
use crate::check_runner::Runner;
use crate::checks::{Outcome, output};

/// Settings for local registrations.
#[derive(Clone, Debug)]
pub struct LocalSettings {
    /// Catalog record of the node: ID, name, address, tagged addresses and metadata.
    pub node: Node,
    /// Allow script checks over HTTP.
    pub script_checks: bool,
    /// Allow script checks from files.
    pub local_script_checks: bool,
    /// Maximum delay of changes in check output; zero disables the delay.
    pub check_update_interval: Duration,
    /// Maximum size of stored check output in bytes.
    pub check_output_max_size: usize,
    /// Do not store check output.
    pub discard_check_output: bool,
    /// Tokens for registrations without their own token.
    pub tokens: Arc<Tokens>,
    /// Port range for sidecars without a port; `None` if they must specify one.
    pub sidecar_ports: Option<RangeInclusive<u16>>,
    /// Port range in which proxies expose the endpoints of checks.
    pub expose_ports: RangeInclusive<u16>,
    /// CA certificates and client certificate for checks over TLS, if they use the agent's.
    pub check_tls: Option<TlsSettings>,
    /// Addresses that restricted checks may connect to.
    pub restricted_reach: Reach,
    /// Restrict the checks that callers register from any address but loopback.
    pub restricts_remote_checks: bool,
    /// Time in critical state after which a service is removed if its check sets none; zero for
    /// never.
    pub deregister_critical_after: Duration,
    /// Half-life of the penalty for flapping checks; zero disables damping.
    pub flap_half_life: Duration,
    /// Stamp registrations, and let a supervisor bind them to owners; see [`model::owner`].
    pub tracks_owners: bool,
    /// No agent has run on the data directory, so the time since the last results is unknown.
    pub is_first_start: bool,
}

impl Default for LocalSettings {
    fn default() -> Self {
        Self {
            node: Node::default(),
            script_checks: false,
            local_script_checks: false,
            check_update_interval: Duration::from_secs(300),
            check_output_max_size: 4096,
            discard_check_output: false,
            tokens: Arc::default(),
            sidecar_ports: None,
            expose_ports: 21_500..=21_755,
            check_tls: None,
            restricted_reach: Reach::remote(),
            restricts_remote_checks: false,
            deregister_critical_after: Duration::ZERO,
            flap_half_life: Duration::ZERO,
            tracks_owners: false,
            is_first_start: false,
        }
    }
}

/// Function that sends a request to the servers.
pub type ServerCall =
    Arc<dyn Fn(Request) -> BoxFuture<'static, Result<Response, RequestError>> + Send + Sync>;

/// Executes an operation on the servers of this datacenter.
pub(crate) async fn execute<T>(
    call: &ServerCall,
    token: Token,
    operation: Operation<T>,
) -> Result<T, RequestError> {
    let (request, decoder) = operation.into_request("", token);
    decoder.decode(call(request).await?)
}

/// Local registrations of this agent.
pub struct LocalAgent {
    pub(super) settings: LocalSettings,
    /// Current catalog record of the node.
    node: ArcSwap<Node>,
    discards_output: AtomicBool,
    /// The agent has withdrawn its tags.
    pub(super) is_stopping: AtomicBool,
    /// Held while the chosen ports are written.
    pub(super) saving_ports: tokio::sync::Mutex<()>,
    pub(super) store: Option<Store>,
    pub(super) restart_deadline: Option<Arc<RestartDeadline>>,
    pub(super) runner: Runner,
    coverage: Coverage,
    registry: Mutex<Registry>,
    changes: watch::Sender<u64>,
    /// Last change that was written to the catalog or rejected by it; `None` until the first
    /// synchronization.
    synced: watch::Sender<Option<u64>>,
    pub(super) sync_report: watch::Sender<verdict::sync::SyncReport>,
    /// Number of writes that the servers have accepted or refused.
    pub(super) responses: AtomicU64,
    full_sync: Notify,
    /// Locks by the name of the registration, so that disk and memory stay consistent.
    mutations: KeyedLocks,
}

impl LocalAgent {
    pub(super) fn new(
        settings: LocalSettings,
        store: Option<Store>,
        restart_deadline: Option<RestartDeadline>,
        registry: Registry,
        send_request: Option<ServerCall>,
        this: Weak<Self>,
    ) -> Self {
        Self {
            coverage: Coverage::new(send_request.clone()),
            runner: Runner::new(
                this,
                CheckContext::new(settings.check_tls.clone(), settings.restricted_reach),
                send_request,
                settings.flap_half_life,
            ),
            node: ArcSwap::from_pointee(settings.node.clone()),
            discards_output: AtomicBool::new(settings.discard_check_output),
            is_stopping: AtomicBool::new(false),
            saving_ports: tokio::sync::Mutex::default(),
            settings,
            store,
            restart_deadline: restart_deadline.map(Arc::new),
            registry: Mutex::new(registry),
            changes: watch::Sender::new(0),
            synced: watch::Sender::new(None),
            sync_report: watch::Sender::default(),
            responses: AtomicU64::new(0),
            full_sync: Notify::new(),
            mutations: KeyedLocks::new(),
        }
    }

    /// Returns the catalog record of the node.
    #[must_use]
    pub fn node(&self) -> Arc<Node> {
        self.node.load_full()
    }

    /// Applies reloadable settings: the metadata of the node, and whether check output is
    /// discarded.
    pub fn reconfigure(&self, meta: &model::TextMap, discard_check_output: bool) {
        self.discards_output.store(discard_check_output, Ordering::Relaxed);
        let old = self.node();
        let mut meta = meta.clone();
        // Keep the metadata that the agent adds itself.
        meta.extend(
            old.meta
                .iter()
                .flatten()
                .filter(|(key, _)| key.starts_with("consul-"))
                .map(|(k, v)| (k.clone(), v.clone())),
        );
        if old.meta.as_ref() != Some(&meta) {
            self.node.store(Arc::new(Node { meta: Some(meta), ..(*old).clone() }));
            self.sync_now();
        }
    }

    /// Sets the locality of the node. The next [`Self::reload`] publishes it.
    pub fn set_locality(&self, locality: Option<Locality>) {
        self.node.store(Arc::new(Node { locality, ..Node::clone(&self.node()) }));
    }

    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> &LocalSettings {
        &self.settings
    }

    /// Returns the source of the connections of checks.
    #[must_use]
    pub fn dialers(&self) -> &Arc<Dialers> {
        self.runner.context.dialers()
    }

    /// Returns the token for the agent's own requests: updating the node's record and reading the
    /// catalog.
    #[must_use]
    pub fn agent_token(&self) -> Token {
        self.settings.tokens.agent()
    }

    /// Returns the token for services and checks without their own token.
    #[must_use]
    pub fn default_token(&self) -> Token {
        self.settings.tokens.default_token()
    }

    /// Calls `read` with the registry. The closure must be short and must not block.
    pub fn with_registry<T>(&self, read: impl FnOnce(&Registry) -> T) -> T {
        read(&self.lock())
    }

    pub(super) fn with_registry_mut<T>(&self, change: impl FnOnce(&mut Registry) -> T) -> T {
        change(&mut self.lock())
    }

    /// Changes the registry in the name of an author.
    pub(super) fn change_as<T>(
        &self,
        author: &Author,
        change: impl FnOnce(&mut Registry) -> T,
    ) -> T {
        author.context().enter(|| self.with_registry_mut(change))
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock()
    }

    /// Returns the number of running TTL checks and of all other running checks.
    #[must_use]
    pub fn running_checks(&self) -> (usize, usize) {
        self.runner.counts()
    }

    /// Returns a receiver that is notified after every change of a service or check.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub(super) fn notify(&self) {
        self.changes.send_modify(|change| *change += 1);
    }

    /// Waits until the catalog has accepted or rejected all current registrations. Waits at most
    /// [`CATALOG_WAIT_MAX`], so that registering also works without servers.
    pub async fn wait_for_sync(&self) {
        // Ignore the timeout: the registration is stored locally in any case.
        let _ = tokio::time::timeout(CATALOG_WAIT_MAX, self.synchronized()).await;
    }

    /// Like [`Self::wait_for_sync`], without a time limit.
    pub(super) async fn synchronized(&self) {
        let change = *self.changes.borrow();
        let mut synced = self.synced.subscribe();
        // The sender lives as long as `self`.
        drop(synced.wait_for(|synced| synced.is_none_or(|it| it >= change)).await);
    }

    pub(super) fn mark_synced(&self, change: u64) {
        self.synced.send_replace(Some(change));
    }

    /// Starts a full comparison with the catalog now, for example after servers were found.
    pub fn sync_now(&self) {
        self.full_sync.notify_one();
    }

    pub(super) async fn full_sync_wanted(&self) {
        self.full_sync.notified().await;
    }

    /// Registers a service with its checks and replaces one with the same ID. Existing checks of
    /// the service are kept unless `replace_checks` is set.
    ///
    /// # Errors
    /// If the definition is rejected or cannot be stored. Nothing has changed then.
    pub async fn register_service(
        &self,
        spec: &ServiceSpec,
        author: &Author,
        replace_checks: bool,
    ) -> Result<(), LocalError> {
        // Some programs repeat their registration every few seconds.
        let was_reported = self.missing_alias(spec).is_some();
        let added = self.add_service(spec, author, replace_checks).await;
        if !was_reported && let Some(warning) = self.missing_alias(spec) {
            tracing::warn!(target: "agent::agent", "{warning}");
        }
        added?;
        self.notify();
        self.save_ports().await;
        Ok(())
    }

    /// Like [`Self::register_service`]. The caller must notify the watchers. Returns the IDs of the
    /// checks of the service and its sidecar.
    pub(super) async fn add_service(
        &self,
        spec: &ServiceSpec,
        author: &Author,
        replace_checks: bool,
    ) -> Result<Vec<CheckId>, LocalError> {
        let mut service = build_service(spec)?;
        let checks = build_service_checks(&self.settings.node.node, &service, spec)?;
        let _alone = match spec.sidecar() {
            // Prevents two sidecars from choosing the same port.
            Some(_) => self.mutations.lock_all().await,
            None => {
                let names = checks.iter().map(|built| built.check.check_id.as_str());
                self.mutations.lock(names.chain([service.id.as_str()])).await
            }
        };
        self.with_registry(|registry| {
            if let Some(stored) = registry.services().get(&service.id) {
                owner::inherit(&mut service, &stored.service);
            }
            if author.source == Source::Remote && !replace_checks {
                registry.drop_copied_tags(&mut service, &checks);
            }
        });
        let sidecar = spec
            .sidecar()
            .map(|given| self.build_sidecar(given, &service, spec, author.source))
            .transpose()?;
        let mut all = vec![Registration::new(service, checks, spec.token.clone(), author.source)];
        all.extend(sidecar);
        if self.admit(author, &all).await? == Grant::Registration || author.is_restricted {
            all.iter_mut()
                .flat_map(|it| &mut it.checks)
                .for_each(|it| it.spec.is_restricted = true);
        }
        let ids = all
            .iter()
            .flat_map(|it| &it.checks)
            .map(|built| built.check.check_id.clone())
            .collect();
        author.context().scope(self.put_services(all, replace_checks)).await?;
        Ok(ids)
    }

    /// Authorizes services with their checks, before any of them is registered. Returns the weakest
    /// grant.
    async fn admit(&self, author: &Author, all: &[Registration]) -> Result<Grant, LocalError> {
        let mut weakest = Grant::Objects;
        let added: Vec<&NodeService> =
            all.iter().map(|registration| &registration.service).collect();
        for Registration { service, checks, is_sidecar, .. } in all {
            let caller = if *is_sidecar { &author.sidecar } else { &author.caller };
            server::acl::confined::authorize_service(caller, service)
                .map_err(LocalError::Unauthorized)?;
            let author = Author { caller: caller.clone(), ..author.clone() };
            let grant = self
                .authorize(&author, &added, |written, node| {
                    written.put_service(node, service);
                    checks.iter().for_each(|check| node.put_check(written, check));
                })
                .await?;
            weakest = weakest.min(grant);
        }
        let mut checks = all.iter().flat_map(|registration| &registration.checks);
        checks.try_for_each(|check| self.allow_script(&check.spec, author.source))?;
        Ok(weakest)
    }

    /// Authorizes the objects that `collect` adds to a write set. The caller must hold the locks of
    /// their IDs.
    pub(super) async fn authorize(
        &self,
        author: &Author,
        added: &[&NodeService],
        collect: impl FnOnce(&mut WriteSet, &LocalNode<'_>),
    ) -> Result<Grant, LocalError> {
        let node = &self.settings.node.node;
        let default = self.default_token();
        let locally = self.with_registry(|registry| {
            self.coverage.prune(registry);
            LocalNode {
                node,
                registry,
                added,
                default: &default,
                is_privileged: false.into(),
                is_renewal: false.into(),
            }
            .authorize(author, collect)
        });
        let (grant, claims) = locally.map_err(LocalError::Unauthorized)?;
        for (claim, mut denial) in claims {
            if !Box::pin(self.coverage.covers(&claim)).await.map_err(LocalError::Unconfirmed)? {
                let cause = " (the rule registration covers neither the mesh nor servers)";
                denial.message.push_str(cause);
                return Err(LocalError::Unauthorized(denial));
            }
        }
        Ok(grant)
    }

    /// Returns the sidecar of a service as a registration.
    fn build_sidecar(
        &self,
        given: &ServiceSpec,
        service: &NodeService,
        spec: &ServiceSpec,
        source: Source,
    ) -> Result<Registration, LocalError> {
        let mut sidecar = sidecar::definition(given, service, &spec.token);
        let may_guess_port = sidecar.port < 1 && source == Source::Local;
        if sidecar.port < 1 {
            let range = self.settings.sidecar_ports.as_ref();
            sidecar.port = self.with_registry(|it| it.sidecar_port(&sidecar.id, range))?.into();
        }
        if sidecar::has_default_checks(&sidecar) {
            sidecar.checks = sidecar::default_checks(&sidecar, &service.id);
        }
        let built = build_service_as(&sidecar, Rules::OfSidecars)?;
        let checks = build_service_checks(&self.settings.node.node, &built, &sidecar)?;
        let registration = Registration::new(built, checks, sidecar.token, source);
        Ok(Registration { is_sidecar: true, may_guess_port, ..registration })
    }

    /// Removes a service with its checks and its sidecar. Returns whether it existed.
    ///
    /// # Errors
    /// If the ID is empty, or the removal cannot be stored.
    pub async fn deregister_service(
        &self,
        id: &ServiceId,
        author: &Author,
    ) -> Result<bool, LocalError> {
        if id.is_empty() {
            return Err(LocalError::MissingServiceId);
        }
        let _alone = self.hold(id).await;
        let sidecar = sidecar::sidecar_id(id);
        self.authorize(author, &[], |written, node| {
            // A sidecar is a part of its service.
            written.change_service(
                node,
                if node.registry.services().contains_key(id) { id } else { &sidecar },
            );
        })
        .await?;
        author.context().scope(self.remove_with_sidecar(id)).await
    }

    /// Binds a service of the HTTP API to its owner, or removes it. The change must be authorized.
    /// Returns false if the service is not the expected registration.
    ///
    /// # Errors
    /// If the owner is invalid, or the change cannot be stored.
    pub async fn change_owner(&self, change: &OwnerChange) -> Result<bool, LocalError> {
        let id = &change.service_id;
        let _alone = self.hold(id).await;
        let entry = self.with_registry(|registry| registry.services().get(id).cloned());
        let Some(entry) =
            entry.filter(|it| it.source == Source::Remote && change.matches(&it.service))
        else {
            return Ok(false);
        };
        if change.ended {
            tracing::info!(target: "agent::local", service = %id, "deregistering a service whose owner has ended");
            return self.remove_with_sidecar(id).await;
        }
        let service = change.bind(&entry.defined);
        service.validate()?;
        server::cost::check_service_limits(&service)?;
        self.put_services(vec![Registration { service, ..Registration::of(&entry) }], false)
            .await?;
        self.notify();
        Ok(true)
    }

    /// Locks a service, its sidecar, and the checks of both.
    async fn hold(&self, id: &ServiceId) -> Vec<tokio::sync::MutexGuard<'_, ()>> {
        let sidecar = sidecar::sidecar_id(id);
        let names = || {
            self.with_registry(|registry| {
                let checks = [registry.checks_of(id), registry.checks_of(&sidecar)].concat();
                let checks = checks.iter().map(|check| check.as_str().to_owned());
                checks
                    .chain([id.as_str().to_owned(), sidecar.as_str().to_owned()])
                    .collect::<Vec<String>>()
            })
        };
        loop {
            let wanted = names();
            let guards = self.mutations.lock(wanted.iter().map(String::as_str)).await;
            // Checks may have been added or removed while waiting for the locks.
            if names() == wanted {
                return guards;
            }
        }
    }

    /// Registers a check and replaces one with the same ID, whose status it keeps.
    ///
    /// # Errors
    /// If the definition is rejected or cannot be stored. Nothing has changed then.
    pub async fn register_check(
        &self,
        spec: &StandaloneCheckSpec,
        author: &Author,
    ) -> Result<(), LocalError> {
        self.add_check(spec, author).await?;
        self.notify();
        Ok(())
    }

    /// Like [`Self::register_check`]. The caller must notify the watchers.
    pub(super) async fn add_check(
        &self,
        spec: &StandaloneCheckSpec,
        author: &Author,
    ) -> Result<(), LocalError> {
        let node = &self.settings.node.node;
        let source = author.source;
        // Report errors of the check itself before errors of its service.
        let id = build_standalone_check(node, spec, None)?.check.check_id;
        let _alone = self.mutations.lock([id.as_str(), spec.service_id.as_str()]).await;
        let service = self.with_registry(|registry| {
            self.has_capacity(registry, 0, 1)?;
            if spec.service_id.is_empty() {
                return Ok(None);
            }
            let known = registry.services().get(&spec.service_id);
            let entry =
                known.ok_or_else(|| LocalError::UnknownServiceOfCheck(spec.service_id.clone()))?;
            Ok::<_, LocalError>(Some(entry.defined.clone()))
        })?;
        let mut built = build_standalone_check(node, spec, service.as_deref())?;
        let grant =
            self.authorize(author, &[], |written, node| node.put_check(written, &built)).await?;
        built.spec.is_restricted |= grant == Grant::Registration || author.is_restricted;
        self.allow_script(&built.spec, source)?;
        self.with_registry(|registry| {
            registry.check_capacity(service.as_deref(), std::slice::from_ref(&built), &[])
        })?;
        let token = spec.token.clone();
        let mut changes = Changes::default();
        changes.expect_results(std::slice::from_ref(&built));
        match source {
            Source::Remote => changes.checks.push(StoredCheck::of(&built, &token)),
            Source::Local => changes.removed_definitions.push(id),
        }
        self.commit(changes).await?;
        let now = Instant::now();
        let id = built.check.check_id.clone();
        let check_spec = built.spec.clone();
        let is_started = self.stop_replaced(&built, &token);
        self.change_as(author, |registry| {
            registry.put_check(built, token.clone(), source, now);
            registry.expose_if_routable(&id, &self.settings.expose_ports);
        });
        if is_started {
            self.start_check(&id, &check_spec, &token, source, now);
        }
        Ok(())
    }

    /// Removes a check. Returns whether it existed.
    ///
    /// # Errors
    /// If the ID is empty, or the removal cannot be stored.
    pub async fn deregister_check(
        &self,
        id: &CheckId,
        author: &Author,
    ) -> Result<bool, LocalError> {
        if id.is_empty() {
            return Err(LocalError::MissingCheckId);
        }
        let _alone = self.mutations.lock([id.as_str()]).await;
        if !self.with_registry(|registry| registry.checks().contains_key(id)) {
            return Ok(false);
        }
        self.authorize(author, &[], |written, node| written.change_check(node, id)).await?;
        self.commit(Changes { removed_checks: vec![id.clone()], ..Changes::default() }).await?;
        self.runner.stop(id);
        self.change_as(author, |registry| registry.remove_check(id));
        self.notify();
        Ok(true)
    }

    /// Sets the result of a TTL check and restarts its TTL.
    ///
    /// # Errors
    /// If the status is invalid, the check is not a TTL check, or the result cannot be stored. The
    /// result applies even then, because a faulty disk must not let the check expire.
    pub async fn update_ttl(
        &self,
        id: &CheckId,
        status: &str,
        text: &str,
        author: &Author,
    ) -> Result<(), LocalError> {
        let alone = self.mutations.lock([id.as_str()]).await;
        self.authorize(author, &[], |written, node| {
            written.change_check(node, id);
            let stored = node.registry.checks().get(id).and_then(CheckEntry::status);
            node.is_renewal.set(stored.is_some_and(|it| it.as_str() == status));
        })
        .await?;
        let status: Status =
            status.parse().map_err(|_| LocalError::InvalidUpdateStatus(status.to_owned()))?;
        let limit = self.with_registry(|registry| {
            let spec = registry.checks().get(id).and_then(|entry| entry.spec.as_ref());
            let agents = self.settings.check_output_max_size;
            spec.map_or(agents, |spec| spec.output_max(agents))
        });
        let text = output::truncate(text, limit);
        let ttl = self
            .runner
            .refresh_ttl(id, &text, Instant::now())
            .ok_or_else(|| LocalError::NotTtl(id.clone()))?;
        author.context().enter(|| self.set_result(id, status, &text));
        if let Some(store) = &self.store {
            let now = SystemTime::now();
            store.stage_state(StoredCheckState::new(
                id.clone(),
                status.to_string(),
                text,
                ttl,
                now,
            ));
        }
        // A slow disk must not delay the next heartbeat.
        drop(alone);
        let id = id.clone();
        self.on_disk(move |store| store.flush_state(&id)).await?;
        Ok(())
    }

    /// Starts a check. All checks start here, so no script runs that the settings forbid.
    pub(super) fn start_check(
        &self,
        id: &CheckId,
        spec: &CheckSpec,
        token: &Token,
        source: Source,
        now: Instant,
    ) {
        if let Err(error) = self.allow_script(spec, source) {
            tracing::warn!(target: "agent::local", check = %id, %error, "cannot run a check");
            return self.runner.stop(id);
        }
        // A result would bring back a withdrawn tag.
        if spec.tag().is_some() && self.is_stopping.load(Ordering::SeqCst) {
            return self.runner.stop(id);
        }
        self.runner.start(
            id,
            spec,
            token,
            spec.output_max(self.settings.check_output_max_size),
            now,
        );
    }

    /// Returns the action of a check, redirected through a proxy if one exposes the checks of its
    /// service.
    pub fn routed(&self, id: &CheckId, action: &Action) -> Option<Action> {
        let (routed, is_changed) = self.with_registry_mut(|registry| {
            let (target, is_changed) = registry.expose(id, &self.settings.expose_ports);
            (target.and_then(|(address, port)| rerouted(action, &address, port)), is_changed)
        });
        if is_changed {
            self.notify();
        }
        routed
    }

    /// Sets the result of a check. Results of removed checks are ignored.
    pub fn set_result(&self, id: &CheckId, status: Status, output: &str) {
        if self.store_result(id, status, output) {
            self.log_status(id, status, output, None);
        }
    }

    /// Like [`Self::set_result`], for a check that this agent has run.
    pub(crate) fn set_outcome(&self, id: &CheckId, outcome: &Outcome) {
        if self.store_result(id, outcome.status, &outcome.output) {
            self.log_status(id, outcome.status, &outcome.output, outcome.cause.as_deref());
        }
    }

    /// Logs the status of a check with its cause, which by default is taken from the output.
    pub(crate) fn log_status(
        &self,
        id: &CheckId,
        status: Status,
        output: &str,
        cause: Option<&str>,
    ) {
        let cause = cause.map(str::to_owned).or_else(|| {
            self.with_registry(|registry| {
                Some(agentless::cause::of_output(&registry.checks().get(id)?.check.kind, output))
            })
        });
        if let Some(tag) = self.with_registry(|it| it.checks().get(id)?.tag().map(str::to_owned)) {
            tracing::info!(target: "agent::checks", check = %id, tag, cause, "Check of a tag is now {status}");
        } else if status == Status::Passing {
            tracing::info!(target: "agent::checks", check = %id, cause, "Check is now passing");
        } else {
            tracing::warn!(target: "agent::checks", check = %id, cause, "Check is now {status}");
        }
    }

    /// Stores the result of a check, and returns whether its status has changed.
    fn store_result(&self, id: &CheckId, status: Status, output: &str) -> bool {
        let settings = &self.settings;
        let output = if self.discards_output.load(Ordering::Relaxed) { "" } else { output };
        let delay = match settings.check_update_interval {
            Duration::ZERO => OutputDelay::None,
            interval => OutputDelay::After(interval / 2 + interval.mul_f64(rand::random::<f64>())),
        };
        let change = self.with_registry_mut(|registry| {
            let limit = settings.check_output_max_size.saturating_add(OUTPUT_EXTRA_BYTES);
            let limit = limit.min(OUTPUTS_BYTES_MAX / registry.checks().len().max(1));
            registry.set_result(id, status, &output::truncate(output, limit), delay, Instant::now())
        });
        if matches!(change, Some(Change::Status | Change::Output)) {
            self.notify();
        }
        change == Some(Change::Status)
    }

    /// Removes services that have been critical for longer than `DeregisterCriticalServiceAfter`.
    /// Runs until dropped.
    pub async fn reap_critical_services(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REAP_INTERVAL).await;
            let default = self.settings.deregister_critical_after;
            for service in
                self.with_registry(|it| it.critical_for_too_long(default, Instant::now()))
            {
                tracing::info!(target: "agent::agent", %service, "deregistering a service that stayed critical for too long");
                if let Err(error) = self.deregister_service(&service, &Author::local()).await {
                    tracing::error!(target: "agent::agent", %service, %error, "failed to deregister a critical service");
                }
            }
        }
    }

    /// Runs the background tasks of registrations (expiring TTLs, evaluating aliases, removing
    /// critical services) until dropped.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(
                budget::RequestContext::caused_by(model::history::CRITICAL_TOO_LONG)
                    .scope(Arc::clone(&self).reap_critical_services()),
                self.move_restart_deadline(),
                self.keep_ports_saved(),
                self.runner.expire_ttls(),
                self.runner.follow_aliases(self.watch())
            );
        })
    }

    pub(super) async fn on_disk(
        &self,
        act: impl FnOnce(&Store) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        let Some(store) = self.store.clone() else { return Ok(()) };
        match tokio::task::spawn_blocking(move || act(&store)).await {
            Ok(result) => result,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }

    pub(super) async fn alone(&self) -> Vec<tokio::sync::MutexGuard<'_, ()>> {
        self.mutations.lock_all().await
    }

    fn allow_script(&self, spec: &CheckSpec, source: Source) -> Result<(), LocalError> {
        let settings = &self.settings;
        match source {
            _ if !spec.is_script() => Ok(()),
            Source::Remote if settings.script_checks => Ok(()),
            Source::Local if settings.local_script_checks => Ok(()),
            Source::Remote if settings.local_script_checks => {
                Err(LocalError::RemoteScriptsDisabled)
            }
            Source::Local | Source::Remote => Err(LocalError::ScriptsDisabled),
        }
    }

    pub(super) fn has_capacity(
        &self,
        registry: &Registry,
        services: usize,
        checks: usize,
    ) -> Result<(), LocalError> {
        if registry.services().len() + services > SERVICES_MAX {
            return Err(LocalError::Full("16384 services"));
        }
        if registry.checks().len() + checks > CHECKS_MAX {
            return Err(LocalError::Full("65536 checks"));
        }
        Ok(())
    }
}
