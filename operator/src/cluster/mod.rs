//! Steps to reconcile one cluster: fetch -> validate -> build -> plan -> apply -> status.

pub mod apply;
pub mod build;
pub mod fetch;
pub mod plan;
pub mod request;
pub mod status;
pub mod validate;
