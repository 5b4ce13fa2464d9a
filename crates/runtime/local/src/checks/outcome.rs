//! Result of one run of a check.

use model::Status;

/// Result of one run of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Check status.
    pub status: Status,
    /// Output to display.
    pub output: String,
}
