//! `/v1/txn`.

use model::{KvVerb, ObjectVerb, TxnError, TxnOp, TxnRead, TxnResponse};
use state::View;

use super::{Leading, catalog, kv};
use crate::request::{Answer, RequestError};

pub(super) fn read_txn(view: &View, operations: &[TxnRead]) -> Answer {
    let mut response = TxnResponse::default();
    for (op_index, operation) in operations.iter().enumerate() {
        if let Err(error) = check_read(operation) {
            response.errors.push(TxnError { op_index, what: error.message });
        }
    }
    Answer::Txn(if response.errors.is_empty() { view.read_txn(operations) } else { response })
}

/// Validates the operations and sets derived fields. The response contains the errors of all invalid operations.
pub(super) fn prepare(view: &View, operations: &[TxnOp], leading: &Leading<'_>) -> Result<Vec<TxnOp>, TxnResponse> {
    let mut prepared = Vec::with_capacity(operations.len());
    let mut refused = TxnResponse::default();
    for (op_index, operation) in operations.iter().enumerate() {
        match prepare_operation(view, operation.clone(), leading) {
            Ok(operation) => prepared.push(operation),
            Err(error) => refused.errors.push(TxnError { op_index, what: error.message }),
        }
    }
    if refused.errors.is_empty() { Ok(prepared) } else { Err(refused) }
}

fn prepare_operation(view: &View, mut operation: TxnOp, leading: &Leading<'_>) -> Result<TxnOp, RequestError> {
    match &mut operation {
        TxnOp::Read(read) => check_read(read)?,
        TxnOp::Kv(change) if change.verb == KvVerb::DeleteTree => {}
        TxnOp::Kv(change) => {
            check_key(&change.key)?;
            *change = kv::with_timestamp(change, leading)?;
            if change.verb == KvVerb::Lock {
                if kv::is_delayed(view, &change.key, leading) {
                    let key = model::quoted(change.key.as_bytes());
                    return Err(super::failed(format!("failed to lock key {key} due to lock delay")));
                }
                change.index = view.index();
            }
        }
        TxnOp::Node { node, .. } => {
            if node.node.is_empty() {
                return Err(super::failed("Must provide node"));
            }
            catalog::check_uuid(&node.id)?;
            if node.datacenter.is_empty() {
                leading.datacenter.clone_into(&mut node.datacenter);
            }
        }
        TxnOp::Service { service, .. } => catalog::prepare_instance(service)?,
        TxnOp::Check { verb: ObjectVerb::Set | ObjectVerb::Cas, check } => catalog::name_check(check),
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
        TxnRead::Node { .. } | TxnRead::Service { .. } | TxnRead::Check { .. } | TxnRead::Refused { .. } => Ok(()),
    }
}

fn check_key(key: &[u8]) -> Result<(), RequestError> {
    if key.is_empty() { Err(super::failed("Must provide key")) } else { Ok(()) }
}
