//! All custom resources except `ConsulCluster`: data in Consul, declared as Kubernetes objects, and
//! one-time operations.
//!
//! Each refers to a `ConsulCluster` in its namespace or to any other cluster by its address. Pure
//! functions determine the next action (`crate::objects::decide`, `operation::next`); the
//! controllers do the IO.

pub mod access;
pub mod acl;
pub mod conditions;
pub mod config_entry;
pub mod context;
mod controller;
pub mod desired;
pub mod external_service;
pub mod intention;
pub mod kv;
pub mod once;
mod revocation;
pub mod secrets;
mod teams;
pub mod warnings;

use std::sync::Arc;

pub use context::ResourceContext;

/// Runs the controllers of declared objects until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    tokio::join!(
        controller::run::<operator_api::ConsulKV>(Arc::clone(&resources)),
        controller::run::<operator_api::ConsulACLPolicy>(Arc::clone(&resources)),
        controller::run::<operator_api::ConsulACLRole>(Arc::clone(&resources)),
        controller::run::<operator_api::ConsulACLToken>(Arc::clone(&resources)),
        controller::run::<operator_api::ConsulACLAuthMethod>(Arc::clone(&resources)),
        controller::run::<operator_api::ConsulACLBindingRule>(Arc::clone(&resources)),
        controller::run::<operator_api::ConsulConfigEntry>(Arc::clone(&resources)),
        controller::run::<operator_api::ConsulExternalService>(Arc::clone(&resources)),
        controller::run::<operator_api::ConsulIntention>(resources),
    );
}
