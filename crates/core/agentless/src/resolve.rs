//! Meaning of a request to the agent API for the shared registrations.
//!
//! An ID is only unique for one address, because libraries give all replicas the same one by
//! default. A request that names an ID concerns the only instance with it, or else the caller's
//! instance.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use model::agentless::{
    CALLER_ADDRESS_TAG, List, Origin, ProbedCheck, SharedChange, SharedRegistration, caller_of,
    is_other_host, node_for,
};
use model::owner::{self, OwnerChange};
use model::valid::shown;
use model::{
    CheckDefinition, Deregistration, HealthCheck, Node, NodeName, NodeService, ObjectVerb,
    SERF_CHECK_ID, ServiceAddress, Session, Status, TxnOp, parse_nanos,
};
use server::acl::Caller;
use server::acl::registration::{self, Registered};
use server::acl::rows::can_read;
use server::request::{ErrorKind, RequestError};
use state::{CONSUL_SERVICE, Instance, Object, SERVICE_MAINTENANCE_PREFIX, Share, View, WriteSet};

use crate::definition::validate;
use crate::entry::TTL_EXPIRED;
use crate::limits::{ALL_CHECKS, CHECKS, DEPARTURES_MAX, NAMESAKES};
use crate::runners::hash;
use crate::settings::Settings;

/// Stored caller of a registration that a server has moved, or got through a Unix socket.
const UNKNOWN_CALLER: &str = "0.0.0.0";

/// Work of the leader for a request.
#[derive(Debug)]
pub enum Action {
    /// None: the request concerns nothing that is shared.
    NotShared,
    /// None: the state is already as requested.
    Nothing,
    /// Authorize and write a registration, and then remove the instances that it succeeds.
    Share(Box<Share>, Vec<Deregistration>),
    /// Authorize and write a removal.
    Remove(Deregistration),
    /// Take an authorized heartbeat.
    Heartbeat(Arc<HealthCheck>, Status, String),
    /// Authorize and create a session.
    CreateSession(Box<Session>),
    /// Write an authorized compare-and-set operation on an instance.
    Replace(Box<TxnOp>),
}

/// Callers whose instances were removed. A replica that is gone must not keep another one alive,
/// or deregister it, because that is now the only one with its ID.
#[derive(Default)]
pub struct Departures {
    /// Index up to which instances belong to others, and the hash of the removed address, by the
    /// hash of a service, an ID and a caller.
    removed: BTreeMap<u64, (u64, u64)>,
    /// Hashes, oldest first.
    order: VecDeque<u64>,
}

impl Departures {
    /// Records an instance that is about to be removed.
    pub fn add(&mut self, view: &View, instance: &Instance) {
        let service = &instance.service;
        let caller = Some(caller_of(service)).filter(|it| *it != UNKNOWN_CALLER);
        let caller = caller.unwrap_or(&service.address);
        // The address of a proxy can also belong to later instances. With a host name, a proxy
        // cannot be recognized; a 404 for it does less harm than the removal of another replica.
        let is_proxy = is_other_host(caller, &service.address);
        let index = if is_proxy { view.index() } else { u64::MAX };
        if !is_proxy || view.shared_instances_with(&service.id).nth(1).is_some() {
            self.insert(Self::key(service, caller), index, &service.address);
        }
        // Replicas with different IDs can have checks with the same one.
        for check in instance.checks.iter().filter(|it| !it.service_id.is_empty()) {
            let is_derived = check.check_id.starts_with(&format!("service:{}", service.id));
            if !is_proxy && !is_derived || Self::has_namesake(view, check) {
                self.insert(Self::check_key(check, caller), index, &check.node);
            }
        }
    }

    /// Records that a caller is about to remove a check whose ID other instances have too. The
    /// caller that has registered its instance loses it as well.
    pub fn add_check(&mut self, view: &View, check: &HealthCheck, caller: &str) {
        if Self::has_namesake(view, check) {
            self.insert(Self::check_key(check, caller), view.index(), &check.node);
            if let Some(instance) = view.instance(&check.node, &check.service_id) {
                let owner = caller_of(&instance.service);
                self.insert(Self::check_key(check, owner), view.index(), &check.node);
            }
        }
    }

    /// Records the checks that a registration is about to remove from its instance.
    pub fn add_replaced(&mut self, view: &View, share: &Share, caller: &str) {
        let Some(service) = share.service.as_ref().filter(|_| share.replaces_checks) else {
            return;
        };
        for stored in view.checks_at(&share.node, &service.id) {
            // So far, the caller is only authorized for the service that it names.
            if stored.service_name == service.service
                && share.checks.iter().all(|it| it.check.check_id != stored.check_id)
            {
                self.add_check(view, stored, caller);
            }
        }
    }

    fn has_namesake(view: &View, check: &HealthCheck) -> bool {
        view.shared_checks_with(&check.check_id).nth(1).is_some()
    }

    fn insert(&mut self, key: u64, index: u64, place: &str) {
        if self.removed.insert(key, (index, hash(place))).is_none() {
            self.order.push_back(key);
        }
        if self.order.len() > DEPARTURES_MAX {
            self.order.pop_front().and_then(|oldest| self.removed.remove(&oldest));
        }
    }

    /// The name is part of the key, so that a token for another service has no influence.
    fn key(service: &NodeService, caller: &str) -> u64 {
        hash((service.service.to_lowercase(), service.id.to_lowercase(), caller))
    }

    fn check_key(check: &HealthCheck, caller: &str) -> u64 {
        hash(("check", check.service_name.to_lowercase(), check.check_id.to_lowercase(), caller))
    }

    /// Returns whether a caller has removed another check with the ID of this one.
    fn has_check(&self, caller: &str, check: &HealthCheck) -> bool {
        let removed = self.removed.get(&Self::check_key(check, caller));
        removed.is_some_and(|(index, node)| {
            check.create_index <= *index && hash(&*check.node) != *node
        })
    }

    /// Returns whether a caller had another instance than this one.
    fn has(&self, caller: &str, instance: &Instance) -> bool {
        self.removed.get(&Self::key(&instance.service, caller)).is_some_and(|(index, address)| {
            instance.service.create_index <= *index && hash(&instance.service.address) != *address
        })
    }
}

fn is_self_registered(service: &NodeService) -> bool {
    caller_of(service) == service.address
}

/// Instance or check with the requested ID.
struct Candidate<'a> {
    node: &'a Arc<Node>,
    /// The instance, or the instance of the check.
    instance: Option<&'a Arc<Instance>>,
    check: Option<&'a Arc<HealthCheck>>,
}

impl Candidate<'_> {
    fn address(&self) -> &str {
        self.instance.map_or(&self.node.address, |it| &it.service.address)
    }

    fn is_of(&self, caller: &str) -> bool {
        self.address() == caller || self.instance.is_some_and(|it| caller_of(&it.service) == caller)
    }
}

/// Catalog as far as a change of one instance is concerned. Unlike a view, it does not look at all
/// instances of the service for each heartbeat.
struct Surroundings<'a>(&'a View, Option<&'a NodeService>);

impl Registered for Surroundings<'_> {
    fn is_ordinary_service(&self, name: &str) -> bool {
        self.1.is_some_and(registration::is_ordinary) && !registration::is_in_mesh(self.0, name)
    }

    fn is_ordinary_node(&self, name: &str) -> bool {
        self.0.is_ordinary_node(name)
    }
}

struct Resolver<'a> {
    view: &'a View,
    caller: &'a Caller,
    origin: &'a Origin,
    departures: &'a Departures,
    settings: &'a Settings,
}

fn refusal(text: String) -> RequestError {
    RequestError::new(ErrorKind::BadRequest, text)
}

/// Returns the work for a request.
///
/// # Errors
/// Returns an error if a definition is invalid, a permission is missing, or the request could mean
/// several instances.
pub fn resolve(
    view: &View,
    (caller, origin): (&Caller, &Origin),
    change: &SharedChange,
    departures: &Departures,
    settings: &Settings,
) -> Result<Action, RequestError> {
    let resolver = Resolver { view, caller, origin, departures, settings };
    let removal = |found: &Candidate<'_>| Deregistration {
        node: found.node.node.clone(),
        ..Deregistration::default()
    };
    let action = match change {
        SharedChange::Register(given) => resolver.register(given)?,
        SharedChange::RegisterCheck(given) => resolver.register_check(given)?,
        SharedChange::DeregisterService(id) => resolver.instance(id)?.map(|found| {
            Action::Remove(Deregistration { service_id: id.clone(), ..removal(&found) })
        }),
        SharedChange::DeregisterCheck(id) => resolver.check(id)?.map(|found| {
            Action::Remove(Deregistration { check_id: id.clone(), ..removal(&found) })
        }),
        SharedChange::FindService(id) => resolver.instance(id)?.map(|_| Action::Nothing),
        SharedChange::EndMaintenance(id) => resolver.instance(id)?.map(|found| {
            let check_id = format!("{SERVICE_MAINTENANCE_PREFIX}{id}");
            match view.check(&found.node.node, &check_id) {
                Some(_) => {
                    Action::Remove(Deregistration { check_id: check_id.into(), ..removal(&found) })
                }
                None => Action::Nothing,
            }
        }),
        SharedChange::Heartbeat { id, status, output } => {
            let found = resolver.check(id)?.filter(|found| resolver.may_beat(found));
            let check = found.and_then(|found| found.check);
            check.map(|check| Action::Heartbeat(Arc::clone(check), *status, output.clone()))
        }
        SharedChange::Owner(change) => resolver.change_owner(change)?,
        SharedChange::CreateSession(session) => resolver.session(session)?,
    };
    Ok(action.unwrap_or(Action::NotShared))
}

/// Returns the IDs of the shared entries that a caller sees in a list, in lower case.
#[must_use]
pub fn listed_ids(
    view: &View,
    (caller, origin): (&Caller, &Origin),
    list: List,
) -> BTreeSet<String> {
    match list {
        List::Services => view
            .shared_instances_of_address(origin.listed_address())
            .filter(|it| can_read(caller, &it.node.node, &it.service.service))
            .map(|it| it.service.id.to_lowercase())
            .collect(),
        List::Checks => view
            .shared_checks_of_address(origin.listed_address())
            .filter(|it| can_read(caller, &it.node, &it.service_name))
            .map(|it| it.check_id.to_lowercase())
            .collect(),
    }
}

/// Returns whether an ID alone selects one of the entries that a caller sees in a list.
#[must_use]
pub fn is_usable_id(
    view: &View,
    (caller, origin): (&Caller, &Origin),
    list: List,
    id: &str,
    departures: &Departures,
    settings: &Settings,
) -> bool {
    let resolver = Resolver { view, caller, origin, departures, settings };
    let mut all: Vec<_> = match list {
        List::Services => resolver.instances_with(id).collect(),
        List::Checks => resolver.checks_with(id).collect(),
    };
    all.retain(|it| {
        can_read(caller, &it.node.node, it.instance.map_or("", |it| it.service.service.as_str()))
    });
    let found = resolver.choose(id, all.into_iter(), |_| Ok(())).ok().flatten();
    found.is_some_and(|it| it.check.is_none() || !resolver.is_check_of_replica(&it))
}

impl<'a> Resolver<'a> {
    fn authorize(
        &self,
        object: Object,
        instance: Option<&NodeService>,
    ) -> Result<(), RequestError> {
        let mut objects = WriteSet::default();
        objects.insert(object);
        registration::authorize(self.caller, &objects, &Surroundings(self.view, instance))
    }

    fn may_write(&self, found: &Candidate<'_>) -> Result<(), RequestError> {
        let object = match found.instance {
            Some(instance) => Object::Service(instance.service.service.clone()),
            None => Object::Node(found.node.node.clone()),
        };
        self.authorize(object, found.instance.map(|it| &*it.service))
    }

    fn instance(&self, id: &str) -> Result<Option<Candidate<'a>>, RequestError> {
        self.choose(id, self.instances_with(id), |found| self.may_write(found))
    }

    fn instances_with(&self, id: &str) -> impl Iterator<Item = Candidate<'a>> {
        let all = self.view.shared_instances_with(id);
        all.map(|it| Candidate { node: &it.node, instance: Some(it), check: None })
    }

    fn checks_with(&self, id: &'a str) -> impl Iterator<Item = Candidate<'a>> + use<'a> {
        let view = self.view;
        view.shared_checks_with(id).filter_map(move |check| {
            let instance = view.instance(&check.node, &check.service_id);
            Some(Candidate { node: view.node(&check.node)?, instance, check: Some(check) })
        })
    }

    fn check(&self, id: &'a str) -> Result<Option<Candidate<'a>>, RequestError> {
        let found = self.choose(id, self.checks_with(id), |found| self.may_write(found))?;
        Ok(found.filter(|it| !self.is_check_of_replica(it)))
    }

    /// Returns whether a check belongs to another replica, and only remains because the caller's
    /// own one is gone.
    fn is_check_of_replica(&self, found: &Candidate<'_>) -> bool {
        let Origin { caller, selected, .. } = self.origin;
        if !selected.is_empty() || found.is_of(caller) {
            return false;
        }
        let Some(instance) = found.instance else { return is_other_host(caller, found.address()) };
        let is_own_replica = |it: &Arc<Instance>| {
            it.service.service == instance.service.service
                && (it.service.address == *caller || caller_of(&it.service) == caller)
        };
        found.check.is_some_and(|check| self.departures.has_check(caller, check))
            || self.view.shared_instances_with(&instance.service.id).any(is_own_replica)
    }

    /// Returns whether a heartbeat can be meant for a check. An instance that has registered itself
    /// also sends its own heartbeats, so others come from a replica that must register again.
    fn may_beat(&self, found: &Candidate<'_>) -> bool {
        let Origin { caller, selected, .. } = self.origin;
        !selected.is_empty()
            || !is_other_host(caller, found.address())
            || found.is_of(caller)
            || found.instance.is_some_and(|it| !is_self_registered(&it.service))
    }

    /// Returns whether another replica with the same ID has stayed with a server.
    fn has_local_replica(&self, instance: &Instance) -> bool {
        let own = &instance.service;
        let on_servers = self.view.instances_of(CONSUL_SERVICE);
        on_servers
            .filter_map(|server| self.view.instance(&server.node.node, &own.id))
            .any(|it| it.service.service == own.service && it.service.address != own.address)
    }

    /// Selects among the objects with an ID. Those that the caller may not use do not count, so
    /// that nobody can disturb a service by registering its ID for another one.
    fn choose(
        &self,
        id: &str,
        all: impl Iterator<Item = Candidate<'a>>,
        permits: impl Fn(&Candidate<'_>) -> Result<(), RequestError>,
    ) -> Result<Option<Candidate<'a>>, RequestError> {
        let Origin { caller, selected, has_local } = self.origin;
        let selectable = all.filter(|it| self.origin.selects(&it.node.node, it.address()));
        let is_own = |it: &Candidate<'_>| {
            it.is_of(caller) && !(*has_local && is_other_host(caller, it.address()))
        };
        let (own, others): (Vec<_>, Vec<_>) = selectable.partition(is_own);
        let is_foreign = |it: &Candidate<'_>| {
            let has_sibling = |it| self.departures.has(caller, it) || self.has_local_replica(it);
            selected.is_empty() && (*has_local || it.instance.is_some_and(|it| has_sibling(it)))
        };
        let mut denial = None;
        let mut is_permitted =
            |it: &Candidate<'_>| permits(it).map_err(|error| denial = Some(error)).is_ok();
        let mut found = Vec::from_iter(own.into_iter().filter(&mut is_permitted).take(2));
        // The next request of a replica can come through another proxy than its registration.
        if found.iter().all(|it| is_other_host(caller, it.address())) {
            found.extend(
                others.into_iter().filter(|it| !is_foreign(it) && is_permitted(it)).take(2),
            );
        }
        match found.pop() {
            Some(_) if !found.is_empty() => Err(refusal(format!(
                "several instances have the ID {:?}, and the address of this request does not tell them apart: give each its own ID (in Spring Cloud, spring.cloud.consul.discovery.instance-id), or select one with ?address=, or by its key ID@NODE in /v1/agent/services or /v1/agent/checks",
                shown(id)
            ))),
            Some(only) => Ok(Some(only)),
            None => denial.map_or(Ok(None), Err),
        }
    }

    fn register(&self, given: &SharedRegistration) -> Result<Option<Action>, RequestError> {
        if !self.settings.shares_services {
            return Ok(None);
        }
        let view = self.view;
        let caller = &self.origin.caller;
        let mut service = given.service.clone();
        // The errors below depend on stored instances.
        self.authorize(Object::Service(service.service.clone()), Some(&service))?;
        if service.address.is_empty() || !service.kind.is_empty() {
            return Err(refusal(
                "a shared instance needs an Address, and cannot have a Kind".into(),
            ));
        }
        service.clear_peer();
        service.tagged_addresses.remove(CALLER_ADDRESS_TAG);
        if *caller != service.address {
            // The caller of a moved registration is unknown, so it must not count as the instance.
            let address = if caller.is_empty() { UNKNOWN_CALLER } else { caller }.to_owned();
            let address = ServiceAddress { address, port: 0 };
            service.tagged_addresses.insert(CALLER_ADDRESS_TAG.to_owned(), address);
        }
        let node = node_for(&service.address);
        let stored = view.instance(&node, &service.id);
        if stored.is_some() && given.is_copy {
            return Ok(Some(Action::Nothing));
        }
        if let Some(stored) = stored {
            owner::inherit(&mut service, &stored.service);
        } else {
            NAMESAKES
                .check("this service ID", view.shared_instances_with(&service.id).count() + 1)?;
        }
        let is_same = |it: &&Arc<Instance>| {
            it.service.service == service.service && caller_of(&it.service) == caller
        };
        let mut succeeded = Vec::new();
        for earlier in view.shared_instances_with(&service.id).filter(is_same) {
            let Some(own) = stored else {
                succeeded.extend(succession(earlier)?);
                continue;
            };
            // A predecessor on the caller's host can have expired since the first registration.
            if earlier.service.create_index < own.service.create_index
                && !is_other_host(caller, &earlier.service.address)
            {
                succeeded.extend(succession(earlier).ok().flatten());
            }
        }
        let mut checks = given.checks.clone();
        checks.iter_mut().for_each(|it| it.check.service_id = service.id.clone());
        let share = Share {
            checks: self.admit(&node, checks, given.replaces_checks)?,
            address: service.address.clone(),
            service: Some(service),
            replaces_checks: given.replaces_checks,
            node,
            ..Share::default()
        };
        Ok(Some(Action::Share(Box::new(share), succeeded)))
    }

    /// Returns the write for a supervisor; `None` if the instance has changed since it was read.
    fn change_owner(&self, change: &OwnerChange) -> Result<Option<Action>, RequestError> {
        let node = node_for(&change.expected.address);
        let mut objects = WriteSet::default();
        objects.insert(Object::Node(node.clone()));
        server::acl::objects::authorize(self.caller, &objects)?;
        model::valid::address(&change.owner)?;
        let stored = self.view.instance(&node, &change.service_id);
        Ok(stored.filter(|it| change.matches(&it.service)).map(|stored| {
            let verb = if change.ended { ObjectVerb::DeleteCas } else { ObjectVerb::Cas };
            let service = change.bind(&stored.service);
            Action::Replace(Box::new(TxnOp::Service { verb, node, service }))
        }))
    }

    fn register_check(&self, given: &ProbedCheck) -> Result<Option<Action>, RequestError> {
        let mut given = given.clone();
        let (node, address) = if given.check.service_id.is_empty() {
            let address = &self.origin.caller;
            if !self.settings.shares_services || address.is_empty() {
                return Ok(None);
            }
            self.authorize(Object::Node(node_for(address)), None)?;
            (node_for(address), address.clone())
        } else {
            let Some(found) = self.instance(&given.check.service_id)? else { return Ok(None) };
            given.check.service_id =
                found.instance.map(|it| it.service.id.clone()).unwrap_or_default();
            (found.node.node.clone(), found.address().to_owned())
        };
        let checks = self.admit(&node, vec![given], false)?;
        let share = Share { node, address, checks, ..Share::default() };
        Ok(Some(Action::Share(Box::new(share), Vec::new())))
    }

    /// Validates the checks of one instance or node, and reduces them to what a shared check has.
    fn admit(
        &self,
        node: &NodeName,
        given: Vec<ProbedCheck>,
        replaces_others: bool,
    ) -> Result<Vec<ProbedCheck>, RequestError> {
        let view = self.view;
        CHECKS.check("the registration", given.len())?;
        let checks = Vec::from_iter(given.into_iter().map(|it| reduced(node, it)));
        let mut added = 0;
        for check in &checks {
            if check.check_id.eq_ignore_ascii_case(SERF_CHECK_ID) {
                return Err(refusal(format!(
                    "Invalid check: CheckID: {SERF_CHECK_ID} is reserved"
                )));
            }
            validate(check, &self.settings.targets)?;
            let stored = view.check(node, &check.check_id);
            // Maintenance must be possible at the limits.
            let is_maintenance = !check.service_id.is_empty()
                && check
                    .check_id
                    .strip_prefix(SERVICE_MAINTENANCE_PREFIX)
                    .is_some_and(|id| id.eq_ignore_ascii_case(&check.service_id))
                && check.probe.is_none();
            if !is_maintenance && check.check_id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
                return Err(refusal(format!(
                    "Invalid check: CheckID: the prefix {SERVICE_MAINTENANCE_PREFIX} is reserved"
                )));
            }
            if is_maintenance || stored.is_some_and(|it| it.service_id == check.service_id) {
                continue;
            }
            added += 1;
            NAMESAKES
                .check("this check ID", view.shared_checks_with(&check.check_id).count() + 1)?;
        }
        if let Some(first) = checks.first().filter(|_| added > 0) {
            let others =
                if replaces_others { 0 } else { view.checks_at(node, &first.service_id).count() };
            CHECKS.check("the instance", others + added)?;
            ALL_CHECKS.check("the cluster", view.shared_check_count() + added)?;
        }
        Ok(checks.iter().map(ProbedCheck::from).collect())
    }

    /// Moves a session away from the server that has received it, unless it needs that server.
    fn session(&self, given: &'a Session) -> Result<Option<Action>, RequestError> {
        let is_of_gossip = |id: &model::CheckId| id.as_str() == SERF_CHECK_ID;
        let node = match given.bound_checks().find(|id| !is_of_gossip(id)) {
            Some(id) => {
                let may_use = |it: &Candidate<'_>| {
                    self.authorize(Object::Session(it.node.node.clone()), None)
                };
                // Another service can have a check with this ID, so the caller's checks go first.
                let of_caller = self.checks_with(id).filter(|it| it.is_of(&self.origin.caller));
                let own = self.check(id).ok().flatten();
                let found = match own.or_else(|| self.choose(id, of_caller, may_use).ok()?) {
                    Some(own) => Some(own),
                    _ if self.view.check(&given.node, id).is_some() => None,
                    _ => self
                        .choose(id, self.checks_with(id), may_use)?
                        .filter(|it| it.instance.is_none() || !self.is_check_of_replica(it)),
                };
                found.map(|it| it.node.node.clone())
            }
            // Without a TTL, only the failure of the server would end it.
            None => parse_nanos(&given.ttl)
                .is_ok_and(|ttl| ttl > 0 && self.settings.shares_services)
                .then(|| self.caller.session_node().into()),
        };
        Ok(node.map(|node| {
            let mut session = Session { node, ..given.clone() };
            session.checks.retain(|id| !is_of_gossip(id));
            session.node_checks.iter_mut().for_each(|all| all.retain(|id| !is_of_gossip(id)));
            Action::CreateSession(Box::new(session))
        }))
    }
}

/// Returns the removal of an instance whose caller now registers its ID with another address. It
/// could be a replica behind the same proxy, so it stays unless its heartbeats have stopped.
fn succession(earlier: &Instance) -> Result<Option<Deregistration>, RequestError> {
    let node = &earlier.node.node;
    let service = &earlier.service;
    let mut own = earlier.checks.iter().filter(|it| !it.service_id.is_empty()).peekable();
    if own.peek().is_none() {
        return Err(refusal(format!(
            "the ID {:?} is registered for {}, without a check that could show its end: deregister it first, or give each instance its own ID (in Spring Cloud, spring.cloud.consul.discovery.instance-id)",
            shown(&service.id),
            shown(&service.address)
        )));
    }
    let is_gone = own.any(|it| it.is_critical() && it.output.starts_with(TTL_EXPIRED));
    let node = node.clone();
    let service_id = service.id.clone();
    Ok(is_gone.then(|| Deregistration { node, service_id, ..Deregistration::default() }))
}

/// Returns a check whose public definition only has its times.
fn reduced(node: &NodeName, given: ProbedCheck) -> HealthCheck {
    let given = HealthCheck::from(given);
    let definition = CheckDefinition {
        interval: given.definition.interval,
        timeout: given.definition.timeout,
        ttl: given.definition.ttl,
        deregister_critical_service_after: given.definition.deregister_critical_service_after,
        output_max_size: given.definition.output_max_size,
        ..CheckDefinition::default()
    };
    HealthCheck {
        node: node.clone(),
        status: given.status.known().unwrap_or(Status::Critical).into(),
        output: given.output[..given.output.floor_char_boundary(crate::limits::OUTPUT_BYTES_MAX)]
            .to_owned(),
        definition: definition.into(),
        service_name: model::ServiceName::default(),
        service_tags: Vec::new(),
        exposed_port: 0,
        peer_name: String::new(),
        ..given
    }
}
