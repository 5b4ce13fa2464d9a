//! Permissions of the operator and of the authors of its resources, and the objects that all
//! namespaces share. Pure functions.
//!
//! `trust` decides which namespaces may affect anything outside of themselves, `authors` contains
//! the roles and the admission policy for users, and `rules` the operator's own permissions. `mesh`
//! and `coredns` divide the shared objects among clusters. `features` lists what an installation can
//! leave out.

pub mod authors;
pub mod coredns;
pub mod exposure;
pub mod features;
pub mod mesh;
pub mod rules;
pub mod teams;
pub mod trust;

pub use trust::{NotPermitted, Trust};
