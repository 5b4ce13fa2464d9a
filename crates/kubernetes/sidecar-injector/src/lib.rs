//! Adds Envoy as a sidecar container to new pods that ask for it, as an admission webhook of
//! Kubernetes.
//!
//! `containers` builds the patch for a pod from `parts`, and `review` handles the admission
//! request, of which `new_pod` reads little; all are pure.
//! `server` is the HTTPS server, and `tokens` manages the ACL tokens of
//! these pods.

mod containers;
mod new_pod;
pub mod parts;
mod review;
mod server;
pub mod tokens;

pub use parts::InjectorSettings;
pub use review::{condition, default_condition};
pub use server::{CertificateError, certificate, serve};
