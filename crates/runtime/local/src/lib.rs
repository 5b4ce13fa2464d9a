//! Local registrations, stored on disk and synchronized with the catalog (anti-entropy).
//!
//! `spec` contains the definitions written by users, `build` converts them to catalog records,
//! `registry` holds them in memory, `store` on disk, and `compare` and `sync` write them to the
//! catalog. `agent` combines these for the HTTP API and the checks. `tag_checks` derives the tags
//! that follow a check, `credential` selects the token of a registration, and `ports` chooses
//! ports.
//!
//! On servers, `sharing` decides which registrations go to the cluster instead, and
//! `cluster_runner` runs the probes that the leader assigns.

mod agent;
mod alias_check;
mod author;
mod build;
#[cfg(test)]
mod change_tests;
mod check_runner;
pub mod checks;
pub mod cluster_runner;
mod commit;
mod compare;
mod coverage;
mod credential;
mod definitions;
mod downtime;
mod error;
pub mod events;
mod expose;
mod identity;
mod keyed_locks;
pub mod limits;
mod load;
mod maintenance;
mod ports;
mod probe;
pub mod process_group;
mod registry;
mod rejections;
pub mod remote_exec;
mod sharing;
mod sidecar;
mod spec;
mod store;
pub mod sync;
mod sync_failures;
#[cfg(test)]
mod sync_tests;
mod tag_checks;
pub mod token_report;
pub mod watch;

pub use agent::{LocalAgent, LocalSettings, ServerCall};
pub use author::Author;
pub use credential::{Credential, Fallbacks};
pub use definitions::Definitions;
pub use error::LocalError;
pub use identity::{IdentityError, load_node_id, node_id_of_host, node_id_of_name, verify_node_id};
pub use load::OpenError;
pub use ports::OpenPorts;
pub use probe::{Action, GrpcProbe, H2Probe, HttpProbe, InvalidCheck, Probe, Timing};
pub use registry::{CheckEntry, Registry, ServiceEntry};
pub use server::acl::objects::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
pub use sharing::{Sender, Sharing};
pub use spec::{CheckSpec, ConnectSpec, Nanos, ServiceSpec, Source, StandaloneCheckSpec};
pub use store::StoreError;
