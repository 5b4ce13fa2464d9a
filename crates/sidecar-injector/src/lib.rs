//! Adds Envoy as a sidecar container to new pods that ask for it, as an admission webhook of Kubernetes.
//!
//! `containers` decides what a pod gets, `review` reads the question of the API server and writes the answer; both are pure.
//! `server` is the HTTPS server, and `tokens` keeps the ACL tokens of these pods.

mod containers;
mod review;
mod server;
pub mod tokens;

pub use containers::InjectorSettings;
pub use review::{condition, review};
pub use server::{certificate, serve};
