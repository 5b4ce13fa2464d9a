//! Budgets for callers that have not authenticated, and the threads that no caller can occupy.
//!
//! - [`Newcomers`] limits connections until they authenticate.
//! - [`MemoryBudget`] limits the bytes that are held for them.
//! - [`run_expensive`] limits the CPU time of expensive requests.
//! - [`threads`] separates Raft and gossip from all requests.

mod expensive;
pub mod limits;
mod memory;
mod newcomers;
pub mod threads;

pub use expensive::{Trust, run_expensive};
pub use memory::{Charge, MemoryBudget};
pub use newcomers::{Newcomer, NewcomerLimits, Newcomers};
