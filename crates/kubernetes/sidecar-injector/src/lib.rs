//! Adds Envoy as a sidecar container to new pods that ask for it, as an admission webhook of
//! Kubernetes.
//!
//! `containers` builds the patch for a pod from `parts`, and `review` handles the admission
//! request; all are pure. `server` is the HTTPS server, and `tokens` manages the ACL tokens of
//! these pods.

mod containers;
pub mod parts;
mod review;
mod server;
pub mod tokens;

pub use parts::InjectorSettings;
pub use review::{NotAReview, condition, default_condition, review};
pub use server::{CertificateError, certificate, serve};
