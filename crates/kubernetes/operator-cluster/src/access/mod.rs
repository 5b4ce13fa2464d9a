//! Objects that all namespaces share, and settings that defeat a protection. Pure functions.
//!
//! `mesh` and `coredns` divide the shared objects among clusters.

pub mod coredns;
pub mod exposure;
pub mod mesh;
pub mod teams;
