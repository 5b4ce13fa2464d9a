//! Connection to a running Consul cluster that is being migrated to Concord.
//!
//! Start with [`Source`], which fetches the state and forwards requests. `facts` describes a Consul
//! agent, and [`plan`] lists what would prevent a migration. The crate `server-runtime` maintains
//! the copy of the state and performs the switch.
//!
//! # Design: migration from Consul
//!
//! - All agents stay in Consul's gossip pool, so its leader never ends their sessions. The new
//!   servers have the role of client agents there; a second tag tells Concord's agents that they
//!   are servers.
//! - The copy comes from snapshots, the only source of consistent state with session IDs, deletions
//!   and the key of the CA. The leader sends the records that differ through the log
//!   (`crates/core/state/src/migration.rs`). Until the switch, the state refuses all other changes,
//!   and the leader's tasks do not run.
//! - A cluster that has switched accepts Consul's servers as ordinary members, even without the
//!   `migration` block. Otherwise a Consul server that restarts would split the pool.
//! - Agents do not know the phase. The leader marks the requests that Consul must answer, and the
//!   agent then sends them again as HTTP. Consul authorizes them with the caller's token. If its
//!   version would refuse or misread a request (`crates/runtime/migration/src/versions.rs`), writes
//!   and consistent reads are refused, and the copy answers other reads.
//! - A forwarded response only counts if the leader was confirmed after it, under a lock that the
//!   switch takes exclusively. The switch is one log entry, so it is atomic even if the leader
//!   fails.
//! - If the client agents of Consul stay, they can see what its leader does until it has exited.
//!   `leaders` keeps that leader from changing data, and `servers_first` stops it.
//! - `data_dir` is the way back. Consul's servers start with the data, so they are never empty.

mod catalog;
mod data_dir;
mod facts;
mod leaders;
pub mod limits;
pub mod plan;
mod servers_first;
mod source;
mod versions;

pub use catalog::catalog_body;
pub use data_dir::{DataDir, DataDirError, Start};
pub use facts::{Protection, differences, left_out};
pub use leaders::Leaders;
pub use servers_first::{
    OldServers, STOP_WRITES_SETTING, WriteProbe, cannot_stop_writes, runs_mesh,
};
pub use source::{ForwardError, LOOP_HEADER, Source, SourceError};
pub use versions::{parse_version, required_version, untested};
