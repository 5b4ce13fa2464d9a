//! Transactions: atomic operations on keys, nodes, services and checks.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    CheckId, HealthCheck, Key, KvChange, KvEntry, Node, NodeId, NodeName, NodeService, ServiceId,
    SessionId,
};

/// Operation of a transaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum TxnOp {
    /// Read or verify an object.
    // Name in existing Raft logs.
    #[serde(rename = "Look")]
    Read(TxnRead),
    /// Change keys.
    Kv(KvChange),
    /// Change a node.
    Node {
        /// Operation.
        verb: ObjectVerb,
        /// Node. Compare-and-set operations compare its `ModifyIndex`.
        node: Node,
    },
    /// Change a service instance.
    Service {
        /// Operation.
        verb: ObjectVerb,
        /// Node of the instance.
        node: NodeName,
        /// Service instance. Compare-and-set operations compare its `ModifyIndex`.
        service: NodeService,
    },
    /// Change a check.
    Check {
        /// Operation.
        verb: ObjectVerb,
        /// Check. Compare-and-set operations compare its `ModifyIndex`.
        check: HealthCheck,
    },
}

/// Operation on a catalog object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum ObjectVerb {
    /// Write.
    Set,
    /// Write if `ModifyIndex` matches; 0 means that the object must not exist.
    Cas,
    /// Delete. Also succeeds if the object does not exist.
    Delete,
    /// Delete if `ModifyIndex` matches.
    DeleteCas,
}

/// Read-only operation. A transaction that consists only of these is a read.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "the sentence of a variant explains its fields")]
pub enum TxnRead {
    /// Read a key, which must exist.
    KvGet { key: Key },
    /// Read all entries with a prefix, if any.
    KvTree { prefix: Key },
    /// Verify that the key exists with this `ModifyIndex`.
    KvIndex { key: Key, index: u64 },
    /// Verify that the key exists and is locked by this session, or not locked if it is empty.
    KvSession { key: Key, session: SessionId },
    /// Verify that the key does not exist.
    KvAbsent { key: Key },
    /// Read a node by its ID, otherwise by its name; it must exist.
    Node { id: NodeId, node: NodeName },
    /// Read a service instance, which must exist.
    Service { node: NodeName, id: ServiceId },
    /// Read a check, which must exist.
    Check { node: NodeName, id: CheckId },
    /// Unsupported operation, such as an unknown verb; fails with this message.
    Refused { what: String },
    /// Read a key. Returns an empty entry if it does not exist.
    KvGetOrEmpty { key: Key },
}

/// Result of an operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum TxnResult {
    /// Key-value entry; the value is only included if requested.
    #[serde(rename = "KV")]
    Kv(Arc<KvEntry>),
    /// Node.
    Node(Arc<Node>),
    /// Service instance.
    Service(Arc<NodeService>),
    /// Check.
    Check(Arc<HealthCheck>),
}

/// Failure of an operation, which aborts the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TxnError {
    /// Index of the operation in the transaction, starting at 0.
    pub op_index: usize,
    /// Message for the client.
    pub what: String,
}

/// Result of a transaction: the results if all operations succeeded, otherwise all errors.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnResponse {
    /// Results in the order of the operations. Deletions have none, prefix reads have any number.
    pub results: Vec<TxnResult>,
    /// Errors in the order of the operations. If there are any, nothing was changed.
    pub errors: Vec<TxnError>,
}

impl TxnResponse {
    /// Adds the result of an operation.
    pub fn push(
        &mut self,
        op_index: usize,
        result: Result<Vec<TxnResult>, impl std::fmt::Display>,
    ) {
        match result {
            Ok(results) => self.results.extend(results),
            Err(error) => self.errors.push(TxnError { op_index, what: error.to_string() }),
        }
    }

    /// Returns the response for the client, which has no results if the transaction failed.
    #[must_use]
    pub fn finish(mut self) -> Self {
        if !self.errors.is_empty() {
            self.results.clear();
        }
        self
    }
}
