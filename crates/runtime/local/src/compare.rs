//! Pure functions for anti-entropy: the differences between this agent and the catalog, and the
//! writes that resolve them.
//!
//! The agent is authoritative for its own node: registrations that it does not know are removed
//! from the catalog, except for the `consul` service and the check of the gossip status, which are
//! managed by the leader.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use model::reserved::SERVERS;
use model::{
    CheckId, Deregistration, HealthCheck, Node, NodeService, NodeServices, Registration,
    SERF_CHECK_ID, ServiceId, TextMap, Token,
};
use server::request::Write;

use super::credential::{Credential, Fallbacks};
use super::limits::{REGISTRATION_BYTES_PER_WRITE_MAX, REGISTRATIONS_PER_WRITE_MAX};
use super::registry::{CheckEntry, Registry, Requester, ServiceEntry};

/// Registrations of this node in the catalog, or `None` if the node is unknown.
pub type Dump = Option<(NodeServices, Vec<Arc<HealthCheck>>)>;

/// Differences between the local state and the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// The catalog record of the node differs.
    pub node: bool,
    /// Services to write.
    pub services: Vec<ServiceId>,
    /// Checks to write.
    pub checks: Vec<CheckId>,
    /// Services to remove.
    pub unknown_services: Vec<ServiceId>,
    /// Checks to remove.
    pub unknown_checks: Vec<CheckId>,
    /// Services whose tags are updated from the catalog (`EnableTagOverride`).
    pub overridden_tags: Vec<(ServiceId, Vec<String>)>,
}

/// Compares all local registrations with the catalog.
#[must_use]
pub fn compare(registry: &Registry, node: &Node, catalog: &Dump) -> Differences {
    let Some((catalog_node, catalog_checks)) = catalog else {
        return Differences {
            node: true,
            services: registry.services().keys().cloned().collect(),
            checks: registry.checks().keys().cloned().collect(),
            ..Differences::default()
        };
    };
    let mut found =
        Differences { node: !is_same_node(node, &catalog_node.node), ..Differences::default() };
    for (id, entry) in registry.services() {
        match catalog_node.services.get(&**id) {
            None => found.services.push(id.clone()),
            Some(theirs) => compare_service(&entry.service, theirs, &mut found),
        }
    }
    for theirs in catalog_node.services.values() {
        if &*theirs.id != SERVERS && !registry.services().contains_key(&theirs.id) {
            found.unknown_services.push(theirs.id.clone());
        }
    }
    let by_id: HashMap<_, _> =
        catalog_checks.iter().map(|check| (&check.check_id, check)).collect();
    let unknown: HashSet<_> = found.unknown_services.iter().collect();
    let rewritten: HashSet<_> = found.services.iter().collect();
    for (id, entry) in registry.checks() {
        // The catalog only copies the name and tags of a service when its check is written.
        let is_outdated = |theirs: &HealthCheck| {
            rewritten.contains(&theirs.service_id)
                && (theirs.service_name != entry.check.service_name
                    || theirs.service_tags != entry.check.service_tags)
        };
        if by_id.get(id).is_none_or(|theirs| !is_same_check(entry, theirs) || is_outdated(theirs)) {
            found.checks.push(id.clone());
        }
    }
    for theirs in catalog_checks {
        // Removing a service also removes its checks.
        let goes_anyway = unknown.contains(&theirs.service_id);
        if &*theirs.check_id != SERF_CHECK_ID
            && !goes_anyway
            && !registry.checks().contains_key(&theirs.check_id)
        {
            found.unknown_checks.push(theirs.check_id.clone());
        }
    }
    found
}

fn compare_service(ours: &NodeService, theirs: &NodeService, found: &mut Differences) {
    let tags_are_theirs = ours.enable_tag_override;
    if tags_are_theirs && ours.tags != theirs.tags {
        found.overridden_tags.push((ours.id.clone(), theirs.tags.clone()));
    }
    // All other fields must be equal.
    let ours_as_stored = NodeService {
        id: theirs.id.clone(),
        tags: if tags_are_theirs { theirs.tags.clone() } else { ours.tags.clone() },
        tagged_addresses: theirs.tagged_addresses.clone(),
        meta: theirs.meta.clone(),
        create_index: theirs.create_index,
        modify_index: theirs.modify_index,
        ..ours.clone()
    };
    if ours_as_stored != *theirs
        || !is_same_addresses(ours, theirs)
        || !is_same_map(ours.meta.as_ref(), theirs.meta.as_ref())
    {
        found.services.push(ours.id.clone());
    }
}

/// Compares the tagged addresses, except for the virtual one, which the servers add.
fn is_same_addresses(ours: &NodeService, theirs: &NodeService) -> bool {
    let given = |service: &NodeService| {
        let addresses = service.tagged_addresses.clone().into_iter();
        addresses.filter(|(tag, _)| tag != model::VIRTUAL_ADDRESS_TAG).collect::<Vec<_>>()
    };
    given(ours) == given(theirs)
}

/// Compares a check with its catalog record. Ignores the name and tags of the service, which the
/// catalog copies itself, and output whose update is delayed.
fn is_same_check(entry: &CheckEntry, theirs: &HealthCheck) -> bool {
    let ours = &entry.check;
    ours.name == theirs.name
        && ours.status == theirs.status
        && ours.notes == theirs.notes
        && (entry.output_due.is_some() || ours.output == theirs.output)
        && ours.service_id == theirs.service_id
        && ours.kind == theirs.kind
        && (&ours.interval, &ours.timeout) == (&theirs.interval, &theirs.timeout)
}

fn is_same_node(ours: &Node, theirs: &Node) -> bool {
    ours.id.eq_ignore_ascii_case(&theirs.id)
        && ours.address == theirs.address
        && ours.locality == theirs.locality
        && is_same_map(ours.tagged_addresses.as_ref(), theirs.tagged_addresses.as_ref())
        && is_same_map(ours.meta.as_ref(), theirs.meta.as_ref())
}

fn is_same_map(ours: Option<&TextMap>, theirs: Option<&TextMap>) -> bool {
    let empty = TextMap::new();
    ours.unwrap_or(&empty) == theirs.unwrap_or(&empty)
}

/// Write request to the servers, with the registrations that it synchronizes.
#[derive(Clone, Debug)]
pub struct Push {
    /// Tokens to try, in order.
    pub tokens: Vec<Token>,
    /// Requester of the changes.
    pub requester: Requester,
    /// Contents of the request.
    pub write: Write,
    /// Registrations that are synchronized by this request.
    pub settles: Settled,
}

/// Revisions that are synchronized after a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// The catalog record of the node.
    pub node: bool,
    /// Services written.
    pub services: Vec<(ServiceId, u64)>,
    /// Checks written.
    pub checks: Vec<(CheckId, u64)>,
    /// Removed service.
    pub gone_service: Option<ServiceId>,
    /// Removed check.
    pub gone_check: Option<CheckId>,
}

impl fmt::Display for Settled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.then(|| "node".to_owned());
        let services = self
            .services
            .iter()
            .map(|(id, _)| id)
            .chain(&self.gone_service)
            .map(|id| format!("service {id:?}"));
        let checks = self
            .checks
            .iter()
            .map(|(id, _)| id)
            .chain(&self.gone_check)
            .map(|id| format!("check {id:?}"));
        f.write_str(&node.into_iter().chain(services).chain(checks).collect::<Vec<_>>().join(", "))
    }
}

impl Registry {
    /// Applies the result of a comparison: only registrations that differ remain out of sync.
    pub fn absorb(&mut self, found: Differences) {
        self.node_in_sync = !found.node;
        for (id, tags) in found.overridden_tags {
            if let Some(entry) = self.services.get_mut(&id) {
                Arc::make_mut(&mut entry.service).tags = tags;
                entry.defined = Arc::clone(&entry.service);
            }
        }
        let [services, unknown_services] =
            [&found.services, &found.unknown_services].map(HashSet::<_>::from_iter);
        let [checks, unknown_checks] =
            [&found.checks, &found.unknown_checks].map(HashSet::<_>::from_iter);
        for (id, entry) in &mut self.services {
            entry.in_sync = !services.contains(id);
            entry.requester.take_if(|_| entry.in_sync);
        }
        for (id, entry) in &mut self.checks {
            entry.in_sync = !checks.contains(id);
            entry.reporter.take_if(|_| entry.in_sync);
            entry.requester.take_if(|_| entry.in_sync);
        }
        // Removals that the catalog has already applied need no further write.
        self.gone_services.retain(|id, _| unknown_services.contains(id));
        self.gone_checks.retain(|id, _| unknown_checks.contains(id));
        for id in found.unknown_services {
            self.gone_services.entry(id).or_default();
        }
        for id in found.unknown_checks {
            self.gone_checks.entry(id).or_default();
        }
    }

    /// Marks the registrations as out of sync, for a catalog that cannot be compared. Services
    /// whose tags others may have changed there are left as they are, and so are pending removals.
    pub fn distrust(&mut self) {
        self.node_in_sync = false;
        for entry in self.services.values_mut() {
            entry.in_sync &= entry.service.enable_tag_override;
        }
        self.checks.values_mut().for_each(|entry| entry.in_sync = false);
    }

    /// Marks the registrations of a successful write as synchronized, unless they have changed
    /// since.
    pub fn settle(&mut self, settled: &Settled) {
        self.node_in_sync |= settled.node;
        for (id, revision) in &settled.services {
            if let Some(entry) =
                self.services.get_mut(id).filter(|entry| entry.revision == *revision)
            {
                entry.in_sync = true;
                entry.requester = None;
            }
        }
        for (id, revision) in &settled.checks {
            let Some(entry) = self.checks.get_mut(id) else { continue };
            entry.requester = None;
            if entry.revision == *revision {
                entry.in_sync = true;
                entry.reporter = None;
            }
        }
        if let Some(id) = &settled.gone_service {
            self.gone_services.remove(id);
        }
        if let Some(id) = &settled.gone_check {
            self.gone_checks.remove(id);
        }
    }

    /// Returns the pending writes, in phases: removals, the node, services, and checks that need a
    /// pending service. The writes of one phase are independent of each other. Registrations with
    /// the same tokens and requester are batched.
    #[must_use]
    pub fn pending(&self, node: &Node, fallbacks: &Fallbacks) -> [Vec<Push>; 4] {
        let of_check = |entry: &CheckEntry| fallbacks.candidates(&self.credential_of(entry));
        let (mut batches, mut later) = (Vec::new(), Vec::new());
        for entry in self.services.values().filter(|entry| !entry.in_sync) {
            let tokens = fallbacks.candidates(&entry.credential());
            let checks = self.entries_of(&entry.service.id);
            let checks = Vec::from_iter(checks.filter(|it| !it.in_sync && of_check(it) == tokens));
            batch_of(&mut batches, tokens, &entry.requester).add_service(node, entry, &checks);
        }
        for entry in self.checks.values().filter(|entry| !entry.in_sync) {
            let tokens = of_check(entry);
            let phase = match self.services.get(&entry.check.service_id).filter(|it| !it.in_sync) {
                Some(service) if fallbacks.candidates(&service.credential()) == tokens => continue,
                Some(_) => &mut later,
                None => &mut batches,
            };
            let requester = entry.requester.clone().or_else(|| entry.reporter.clone()?);
            batch_of(phase, tokens, &requester).add_check(node, entry);
        }
        let of_node = (!self.node_in_sync).then(|| Push {
            tokens: vec![fallbacks.agent.clone()],
            requester: None,
            write: node_registration(node),
            settles: Settled { node: true, ..Settled::default() },
        });
        let finish = |all: Vec<Batch>| Vec::from_iter(all.into_iter().filter_map(Batch::finish));
        [
            self.pending_removals(node, fallbacks),
            Vec::from_iter(of_node),
            finish(batches),
            finish(later),
        ]
    }

    /// Returns a write for each pending status that would accompany a registration by another
    /// requester. These writes come first, so that the history does not blame that requester.
    pub(crate) fn results_of_others(&self, node: &Node, fallbacks: &Fallbacks) -> Vec<Push> {
        let known = self.checks.values().filter(|entry| entry.requester.is_none());
        let pushes = known.filter_map(|entry| {
            let reporter = entry.reporter.as_ref()?;
            let service = self.services.get(&entry.check.service_id)?;
            (service.requester.is_some() && service.requester != *reporter).then(|| {
                let tokens = fallbacks.candidates(&self.credential_of(entry));
                Push::check_alone(node, &entry.check, &tokens, reporter)
            })
        });
        pushes.collect()
    }

    /// Returns a write that takes the tags whose checks do not pass from an instance in the catalog,
    /// if it has such tags. The write settles nothing.
    pub(crate) fn tag_removal(
        &self,
        node: &Node,
        stored: &NodeService,
        token: &Token,
    ) -> Option<Push> {
        let tags = self.check_tags(&stored.id, self.services.get(&stored.id)?.is_sidecar);
        let mut service = stored.clone();
        service.tags.retain(|it| tags.get(&it.to_lowercase()) != Some(&None));
        service.tagged_addresses.remove(model::VIRTUAL_ADDRESS_TAG);
        (service.tags != stored.tags).then(|| Push {
            tokens: vec![token.clone()],
            requester: None,
            write: Registration { service: Some(service), ..registration_of(node) }.into(),
            settles: Settled::default(),
        })
    }

    fn pending_removals(&self, node: &Node, fallbacks: &Fallbacks) -> Vec<Push> {
        let removal = |(credential, requester): &(Credential, Requester),
                       service_id: ServiceId,
                       check_id: CheckId,
                       settles: Settled| {
            let (node, datacenter) = (node.node.clone(), node.datacenter.clone());
            let write =
                Write::Deregister(Deregistration { node, service_id, check_id, datacenter });
            // The token of a registration may have been deleted since. The agent may remove any
            // record of its node.
            let mut tokens = fallbacks.candidates(credential);
            if !tokens.contains(&fallbacks.agent) {
                tokens.push(fallbacks.agent.clone());
            }
            Push { tokens, requester: requester.clone(), write, settles }
        };
        let mut pushes = Vec::new();
        for (id, sender) in &self.gone_services {
            let settles = Settled { gone_service: Some(id.clone()), ..Settled::default() };
            pushes.push(removal(sender, id.clone(), CheckId::default(), settles));
        }
        for (id, sender) in &self.gone_checks {
            let settles = Settled { gone_check: Some(id.clone()), ..Settled::default() };
            pushes.push(removal(sender, ServiceId::default(), id.clone(), settles));
        }
        pushes
    }
}

/// Returns the write that registers the node alone.
pub fn node_registration(node: &Node) -> Write {
    Write::Register(Box::new(Registration { skip_node_update: false, ..registration_of(node) }))
}

fn registration_of(node: &Node) -> Registration {
    Registration {
        id: node.id.clone(),
        node: node.node.clone(),
        address: node.address.clone(),
        datacenter: node.datacenter.clone(),
        tagged_addresses: node.tagged_addresses.clone(),
        node_meta: node.meta.clone(),
        locality: node.locality.clone(),
        skip_node_update: true,
        ..Registration::default()
    }
}

struct Batch {
    tokens: Vec<Token>,
    requester: Requester,
    registrations: Vec<Registration>,
    bytes: usize,
    settles: Settled,
}

/// Returns the last batch for the tokens and the requester if it has space, otherwise a new one.
fn batch_of<'a>(
    batches: &'a mut Vec<Batch>,
    tokens: Vec<Token>,
    requester: &Requester,
) -> &'a mut Batch {
    let open = batches.iter().rposition(|batch| {
        batch.tokens == tokens && batch.requester == *requester && batch.has_capacity()
    });
    let at = open.unwrap_or_else(|| {
        batches.push(Batch { requester: requester.clone(), ..Batch::new(tokens) });
        batches.len() - 1
    });
    &mut batches[at]
}

impl Batch {
    fn new(tokens: Vec<Token>) -> Self {
        Self {
            tokens,
            requester: None,
            registrations: Vec::new(),
            bytes: 0,
            settles: Settled::default(),
        }
    }

    fn has_capacity(&self) -> bool {
        self.registrations.len() < REGISTRATIONS_PER_WRITE_MAX
            && self.bytes < REGISTRATION_BYTES_PER_WRITE_MAX
    }

    fn add_service(&mut self, node: &Node, entry: &ServiceEntry, checks: &[&CheckEntry]) {
        self.bytes += weight_of_service(&entry.service);
        self.settles.services.push((entry.service.id.clone(), entry.revision));
        for check in checks {
            self.bytes += weight_of_check(&check.check);
            self.settles.checks.push((check.check.check_id.clone(), check.revision));
        }
        self.registrations.push(Registration {
            service: Some((*entry.service).clone()),
            checks: checks.iter().map(|check| (*check.check).clone()).collect(),
            ..registration_of(node)
        });
    }

    fn add_check(&mut self, node: &Node, entry: &CheckEntry) {
        self.bytes += weight_of_check(&entry.check);
        self.settles.checks.push((entry.check.check_id.clone(), entry.revision));
        self.registrations
            .push(Registration { check: Some((*entry.check).clone()), ..registration_of(node) });
    }

    fn finish(self) -> Option<Push> {
        let mut registrations = self.registrations;
        let write = match registrations.len() {
            0 => return None,
            1 => registrations.remove(0).into(),
            _ => Write::RegisterAll(registrations),
        };
        Some(Push { tokens: self.tokens, requester: self.requester, write, settles: self.settles })
    }
}

impl Push {
    /// Returns a write for each check that accompanies a service. They settle nothing, because the
    /// service must never reach the catalog without its checks.
    pub(crate) fn checks_alone(&self, node: &Node) -> Vec<Self> {
        let Write::Register(given) = &self.write else { return Vec::new() };
        let alone = |check| Self::check_alone(node, check, &self.tokens, &self.requester);
        given.checks.iter().map(alone).collect()
    }

    /// Returns the checks of a single registration.
    pub(crate) fn checks(&self) -> impl Iterator<Item = &HealthCheck> {
        let given = if let Write::Register(given) = &self.write { Some(given) } else { None };
        given.into_iter().flat_map(|it| it.check.iter().chain(&it.checks))
    }

    /// Returns a write of one check, which settles nothing.
    pub(crate) fn check_alone(
        node: &Node,
        check: &HealthCheck,
        tokens: &[Token],
        requester: &Requester,
    ) -> Self {
        Self {
            tokens: tokens.to_vec(),
            requester: requester.clone(),
            write: Registration { check: Some(check.clone()), ..registration_of(node) }.into(),
            settles: Settled::default(),
        }
    }

    /// Splits a batch into single registrations, for when the servers reject a part of it. A single
    /// write is returned unchanged.
    #[must_use]
    pub fn split(self) -> Vec<Self> {
        let Write::RegisterAll(registrations) = self.write else { return vec![self] };
        let Self { tokens, requester, settles, .. } = self;
        let single = |registration: Registration| {
            let names_service = |id: &ServiceId| {
                registration.service.as_ref().is_some_and(|service| service.id == *id)
            };
            let names_check = |id: &CheckId| {
                registration
                    .check
                    .iter()
                    .chain(&registration.checks)
                    .any(|check| check.check_id == *id)
            };
            let settles = Settled {
                services: settles
                    .services
                    .iter()
                    .filter(|(id, _)| names_service(id))
                    .cloned()
                    .collect(),
                checks: settles.checks.iter().filter(|(id, _)| names_check(id)).cloned().collect(),
                ..Settled::default()
            };
            Self {
                tokens: tokens.clone(),
                requester: requester.clone(),
                write: registration.into(),
                settles,
            }
        };
        registrations.into_iter().map(single).collect()
    }
}

/// Estimates the size of a service in a write, in bytes.
fn weight_of_service(service: &NodeService) -> usize {
    let meta: usize =
        service.meta.iter().flatten().map(|(key, value)| key.len() + value.len()).sum();
    let tags: usize = service.tags.iter().map(String::len).sum();
    512 + meta + tags + service.proxy.upstreams.len() * 256
}

/// Estimates the size of a check in a write, in bytes.
fn weight_of_check(check: &HealthCheck) -> usize {
    let tags: usize = check.service_tags.iter().map(String::len).sum();
    256 + check.output.len() + check.notes.len() + tags
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::{Duration, Instant};

    use model::Status;

    use super::super::build::{build_service, build_service_checks};
    use super::super::registry::OutputDelay;
    use super::super::spec::ServiceSpec;
    use super::super::spec::Source;
    use super::*;

    fn node() -> Node {
        let meta = TextMap::from([("consul-network-segment".to_owned(), String::new())]);
        Node {
            id: "an-id".into(),
            node: "n1".into(),
            address: "127.0.0.1".into(),
            meta: Some(meta),
            ..Node::default()
        }
    }

    fn pending(registry: &Registry) -> Vec<Push> {
        registry.pending(&node(), &Fallbacks::default()).concat()
    }

    fn register(registry: &mut Registry, json: &str) {
        let spec: ServiceSpec = serde_json::from_str(json).expect("a test's own JSON");
        let service = build_service(&spec).expect("valid");
        let checks = build_service_checks(&node().node, &service, &spec).expect("valid checks");
        registry.put_service(service, spec.token.clone(), Source::Remote, false);
        for check in checks {
            registry.put_check(check, spec.token.clone(), Source::Remote, Instant::now());
        }
    }

    #[test]
    fn a_result_is_not_written_in_the_name_of_a_registration() {
        let register_as_application = |registry: &mut Registry, port: u16| {
            let json = format!(r#"{{"Name":"web","Port":{port},"Check":{{"TTL":"1m"}}}}"#);
            budget::RequestContext::caused_by("application").enter(|| register(registry, &json));
        };
        let requesters = |all: Vec<Push>| Vec::from_iter(all.into_iter().map(|it| it.requester));
        let mut registry = Registry::default();
        register_as_application(&mut registry, 1);
        let in_flight = pending(&registry);
        let id = "service:web".into();
        registry.set_result(&id, Status::Warning, "", OutputDelay::None, Instant::now());
        assert!(registry.results_of_others(&node(), &Fallbacks::default()).is_empty());
        in_flight.iter().for_each(|push| registry.settle(&push.settles));
        assert_eq!(requesters(pending(&registry)), [None]);
        register_as_application(&mut registry, 2);
        assert_eq!(requesters(registry.results_of_others(&node(), &Fallbacks::default())), [None]);
    }

    #[test]
    fn the_log_names_what_a_write_settles() {
        let settles = Settled {
            node: true,
            services: vec![("web".into(), 1)],
            gone_check: Some("old".into()),
            ..Settled::default()
        };
        assert_eq!(settles.to_string(), r#"node, service "web", check "old""#);
    }

    fn registry() -> Registry {
        let mut registry = Registry::default();
        register(&mut registry, r#"{"Name":"web","Port":80,"Tags":["a"],"Check":{"TTL":"1m"}}"#);
        register(&mut registry, r#"{"Name":"db","Token":"secret","Check":{"TTL":"1m"}}"#);
        registry
    }

    /// Returns a catalog with exactly the contents of the registry, as sent by the servers.
    fn catalog_of(registry: &Registry) -> (NodeServices, Vec<Arc<HealthCheck>>) {
        let mut services = BTreeMap::new();
        for entry in registry.services().values() {
            let stored =
                NodeService { create_index: 7, modify_index: 9, ..(*entry.service).clone() };
            services.insert(entry.service.id.to_string(), Arc::new(stored));
        }
        let consul =
            NodeService { id: "consul".into(), service: "consul".into(), ..NodeService::default() };
        services.insert("consul".to_owned(), Arc::new(consul));
        let mut checks: Vec<Arc<HealthCheck>> =
            registry.checks().values().map(|entry| entry.check.clone()).collect();
        let serf = HealthCheck { check_id: SERF_CHECK_ID.into(), ..HealthCheck::default() };
        checks.push(Arc::new(serf));
        (NodeServices { node: Arc::new(node()), services }, checks)
    }

    #[test]
    fn an_equal_catalog_needs_no_write() {
        let mut registry = registry();
        let found = compare(&registry, &node(), &Some(catalog_of(&registry)));
        assert_eq!(found, Differences::default());
        registry.absorb(found);
        assert!(pending(&registry).is_empty());
    }

    #[test]
    fn a_check_with_restored_tags_is_written_with_its_service() {
        let mut registry = registry();
        let restored = Some(catalog_of(&registry));
        register(&mut registry, r#"{"Name":"web","Port":80,"Tags":["b"],"Check":{"TTL":"1m"}}"#);
        assert_eq!(compare(&registry, &node(), &restored).checks, [CheckId::from("service:web")]);
    }

    #[test]
    fn an_unknown_node_is_registered_with_one_write_per_token() {
        let mut registry = registry();
        let found = compare(&registry, &node(), &None);
        registry.absorb(found);
        let pushes = pending(&registry);
        assert_eq!(pushes.len(), 3, "the node, then one write for each token");
        assert!(pushes[0].settles.node);
        for push in &pushes[1..] {
            let Write::Register(registration) = &push.write else { panic!("one service each") };
            assert!(registration.skip_node_update);
            let service = registration.service.as_ref().expect("a service");
            assert_eq!(registration.checks.len(), 1, "its check goes with it");
            assert_eq!(push.tokens[0].secret().is_empty(), &*service.id == "web");
        }
        for push in &pushes {
            registry.settle(&push.settles);
        }
        assert!(pending(&registry).is_empty());
    }

    #[test]
    fn only_what_differs_is_written() {
        let mut registry = registry();
        let (mut theirs, mut checks) = catalog_of(&registry);
        Arc::make_mut(theirs.services.get_mut("web").expect("there")).port = 81;
        let unknown =
            NodeService { id: "alien".into(), service: "alien".into(), ..NodeService::default() };
        theirs.services.insert("alien".to_owned(), Arc::new(unknown));
        for (id, service) in [("of-alien", "alien"), ("of-node", "")] {
            let check = HealthCheck {
                check_id: id.into(),
                service_id: service.into(),
                ..HealthCheck::default()
            };
            checks.push(Arc::new(check));
        }
        let found = compare(&registry, &node(), &Some((theirs, checks)));
        assert_eq!(found.services, [ServiceId::from("web")]);
        assert_eq!(
            found.unknown_services,
            [ServiceId::from("alien")],
            "neither consul nor what is ours"
        );
        assert_eq!(
            found.unknown_checks,
            [CheckId::from("of-node")],
            "neither serfHealth nor the checks of alien"
        );
        assert!(!found.node && found.checks.is_empty());
        registry.absorb(found);
        let writes: Vec<Write> = pending(&registry).into_iter().map(|push| push.write).collect();
        assert_eq!(writes.len(), 3);
        assert!(matches!(&writes[0], Write::Deregister(gone) if &*gone.service_id == "alien"));
        assert!(matches!(&writes[1], Write::Deregister(gone) if &*gone.check_id == "of-node"));
        assert!(matches!(&writes[2], Write::Register(one) if one.checks.is_empty()));
    }

    #[test]
    fn overridden_tags_are_taken_over_and_not_written_back() {
        let mut registry = Registry::default();
        register(&mut registry, r#"{"Name":"web","Tags":["ours"],"EnableTagOverride":true}"#);
        let (mut theirs, checks) = catalog_of(&registry);
        Arc::make_mut(theirs.services.get_mut("web").expect("there")).tags =
            vec!["theirs".to_owned()];
        let found = compare(&registry, &node(), &Some((theirs, checks)));
        assert!(found.services.is_empty());
        registry.absorb(found);
        assert_eq!(registry.services()[&ServiceId::from("web")].service.tags, ["theirs"]);
        assert!(pending(&registry).is_empty());
    }

    #[test]
    fn a_delayed_output_is_no_difference() {
        let mut registry = registry();
        let catalog = Some(catalog_of(&registry));
        let id = CheckId::from("service:web");
        let now = Instant::now();
        let delay = OutputDelay::After(Duration::from_secs(60));
        registry.set_result(&id, Status::Critical, "new", delay, now);
        assert!(compare(&registry, &node(), &catalog).checks.is_empty());
        registry.release_outputs(now + Duration::from_secs(60));
        assert_eq!(compare(&registry, &node(), &catalog).checks, [id]);
    }

    #[test]
    fn a_change_during_a_write_is_written_again() {
        let mut registry = registry();
        registry.absorb(Differences::default());
        let id = CheckId::from("service:web");
        registry.set_result(&id, Status::Passing, "", OutputDelay::None, Instant::now());
        let [push] = pending(&registry).try_into().expect("one write");
        registry.set_result(&id, Status::Warning, "", OutputDelay::None, Instant::now());
        registry.settle(&push.settles);
        assert_eq!(pending(&registry).len(), 1);
    }

    #[test]
    fn removals_go_with_the_token_of_what_was_removed() {
        let mut registry = registry();
        registry.absorb(Differences::default());
        registry.remove_check(&"service:db".into());
        registry.remove_service(&"db".into());
        let pushes = pending(&registry);
        assert_eq!(pushes.len(), 2);
        assert!(pushes.iter().all(|push| push.tokens[0] == Token::new("secret")));
        for push in &pushes {
            registry.settle(&push.settles);
        }
        assert!(pending(&registry).is_empty());
    }

    #[test]
    fn many_services_go_in_batches_that_can_be_split() {
        let mut registry = Registry::default();
        for at in 0..REGISTRATIONS_PER_WRITE_MAX + 1 {
            register(&mut registry, &format!(r#"{{"Name":"s{at}","Check":{{"TTL":"1m"}}}}"#));
        }
        registry.node_in_sync = true;
        let pushes = pending(&registry);
        assert_eq!(pushes.len(), 2);
        let singles = pushes[0].clone().split();
        assert_eq!(singles.len(), REGISTRATIONS_PER_WRITE_MAX);
        for single in &singles {
            assert_eq!((single.settles.services.len(), single.settles.checks.len()), (1, 1));
        }
    }
}
