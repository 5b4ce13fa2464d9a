//! Choice between a local and a shared registration on a server with `shared_services`. A
//! registration stays local if it describes the server's own machine.

use std::net::IpAddr;
use std::sync::Arc;

use agentless::definition::{has_local_target, is_local_host};
use futures::future::BoxFuture;
use model::agentless::{Origin, ProbedCheck, SharedChange, SharedRegistration, TargetRules};
use model::{CheckDefinition, HealthCheck, NodeName, NodeService, ServiceId};
use server::operation;

use crate::build::{build_service, build_service_checks, build_standalone_check};
use crate::credential::{Credential, with_tokens};
use crate::limits::MOVE_BACKOFF;
use crate::{
    Author, CheckSpec, InvalidCheck, LocalAgent, LocalError, Probe, Registry, ServerCall,
    ServiceSpec, Source, StandaloneCheckSpec,
};

/// Knowledge of a server about what is its own.
#[derive(Clone)]
pub struct Sharing {
    /// Rules that say which addresses are local.
    pub targets: &'static TargetRules,
    /// Advertised address of the server.
    pub own_address: IpAddr,
    /// Returns whether the server takes the heartbeats for a local check with this ID without
    /// asking a leader: it knows none, and no shared check with the ID.
    pub takes_heartbeats_alone: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

/// Application that has sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// Its address, which is the same at each server; `None` for a Unix socket.
    pub address: Option<IpAddr>,
    /// True if it is on the machine of this server.
    pub is_own: bool,
}

impl Sender {
    /// Returns the address of a service, which defaults to the address of a remote sender.
    #[must_use]
    pub fn address_of(self, spec: &ServiceSpec) -> String {
        match self.address {
            Some(ip) if spec.address.is_empty() && !self.is_own => ip.to_string(),
            _ => spec.address.clone(),
        }
    }
}

impl Sharing {
    /// Returns the sender from the other end of a connection, and from the clients that proxies
    /// name, if the request has such a header. A client can add to that list, so it is never local
    /// then.
    #[must_use]
    pub fn sender(&self, peer: Option<IpAddr>, forwarded: Option<&[IpAddr]>) -> Sender {
        let peer = peer.map(|ip| ip.to_canonical());
        let is_own =
            |ip: IpAddr| ip.is_loopback() && self.targets.is_local(ip) || ip == self.own_address;
        let mut named = forwarded.into_iter().flatten().map(IpAddr::to_canonical);
        Sender {
            address: named.find(|ip| !self.targets.is_local(*ip)).or(peer),
            is_own: forwarded.is_none() && peer.is_none_or(is_own),
        }
    }

    /// Returns the address that identifies a sender. Applications on the machines of
    /// different servers all connect from a loopback address, so they get that of their server.
    #[must_use]
    pub fn address_of(&self, sender: Sender) -> Option<IpAddr> {
        if sender.is_own { Some(self.own_address) } else { sender.address }
    }

    /// Returns the shared form of a service; `None` if it stays local.
    ///
    /// # Errors
    /// If the definition is invalid, or would be shared although a tag follows one of its checks.
    pub fn service(
        &self,
        spec: &ServiceSpec,
        sender: Sender,
    ) -> Result<Option<SharedRegistration>, LocalError> {
        let address = sender.address_of(spec);
        let is_own = sender.is_own;
        if spec.sidecar().is_some() {
            return Ok(None);
        }
        let service = build_service(&ServiceSpec { address, ..spec.clone() })?;
        let built = build_service_checks(&NodeName::default(), &service, spec)?;
        let has_tag = built.iter().any(|it| it.spec.tag().is_some());
        let checks = built.into_iter().map(|it| self.check_of(it.check, &it.spec, is_own));
        match self.registration(service, checks) {
            // Behind a load balancer, each server would keep a copy with its own result.
            Some(_) if has_tag => Err(InvalidCheck::Tag(
                "is not supported for shared services: register the service with a client agent",
            )
            .into()),
            shared => Ok(shared),
        }
    }

    /// Returns the ID and the address that an earlier, shared form of a service would have.
    ///
    /// # Errors
    /// If the definition is invalid.
    pub fn shared_key(
        &self,
        spec: &ServiceSpec,
        sender: Sender,
    ) -> Result<Option<(ServiceId, String)>, LocalError> {
        let address = sender.address_of(spec);
        if address.is_empty() || is_local_host(&address, self.targets) {
            return Ok(None);
        }
        Ok(Some((build_service(spec)?.id, address)))
    }

    /// Returns the shared form of a check; `None` if it stays local.
    ///
    /// # Errors
    /// If the definition is invalid.
    pub fn check(
        &self,
        spec: &StandaloneCheckSpec,
        sender: Sender,
    ) -> Result<Option<ProbedCheck>, LocalError> {
        let built = build_standalone_check(&NodeName::default(), spec, None)?;
        let check = HealthCheck { service_id: spec.service_id.clone(), ..built.check };
        let is_local = sender.is_own && spec.service_id.is_empty() || spec.check.tag().is_some();
        // The check of a shared instance cannot stay here, so the leader must refuse its target.
        Ok(self.check_of(check, &built.spec, false).filter(|_| !is_local))
    }

    fn registration(
        &self,
        service: NodeService,
        checks: impl Iterator<Item = Option<ProbedCheck>>,
    ) -> Option<SharedRegistration> {
        // The configuration of a proxy comes from the agent that has its registration.
        let is_elsewhere = !service.address.is_empty()
            && !is_local_host(&service.address, self.targets)
            && service.socket_path.is_empty()
            && service.kind.is_empty();
        let checks = checks.collect::<Option<_>>().filter(|_| is_elsewhere)?;
        Some(SharedRegistration { service, checks, ..SharedRegistration::default() })
    }

    /// Converts a check, unless it needs this machine. If the caller is elsewhere, a loopback
    /// target is a mistake, which the leader reports.
    fn check_of(
        &self,
        mut check: HealthCheck,
        spec: &CheckSpec,
        is_own: bool,
    ) -> Option<ProbedCheck> {
        let probe = match spec.probe().ok()? {
            Probe::Ttl(_) => None,
            Probe::Repeated(action, timing) => Some(action.into_network(timing.thresholds)?),
            Probe::Alias { .. } => return None,
        };
        if is_own && probe.as_ref().is_some_and(|it| has_local_target(it, self.targets)) {
            return None;
        }
        check.show_timing(spec.interval, spec.timeout);
        let definition = CheckDefinition {
            interval: spec.interval,
            timeout: spec.timeout,
            ttl: spec.ttl,
            deregister_critical_service_after: spec.deregister_critical_service_after,
            output_max_size: u64::try_from(spec.output_max_size).unwrap_or(0),
            ..CheckDefinition::default()
        };
        Some(ProbedCheck { check: HealthCheck { definition: definition.into(), ..check }, probe })
    }

    /// Returns the shared form of a service in the registry, with its token and its revision.
    fn copy(
        &self,
        registry: &Registry,
        id: &ServiceId,
    ) -> Option<(SharedRegistration, Credential, u64)> {
        let entry = registry.services().get(id)?;
        let has_proxy = registry.services().contains_key(&crate::sidecar::sidecar_id(id));
        if entry.source != Source::Remote || has_proxy || entry.service.address.is_empty() {
            return None;
        }
        let own = registry.checks().values().filter(|it| it.check.service_id == *id);
        let checks = own.map(|it| match &it.spec {
            Some(spec) if it.source == Source::Remote && spec.tag().is_none() => {
                self.check_of((*it.check).clone(), spec, true)
            }
            Some(_) => None,
            None => Some(ProbedCheck::from(&*it.check)),
        });
        let registration = self.registration((*entry.service).clone(), checks)?;
        Some((
            SharedRegistration { is_copy: true, ..registration },
            entry.credential(),
            entry.revision,
        ))
    }

    /// Shares the registrations that this server has taken before the cluster could. Copies on
    /// several servers become one instance. Runs until dropped.
    pub fn move_registrations(
        self,
        local: Arc<LocalAgent>,
        call: ServerCall,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut failures = 0;
            let mut changes = local.watch();
            loop {
                tokio::time::sleep(MOVE_BACKOFF.delay(failures)).await;
                changes.borrow_and_update();
                let mut is_done = true;
                for id in local.with_registry(|it| Vec::from_iter(it.services().keys().cloned())) {
                    is_done &= self.move_one(&local, &call, &id).await;
                    tokio::task::yield_now().await;
                }
                failures = if is_done { 0 } else { failures + 1 };
                if is_done && changes.changed().await.is_err() {
                    return;
                }
            }
        })
    }

    /// Returns false if the service can be shared, but is still here.
    async fn move_one(&self, local: &LocalAgent, call: &ServerCall, id: &ServiceId) -> bool {
        let Some((registration, credential, revision)) =
            local.with_registry(|it| self.copy(it, id))
        else {
            return true;
        };
        let shared = with_tokens(local.fallbacks().candidates(&credential), |token| {
            let change = SharedChange::Register(Box::new(registration.clone()));
            crate::agent::execute(call, token, operation::change_shared(Origin::default(), change))
        });
        match shared.await {
            Ok(true) => {
                tracing::info!(target: "agent::local", service = %id, "moved a service to the shared registrations");
                let current = local.with_registry(|it| it.services().get(id).map(|it| it.revision));
                current == Some(revision)
                    && local.deregister_service(id, &Author::local()).await.is_ok()
            }
            Ok(false) => false,
            Err(error) => {
                tracing::warn!(target: "agent::local", service = %id, %error, "cannot share a service, so it stays on this server");
                false
            }
        }
    }
}
