//! Data that a peer sends. Nothing of it is stored without these checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use model::valid::{self, Invalid};
use model::{
    CheckServiceNode, ExportVersion, HealthCheck, ImportedService, PeerMeta, Peering, Status,
    same_name,
};
use state::{Command, ImportServices, Imported, Instance, Quota, ServiceDelta, View};

use super::rules::put;
use crate::limits::{
    EXPORTED_INSTANCES_MAX, EXPORTED_SERVICES_MAX, PEER_QUOTA_PART, PEER_ROOTS_BYTES_MAX,
    PEER_ROOTS_MAX, PEERING_ADDRESSES_MAX,
};
use crate::request::peering::{Exports, ImportedVersions};

/// Metadata key with a trust domain that a peering may share with others.
const SHARED_DOMAIN_KEY: &str = "shared-trust-domain";
/// Maximum length of a trust domain, in bytes.
const DOMAIN_BYTES_MAX: usize = 253;

/// Reason why a part of the data of a peer is not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A value is invalid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The peer has too many services.
    #[error("a peer can export at most {EXPORTED_SERVICES_MAX} services: export fewer")]
    Services,
    /// A service has too many instances.
    #[error("a service of a peer can have at most {EXPORTED_INSTANCES_MAX} instances")]
    Instances,
    /// The services of the peer are too large.
    #[error(
        "the state is full, or this peer uses 1/{PEER_QUOTA_PART} of it: raise limits.state_max_bytes, or export less"
    )]
    Size,
    /// An instance is listed under another service.
    #[error("an instance belongs to the service {0:?}")]
    OtherService(String),
    /// A mesh endpoint claims the route of another service or cluster.
    #[error("the server name {0:?} does not belong to this service of the peer")]
    ServerName(String),
    /// The roots are too many or too large.
    #[error("a peer can have at most {PEER_ROOTS_MAX} roots with {PEER_ROOTS_BYTES_MAX} bytes")]
    Roots,
    /// New roots name the mesh of another peer.
    #[error(
        "the trust domain {0:?} belongs to another peer: delete one of the peerings or, for datacenters \
         of one mesh, name it in the metadata {SHARED_DOMAIN_KEY} of this one"
    )]
    TrustDomain(String),
}

/// Result of a message of a peer.
#[derive(Debug, Default)]
pub struct Import {
    /// Commands that store its valid parts, in order.
    pub commands: Vec<Command>,
    /// First service that is stored without some of its instances, with the reason.
    pub incomplete: Option<(String, Refusal)>,
    /// Services that are missing or incomplete for lack of space. Until a retry is due, the peer
    /// must take them for stored, or it would send them again instead of the others.
    pub deferred: ImportedVersions,
    /// First other reason for ignoring a service or the roots. The peer will send them again.
    pub refused: Option<Refusal>,
    /// A delta is not stored. After a comparison of versions, the peer sends its service whole.
    pub skips_deltas: bool,
}

/// Takes the valid ones of the server addresses that a peer reports. Returns whether the peering
/// has changed. Only a peer that is already on this machine can name loopback addresses.
fn follow_servers(peering: &mut Peering, reported: &[String]) -> bool {
    let parse = |text: &String| text.parse::<SocketAddr>().ok().filter(|it| it.port() != 0);
    let is_here = peering
        .peer_server_addresses
        .iter()
        .all(|text| parse(text).is_some_and(|it| it.ip().is_loopback()));
    let is_allowed =
        |it: &SocketAddr| (is_here && it.ip().is_loopback()) || !valid::is_local_address(it.ip());
    let allowed = reported.iter().take(PEERING_ADDRESSES_MAX).filter_map(parse).filter(is_allowed);
    let addresses: Vec<String> = allowed.map(|it| it.to_string()).collect();
    if !peering.follows_servers
        || addresses.is_empty()
        || addresses == peering.peer_server_addresses
    {
        return false;
    }
    peering.peer_server_addresses = addresses;
    true
}

/// Takes the roots and the trust domain that a peer reports. Returns whether the peering has
/// changed.
fn follow_authority(
    view: &View,
    peering: &mut Peering,
    roots: Vec<String>,
    domain: &str,
) -> Result<bool, Refusal> {
    let peer_trust_domain = valid_domain(domain).unwrap_or_default();
    let is_known = roots == peering.peer_ca_pems && peer_trust_domain == peering.peer_trust_domain;
    if roots.is_empty() || is_known {
        return Ok(false);
    }
    let changed = Peering { peer_ca_pems: roots, peer_trust_domain, ..peering.clone() };
    check_roots(view, peering, &changed)?;
    *peering = changed;
    Ok(true)
}

/// Validates the changes that a peer has sent.
#[must_use]
pub fn import(view: &View, peering: &Peering, exports: Exports, quota: Quota) -> Import {
    let Exports { services, mut deltas, mut removed, roots, server_addresses, .. } = exports;
    let mut result = Import::default();
    let mut peering = peering.clone();
    let mut is_changed = follow_servers(&mut peering, &server_addresses);
    match follow_authority(view, &mut peering, roots, &exports.trust_domain) {
        Ok(is_new) => is_changed |= is_new,
        Err(refusal) => result.refused = Some(refusal),
    }
    if is_changed {
        result.commands.push(put(view, peering.clone()));
    }
    if services.is_empty() && deltas.is_empty() && removed.is_empty() {
        return result;
    }
    let stored = view.imported_services(&peering.name);
    let mut names: BTreeSet<String> = stored.map(|it| it.service.service.to_lowercase()).collect();
    removed.retain(|name| names.remove(&name.to_lowercase()));
    let bytes_of =
        |name: &str| view.imported_service(&peering.name, name).map_or(0, |it| it.bytes());
    let freed: u64 = removed.iter().map(|name| bytes_of(name)).sum();
    let used = view
        .imported_services(&peering.name)
        .map(|it| it.bytes())
        .sum::<u64>()
        .saturating_sub(freed);
    let mut free = (quota.bytes / PEER_QUOTA_PART)
        .saturating_sub(used)
        .min(quota.bytes.saturating_sub(view.size().saturating_sub(freed)));
    let domains = Domains::of(view, &peering);
    let mut seen = BTreeSet::new();
    let mut accepted = Vec::new();
    for mut service in services {
        let name = service.service.to_lowercase();
        let has_space = names.contains(&name) || names.len() < EXPORTED_SERVICES_MAX;
        let refusal = valid::name("service name", &name).err().map(Refusal::from);
        if let Some(refusal) = refusal.or((!has_space).then_some(Refusal::Services)) {
            result.refused.get_or_insert(refusal);
            continue;
        }
        if !seen.insert(name.clone()) {
            continue;
        }
        if let Some(refusal) = retain_valid(&mut service, &peering.name, &domains) {
            result.incomplete.get_or_insert((valid::shown(&name), refusal));
        }
        // A service can always keep its size, so that its health stays current.
        let old = if names.contains(&name) { bytes_of(&name) } else { 0 };
        let space = old + free;
        if Imported::bytes_of(&service) > space {
            result.incomplete.get_or_insert((valid::shown(&name), Refusal::Size));
            result.deferred.insert(service.service.clone(), service.version);
            service.version = ExportVersion::default();
            if !shrink(
                &mut service,
                view.imported_service(&peering.name, &name).map(|it| &**it),
                space,
            ) {
                continue;
            }
        }
        // Space that a service gives up may be above the quota, so others cannot count on it.
        free -= Imported::bytes_of(&service).saturating_sub(old);
        // The oldest claim of a server name gets its route, so a new name makes a new service.
        let claim = service.mesh_instances.first().and_then(|row| row.service.peer_server_name());
        if view
            .imported_service(&peering.name, &name)
            .is_some_and(|old| claim.is_some() && old.server_name() != claim)
        {
            removed.push(service.service.clone());
        }
        names.insert(name);
        accepted.push(service);
    }
    deltas.retain_mut(|delta| {
        let name = delta.added.service.to_lowercase();
        let is_untouched = names.contains(&name) && seen.insert(name);
        let growth = is_untouched.then(|| growth_by(delta, &domains)).flatten();
        let left = growth.and_then(|growth| free.checked_sub(growth));
        free = left.unwrap_or(free);
        result.skips_deltas |= left.is_none();
        left.is_some()
    });
    if !accepted.is_empty() || !deltas.is_empty() || !removed.is_empty() {
        let Peering { name, id, .. } = peering;
        result.commands.push(Command::ImportServices(ImportServices {
            name,
            id,
            services: accepted,
            removed,
            deltas,
        }));
    }
    result
}

/// Validates a delta, and returns the bytes by which its service grows. Returns `None` unless
/// all of it can be stored: the rules for anything else need the whole service.
fn growth_by(delta: &mut ServiceDelta, domains: &Domains<'_>) -> Option<u64> {
    let view = domains.view;
    let peer = &domains.peering.name;
    let ServiceDelta { added, instances, mesh_instances, base: _ } = &mut *delta;
    let stored = view.imported_service(peer, &added.service)?;
    let is_valid = added.service == stored.service.service
        && instances.new_length().max(mesh_instances.new_length()) <= EXPORTED_INSTANCES_MAX
        && added
            .mesh_instances
            .iter()
            .all(|it| it.service.peer_server_name() == stored.server_name())
        && retain_valid(added, peer, domains).is_none();
    let bytes = stored.bytes_after(delta).filter(|_| is_valid)?;
    Some(bytes.saturating_sub(stored.bytes()))
}

/// Makes a service fit: it leaves out new instances, and then the growth of the stored ones.
/// Returns false if it never fits.
fn shrink(service: &mut ImportedService, stored: Option<&Imported>, space: u64) -> bool {
    let instances: &[_] = stored.map_or(&[], |it| &it.instances);
    let endpoints: &[_] = stored.map_or(&[], |it| &it.mesh_instances);
    let known = [
        sort_known_first(&mut service.instances, instances),
        sort_known_first(&mut service.mesh_instances, endpoints),
    ];
    if truncate(service, known, space) {
        return true;
    }
    undo_growth(&mut service.instances, instances);
    undo_growth(&mut service.mesh_instances, endpoints);
    // Only a peer that repeats an instance still needs more.
    truncate(service, [0, 0], space)
}

/// Removes instances and mesh endpoints, down to these numbers. Returns whether the service fits.
fn truncate(service: &mut ImportedService, [instances, endpoints]: [usize; 2], space: u64) -> bool {
    while Imported::bytes_of(service) > space {
        let (rows, min) = std::cmp::max_by_key(
            (&mut service.mesh_instances, endpoints),
            (&mut service.instances, instances),
            |(rows, min)| rows.len() - min,
        );
        if rows.len() == min {
            return false;
        }
        rows.truncate(min + (rows.len() - min) * 7 / 8);
    }
    true
}

/// Replaces each row that has grown by the stored one with its new status. It removes the row if
/// the stored one would lead to another address, or has no check that could show a failure.
fn undo_growth(rows: &mut Vec<CheckServiceNode>, stored: &[Arc<Instance>]) {
    let stored =
        BTreeMap::from_iter(stored.iter().map(|it| ((&*it.node.node, &*it.service.id), it)));
    let bytes = |row: &CheckServiceNode| {
        Imported::bytes_of(&ImportedService { instances: vec![row.clone()], ..Default::default() })
    };
    let fitting = |new: CheckServiceNode| {
        let old = stored.get(&(&*new.node.node, &*new.service.id))?.stored_row();
        if bytes(&new) <= bytes(&old) {
            return Some(new);
        }
        let failed = || new.checks.iter().filter(|it| !it.is_passing());
        let worst = failed().find(|it| it.is_critical()).or_else(|| failed().next());
        let status = worst.map_or(Status::Passing.into(), |it| it.status.clone());
        let is_same_target = [false, true].iter().all(|wan| old.address(*wan) == new.address(*wan))
            && old.service.peer_server_name() == new.service.peer_server_name();
        let shows_status = worst.is_none() || old.checks.iter().next().is_some();
        let with_status = |it: &Arc<HealthCheck>| {
            Arc::new(HealthCheck { status: status.clone(), ..HealthCheck::clone(it) })
        };
        let checks = Vec::from_iter(old.checks.iter().map(with_status)).into();
        (is_same_target && shows_status).then_some(CheckServiceNode { checks, ..old })
    };
    *rows = std::mem::take(rows).into_iter().filter_map(fitting).collect();
}

/// Moves the rows that are already stored to the front, and returns their number.
fn sort_known_first(rows: &mut [CheckServiceNode], stored: &[Arc<Instance>]) -> usize {
    let known = BTreeSet::from_iter(stored.iter().map(|it| (&*it.node.node, &*it.service.id)));
    let is_known = |row: &CheckServiceNode| known.contains(&(&*row.node.node, &*row.service.id));
    rows.sort_by_cached_key(|row| !is_known(row));
    rows.partition_point(is_known)
}

fn check_roots(view: &View, old: &Peering, new: &Peering) -> Result<(), Refusal> {
    let roots = &new.peer_ca_pems;
    if roots.len() > PEER_ROOTS_MAX
        || roots.iter().map(String::len).sum::<usize>() > PEER_ROOTS_BYTES_MAX
    {
        return Err(Refusal::Roots);
    }
    check_domain(view, Some(old), new)
}

/// Checks that a peer does not take the trust domain of another one. The datacenters of one mesh
/// share theirs, but roots are public, so only an administrator can confirm that.
pub(super) fn check_domain(
    view: &View,
    old: Option<&Peering>,
    new: &Peering,
) -> Result<(), Refusal> {
    let is_confirmed =
        |domain: &String| new.meta.get(SHARED_DOMAIN_KEY).is_some_and(|it| same_name(it, domain));
    let changed = trust_domain(new)
        .filter(|it| old.and_then(trust_domain).as_ref() != Some(it) && !is_confirmed(it));
    match changed.filter(|domain| other_domains(view, new).contains(domain)) {
        Some(domain) => Err(Refusal::TrustDomain(valid::shown(&domain))),
        None => Ok(()),
    }
}

/// Returns a trust domain in lower case; `None` if it is no host name. With a path or a port, it
/// would differ from that of another peer, but lead to URIs with the same host.
fn valid_domain(text: &str) -> Option<String> {
    (text.len() <= DOMAIN_BYTES_MAX && text.split('.').all(valid::is_label))
        .then(|| text.to_ascii_lowercase())
}

/// Returns the trust domain of a peer: that in its token, or else the one that it has reported, or
/// else that in its roots.
pub(crate) fn trust_domain(peering: &Peering) -> Option<String> {
    let of_token = peering.peer_server_name.rsplit_once(".peering.");
    let named = of_token.map_or(peering.peer_trust_domain.as_str(), |(_, domain)| domain);
    valid_domain(named).or_else(|| {
        let mut roots = peering.peer_ca_pems.iter().rev();
        roots.find_map(|pem| valid_domain(&connect_ca::trust_domain_of(pem)?))
    })
}

fn other_domains(view: &View, peering: &Peering) -> BTreeSet<String> {
    let others = view.peerings().filter(|it| it.name != peering.name && !it.state.is_over());
    others.filter_map(|it| trust_domain(it)).collect()
}

/// Trust domains that a peer can use in server names.
struct Domains<'a> {
    view: &'a View,
    peering: &'a Peering,
    own: Option<String>,
    others: std::cell::OnceCell<BTreeSet<String>>,
}

impl<'a> Domains<'a> {
    fn of(view: &'a View, peering: &'a Peering) -> Self {
        Self { view, peering, own: trust_domain(peering), others: std::cell::OnceCell::new() }
    }

    /// Returns whether the domain belongs to the peer, or to nobody: a root that users provide need
    /// not name the domain of its mesh.
    fn allows(&self, domain: &str) -> bool {
        self.own.as_deref() == Some(domain)
            || !self.others.get_or_init(|| other_domains(self.view, self.peering)).contains(domain)
    }
}

/// Removes invalid instances, and marks the others as instances of the peer. Returns the first
/// reason.
fn retain_valid(
    service: &mut ImportedService,
    peer: &str,
    domains: &Domains<'_>,
) -> Option<Refusal> {
    let ImportedService { service: name, instances, mesh_instances, .. } = service;
    let mut first = None;
    let mut retain =
        |rows: &mut Vec<CheckServiceNode>,
         belongs: &dyn Fn(&CheckServiceNode) -> Result<(), Refusal>| {
            if rows.len() > EXPORTED_INSTANCES_MAX {
                rows.truncate(EXPORTED_INSTANCES_MAX);
                first.get_or_insert(Refusal::Instances);
            }
            rows.retain(|row| {
                let Err(refusal) = validate(row).and_then(|()| belongs(row)) else { return true };
                first.get_or_insert(refusal);
                false
            });
            for row in rows {
                set_peer_name(row, peer);
            }
        };
    retain(instances, &|row| match &row.service.service {
        own if same_name(own, name) => Ok(()),
        other => Err(Refusal::OtherService(valid::shown(other))),
    });
    let claim =
        mesh_instances.first().and_then(|row| row.service.peer_server_name()).map(str::to_owned);
    let is_own = claim.as_ref().is_none_or(|claim| {
        PeerMeta::trust_domain(claim, name).is_some_and(|it| domains.allows(it))
    });
    retain(mesh_instances, &|row| match row.service.peer_server_name() {
        given if is_own && given == claim.as_deref() => Ok(()),
        other => Err(Refusal::ServerName(valid::shown(other.unwrap_or_default()))),
    });
    peer.clone_into(&mut service.peer);
    first
}

fn validate(row: &CheckServiceNode) -> Result<(), Refusal> {
    row.node.validate()?;
    row.service.validate()?;
    Ok(row.checks.iter().try_for_each(|check| check.validate())?)
}

fn set_peer_name(row: &mut CheckServiceNode, peer: &str) {
    peer.clone_into(&mut Arc::make_mut(&mut row.node).peer_name);
    peer.clone_into(&mut Arc::make_mut(&mut row.service).peer_name);
    let mut checks = Vec::from_iter(std::mem::take(&mut row.checks).iter().cloned());
    for check in &mut checks {
        peer.clone_into(&mut Arc::make_mut(check).peer_name);
    }
    row.checks = checks.into();
}
