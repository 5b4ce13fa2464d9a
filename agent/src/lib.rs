//! The agent: starts the parts from the other crates, connects them, and stops them in order.
#![cfg_attr(not(test), forbid(unsafe_code))]

mod admission;
pub mod agent;
mod agent_info;
pub mod auto_config;
mod bootstrap;
mod cluster_affinity;
pub mod command;
pub mod data_dir;
mod fixed_metrics;
mod memory;
mod metrics;
pub mod running_server;
mod serf_pools;
mod sharing;
#[cfg(test)]
mod simulation;
pub mod start;
pub mod state_metrics;
mod systemd;
mod tasks;
