//! Result of applying a command.

use model::TxnResponse;
use serde::{Deserialize, Serialize};

/// Result of an applied command, which is the same on every server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// Success, or `false` if a compare-and-set operation did not match and nothing was changed.
    Bool(bool),
    /// The session acquired the lock, or already held it.
    Locked {
        /// Raft index at which the session acquired the lock (the fencing token).
        token: u64,
    },
    /// The command, or this part of a batch, was rejected and changed nothing. The text is the error message for the
    /// client.
    Error(String),
    /// Like [`Outcome::Error`], for an ACL command that the caller is no longer allowed to run.
    Denied(String),
    /// Result of a transaction.
    Txn(TxnResponse),
    /// The command has an unknown type that may be skipped.
    Skipped,
    /// The [`crate::Authorization`] of the command no longer holds, and nothing was changed. The leader authorizes the
    /// write again.
    Outdated,
}

impl Outcome {
    pub(crate) fn from_result(result: Result<bool, String>) -> Self {
        match result {
            Ok(done) => Self::Bool(done),
            Err(text) => Self::Error(text),
        }
    }
}
