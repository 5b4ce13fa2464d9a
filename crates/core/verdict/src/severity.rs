//! Severity of a result, and its exit code.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Severity of a result, from best to worst.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// No problem was found.
    Passing,
    /// Something could not be checked.
    Unknown,
    /// Something needs attention, but requests still work.
    Warning,
    /// Requests fail.
    Critical,
}

impl Severity {
    /// Returns the exit code of a command. The code 1 is for commands that have no result.
    #[must_use]
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Passing => 0,
            Self::Unknown | Self::Warning => 2,
            Self::Critical => 3,
        }
    }

    /// Returns the name in JSON and in text.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}
