//! Installation and removal of the operator.

pub mod authors;
pub mod manifest;
pub mod rules;
pub mod uninstall;
