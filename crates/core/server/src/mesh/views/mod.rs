//! Data of the service mesh that servers derive from the state when it is read. Pure.
//!
//! `exports` has the instances that peers get, and `status` the `Status` of API gateways and their
//! routes.

pub mod exports;
pub mod status;
