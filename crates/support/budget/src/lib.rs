//! Budgets for callers that have not authenticated, and the threads that no caller can occupy.
//!
//! - [`Newcomers`] limits connections until they authenticate.
//! - [`MemoryBudget`] limits the bytes that are held for them.
//! - [`run_expensive`] limits the CPU time of expensive requests.
//! - [`take_turn`] keeps many short computations of one caller from delaying others.
//! - [`Transit`] limits the memory of requests and of large responses, also of callers with tokens.
//! - [`threads`] separates Raft and gossip from all requests.

mod ceiling;
mod expensive;
pub mod limits;
mod memory;
mod newcomers;
mod pool;
mod responses;
pub mod threads;
mod transit;
mod turns;

pub use expensive::{Trust, run_expensive};
pub use memory::{Charge, MemoryBudget};
pub use newcomers::{Newcomer, NewcomerLimits, Newcomers};
pub use pool::{Exhausted, Pool, Share};
pub use responses::{Lease, Responses, Unsent};
pub use transit::Transit;
pub use turns::{Turn, run_in_turns, take_turn};
