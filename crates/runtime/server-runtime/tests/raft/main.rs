//! Tests with several servers in one process, using loopback sockets and real files: elections,
//! restarts, address changes and snapshots.

mod cluster;
mod harness;
mod levels;
mod readiness;
mod rpc;
mod single;
mod subscriptions;
