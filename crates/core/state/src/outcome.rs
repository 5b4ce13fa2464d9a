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
        /// Fencing token of the session for this lock.
        token: u64,
    },
    /// The command, or this part of a batch, was rejected and changed nothing. The text is the
    /// error message for the client.
    Error(String),
    /// Like [`Outcome::Error`], for an ACL command that the caller is no longer allowed to run.
    Denied(String),
    /// Result of a transaction.
    Txn(TxnResponse),
    /// The command has an unknown type that may be skipped.
    Skipped,
    /// The [`crate::Authorization`] of the command no longer holds, or its [`crate::Cost`] is too
    /// high by now. Nothing was changed. The leader checks the write again.
    Outdated,
}

impl Outcome {
    pub(crate) fn from_result(result: Result<bool, Rejection>) -> Self {
        match result {
            Ok(done) => Self::Bool(done),
            Err(rejection) => Self::Error(rejection.to_string()),
        }
    }
}

/// Reason why a command changes nothing. Clients see its text, which is Consul's where Consul has
/// one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    /// The node or service that an object belongs to is not in the catalog.
    #[error("Missing {0} registration")]
    Unregistered(&'static str),
    /// The described object does not exist.
    #[error("{0} doesn't exist")]
    NotFound(String),
    /// An object has changed since the index in a compare-and-set operation.
    #[error("failed to {verb} {object}, index is stale")]
    Stale { verb: &'static str, object: String },
    /// The command contradicts the current state.
    #[error("{0}")]
    Conflict(String),
    /// The command is invalid in any state.
    #[error("{0}")]
    Invalid(String),
}
