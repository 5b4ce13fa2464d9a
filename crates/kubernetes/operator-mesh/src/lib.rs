//! The workloads of Kubernetes in Consul: pods of the [`mesh`], [`teams`], [`gateways`] and Services.
//!
//! These features share the names of services, whose owners [`teams`] and `mesh::services` decide.

pub mod effects;
pub mod gateway_api;
pub mod gateways;
pub mod mesh;
pub mod owners;
pub mod sync;
pub mod teams;
