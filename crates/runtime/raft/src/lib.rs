//! Raft consensus, based on openraft: log store, network, state machine and membership. openraft
//! types are not part of the public interface.
//!
//! # Performance
//!
//! Measured with `cargo bench -p server-runtime --bench raft_propose`, from request to response,
//! with 256-byte values and all logs on one disk. The machine had two processors and a load of 7
//! from other processes. Each result is the median of three runs, with the best run in parentheses.
//!
//! | servers | writers | writes per second | median latency |
//! |---|---|---|---|
//! | 1 | 1 | 2.5 k (3.0 k) | 0.17 ms |
//! | 1 | 64 | 19 k (55 k) | 1.8 ms |
//! | 1 | 256 | 45 k (84 k) | 3.9 ms |
//! | 3 | 1 | 2.1 k (2.5 k) | 0.34 ms |
//! | 3 | 64 | 27 k (47 k) | 1.6 ms |
//! | 3 | 256 | 26 k (40 k) | 6.8 ms |
//!
//! # Design: knowledge about the leader
//!
//! - `crates/runtime/raft/src/contact.rs` records when a leader was last confirmed, and when the
//!   local state was last up to date. Append requests also say whether the leader is unsure of its
//!   own leadership.
//! - `crates/runtime/raft/src/supervisor.rs` uses that record to start elections, to step down, and
//!   to maintain a single `LeaderState`, which expires. Everything that reports a leader reads that
//!   type. The supervisor never waits for openraft, which can be blocked on disk I/O.
//! - The state includes the route to the leader, with at most one server in between. Client agents
//!   and other datacenters prefer the servers with the best `Availability`.
//! - After it starts, a server does not vote until one lease period has passed. openraft only
//!   ensures that if the server has kept its log, so `crates/runtime/raft/src/inbound.rs` enforces
//!   it as well.

mod blocking;
mod bootstrap;
mod cluster_id;
pub mod codec;
pub mod compaction;
mod contact;
mod elections;
mod followers;
mod group_commit;
mod health;
pub mod inbound;
pub mod leadership;
mod lease;
pub mod lock;
pub mod log_store;
pub mod membership;
pub mod metrics;
pub mod network;
pub mod node;
mod placement;
mod private;
mod proposals;
mod readiness;
pub mod recover;
pub mod report;
mod restore;
mod routes;
pub mod settings;
pub mod snapshot;
mod staging;
pub mod state_machine;
pub mod status_poll;
pub mod status_poll_state;
pub mod storage;
#[cfg(test)]
mod store_tests;
mod supervisor;
pub mod types;
pub mod wal;

pub use blocking::RestoreThread;
pub use cluster_id::ClusterId;
pub use node::RaftNode;
