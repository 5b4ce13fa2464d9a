//! Config entries that keep their current version only because other retained objects need them.
//!
//! Each of the two states is valid by itself. The plan therefore takes further entries from the
//! current state, one step at a time, until the mixture is valid too.

use std::collections::BTreeSet;

use mesh_node::routing::ROUTING_KINDS;
use model::entry::{EntryBody, IngressGateway, JwtRequirement, ServiceDefaults, ServiceIntentions};
use model::{ConfigEntry, EntryKind, WILDCARD};
use state::{RestorePlan, Retained, Snapshot, View};

use super::States;
use crate::mesh::{Chains, protocol};
use crate::request::{ErrorKind, RequestError};

/// Kind and name of an entry.
type Name = (EntryKind, String);

/// Entry that does not work in the restored state.
struct Conflict {
    entry: Name,
    /// Entries whose current versions may resolve it, the smallest change first.
    remedies: Vec<Name>,
}

/// Extends a plan until its result is valid.
pub(super) fn complete(
    plan: &mut RestorePlan,
    states: States<'_>,
    snapshot: &Snapshot,
) -> Result<(), RequestError> {
    let mut broken_before = None;
    // Each round uses an entry up, so the rounds end.
    let mut used = BTreeSet::new();
    loop {
        let restored = snapshot.rehearse(states.live, plan).0;
        if return_needed_providers(plan, states, &restored) {
            continue;
        }
        let mut conflicts = Vec::new();
        for entry in restored.config_entries() {
            conflicts.extend(missing_references(states, &restored, entry));
            conflicts.extend(missing_protocols(states, &restored, entry));
        }
        conflicts.extend(lost_requirements(states, &restored));
        if plan.retained.iter().any(|it| matches!(it, Retained::Entry(..))) {
            let before = broken_before.get_or_insert_with(|| broken_chains(states.saved));
            let broken = broken_chains(&restored);
            conflicts.extend(broken.difference(before).map(|it| of_chain(states, &restored, it)));
        }
        let mut additions = BTreeSet::new();
        for Conflict { entry: (kind, name), remedies } in conflicts {
            let differs = |(kind, name): &Name| {
                let body = |view: &View| view.config_entry(*kind, name).map(|it| it.body.clone());
                body(states.live) != body(&restored)
            };
            let (revived, free): (Vec<_>, Vec<_>) = (remedies.into_iter())
                .filter(|it| differs(it) && !used.contains(it))
                .partition(|it| is_revived(plan, it));
            match (free.into_iter().next(), revived.first()) {
                (Some(remedy), _) => drop(additions.insert(remedy)),
                (None, Some((its_kind, its_name))) => {
                    let text = format!(
                        "the snapshot's version of {its_kind}/{its_name} does not fit {kind}/{name} \
                         and the other objects that stay: revive those too, or neither; nothing was \
                         changed"
                    );
                    return Err(RequestError::new(ErrorKind::BadRequest, text));
                }
                // The current state has the same conflict.
                (None, None) => {}
            }
        }
        if additions.is_empty() {
            return Ok(());
        }
        for (kind, name) in additions {
            plan.retained.retain(|it| {
                !matches!(it, Retained::IntentionsJwt(it) if kind == EntryKind::ServiceIntentions && *it == name)
            });
            plan.retained.push(Retained::Entry(kind, name.clone()));
            used.insert((kind, name));
        }
    }
}

fn is_revived(plan: &RestorePlan, (kind, name): &Name) -> bool {
    let selector = format!("{}/{kind}/{name}", model::restore::GrantKind::ConfigEntry);
    plan.revived.iter().any(|it| model::same_name(it, &selector))
}

/// Returns whether the restore has written an entry, instead of taking it from the snapshot.
fn is_rewritten(restored: &View, entry: &ConfigEntry) -> bool {
    entry.modify_index == restored.index()
}

fn providers(entry: &ConfigEntry) -> impl Iterator<Item = &str> {
    entry.body.jwt_requirements().into_iter().flat_map(|it| &it.providers).map(|it| &*it.name)
}

/// Lets a deleted provider return with the requirement that was removed before it. Together, they
/// only restrict. Returns whether the plan has changed.
fn return_needed_providers(plan: &mut RestorePlan, states: States<'_>, restored: &View) -> bool {
    let needed = |view: &View| {
        BTreeSet::from_iter(
            view.config_entries().flat_map(|it| providers(it)).map(str::to_lowercase),
        )
    };
    let (after, before) = (needed(restored), needed(states.live));
    let count = plan.retained.len();
    plan.retained.retain(|it| {
        let Retained::Entry(kind @ EntryKind::JwtProvider, name) = it else { return true };
        let name = name.to_lowercase();
        states.live.config_entry(*kind, &name).is_some()
            || before.contains(&name)
            || !after.contains(&name)
    });
    plan.retained.len() < count
}

/// Returns the providers, certificates and sameness groups that a rewritten entry lacks.
fn missing_references(states: States<'_>, restored: &View, entry: &ConfigEntry) -> Vec<Conflict> {
    if !is_rewritten(restored, entry) {
        return Vec::new();
    }
    let mut named = Vec::from_iter(providers(entry).map(|it| (EntryKind::JwtProvider, it)));
    let group = EntryKind::SamenessGroup;
    named.extend(entry.sources().iter().map(|it| (group, &*it.sameness_group)));
    if let EntryBody::ExportedServices(exports) = &entry.body {
        let consumers = exports.services.iter().flat_map(|it| &it.consumers);
        named.extend(consumers.map(|it| (group, &*it.sameness_group)));
    }
    if let EntryBody::ApiGateway(gateway) = &entry.body {
        let certificates = gateway.listeners.iter().flat_map(|it| &it.tls.certificates);
        named.extend(certificates.filter_map(|it| Some((it.kind.parse().ok()?, &*it.name))));
    }
    let missing = named.into_iter().filter(|(kind, name)| {
        restored.config_entry(*kind, name).is_none()
            && states.live.config_entry(*kind, name).is_some()
    });
    missing.map(|(kind, name)| conflict(entry, (kind, name.to_owned()))).collect()
}

fn conflict(entry: &ConfigEntry, remedy: Name) -> Conflict {
    Conflict { entry: (entry.kind(), entry.name.clone()), remedies: vec![remedy] }
}

/// Returns the entry through which a service gets its current protocol.
fn source_of_protocol(states: States<'_>, restored: &View, service: &str) -> Name {
    let own = |view: &View| {
        view.entry::<ServiceDefaults>(service).map(|it| it.protocol.clone()).unwrap_or_default()
    };
    if own(states.live) == own(restored) {
        (EntryKind::ProxyDefaults, "global".to_owned())
    } else {
        (EntryKind::ServiceDefaults, service.to_owned())
    }
}

fn jwt_of<'a>(view: &'a View, service: &str) -> Option<&'a JwtRequirement> {
    JwtRequirement::given(view.entry::<ServiceIntentions>(service)?.jwt.as_ref())
}

/// Returns the services for which an entry has rules about requests, but that would have no HTTP.
fn missing_protocols(states: States<'_>, restored: &View, entry: &ConfigEntry) -> Vec<Conflict> {
    let has_permissions = entry.sources().iter().any(|it| !it.permissions.is_empty());
    let services = match &entry.body {
        EntryBody::ServiceIntentions(_)
            if has_permissions || jwt_of(restored, &entry.name).is_some() =>
        {
            vec![&*entry.name]
        }
        EntryBody::HttpRoute(route) if is_rewritten(restored, entry) => {
            route.rules.iter().flat_map(|it| &it.services).map(|it| &*it.name).collect()
        }
        _ => return Vec::new(),
    };
    let conflict_of = |service: &str| {
        if protocol(states.live, service).is_http() {
            Some(conflict(entry, source_of_protocol(states, restored, service)))
        } else {
            let is_new = has_permissions && protocol(states.saved, service).is_http();
            is_new.then(|| conflict(entry, (entry.kind(), entry.name.clone())))
        }
    };
    services
        .into_iter()
        .filter(|it| !protocol(restored, it).is_http())
        .filter_map(conflict_of)
        .collect()
}

/// Returns the entries that would lose a `JWT` of both states together with their last intention.
fn lost_requirements(states: States<'_>, restored: &View) -> Vec<Conflict> {
    let lost = states.live.config_entries_of(EntryKind::ServiceIntentions).filter(|it| {
        restored.config_entry(it.kind(), &it.name).is_none()
            && [states.live, states.saved].iter().all(|view| jwt_of(view, &it.name).is_some())
    });
    lost.map(|it| conflict(it, (it.kind(), it.name.clone()))).collect()
}

/// Returns the services whose chains do not compile or do not fit the listener of an ingress
/// gateway, each with the entry that names it.
fn broken_chains(view: &View) -> BTreeSet<(String, Name)> {
    let compile = |service: &str| Chains::of(view).compile(service, "dc1").ok();
    let routing = ROUTING_KINDS.into_iter().flat_map(|kind| view.config_entries_of(kind));
    let routing = routing.filter(|it| compile(&it.name).is_none());
    let mut broken =
        BTreeSet::from_iter(routing.map(|it| (it.name.clone(), (it.kind(), it.name.clone()))));
    for entry in view.config_entries_of(EntryKind::IngressGateway) {
        for listener in entry.get::<IngressGateway>().iter().flat_map(|it| &it.listeners) {
            let unfit = listener.services.iter().filter(|it| {
                it.name != WILDCARD
                    && compile(&it.name).is_none_or(|it| it.protocol != listener.protocol)
            });
            broken.extend(unfit.map(|it| (it.name.clone(), (entry.kind(), entry.name.clone()))));
        }
    }
    broken
}

fn of_chain(states: States<'_>, restored: &View, (service, entry): &(String, Name)) -> Conflict {
    let mut services = vec![service.to_lowercase()];
    let mut next = 0;
    while let Some(name) = services.get(next).cloned() {
        next += 1;
        let routing =
            ROUTING_KINDS.into_iter().filter_map(|kind| restored.config_entry(kind, &name));
        for target in routing.flat_map(|it| state::chain_targets(it)).map(str::to_lowercase) {
            if !services.contains(&target) {
                services.push(target);
            }
        }
    }
    let changed = services.iter().filter(|it| protocol(states.live, it) != protocol(restored, it));
    let protocols = changed.map(|it| source_of_protocol(states, restored, it));
    let routing = services.iter().flat_map(|it| ROUTING_KINDS.map(|kind| (kind, it.clone())));
    let remedies = protocols.chain(routing).chain([entry.clone()]).collect();
    Conflict { entry: entry.clone(), remedies }
}
