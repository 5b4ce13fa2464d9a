//! The server's request handling. It authorizes and validates each request, and turns it into a
//! command or a query result. This crate is pure: it uses no sockets, files, clocks or async
//! runtime.
//!
//! The runtime calls it as follows:
//! - Read: wait until the view is fresh enough for the requested consistency, then call
//!   [`blocking::read`].
//! - Write, on the leader: [`endpoint::prepare_write`] returns the command to propose, and
//!   [`endpoint::finish_write`] converts its outcome to the response.
//! - Leader tasks, executed regularly and after member events: [`leader::reconcile::reconcile`] and
//!   [`leader::tombstones::TombstoneReaper`].

pub mod acl;
pub mod blocking;
pub mod cost;
pub mod differences;
pub mod endpoint;
pub mod filter_rows;
mod impossible;
pub mod input;
#[cfg(test)]
#[path = "../../../../tests/data/intention_cases.rs"]
mod intention_cases;
pub mod leader;
pub mod limits;
pub mod mesh;
mod near;
pub mod operation;
pub mod output;
pub mod peering;
pub mod replication;
pub mod request;
pub mod restore;
mod result_cache;
pub mod validity;
pub mod verdicts;
pub mod views;

pub use result_cache::ResultCache;
