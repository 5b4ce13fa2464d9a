//! Decisions of the leader about services without an agent. This crate is pure: time is an argument.
//!
//! - [`resolve`] turns a request to the agent API into an [`Action`] on the shared registrations.
//! - The [`Board`] keeps the timers of TTL checks, gives probes to the runners, and collects the
//!   changes that their results cause. It only lives in the memory of the leader, so heartbeats and
//!   results without a change cost no Raft entry.
//! - [`definition`] validates what the cluster is asked to run.
//!
//! Agents use [`thresholds`] and [`flapping`] for their own checks too.

mod board;
pub mod definition;
mod entry;
pub mod flapping;
pub mod limits;
mod resolve;
mod runners;
mod settings;
#[cfg(test)]
mod tests;
pub mod thresholds;

pub use board::{Board, Notices};
pub use resolve::{Action, Departures, resolve};
pub use settings::Settings;
