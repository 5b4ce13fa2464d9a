//! Cost of commands: what a command writes, how long it takes, and what it adds to the state.
//!
//! The cost is an upper bound that is computed without applying anything, and the computation ends
//! at the first exceeded limit. The leader computes it before any trial or proposal, and each
//! server does so again before it applies a command that has a [`crate::Quota`].
//!
//! Rows from Consul or from earlier versions can exceed the limits. They cannot grow, but they can be
//! written again or deleted, and their health can change.

mod catalog;
mod commands;
mod deletions;
#[cfg(test)]
mod tests;
mod total;

pub use catalog::{check_check_limits, check_service_limits};
pub use total::{Cost, Excess, QuotaExceeded};
