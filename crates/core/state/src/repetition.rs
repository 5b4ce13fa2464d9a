//! Limit on repeated results of a transaction.
//!
//! A short request can read the same large value or tree thousands of times. The results may
//! therefore repeat only as many bytes as they contain once, plus [`TXN_REPEATED_BYTES_MAX`].

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use model::{TxnError, TxnOp, TxnResult};

use crate::View;
use crate::apply::apply_operation;
use crate::limits::{TXN_REPEATED_BYTES_MAX, TXN_RESULT_BYTES};
use crate::tables::Draft;

impl View {
    /// Tries a transaction and discards its changes. A result only counts if it is visible, so that
    /// the error reveals nothing about hidden rows. [`Self::check_trees`] bounds those. `is_visible`
    /// also gets the position of the operation.
    ///
    /// # Errors
    /// Names the operation with which the results repeat too much.
    pub fn check_repetition(
        &self,
        operations: impl Iterator<Item = TxnOp>,
        is_visible: impl Fn(usize, &TxnResult) -> bool,
    ) -> Result<(), TxnError> {
        let mut draft = Draft::trial(&self.tables);
        // The results are kept, so that no address is used twice.
        let mut seen = HashMap::new();
        let mut allowance = TXN_REPEATED_BYTES_MAX;
        for (op_index, operation) in operations.enumerate() {
            for result in
                apply_operation(&mut draft, self.index() + 1, operation).unwrap_or_default()
            {
                if !is_visible(op_index, &result) {
                    continue;
                }
                let bytes = TXN_RESULT_BYTES + size(&result);
                match seen.entry(address(&result)) {
                    Entry::Vacant(entry) => {
                        entry.insert(result);
                        allowance += bytes;
                    }
                    Entry::Occupied(_) => {
                        allowance = allowance.checked_sub(bytes).ok_or_else(|| error(op_index))?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Returns whether the results of an applied transaction repeat too much, because a concurrent
/// write has made them larger.
#[must_use]
pub fn repeats_too_much(results: &[TxnResult]) -> bool {
    let mut sizes = HashMap::new();
    let sized =
        results.iter().map(|result| *sizes.entry(address(result)).or_insert_with(|| size(result)));
    let total: usize = sized.sum();
    total
        > 2 * sizes.values().sum::<usize>()
            + TXN_RESULT_BYTES * sizes.len()
            + TXN_REPEATED_BYTES_MAX
}

fn error(op_index: usize) -> TxnError {
    TxnError {
        op_index,
        what: "the transaction reads the same data too often; read each key or tree once"
            .to_owned(),
    }
}

/// Returns the identity of a stored object.
fn address(result: &TxnResult) -> usize {
    match result {
        TxnResult::Kv(entry) => Arc::as_ptr(entry).addr(),
        TxnResult::Node(node) => Arc::as_ptr(node).addr(),
        TxnResult::Service(service) => Arc::as_ptr(service).addr(),
        TxnResult::Check(check) => Arc::as_ptr(check).addr(),
    }
}

fn size(result: &TxnResult) -> usize {
    match result {
        TxnResult::Kv(entry) => entry.key.as_bytes().len() + entry.value.0.len(),
        TxnResult::Node(_) | TxnResult::Service(_) | TxnResult::Check(_) => {
            rmp_serde::to_vec(result).map_or(0, |bytes| bytes.len())
        }
    }
}
