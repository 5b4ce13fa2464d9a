//! The Concord agent, which runs as a server or a client. It starts the components from the other
//! crates, connects them, and shuts them down in order.
//!
//! Start reading at [`command`], which implements `consul agent`. [`start`] builds the components,
//! and `agent.rs` handles signals and shutdown.
#![cfg_attr(not(test), forbid(unsafe_code))]

mod admission;
pub mod agent;
mod agent_info;
pub mod auto_config;
mod bootstrap;
mod cluster_affinity;
pub mod command;
pub mod data_dir;
pub mod drill;
mod fixed_metrics;
mod joining;
mod memory;
mod metrics;
mod reload_socket;
pub mod running_server;
mod serf_pools;
mod server_list;
mod sharing;
#[cfg(test)]
mod simulation;
pub mod start;
pub mod state_metrics;
mod systemd;
mod tasks;
