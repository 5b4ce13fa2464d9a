//! `ConsulOperation`: a one-time operation on a cluster, with a record of its steps.
//!
//! `next::next` determines the next step from the observed state. Each step is recorded before it
//! is executed, so an operator can continue after an interruption at any point.

mod controller;
pub mod next;

pub use controller::run;
