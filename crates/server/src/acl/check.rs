//! Permissions for requests that need several checks: registrations, key trees and transactions.

use acl::{Level, Resource};
use model::{
    Deregistration, HealthCheck, KvChange, KvCopy, KvVerb, Node, Registration, SessionId, TxnOp, TxnRead, TxnResponse,
};
use state::View;

use super::failed;
use super::guard::Caller;
use crate::leader::reconcile::CONSUL_SERVICE;
use crate::request::{QueryChange, RequestError};

/// Authorizes a registration. A new or changed node requires write access to the node. A service requires write access
/// to the service and to the one that it replaces, if any.
pub(super) fn register(view: &View, caller: &Caller, given: &Registration) -> Result<(), RequestError> {
    if caller.scope() == 0 {
        // With ACLs disabled, Consul's error messages for missing fields differ.
        return Ok(());
    }
    let node = given.node.as_str();
    let known = view.node(node);
    if known.is_none_or(|known| changes_node(known, given)) {
        caller.require(Resource::Node, node, Level::Write)?;
    }
    if let Some(service) = &given.service {
        // The servers register themselves.
        if &*service.service != CONSUL_SERVICE {
            caller.require(Resource::Service, &*service.service, Level::Write)?;
        }
        let id = if service.id.is_empty() { service.service.as_str() } else { service.id.as_str() };
        if let Some(old) = view.instance(node, id) {
            caller.require(Resource::Service, &*old.service.service, Level::Write)?;
        }
    }
    given.check.iter().chain(&given.checks).try_for_each(|check| register_check(view, caller, given, check))
}

fn register_check(view: &View, caller: &Caller, given: &Registration, check: &HealthCheck) -> Result<(), RequestError> {
    let node = given.node.as_str();
    if check.service_id.is_empty() {
        return caller.require(Resource::Node, node, Level::Write);
    }
    let comes_along = given.service.as_ref().is_some_and(|service| {
        let id = if service.id.is_empty() { service.service.as_str() } else { service.id.as_str() };
        id.eq_ignore_ascii_case(&check.service_id)
    });
    if comes_along {
        return Ok(());
    }
    match view.instance(node, &check.service_id) {
        Some(instance) => caller.require(Resource::Service, &*instance.service.service, Level::Write),
        None => Err(failed(format!("Unknown service '{}' for check '{}'", check.service_id, check.check_id))),
    }
}

fn changes_node(known: &Node, given: &Registration) -> bool {
    !given.skip_node_update
        && (known.id != given.id
            || known.address != given.address
            || known.tagged_addresses.clone().unwrap_or_default() != given.tagged_addresses.clone().unwrap_or_default()
            || known.meta.clone().unwrap_or_default() != given.node_meta.clone().unwrap_or_default())
}

/// Authorizes a deregistration: write access to the node, or else to the service or the service of the check.
pub(super) fn deregister(view: &View, caller: &Caller, given: &Deregistration) -> Result<(), RequestError> {
    let node = given.node.as_str();
    if caller.allows(Resource::Node, node, Level::Write) {
        return Ok(());
    }
    if !given.service_id.is_empty() {
        return match view.instance(node, &given.service_id) {
            Some(instance) => caller.require(Resource::Service, &*instance.service.service, Level::Write),
            None => Err(RequestError::not_registered("service", &given.service_id)),
        };
    }
    let node_write = || caller.lacks(Resource::Node, node, Level::Write);
    if given.check_id.is_empty() {
        return Err(node_write());
    }
    match view.check(node, &given.check_id) {
        Some(check) if check.service_id.is_empty() => Err(node_write()),
        Some(check) => caller.require(Resource::Service, &*check.service_name, Level::Write),
        None => Err(RequestError::not_registered("check", &given.check_id)),
    }
}

/// Authorizes a session operation with the session's node. An unknown session requires no permissions, because nothing
/// is changed.
pub(super) fn session(view: &View, caller: &Caller, id: &SessionId) -> Result<(), RequestError> {
    match view.session(id) {
        Some(session) => caller.require(Resource::Session, &*session.node, Level::Write),
        None => Ok(()),
    }
}

pub(super) fn kv(caller: &Caller, change: &KvChange) -> Result<(), RequestError> {
    let allowed = match change.verb {
        KvVerb::DeleteTree => caller.allows_key_tree(&change.key, Level::Write),
        KvVerb::Set | KvVerb::Cas | KvVerb::Delete | KvVerb::DeleteCas | KvVerb::Lock | KvVerb::Unlock => {
            caller.allows(Resource::Key, &change.key, Level::Write)
        }
    };
    if allowed { Ok(()) } else { Err(caller.lacks(Resource::Key, &change.key, Level::Write)) }
}

/// Authorizes copying or moving keys: read access to the source and write access to the destination. Moving also
/// requires write access to the source.
pub(super) fn kv_copy(caller: &Caller, copy: &KvCopy) -> Result<(), RequestError> {
    let of_origin = if copy.is_move { Level::Write } else { Level::Read };
    for (tree, level) in [(&copy.from, of_origin), (&copy.to, Level::Write)] {
        if !caller.allows_key_tree(tree, level) {
            return Err(caller.lacks(Resource::Key, tree, level));
        }
    }
    Ok(())
}

/// Returns an error for each operation of a transaction that the caller cannot execute. Results that the caller cannot
/// read are removed later instead.
#[must_use]
pub fn txn(view: &View, caller: &Caller, operations: &[TxnOp]) -> TxnResponse {
    let each = operations.iter().map(|operation| match operation {
        TxnOp::Read(read) => txn_read(caller, read),
        TxnOp::Kv(change) => kv(caller, change),
        TxnOp::Node { node, .. } => caller.require(Resource::Node, &*node.node, Level::Write),
        TxnOp::Service { node, service, .. } => {
            let known = view.instance(node, &service.id).map(|known| known.service.service.clone());
            let names = known.into_iter().chain(Some(service.service.clone()).filter(|name| !name.is_empty()));
            names.into_iter().try_for_each(|name| caller.require(Resource::Service, &*name, Level::Write))
        }
        TxnOp::Check { check, .. } => txn_check(view, caller, check),
    });
    refusals(each)
}

/// Like [`txn`], for a read-only transaction.
#[must_use]
pub fn txn_reads(caller: &Caller, operations: &[TxnRead]) -> TxnResponse {
    refusals(operations.iter().map(|read| txn_read(caller, read)))
}

fn refusals(each: impl Iterator<Item = Result<(), RequestError>>) -> TxnResponse {
    let mut refused = TxnResponse::default();
    for (op_index, result) in each.enumerate() {
        refused.note(op_index, result.map(|()| Vec::new()).map_err(|error| error.message));
    }
    refused
}

fn txn_read(caller: &Caller, read: &TxnRead) -> Result<(), RequestError> {
    match read {
        TxnRead::KvIndex { key, .. } | TxnRead::KvSession { key, .. } | TxnRead::KvAbsent { key } => {
            caller.require(Resource::Key, key, Level::Read)
        }
        // The results are filtered instead.
        TxnRead::KvGet { .. }
        | TxnRead::KvGetOrEmpty { .. }
        | TxnRead::KvTree { .. }
        | TxnRead::Node { .. }
        | TxnRead::Service { .. }
        | TxnRead::Check { .. }
        | TxnRead::Refused { .. } => Ok(()),
    }
}

/// Authorizes a check operation for both the stored and the new check.
fn txn_check(view: &View, caller: &Caller, check: &HealthCheck) -> Result<(), RequestError> {
    let known = view.check(&check.node, &check.check_id).map(|known| &**known);
    for check in known.into_iter().chain([check]) {
        if check.service_id.is_empty() {
            caller.require(Resource::Node, &*check.node, Level::Write)?;
            continue;
        }
        let instance = view.instance(&check.node, &check.service_id);
        let name = instance.map_or(&check.service_name, |instance| &instance.service.service);
        caller.require(Resource::Service, &**name, Level::Write)?;
    }
    Ok(())
}

/// Authorizes a change of a prepared query for both its old and its new name. A query without a name is protected by
/// its ID.
pub(super) fn prepared_query(view: &View, caller: &Caller, change: &QueryChange) -> Result<(), RequestError> {
    let (id, next) = match change {
        QueryChange::Create(query) => ("", Some(query)),
        QueryChange::Update(query) => (query.id.as_str(), Some(query)),
        QueryChange::Delete { id } => (id.as_str(), None),
    };
    let known = view.prepared_query(id).map(AsRef::as_ref);
    let named = known.into_iter().chain(next).filter(|query| !query.name.is_empty() || query.is_template());
    named.into_iter().try_for_each(|query| caller.require(acl::Resource::Query, &*query.name, acl::Level::Write))
}
