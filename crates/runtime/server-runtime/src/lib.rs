//! Runtime of a server: requests, leader tasks, membership, sessions, logins, other datacenters and
//! peers.
//!
//! The `server` crate makes the decisions without I/O. This crate connects it to Raft, the network
//! and timers. Start reading at `server`, which holds the state, `routing`, which handles requests,
//! and `leader`, which lists the tasks of the leader.

mod acl;
mod authentication;
pub mod auto_config;
mod auto_config_requests;
mod autopilot;
mod ca_requests;
mod cluster_requests;
mod connect_ca;
pub mod datacenters;
pub mod drill;
mod gossip;
mod history_reads;
mod inspect;
pub mod leader;
pub mod leave;
pub mod login;
mod lost_permission;
pub mod membership;
mod metrics;
mod migration;
mod migrator;
pub mod offer;
pub mod peering;
pub mod peering_requests;
mod primary;
mod query_failover;
mod reads;
pub mod replication;
mod restore;
mod route_health;
mod routing;
mod rpc_handler;
pub mod schedule;
pub mod server;
pub mod sessions;
mod shared_requests;
pub mod snapshot;
mod subscriptions;
mod writes;

use ::server::request::RequestError;
use raft::node::ProposeError;

pub use metrics::{queries_blocking, subscribed_views, subscriptions};
pub use rpc_handler::RpcHandler;

/// Converts the error of a proposal that is not retried with another leader.
fn proposal_error(error: ProposeError) -> RequestError {
    match error {
        ProposeError::NotLeader => RequestError::no_leader(),
        ProposeError::Failed(error) => error,
    }
}
