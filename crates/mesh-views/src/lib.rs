//! Data of the service mesh that servers derive from the state when it is read. Pure.
//!
//! `exports` has the instances that peers get.

pub mod exports;
