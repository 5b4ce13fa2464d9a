//! Installation and removal of the operator.

pub mod manifest;
pub mod uninstall;
