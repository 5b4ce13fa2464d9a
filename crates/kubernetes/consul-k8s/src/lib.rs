//! The resources of consul-k8s, such as `ServiceDefaults`, as config entries. Pure functions, which
//! the operator and `kubectl consul convert` share.
//!
//! The operator generates a `ConsulConfigEntry` for each resource, and copies its status back. The
//! definitions of consul-k8s have no fields for the state that the operator needs, and this way
//! both forms have the same permissions and the same rules for conflicts.

pub mod generated;
mod kinds;
pub mod order;
pub mod status;
mod translation;

pub use kinds::{APPLIED, Kind, is_controller_webhook};
pub use operator_api::consul_k8s::GROUP;
pub use translation::{Refusal, Translation, set_fields, translate};

#[cfg(test)]
mod tests;
