//! Controller of `ConsulPeering`.
//!
//! The peering in Consul names its owner and its token in its metadata. The pure functions in
//! `decision` compare that with the Secret, so they need no status, and also work after either side
//! was restored. `status` turns the observations into conditions.

mod addresses;
mod controller;
mod decision;
mod error;
mod secret;
mod status;

pub use controller::run;
