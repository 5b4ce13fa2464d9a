//! Helpers for the Kubernetes API that all controllers share.

pub mod api_error;
pub mod applied;
pub mod diagnosis;
pub mod events;
pub mod finalizers;
pub mod hash;
pub mod lease;
pub mod lookup;
pub mod readable;
