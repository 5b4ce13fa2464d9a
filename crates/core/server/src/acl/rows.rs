//! Filters results by the caller's permissions. The matches are exhaustive, so a new result type
//! needs a line here.

use std::sync::Arc;

use acl::Level::{Read, Write};
use acl::Resource::{Key, Node, Service, Session};
use model::{HealthCheck, TxnResponse, TxnResult};

use super::guard::Caller;
use crate::request::{Answer, Query};

/// Returns whether the caller can read a service instance on a node. Node checks have no service.
#[must_use]
pub fn can_read(caller: &Caller, node: &str, service: &str) -> bool {
    caller.allows(Node, node, Read) && (service.is_empty() || caller.allows(Service, service, Read))
}

pub(crate) fn can_read_check(caller: &Caller, check: &HealthCheck) -> bool {
    can_read(caller, &check.node, &check.service_name)
}

/// Removes rows that the caller cannot read, and returns whether any were removed. The proxies of a
/// service are hidden if the caller cannot read the service, regardless of the names of the
/// proxies.
pub fn retain_visible(caller: &Caller, query: &Query, response: &mut Answer) -> bool {
    let before = size(response);
    remove_hidden(caller, query, response);
    size(response) < before
}

/// Returns the number of separately visible objects in a result.
fn size(response: &Answer) -> usize {
    match response {
        Answer::Kv(rows) => rows.len(),
        Answer::Keys(keys) => keys.len(),
        Answer::Nodes(rows) => rows.len(),
        Answer::Services(map) => map.len(),
        Answer::ServiceNodes(rows) => rows.len(),
        Answer::NodeServices(node) => node.as_ref().map_or(0, |node| 1 + node.services.len()),
        Answer::Health(rows) => rows.len(),
        Answer::Checks(rows) => rows.len(),
        Answer::Sessions(rows) => rows.len(),
        Answer::Txn(response) => response.results.len(),
        Answer::Coordinates(rows) => rows.len(),
        Answer::Execution(found) => found.nodes.len(),
        // Internal results, or results that already depend on the caller.
        Answer::KvHistory(..)
        | Answer::KvSince(_)
        | Answer::NodeDump(_)
        | Answer::SourceChanges(_) => 0,
        Answer::Acl(_) | Answer::Document(_) | Answer::PreparedQueries(_) => 0,
    }
}

fn remove_hidden(caller: &Caller, query: &Query, response: &mut Answer) {
    if let Query::Imported { .. } = query {
        return remove_hidden_imports(caller, response);
    }
    if let Query::MeshNodes { service, .. } | Query::MeshHealth { service, .. } = query
        && !caller.allows(Service, &**service, Read)
    {
        match response {
            Answer::ServiceNodes(rows) => rows.clear(),
            Answer::Health(rows) => *rows = Arc::default(),
            _ => {}
        }
    }
    match response {
        Answer::Kv(rows) => rows.retain(|entry| caller.allows(Key, &entry.key, Read)),
        // Filtered before the keys are cut at the separator.
        Answer::Keys(_) => {}
        Answer::KvHistory(key, versions) => {
            if !caller.allows(Key, key, Read) {
                versions.clear();
            }
        }
        Answer::KvSince(since) => {
            since.entries.retain(|entry| caller.allows(Key, &entry.key, Read));
            let deletions = since.deleted.len();
            since.deleted.retain(|(key, _)| caller.allows(Key, key, Read));
            // An invisible deletion of a tree may include visible keys, so the result is no longer
            // complete.
            since.is_complete &= since.deleted.len() == deletions;
        }
        Answer::Nodes(rows) => rows.retain(|node| caller.allows(Node, &*node.node, Read)),
        Answer::Services(map) => map.retain(|name, _| caller.allows(Service, name, Read)),
        Answer::ServiceNodes(rows) => {
            rows.retain(|row| can_read(caller, &row.node.node, &row.service.service));
        }
        Answer::NodeServices(node) => {
            node.take_if(|node| !caller.allows(Node, &*node.node.node, Read));
            if let Some(node) = node {
                node.services.retain(|_, service| caller.allows(Service, &*service.service, Read));
            }
        }
        Answer::Health(rows) => {
            Arc::make_mut(rows)
                .retain(|row| can_read(caller, &row.node.node, &row.service.service));
        }
        Answer::Checks(rows) => rows.retain(|check| can_read_check(caller, check)),
        Answer::NodeDump(dump) => {
            dump.take_if(|(node, _)| !caller.allows(Node, &*node.node.node, Read));
            if let Some((node, checks)) = dump {
                node.services.retain(|_, service| caller.allows(Service, &*service.service, Read));
                checks.retain(|check| can_read_check(caller, check));
            }
        }
        Answer::Sessions(rows) => {
            rows.retain(|session| caller.allows(Session, &*session.node, Read));
        }
        Answer::Txn(response) => retain_visible_results(caller, response),
        Answer::Coordinates(rows) => rows.retain(|row| caller.allows(Node, &*row.node, Read)),
        Answer::Execution(found) if !found.peer_name.is_empty() => {
            if !can_read_imports(caller) {
                found.nodes.clear();
            }
        }
        Answer::Execution(found) => {
            found.nodes.retain(|row| can_read(caller, &row.node.node, &row.service.service));
        }
        // These results already depend on the caller.
        Answer::SourceChanges(_)
        | Answer::Acl(_)
        | Answer::Document(_)
        | Answer::PreparedQueries(_) => {}
    }
}

/// Returns whether the caller can read imported services. Local rules do not apply to their names,
/// so they are visible to callers with read access to all services and to services, which have
/// write access to themselves.
pub(crate) fn can_read_imports(caller: &Caller) -> bool {
    caller.allows_some(Service, Write) || caller.allows_all(Service, Read)
}

fn remove_hidden_imports(caller: &Caller, response: &mut Answer) {
    if can_read_imports(caller) {
        return;
    }
    match response {
        Answer::ServiceNodes(rows) => rows.clear(),
        Answer::Health(rows) => *rows = Arc::default(),
        Answer::Services(services) => services.clear(),
        Answer::Nodes(nodes) => nodes.clear(),
        Answer::Checks(checks) => checks.clear(),
        Answer::NodeServices(node) => *node = None,
        // Imported data has no other results.
        _ => {}
    }
}

/// Removes transaction results that the caller cannot read.
pub fn retain_visible_results(caller: &Caller, response: &mut TxnResponse) {
    response.results.retain(|result| can_read_result(caller, result));
}

/// Returns whether the caller can read a result of a transaction.
pub(crate) fn can_read_result(caller: &Caller, result: &TxnResult) -> bool {
    match result {
        TxnResult::Kv(entry) => caller.allows(Key, &entry.key, Read),
        TxnResult::Node(node) => caller.allows(Node, &*node.node, Read),
        TxnResult::Service(service) => caller.allows(Service, &*service.service, Read),
        TxnResult::Check(check) => can_read_check(caller, check),
    }
}
