//! Transactions, which apply either all operations or none.
//!
//! Each operation sees the effects of the previous ones, so a failure is only known after those
//! have been applied. A transaction that can fail is therefore first applied to a temporary draft,
//! and only applied to the state if it succeeds.

use crate::outcome::Rejection;
use model::{
    HealthCheck, Key, KvChange, KvEntry, KvVerb, Node, NodeName, NodeService, ObjectVerb,
    Registration,
};
use model::{TxnOp, TxnRead, TxnResponse, TxnResult, quoted};
use std::sync::Arc;

use super::kv::apply_kv;
use crate::outcome::Outcome;
use crate::tables::{Draft, NodePlan, Tables};

/// Length of a UUID in characters.
const UUID_LENGTH: usize = 36;

type Results = Result<Vec<TxnResult>, Rejection>;

/// Applies a transaction. The response either contains results, and all operations were applied, or
/// errors, and nothing was changed.
pub(crate) fn apply_txn(draft: &mut Draft, index: u64, operations: Vec<TxnOp>) -> TxnResponse {
    if operations.iter().any(may_fail) {
        let dry_run = run(&mut draft.scratch_copy(), index, operations.clone());
        if !dry_run.errors.is_empty() {
            return dry_run.finish();
        }
    }
    draft.joining_once(index, |draft| run(draft, index, operations))
}

/// Executes a read-only transaction.
pub(crate) fn read_all(tables: &Tables, operations: &[TxnRead]) -> TxnResponse {
    let mut response = TxnResponse::default();
    for (at, operation) in operations.iter().enumerate() {
        response.push(at, read_txn(tables, operation));
    }
    response.finish()
}

fn may_fail(operation: &TxnOp) -> bool {
    match operation {
        TxnOp::Read(TxnRead::KvTree { .. } | TxnRead::KvGetOrEmpty { .. }) => false,
        TxnOp::Kv(change) => {
            !matches!(change.verb, KvVerb::Set | KvVerb::Delete | KvVerb::DeleteTree)
        }
        TxnOp::Read(_) | TxnOp::Node { .. } | TxnOp::Service { .. } | TxnOp::Check { .. } => true,
    }
}

fn run(draft: &mut Draft, index: u64, operations: Vec<TxnOp>) -> TxnResponse {
    let mut response = TxnResponse::default();
    for (at, operation) in operations.into_iter().enumerate() {
        response.push(at, apply_operation(draft, index, operation));
    }
    response
}

pub(crate) fn apply_operation(draft: &mut Draft, index: u64, operation: TxnOp) -> Results {
    match operation {
        TxnOp::Read(it) => read_txn(&draft.tables, &it),
        TxnOp::Kv(change) => change_key(draft, index, change),
        TxnOp::Node { verb, node } => change_node(draft, index, verb, &node),
        TxnOp::Service { verb, node, service } => {
            change_service(draft, index, verb, &node, service)
        }
        TxnOp::Check { verb, check } => change_check(draft, index, verb, check),
    }
}

fn change_key(draft: &mut Draft, index: u64, change: KvChange) -> Results {
    let verb = change.verb;
    let key = change.key.clone();
    if verb == KvVerb::Lock && !change.session.is_empty() && change.session.len() != UUID_LENGTH {
        return Err(Rejection::Invalid(
            "failed session lookup: index error: UUID must be 36 characters".to_owned(),
        ));
    }
    match apply_kv(draft, index, change) {
        Outcome::Bool(false) | Outcome::Outdated => Err(Rejection::Conflict(refusal(verb, &key))),
        Outcome::Error(what) | Outcome::Denied(what) => Err(Rejection::Conflict(what)),
        Outcome::Bool(true) | Outcome::Locked { .. } | Outcome::Txn(_) | Outcome::Skipped => {
            Ok(match verb {
                KvVerb::Set | KvVerb::Cas | KvVerb::Lock | KvVerb::Unlock => {
                    without_value(&draft.tables, &key)
                }
                KvVerb::Delete | KvVerb::DeleteCas | KvVerb::DeleteTree => Vec::new(),
            })
        }
    }
}

fn refusal(verb: KvVerb, key: &Key) -> String {
    let key = quoted(key.as_bytes());
    match verb {
        KvVerb::Set | KvVerb::Cas => format!("failed to set key {key}, index is stale"),
        KvVerb::Delete | KvVerb::DeleteCas | KvVerb::DeleteTree => {
            format!("failed to delete key {key}, index is stale")
        }
        KvVerb::Lock => format!("failed to lock key {key}, lock is already held"),
        KvVerb::Unlock => {
            format!("failed to unlock key {key}, lock isn't held, or is held by another session")
        }
    }
}

fn change_node(draft: &mut Draft, index: u64, verb: ObjectVerb, node: &Node) -> Results {
    let current = draft.tables.node(&node.node).map(|node| node.modify_index);
    let name = quoted(node.node.as_bytes());
    if !verb_matches(verb, current, node.modify_index) {
        return Err(stale(verb, &format!("node {name}")));
    }
    if is_deletion(verb) {
        draft.delete_node(index, &node.node);
        return Ok(Vec::new());
    }
    let registration = registration_of(node);
    let plan = draft.tables.plan_node(&registration)?;
    if let NodePlan::Put { renamed_from } = &plan {
        draft.put_node(index, &registration, renamed_from.as_ref());
    }
    Ok(draft
        .tables
        .node(&node.node)
        .map(|node| TxnResult::Node(Arc::clone(node)))
        .into_iter()
        .collect())
}

/// Returns the registration that writes a node.
pub(crate) fn registration_of(node: &Node) -> Registration {
    Registration {
        id: node.id.clone(),
        node: node.node.clone(),
        address: node.address.clone(),
        datacenter: node.datacenter.clone(),
        tagged_addresses: node.tagged_addresses.clone(),
        node_meta: node.meta.clone(),
        locality: node.locality.clone(),
        ..Registration::default()
    }
}

fn change_service(
    draft: &mut Draft,
    index: u64,
    verb: ObjectVerb,
    node: &NodeName,
    service: NodeService,
) -> Results {
    let instance = |draft: &Draft, id: &str| {
        draft.tables.instance(node, id).map(|found| Arc::clone(&found.service))
    };
    let id = service.id.clone();
    let current = instance(draft, &id).map(|service| service.modify_index);
    if !verb_matches(verb, current, service.modify_index) {
        return Err(stale(
            verb,
            &format!("service {} on node {}", quoted(id.as_bytes()), quoted(node.as_bytes())),
        ));
    }
    if is_deletion(verb) {
        draft.delete_service(index, node, &id);
        draft.prune_shared_node(index, node);
        return Ok(Vec::new());
    }
    if draft.tables.node(node).is_none() {
        return Err(Rejection::Unregistered("node"));
    }
    if id.is_empty() || service.service.is_empty() {
        return Err(Rejection::Invalid(
            "failed inserting service: object missing primary index".to_owned(),
        ));
    }
    draft.put_service(index, node, service);
    Ok(instance(draft, &id).map(TxnResult::Service).into_iter().collect())
}

fn change_check(draft: &mut Draft, index: u64, verb: ObjectVerb, check: HealthCheck) -> Results {
    let node = check.node.clone();
    let id = check.check_id.clone();
    let current = draft.tables.check(&node, &id).map(|check| check.modify_index);
    if !verb_matches(verb, current, check.modify_index) {
        return Err(stale(
            verb,
            &format!("check {} on node {}", quoted(id.as_bytes()), quoted(node.as_bytes())),
        ));
    }
    if is_deletion(verb) {
        draft.delete_check(index, &node, &id);
        draft.prune_shared_node(index, &node);
        return Ok(Vec::new());
    }
    if draft.tables.node(&node).is_none() {
        return Err(Rejection::Unregistered("node"));
    }
    if !check.service_id.is_empty() && draft.tables.instance(&node, &check.service_id).is_none() {
        return Err(Rejection::Unregistered("service"));
    }
    if id.is_empty() {
        return Err(Rejection::Invalid(
            "failed inserting check: object missing primary index".to_owned(),
        ));
    }
    draft.put_check(index, check);
    Ok(draft
        .tables
        .check(&node, &id)
        .map(|check| TxnResult::Check(Arc::clone(check)))
        .into_iter()
        .collect())
}

pub(crate) fn is_deletion(verb: ObjectVerb) -> bool {
    matches!(verb, ObjectVerb::Delete | ObjectVerb::DeleteCas)
}

/// Returns whether the condition of a compare-and-set operation is met. 0 means "must not exist",
/// which never matches a deletion.
fn verb_matches(verb: ObjectVerb, current: Option<u64>, wanted: u64) -> bool {
    match verb {
        ObjectVerb::Set | ObjectVerb::Delete => true,
        ObjectVerb::Cas => current.unwrap_or(0) == wanted,
        ObjectVerb::DeleteCas => current == Some(wanted),
    }
}

fn stale(verb: ObjectVerb, object: &str) -> Rejection {
    let verb = if is_deletion(verb) { "delete" } else { "set" };
    Rejection::Stale { verb, object: object.to_owned() }
}

fn read_txn(tables: &Tables, operation: &TxnRead) -> Results {
    match operation {
        TxnRead::KvGet { key } => match tables.kv.get(key) {
            Some(entry) => Ok(vec![TxnResult::Kv(Arc::clone(entry))]),
            None => Err(Rejection::NotFound(format!("key {}", quoted(key.as_bytes())))),
        },
        TxnRead::KvGetOrEmpty { key } => {
            let empty = || Arc::new(KvEntry { key: key.clone(), ..KvEntry::default() });
            Ok(vec![TxnResult::Kv(tables.kv.get(key).map_or_else(empty, Arc::clone))])
        }
        TxnRead::KvTree { prefix } => {
            Ok(tables.kv.prefix(prefix).map(|entry| TxnResult::Kv(Arc::clone(entry))).collect())
        }
        TxnRead::KvIndex { key, index } => match tables.kv.get(key) {
            Some(entry) if tables.is_at_index(entry, *index) => Ok(without_value(tables, key)),
            Some(entry) => Err(Rejection::Conflict(format!(
                "failed index check for key {}, current modify index {} != {index}",
                quoted(key.as_bytes()),
                entry.modify_index
            ))),
            None => Err(Rejection::Conflict(format!(
                "failed to check index, key {} doesn't exist",
                quoted(key.as_bytes())
            ))),
        },
        TxnRead::KvSession { key, session } => match tables.kv.get(key) {
            Some(entry) if entry.session == *session => Ok(without_value(tables, key)),
            Some(entry) => Err(Rejection::Conflict(format!(
                "failed session check for key {}, current session {} != {}",
                quoted(key.as_bytes()),
                quoted(entry.session.as_bytes()),
                quoted(session.as_bytes())
            ))),
            None => Err(Rejection::Conflict(format!(
                "failed to check session, key {} doesn't exist",
                quoted(key.as_bytes())
            ))),
        },
        TxnRead::KvAbsent { key } if tables.kv.get(key).is_some() => {
            Err(Rejection::Conflict(format!("key {} exists", quoted(key.as_bytes()))))
        }
        TxnRead::KvAbsent { .. } => Ok(Vec::new()),
        TxnRead::Node { .. } | TxnRead::Service { .. } | TxnRead::Check { .. } => {
            read_object(tables, operation)
        }
        TxnRead::Refused { what } => Err(Rejection::Invalid(what.clone())),
    }
}

fn read_object(tables: &Tables, operation: &TxnRead) -> Results {
    match operation {
        TxnRead::Node { id, node } => {
            check_uuid(id)?;
            let found = if id.is_empty() { tables.node(node) } else { tables.node_by_id(id) };
            found
                .map(|node| vec![TxnResult::Node(Arc::clone(node))])
                .ok_or(Rejection::NotFound(format!("node {}", quoted(node.as_bytes()))))
        }
        TxnRead::Service { node, id } => {
            let found = tables
                .instance(node, id)
                .map(|found| vec![TxnResult::Service(Arc::clone(&found.service))]);
            found.ok_or_else(|| {
                Rejection::NotFound(format!(
                    "service {} on node {}",
                    quoted(id.as_bytes()),
                    quoted(node.as_bytes())
                ))
            })
        }
        TxnRead::Check { node, id } => {
            let found =
                tables.check(node, id).map(|check| vec![TxnResult::Check(Arc::clone(check))]);
            found.ok_or_else(|| {
                Rejection::NotFound(format!(
                    "check {} on node {}",
                    quoted(id.as_bytes()),
                    quoted(node.as_bytes())
                ))
            })
        }
        _ => Ok(Vec::new()),
    }
}

fn check_uuid(id: &str) -> Result<(), Rejection> {
    let is_hyphen = |at: usize| matches!(at, 8 | 13 | 18 | 23);
    let wrong = |reason: &str| {
        Err(Rejection::Invalid(format!(
            "node lookup by ID failed, wrong UUID: {reason} for '{id}'"
        )))
    };
    if id.is_empty() {
        return Ok(());
    }
    if id.len() != UUID_LENGTH {
        return wrong("uuid string is wrong length");
    }
    if id.bytes().enumerate().any(|(at, byte)| is_hyphen(at) && byte != b'-') {
        return wrong("uuid is improperly formatted");
    }
    match id.bytes().enumerate().find(|(at, byte)| !is_hyphen(*at) && !byte.is_ascii_hexdigit()) {
        Some((_, byte)) => {
            wrong(&format!("encoding/hex: invalid byte: U+{byte:04X} {:?}", char::from(byte)))
        }
        None => Ok(()),
    }
}

/// Returns the entry of a key without its value, for operations that do not return values.
fn without_value(tables: &Tables, key: &Key) -> Vec<TxnResult> {
    let bare = tables
        .kv
        .get(key)
        .map(|entry| KvEntry { value: model::Blob::default(), ..(**entry).clone() });
    bare.map(|entry| TxnResult::Kv(Arc::new(entry))).into_iter().collect()
}
