//! Service mesh on Kubernetes: the pods in the catalog, the access and the reports of node proxies,
//! the taint of new nodes, and the webhook for Envoy.

mod catalog;
pub(crate) mod controller;
mod error;
mod grants;
pub(crate) mod inputs;
pub mod node_access;
mod outside_callers;
mod protection;
pub(crate) mod registrar;
mod removal;
mod repair;
mod reports;
mod revision;
pub mod services;
mod taint;
pub mod webhook;

pub use controller::Mesh;
pub use removal::MeshRemoval;
pub use reports::NodeReports;
pub use taint::NewNodes;
