//! The program `consul-operator`: its [`controllers`], and the objects that [`install`] it.

pub mod controllers;
pub mod install;
