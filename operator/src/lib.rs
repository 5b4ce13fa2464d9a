//! Kubernetes operator that runs the servers, client agents and Services of a `ConsulCluster`.
//!
//! Start with `cluster::reconcile`, which lists the steps for one cluster. Its decisions are pure
//! functions: `cluster::build`, `cluster::plan` and `cluster::status`. `custom_resources` starts
//! the controllers of all other resources.
//!
//! # Design: mistakes and disasters in the operator
//!
//! - Agents reload mounted files, so they mount validated copies of the user's certificates and
//!   gossip key. Other changes reach one server first.
//! - For external servers, the operator has no management token and makes no plan
//!   (`operator/src/cluster/external.rs`). It only connects to pods, also if agents advertise their
//!   nodes.
//! - A missing response proves nothing. Without a leader, the plan acts on what each server reports
//!   about itself (`OwnView`), which needs no token.
//! - Backup tools drop the status and change UIDs. Facts that prevent a destructive repetition are
//!   therefore kept elsewhere: the result of a one-time resource in its annotation, the revocation
//!   of a token on its Secret, and the need for a restore as a marker in the empty state itself.

pub mod access;
pub mod backup;
pub mod cluster;
pub mod connect;
pub mod consul_k8s;
pub mod controllers;
pub mod effects;
pub mod gateway_api;
pub mod gateways;
pub mod install;
pub mod kubernetes;
pub mod leftovers;
pub mod mesh;
pub mod multi_cluster;
pub mod objects;
pub mod operation;
pub mod owners;
pub mod peering;
pub mod process;
pub mod records;
pub mod resources;
pub mod runtime;
pub mod secrets;
pub mod sync;
pub mod teams;
