//! `/v1/txn`.

use model::{KvVerb, ObjectVerb, TxnError, TxnOp, TxnRead, TxnResponse};
use state::View;

use super::write_context::WriteContext;
use super::{catalog, kv};
use crate::acl::{Caller, check, objects, registration, rows};
use crate::request::{RequestError, Rows};

pub(super) fn read_txn(view: &View, caller: &Caller, operations: &[TxnRead]) -> Rows {
    let mut response = TxnResponse::default();
    for (op_index, operation) in operations.iter().enumerate() {
        if let Err(error) = check_read(operation) {
            response.errors.push(TxnError { op_index, what: error.message });
        }
    }
    if let Err(excess) = view.check_trees(operations) {
        response.errors.push(TxnError { op_index: 0, what: excess.to_string() });
    }
    if response.errors.is_empty() && operations.len() > 1 {
        let reads = Vec::from_iter(operations.iter().cloned().map(TxnOp::Read));
        response.errors.extend(repetition(view, caller, &reads));
    }
    Rows::Txn(if response.errors.is_empty() { view.read_txn(operations) } else { response })
}

/// Returns the error of a transaction with several reads if its results would repeat too much.
fn repetition(view: &View, caller: &Caller, operations: &[TxnOp]) -> Option<TxnError> {
    let is_visible = |at: usize, result: &_| {
        rows::can_read_result(caller, operations.get(at).and_then(rows::instance_access), result)
    };
    view.check_repetition(operations.iter().cloned(), is_visible).err()
}

/// Authorizes and validates the operations and sets derived fields. Returns the response instead if
/// there is nothing to propose, with the errors of all refused operations.
pub(super) fn prepare(
    view: &View,
    caller: &Caller,
    operations: &[TxnOp],
    context: &WriteContext<'_>,
) -> Result<Vec<TxnOp>, TxnResponse> {
    let mut prepared = Vec::with_capacity(operations.len());
    let mut positions = Vec::new();
    let mut refused = TxnResponse::default();
    for (op_index, operation) in operations.iter().enumerate() {
        match check::txn_keys(caller, operation)
            .and_then(|()| prepare_operation(view, operation.clone(), context))
        {
            Ok(operation) => {
                prepared.push(operation);
                positions.push(op_index);
            }
            Err(error) => refused.errors.push(TxnError { op_index, what: error.message }),
        }
    }
    let excess = view.txn_cost(&prepared).err();
    if !caller.is_unrestricted() {
        let is_ordinary = registration::applies_to_txn(&prepared);
        let authorize = |written: &_| {
            if is_ordinary {
                registration::authorize(caller, written, view)
            } else {
                objects::authorize(caller, written)
            }
        };
        let may_try = |written: &_| excess.is_none() && authorize(written).is_ok();
        for ((op_index, operation), written) in
            positions.into_iter().zip(&prepared).zip(view.txn_write_sets(&prepared, may_try))
        {
            let denied = authorize(&written)
                .and_then(|()| objects::authorize_txn_node(view, caller, operation))
                .err();
            refused.errors.extend(denied.map(|error| TxnError { op_index, what: error.message }));
        }
        refused.errors.sort_by_key(|error| error.op_index);
    }
    if refused.errors.is_empty() {
        refused.errors.extend(excess.map(|it| TxnError { op_index: 0, what: it.to_string() }));
    }
    if refused.errors.is_empty()
        && prepared.iter().filter(|operation| matches!(operation, TxnOp::Read(_))).count() > 1
    {
        refused.errors.extend(repetition(view, caller, &prepared));
    }
    if !refused.errors.is_empty() {
        return Err(refused);
    }
    // Reads need no permission, so they must not fill the log.
    let read = |operation: &TxnOp| {
        if let TxnOp::Read(read) = operation { Some(read.clone()) } else { None }
    };
    let Some(reads) = prepared.iter().map(read).collect::<Option<Vec<_>>>() else {
        return Ok(prepared);
    };
    let mut response = view.read_txn(&reads);
    rows::retain_visible_results(caller, &prepared, &mut response);
    Err(response)
}

fn prepare_operation(
    view: &View,
    mut operation: TxnOp,
    context: &WriteContext<'_>,
) -> Result<TxnOp, RequestError> {
    match &mut operation {
        TxnOp::Read(read) => check_read(read)?,
        TxnOp::Kv(change) if change.verb == KvVerb::DeleteTree => {}
        TxnOp::Kv(change) => {
            check_key(&change.key)?;
            *change = kv::with_timestamp(change, context)?;
            if change.verb == KvVerb::Lock {
                if kv::is_delayed(view, &change.key, context) {
                    let key = model::quoted(change.key.as_bytes());
                    return Err(RequestError::failed(format!(
                        "failed to lock key {key} due to lock delay"
                    )));
                }
                change.index = view.index();
            }
        }
        TxnOp::Node { node, .. } => {
            if node.node.is_empty() {
                return Err(RequestError::failed("Must provide node"));
            }
            catalog::check_uuid(&node.id)?;
            node.peer_name.clear();
            if node.datacenter.is_empty() {
                context.datacenter.clone_into(&mut node.datacenter);
            }
        }
        TxnOp::Service { service, .. } => catalog::prepare_instance(service)?,
        TxnOp::Check { verb: ObjectVerb::Set | ObjectVerb::Cas, check } => {
            catalog::name_check(check);
        }
        TxnOp::Check { verb: ObjectVerb::Delete | ObjectVerb::DeleteCas, .. } => {}
    }
    Ok(operation)
}

fn check_read(read: &TxnRead) -> Result<(), RequestError> {
    match read {
        TxnRead::KvGet { key }
        | TxnRead::KvGetOrEmpty { key }
        | TxnRead::KvTree { prefix: key }
        | TxnRead::KvIndex { key, .. }
        | TxnRead::KvSession { key, .. }
        | TxnRead::KvAbsent { key } => check_key(key),
        TxnRead::Node { .. }
        | TxnRead::Service { .. }
        | TxnRead::Check { .. }
        | TxnRead::Refused { .. } => Ok(()),
    }
}

fn check_key(key: &[u8]) -> Result<(), RequestError> {
    if key.is_empty() { Err(RequestError::failed("Must provide key")) } else { Ok(()) }
}
