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
mod effect;
mod error;
pub mod external_service;
pub mod intention;
pub mod kv;
pub mod once;
mod overlap;
mod ownership;
mod recording;
mod removal;
mod revocation;
pub mod secrets;
mod team_tokens;
mod teams;
pub mod warnings;

use std::sync::Arc;

use operator_api::{
    ConsulACLAuthMethod, ConsulACLBindingRule, ConsulACLPolicy, ConsulACLRole, ConsulACLToken,
    ConsulConfigEntry, ConsulExternalService, ConsulIntention, ConsulKV,
};

pub use context::ResourceContext;
use controller::KindController;

/// Runs the controllers of declared objects until the program is stopped.
pub async fn run(resources: Arc<ResourceContext>) {
    tokio::join!(
        KindController::<ConsulKV>::new(&resources).run(),
        KindController::<ConsulACLPolicy>::new(&resources).run(),
        KindController::<ConsulACLRole>::new(&resources)
            .linked_to::<ConsulACLPolicy>(|role| &role.spec.policies)
            .run(),
        KindController::<ConsulACLToken>::new(&resources)
            .linked_to::<ConsulACLPolicy>(|token| &token.spec.policies)
            .linked_to::<ConsulACLRole>(|token| &token.spec.roles)
            .run(),
        KindController::<ConsulACLAuthMethod>::new(&resources).run(),
        KindController::<ConsulACLBindingRule>::new(&resources)
            .linked_to::<ConsulACLAuthMethod>(|rule| std::slice::from_ref(&rule.spec.auth_method))
            .run(),
        KindController::<ConsulConfigEntry>::new(&resources).run(),
        KindController::<ConsulExternalService>::new(&resources).run(),
        KindController::<ConsulIntention>::new(&resources).run(),
    );
}
