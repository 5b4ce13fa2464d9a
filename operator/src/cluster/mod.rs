//! Steps to reconcile one cluster. [`crate::reconcile`] runs them in order.

pub mod apply;
pub mod build;
pub mod fetch;
pub mod plan;
pub mod request;
pub mod status;
pub mod validate;
