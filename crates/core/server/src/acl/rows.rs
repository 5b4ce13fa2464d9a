//! Filters results by the caller's permissions. The matches are exhaustive, so a new result type
//! needs a line here.

use std::sync::Arc;

use acl::Level::{Read, Write};
use acl::Resource::{Key, Node, Service, Session};
use model::{HealthCheck, NodeName, ObjectVerb, TxnOp, TxnRead, TxnResponse, TxnResult};

use super::guard::Caller;
use crate::request::{Query, Rows};

/// Returns whether the caller can read a service instance on a node. Node checks have no service.
#[must_use]
pub fn can_read(caller: &Caller, node: &str, service: &str) -> bool {
    caller.allows(Node, node, Read) && (service.is_empty() || caller.allows(Service, service, Read))
}

pub(crate) fn can_read_check(caller: &Caller, check: &HealthCheck) -> bool {
    can_read(caller, &check.node, &check.service_name)
}

/// Returns a check without the secrets in its definition; `None` if it has none, or if the caller
/// may write the check and so needs to compare or run it.
pub(crate) fn masked_check(caller: &Caller, check: &HealthCheck) -> Option<HealthCheck> {
    check.without_secrets().filter(|_| {
        let service = &*check.service_name;
        let writes_service = !service.is_empty() && caller.allows(Service, service, Write);
        !(writes_service || caller.allows(Node, &*check.node, Write))
    })
}

/// Returns a check as the caller sees it.
pub(crate) fn shown_check(caller: &Caller, check: &Arc<HealthCheck>) -> Arc<HealthCheck> {
    masked_check(caller, check).map_or_else(|| Arc::clone(check), Arc::new)
}

/// Removes rows that the caller cannot read, and returns whether any were removed. The proxies of a
/// service are hidden if the caller cannot read the service, regardless of the names of the
/// proxies.
pub fn retain_visible(caller: &Caller, query: &Query, response: &mut Rows) -> bool {
    let before = size(response);
    remove_hidden(caller, query, response);
    size(response) < before
}

/// Returns the number of separately visible objects in a result.
fn size(response: &Rows) -> usize {
    match response {
        Rows::Kv(rows) => rows.len(),
        Rows::Keys(keys) => keys.len(),
        Rows::Nodes(rows) => rows.len(),
        Rows::Services(map) => map.len(),
        Rows::ServiceNodes(rows) => rows.len(),
        Rows::NodeServices(node) => node.as_ref().map_or(0, |node| 1 + node.services.len()),
        Rows::Health(rows) => rows.len(),
        Rows::Checks(rows) => rows.len(),
        Rows::Sessions(rows) => rows.len(),
        Rows::Txn(response) => response.results.len(),
        Rows::Coordinates(rows) => rows.len(),
        Rows::Execution(found) => found.nodes.len(),
        // Internal results, or results that already depend on the caller.
        Rows::KvHistory(..) | Rows::KvSince(_) | Rows::NodeDump(_) | Rows::SourceChanges(_) => 0,
        Rows::Acl(_) | Rows::Document(_) | Rows::Delta(_) | Rows::PreparedQueries(_) => 0,
    }
}

fn remove_hidden(caller: &Caller, query: &Query, response: &mut Rows) {
    if let Query::Imported { .. } = query {
        return remove_hidden_imports(caller, response);
    }
    if let Query::MeshNodes { service, .. } | Query::MeshHealth { service, .. } = query
        && !caller.allows(Service, &**service, Read)
    {
        match response {
            Rows::ServiceNodes(rows) => rows.clear(),
            Rows::Health(rows) => *rows = Arc::default(),
            _ => {}
        }
    }
    match response {
        Rows::Kv(_) if matches!(query, Query::KvList { prefix, .. } if caller.allows_prefix(Key, prefix, Read)) =>
            {}
        Rows::Kv(rows) => rows.retain(|entry| caller.allows(Key, &entry.key, Read)),
        // Filtered before the keys are cut at the separator.
        Rows::Keys(_) => {}
        Rows::KvHistory(key, versions) => {
            if !caller.allows(Key, key, Read) {
                versions.clear();
            }
        }
        Rows::KvSince(since) => {
            since.entries.retain(|entry| caller.allows(Key, &entry.key, Read));
            let hidden: Vec<_> =
                since.deleted.extract_if(.., |(key, _)| !caller.allows(Key, &*key, Read)).collect();
            // A hidden deletion can concern a tree with visible keys.
            let trees = hidden.iter().map(|(key, _)| key.as_bytes());
            since.is_complete &= hidden.is_empty() || !caller.allows_some_below(Key, trees, Read);
        }
        Rows::Nodes(rows) => rows.retain(|node| caller.allows(Node, &*node.node, Read)),
        Rows::Services(map) => map.retain(|name, _| caller.allows(Service, name, Read)),
        Rows::ServiceNodes(rows) => {
            rows.retain(|row| can_read(caller, &row.node.node, &row.service.service));
        }
        Rows::NodeServices(node) => {
            node.take_if(|node| !caller.allows(Node, &*node.node.node, Read));
            if let Some(node) = node {
                node.services.retain(|_, service| caller.allows(Service, &*service.service, Read));
            }
        }
        Rows::Health(rows) => {
            Arc::make_mut(rows)
                .retain(|row| can_read(caller, &row.node.node, &row.service.service));
        }
        Rows::Checks(rows) => rows.retain(|check| can_read_check(caller, check)),
        Rows::NodeDump(dump) => {
            dump.take_if(|(node, _)| !caller.allows(Node, &*node.node.node, Read));
            if let Some((node, checks)) = dump {
                node.services.retain(|_, service| caller.allows(Service, &*service.service, Read));
                checks.retain(|check| can_read_check(caller, check));
                for check in checks {
                    *check = shown_check(caller, check);
                }
            }
        }
        Rows::Sessions(rows) => {
            rows.retain(|session| caller.allows(Session, &*session.node, Read));
        }
        Rows::Txn(response) => {
            let reads = if let Query::Txn { operations } = query { &operations[..] } else { &[] };
            retain_results(caller, reads.iter().filter_map(instance_read), response);
        }
        Rows::Coordinates(rows) => rows.retain(|row| caller.allows(Node, &*row.node, Read)),
        Rows::Execution(found) if !found.peer_name.is_empty() => {
            if !can_read_imports(caller) {
                found.nodes.clear();
            }
        }
        Rows::Execution(found) => {
            found.nodes.retain(|row| can_read(caller, &row.node.node, &row.service.service));
        }
        // These results already depend on the caller.
        Rows::SourceChanges(_)
        | Rows::Acl(_)
        | Rows::Document(_)
        | Rows::Delta(_)
        | Rows::PreparedQueries(_) => {}
    }
}

/// Returns whether the caller can read imported services. Local rules do not apply to their names,
/// so they are visible to callers with read access to all services and to services, which have
/// write access to themselves.
pub(crate) fn can_read_imports(caller: &Caller) -> bool {
    caller.allows_some(Service, Write) || caller.allows_all(Service, Read)
}

fn remove_hidden_imports(caller: &Caller, response: &mut Rows) {
    if can_read_imports(caller) {
        return;
    }
    match response {
        Rows::ServiceNodes(rows) => rows.clear(),
        Rows::Health(rows) => *rows = Arc::default(),
        Rows::Services(services) => services.clear(),
        Rows::Nodes(nodes) => nodes.clear(),
        Rows::Checks(checks) => checks.clear(),
        Rows::NodeServices(node) => *node = None,
        // Imported data has no other results.
        _ => {}
    }
}

/// Removes the results of a transaction that the caller cannot read.
pub fn retain_visible_results(caller: &Caller, operations: &[TxnOp], response: &mut TxnResponse) {
    retain_results(caller, operations.iter().filter_map(instance_access), response);
}

/// Way in which an operation of a transaction gets an instance as its result. The result does not
/// name its node.
#[derive(Clone, Copy)]
pub(crate) enum InstanceAccess<'a> {
    /// It reads an instance on this node.
    Read(&'a NodeName),
    /// It writes the instance, so the result only repeats the request.
    Written,
}

fn instance_read(read: &TxnRead) -> Option<InstanceAccess<'_>> {
    if let TxnRead::Service { node, .. } = read { Some(InstanceAccess::Read(node)) } else { None }
}

/// Returns how an operation gets an instance; `None` if its results are of other kinds.
pub(crate) fn instance_access(operation: &TxnOp) -> Option<InstanceAccess<'_>> {
    match operation {
        TxnOp::Read(read) => instance_read(read),
        TxnOp::Service { verb: ObjectVerb::Set | ObjectVerb::Cas, .. } => {
            Some(InstanceAccess::Written)
        }
        TxnOp::Service { verb: ObjectVerb::Delete | ObjectVerb::DeleteCas, .. }
        | TxnOp::Kv(_)
        | TxnOp::Node { .. }
        | TxnOp::Check { .. } => None,
    }
}

/// `instances` has one element for each instance among the results: an operation either returns
/// its instance, or the transaction fails and has no results.
fn retain_results<'a>(
    caller: &Caller,
    mut instances: impl Iterator<Item = InstanceAccess<'a>>,
    response: &mut TxnResponse,
) {
    response.results.retain_mut(|result| {
        if let TxnResult::Check(check) = result {
            *check = shown_check(caller, check);
        }
        let access = if matches!(result, TxnResult::Service(_)) { instances.next() } else { None };
        can_read_result(caller, access, result)
    });
}

/// Returns whether the caller can read a result of a transaction.
pub(crate) fn can_read_result(
    caller: &Caller,
    access: Option<InstanceAccess<'_>>,
    result: &TxnResult,
) -> bool {
    match (result, access) {
        (TxnResult::Kv(entry), _) => caller.allows(Key, &entry.key, Read),
        (TxnResult::Node(node), _) => can_read(caller, &node.node, ""),
        (TxnResult::Service(it), Some(InstanceAccess::Read(node))) => {
            can_read(caller, node, &it.service)
        }
        (TxnResult::Service(it), Some(InstanceAccess::Written)) => {
            caller.allows(Service, &*it.service, Read)
        }
        (TxnResult::Service(_), None) => false,
        (TxnResult::Check(check), _) => can_read_check(caller, check),
    }
}
