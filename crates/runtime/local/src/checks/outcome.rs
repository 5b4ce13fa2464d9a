//! Result of one run of a check.

use model::Status;

/// Result of one run of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Check status.
    pub status: Status,
    /// Output to display.
    pub output: String,
    /// Cause for the log, if it cannot be taken from the output.
    pub cause: Option<String>,
}

impl Outcome {
    /// Creates a result.
    #[must_use]
    pub fn new(status: Status, output: String) -> Self {
        Self { status, output, cause: None }
    }

    /// Creates the result of a program that could not be run to its end.
    #[must_use]
    pub fn of_error(error: String) -> Self {
        Self { status: Status::Critical, cause: Some(error.clone()), output: error }
    }

    /// Removes secrets from the output.
    pub(crate) fn without(self, secrets: super::Secrets) -> Self {
        Self { output: secrets.remove_from(self.output), ..self }
    }

    /// Adds the exit code of a program; `None` if a signal has ended it.
    #[must_use]
    pub fn with_exit_code(self, code: Option<i32>) -> Self {
        let cause =
            code.map_or_else(|| "killed by a signal".to_owned(), |it| format!("exit code {it}"));
        Self { cause: Some(cause), ..self }
    }
}
