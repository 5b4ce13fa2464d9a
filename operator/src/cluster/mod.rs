//! Controller of clusters. [`reconcile`] runs the steps for one cluster in order.

pub mod act;
pub mod apply;
pub mod build;
mod ca_copies;
pub mod consul;
pub mod context;
pub mod controller;
mod diagnosis;
pub mod dns;
pub mod external;
pub mod fetch;
pub mod gossip_rotation;
mod handover;
pub mod host_path;
pub mod migration;
pub mod node_data;
pub mod ownership;
pub mod plan;
pub mod probes;
pub mod reconcile;
pub mod removed_nodes;
pub mod request;
pub mod seeding;
pub mod status;
mod tokens;
pub mod validate;
pub mod volumes;
