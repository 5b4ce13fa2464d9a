//! Result of the checks.

/// Description of a violation: its location, the rule, and how to fix it.
pub type Violation = String;
