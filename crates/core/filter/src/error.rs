//! Errors in filter expressions.

/// Error in a filter expression. `Display` returns the message of the HTTP API without its prefix
/// `Failed to create boolean expression evaluator: `, which one endpoint omits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// Syntax error, with its position and the expected tokens.
    #[error("{0}")]
    Syntax(String),
    /// The rows have no field that matches this selector.
    #[error("Selector {0:?} is not valid")]
    Selector(String),
    /// The field does not support this operator.
    #[error("Invalid match operator {operator:?} for selector {selector:?}")]
    Operator {
        /// Operator name.
        operator: &'static str,
        /// Selector in dotted notation.
        selector: String,
    },
    /// The value does not have the type of the field.
    #[error("Failed to coerce value {value:?} for selector {selector:?}: {reason}")]
    Value {
        /// The value as written.
        value: String,
        /// Selector in dotted notation.
        selector: String,
        /// Cause of the error.
        reason: String,
    },
    /// The regular expression is invalid or too large.
    #[error("Failed to compile regular expression {pattern:?}: error parsing regexp: {reason}")]
    Regex {
        /// The pattern as written.
        pattern: String,
        /// Cause of the error.
        reason: String,
    },
    /// The expression exceeds a limit, which the message names.
    #[error("{0}")]
    TooBig(String),
}
