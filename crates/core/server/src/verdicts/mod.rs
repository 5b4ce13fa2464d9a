//! Verdicts that the web UI displays: the health of services and nodes, and the access between
//! services. The UI derives none of them, so all its pages agree.
//!
//! A verdict only depends on objects that the caller can read, and on the existence of hidden
//! sidecars. `/v1/health/connect` reveals that too, with its header for filtered results.

pub(crate) mod access;
pub(crate) mod health;
pub(crate) mod overview;
pub(crate) mod search;
pub(crate) mod topology;

pub use access::{Access, AccessVerdict, IntentionKey};
pub use health::{Health, InstanceKey, NodeHealth, ServiceHealth};
pub use overview::Overview;
pub use search::SearchResult;
pub use topology::{Connection, ConnectionOrigin, Topology};
