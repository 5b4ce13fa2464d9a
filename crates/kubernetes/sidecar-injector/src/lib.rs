//! Adds Envoy as a sidecar container to new pods that ask for it, as an admission webhook of
//! Kubernetes.
//!
//! `containers` builds the patch for a pod, and `review` handles the admission request; both are
//! pure. `server` is the HTTPS server, and `tokens` manages the ACL tokens of these pods.

mod containers;
mod review;
mod server;
pub mod tokens;

pub use containers::InjectorSettings;
pub use review::{NotAReview, condition, default_condition, review};
pub use server::{CertificateError, certificate, serve};
