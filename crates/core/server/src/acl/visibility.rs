//! Visibility of catalog rows and keys, which is decided before any parameter of a query selects
//! among them.
//!
//! Otherwise, a filter could probe the values of hidden rows: through the time that it takes,
//! through the size of a page, or through the header that reports hidden rows.
//!
//! The same applies to the name or prefix in a request. If the index or that header showed whether
//! `secret/a` matches a hidden key, a caller could spell each name, letter by letter. For a subject
//! that the caller cannot read, both therefore depend on its rules and on visible rows alone. A
//! prefix that is partly visible is the start of a name in the caller's own rules, so the header can
//! be exact for it.

use std::sync::Arc;

use acl::Level::Read;
use acl::Resource::{self, Key, Node, Service};
use model::agentless::NODE_META_KEY;
use model::{EntryKind, HealthCheck, TxnRead};
use state::{Branch, Instance, NameList, Source, Table, View};

use super::guard::Caller;
use super::mesh::can_read_entry;
use super::rows::{can_read, can_read_check, can_read_imports};
use crate::request::{EntryScope, MeshQuery, Query, Rows, UiQuery};

/// Returns whether the caller can read all, some or none of the names with a prefix.
pub(crate) fn branch(caller: &Caller, resource: Resource, prefix: &[u8]) -> Branch {
    if caller.allows_prefix(resource, prefix, Read) {
        Branch::All
    } else if caller.allows_some_below(resource, [prefix], Read) {
        Branch::Enter
    } else {
        Branch::Skip
    }
}

/// Returns the tables that stand in for a source whose name the caller cannot read, or for a prefix
/// that it cannot read completely. Their index and their changes say nothing about that name.
pub(crate) fn stand_in<'a>(caller: &Caller, source: Source<'a>) -> Option<Source<'a>> {
    let is_visible = match source {
        Source::Key(key) => caller.allows(Key, key, Read),
        Source::Prefix(prefix) => caller.allows_prefix(Key, prefix, Read),
        Source::Service(name)
        | Source::Mesh(name)
        | Source::Gateway(name)
        | Source::Ingress(name) => caller.allows(Service, &**name, Read),
        Source::Node(name) => caller.allows(Node, &**name, Read),
        Source::Imported(..) => can_read_imports(caller),
        // Their permissions do not follow from a name in the source.
        Source::Tables(_)
        | Source::Entries
        | Source::Exports(_)
        | Source::GatewayStatus(_)
        | Source::Session(_)
        | Source::NodeSessions(_) => true,
    };
    (!is_visible).then(|| whole_tables(source))
}

/// Returns tables whose index grows whenever the index of a source does.
pub(crate) fn whole_tables(source: Source<'_>) -> Source<'_> {
    use Table::{Checks, ConfigEntries, ImportedServices, Kv, Nodes, Services, Sessions};
    Source::Tables(match source {
        Source::Key(_) | Source::Prefix(_) => &[Kv],
        Source::Service(_)
        | Source::Mesh(_)
        | Source::Gateway(_)
        | Source::GatewayStatus(_)
        | Source::Ingress(_) => &[Nodes, Services, Checks, ConfigEntries],
        Source::Node(_) => &[Nodes, Services],
        Source::Imported(..) => &[ImportedServices],
        Source::Session(_) | Source::NodeSessions(_) => &[Sessions],
        Source::Tables(_) | Source::Entries | Source::Exports(_) => return source,
    })
}

/// Returns the index of a source for a caller.
pub(crate) fn index_of(view: &View, caller: &Caller, source: Source<'_>) -> u64 {
    match (stand_in(caller, source), source) {
        (None, _) => view.index_of(source),
        (Some(_), Source::Prefix(prefix)) => view.index_of_keys(
            prefix,
            |keys| branch(caller, Key, keys),
            |key| caller.allows(Key, key, Read),
        ),
        (Some(tables), _) => view.index_of(tables),
    }
}

/// Returns the index of a result for a caller, given the index of its data. Other permissions can
/// change a result as much as other data, so it is at least the index of the permissions.
pub(crate) fn with_permissions(index: u64, caller: &Caller, query: &Query) -> u64 {
    // No permission changes a result that never had data. As in Consul, `?index=1` waits for some.
    let permissions = if index > 1 { caller.permissions_index() } else { 0 };
    if permissions > index && follows_permissions(caller, query) { permissions } else { index }
}

/// Returns false for results that no permission can change, and whose index has a further use.
fn follows_permissions(caller: &Caller, query: &Query) -> bool {
    match query {
        // Libraries such as libkv use the index of an entry for compare-and-set.
        Query::KvGet { key, .. } => !caller.allows(Key, key, Read),
        // A server asks the leader for this empty result, and waits until it has the same index.
        // During an upgrade, that server may not add the permissions to its own index.
        Query::ServiceHealth { meta, .. } => meta.get(NODE_META_KEY).is_none_or(|it| it != "none"),
        query => query.can_block(),
    }
}

/// Returns whether the caller sees no row of a key, prefix, service or session. Its index then also
/// grows with unrelated writes.
pub(crate) fn is_absent(view: &View, caller: &Caller, source: Source<'_>) -> bool {
    match (stand_in(caller, source), source) {
        (None, _) => view.is_absent(source),
        (Some(_), Source::Prefix(prefix)) => !view
            .seek_kv(prefix, &[], |keys| branch(caller, Key, keys))
            .any(|entry| caller.allows(Key, &entry.key, Read)),
        (Some(_), _) => true,
    }
}

/// Returns the instances among which a query selects, including hidden ones.
fn candidates<'a>(
    view: &'a View,
    query: &'a Query,
) -> Box<dyn Iterator<Item = &'a Arc<Instance>> + 'a> {
    match query {
        Query::ServiceNodes { service, .. } | Query::ServiceHealth { service, .. } => {
            Box::new(view.instances_of(service))
        }
        Query::MeshNodes { service, .. } | Query::MeshHealth { service, .. } => {
            let gateways = view.gateway_instances(EntryKind::TerminatingGateway, service);
            Box::new(view.mesh_instances_of(service).chain(gateways))
        }
        Query::IngressHealth { service, .. } => {
            Box::new(view.gateway_instances(EntryKind::IngressGateway, service))
        }
        Query::NodeServices { node } => Box::new(view.instances_on(node)),
        _ => Box::new(std::iter::empty()),
    }
}

/// Returns whether the caller can read an instance.
pub(crate) fn can_read_instance(caller: &Caller, instance: &Instance) -> bool {
    can_read(caller, &instance.node.node, &instance.service.service)
}

/// Returns the visible instances among which a query for one service or node selects.
pub(crate) fn instances<'a>(
    view: &'a View,
    caller: &'a Caller,
    query: &'a Query,
) -> impl Iterator<Item = &'a Arc<Instance>> {
    let all = (!hides_subject(caller, query)).then(|| candidates(view, query));
    all.into_iter().flatten().filter(move |instance| can_read_instance(caller, instance))
}

/// Returns the node from which to measure distances. A hidden node counts as none, because the
/// order of the rows would reveal its position.
pub(crate) fn origin<'a>(view: &View, caller: &Caller, near: &'a str) -> &'a str {
    let is_visible = !near.is_empty()
        && view.node(near).is_some_and(|node| caller.allows(Node, &*node.node, Read));
    if is_visible || caller.is_unrestricted() { near } else { "" }
}

/// Returns the prefixes whose keys a query lists.
fn prefixes(query: &Query) -> impl Iterator<Item = &model::Key> {
    let (own, reads) = match query {
        Query::KvList { prefix, .. }
        | Query::KvKeys { prefix, .. }
        | Query::KvLocked { prefix }
        | Query::KvAt { key: prefix, is_recurse: true, .. } => (Some(prefix), &[][..]),
        Query::Txn { operations } => (None, &operations[..]),
        _ => (None, &[][..]),
    };
    let trees = reads.iter().filter_map(|read| match read {
        TxnRead::KvTree { prefix } => Some(prefix),
        _ => None,
    });
    own.into_iter().chain(trees)
}

/// Returns whether a prefix has keys that the caller cannot read.
fn has_hidden_keys(view: &View, caller: &Caller, prefix: &model::Key) -> bool {
    let hidden = |keys: &[u8]| match branch(caller, Key, keys) {
        Branch::All => Branch::Skip,
        Branch::Skip => Branch::First,
        other => other,
    };
    view.seek_kv(prefix, &[], hidden).any(|entry| !caller.allows(Key, &entry.key, Read))
}

/// Returns whether the rules of the caller hide the service or node that a query names, or all
/// possible keys under its prefix. Hidden rows are then reported whether they exist or not.
pub(crate) fn hides_subject(caller: &Caller, query: &Query) -> bool {
    match query {
        Query::ServiceNodes { service, .. }
        | Query::ServiceHealth { service, .. }
        | Query::ServiceChecks { service, .. }
        | Query::MeshNodes { service, .. }
        | Query::MeshHealth { service, .. }
        | Query::IngressHealth { service, .. } => !caller.allows(Service, &**service, Read),
        Query::NodeServices { node } | Query::NodeChecks { node } => {
            !caller.allows(Node, &**node, Read)
        }
        Query::NodeSessions { node } => !caller.allows(Resource::Session, &**node, Read),
        Query::Imported { .. } => !can_read_imports(caller),
        _ => prefixes(query).any(|prefix| branch(caller, Key, prefix) == Branch::Skip),
    }
}

/// Returns whether ACLs hide any of the rows among which a query selects. This depends only on
/// their names, and takes time for the names that the rules mention, not for all. `None` for
/// queries that do not select by values, for which the removed rows give the result.
pub(crate) fn hides_rows(
    view: &View,
    caller: &Caller,
    query: &Query,
    response: &Rows,
) -> Option<bool> {
    use NameList as List;
    if hides_subject(caller, query) || prefixes(query).any(|it| has_hidden_keys(view, caller, it)) {
        return Some(true);
    }
    let hides = |resource, list| {
        view.any_name(
            list,
            |prefix| caller.allows_prefix(resource, prefix.as_bytes(), Read),
            |name| !caller.allows(resource, name, Read),
        )
    };
    let is_hidden = |instance: &Arc<Instance>| !can_read_instance(caller, instance);
    let is_hidden_check = |check: &Arc<HealthCheck>| !can_read_check(caller, check);
    Some(match (query, response) {
        (Query::Nodes { .. }, _) => hides(Node, List::Nodes),
        (Query::Services { .. }, _) => hides(Service, List::Services),
        (Query::Targets(wanted), _) if !wanted.services.is_empty() => {
            wanted.services.iter().any(|service| hides(Node, List::NodesOf(service)))
        }
        (Query::AllHealth { .. } | Query::Targets(_) | Query::Ui(UiQuery::Services), _) => {
            hides(Node, List::NodesWithInstances) || hides(Service, List::Services)
        }
        (Query::ServiceNodes { service, .. } | Query::ServiceHealth { service, .. }, _) => {
            hides(Node, List::NodesOf(service))
        }
        (
            Query::MeshNodes { .. }
            | Query::MeshHealth { .. }
            | Query::IngressHealth { .. }
            | Query::NodeServices { .. },
            _,
        ) => candidates(view, query).any(is_hidden),
        (Query::NodeChecks { node }, _) => view.checks_on(node).any(is_hidden_check),
        (Query::ServiceChecks { service, .. }, _) => hides(Node, List::NodesWithChecksOf(service)),
        (Query::ChecksInState { .. }, _) => {
            hides(Node, List::NodesWithChecks) || hides(Service, List::ServicesWithChecks)
        }
        (Query::Sessions, _) => hides(Resource::Session, List::NodesWithSessions),
        (
            Query::NodesByAddress { .. }
            | Query::ServicesByAddress { .. }
            | Query::Shared { .. }
            | Query::Imported { .. },
            _,
        ) => false,
        (Query::Coordinates { .. }, _) => hides(Node, List::NodesWithCoordinates),
        (
            Query::Mesh(MeshQuery::ConfigEntries {
                kind: Some(kind),
                scope: EntryScope::All | EntryScope::Bounded,
            }),
            _,
        ) => view.config_entries_of(*kind).any(|it| !can_read_entry(caller, *kind, &it.name)),
        (Query::Mesh(MeshQuery::Intentions), _) => {
            // An intention is visible through either of its ends.
            let is_hidden = |name: &str| !caller.allows(Resource::Intention, name, Read);
            !caller.allows_all(Resource::Intention, Read)
                && view.config_entries_of(EntryKind::ServiceIntentions).any(|entry| {
                    is_hidden(&entry.name) && entry.sources().iter().any(|it| is_hidden(&it.name))
                })
        }
        (Query::Ui(UiQuery::Nodes), _) => {
            hides(Node, List::Nodes) || hides(Service, List::Services)
        }
        (_, Rows::Execution(found)) if !found.peer_name.is_empty() => !can_read_imports(caller),
        // A template takes the service from the name in the request.
        (_, Rows::Execution(found)) => {
            !caller.allows(Service, &found.service, Read)
                || hides(Node, List::NodesOf(&found.service))
        }
        _ => return None,
    })
}
