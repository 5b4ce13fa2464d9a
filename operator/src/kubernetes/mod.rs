//! Helpers for the Kubernetes API that all controllers share.

pub mod caches;
pub mod events;
pub mod lease;

pub use kube_support::{
    adoption, api_error, applied, diagnosis, finalizers, hash, local_volumes, lookup, pages,
    readable,
};
