//! Kubernetes operator that runs the servers, client agents and Services of a `ConsulCluster`.
//!
//! Start with `cluster::reconcile`, which lists the steps for one cluster. Its decisions are pure
//! functions: `cluster::build`, `cluster::plan` and `cluster::status`. `custom_resources` starts
//! the controllers of all other resources.

pub mod access;
pub mod backup;
pub mod cluster;
pub mod connect;
pub mod custom_resources;
pub mod install;
pub mod kubernetes;
pub mod mesh;
pub mod multi_cluster;
pub mod objects;
pub mod operation;
pub mod peering;
pub mod process;
pub mod resources;
pub mod secrets;
pub mod sync;
