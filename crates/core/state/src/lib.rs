//! Replicated state: commands, tables, views, watches and snapshots. This crate is pure: it uses no
//! async runtime, sockets, files or clocks.
//!
//! The server uses it as follows:
//! - One task owns the [`Store`]. It calls [`Store::apply`] with the index and the bytes of each
//!   committed log entry, and [`Store::publish`] once per batch. Reads only see a batch once it is
//!   published, so the task must publish before it acknowledges the writes or reports their index
//!   as applied.
//! - All other tasks have a [`Reader`] and get a [`View`] per request, which is immutable, complete
//!   and never blocks.
//! - To wait for a change, get the [`Watches`] of a [`Source`] from the view and await them.
//! - [`Store::snapshot`] takes constant time, and the snapshot can be written on any thread while
//!   the store continues. [`Store::restore`] replaces the state after verifying the complete
//!   snapshot.

mod acl_command;
mod apply;
mod authorization;
mod command;
mod consul;
mod cost;
mod effect;
mod gateways;
mod instance;
mod inventory;
mod key;
mod level;
pub mod limits;
mod lineage;
mod maintenance;
mod migration;
mod migration_step;
mod origin;
mod outcome;
mod quota;
mod radix;
mod read_limits;
mod reads;
mod repetition;
mod restore;
#[cfg(test)]
mod round_trip;
mod service_delta;
mod shared_command;
mod size;
mod snapshot;
mod source;
mod standby;
mod store;
mod tables;
mod view;
mod watch;
mod weight;
mod write_set;

pub use acl_command::AclCommand;
pub use authorization::{Authorization, PermissionVersion};
pub use command::{
    Command, CommandError, ConfiguredEntry, DeleteConfigEntry, DeleteIntention, DeletePeering,
    ImportServices, PutConfigEntry, PutDataId, PutMeshCa, PutPeering,
};
/// Consul's encoding of values, which its snapshots and its RPC have in common.
pub mod consul_format {
    pub use crate::consul::convert::{Converted, for_consul, to_json};
    pub use crate::consul::format::{
        ACL_REPLICATION, AUTH_METHOD, BINDING_RULE, CA_ROOTS, CHECK, CHECK_DEFINITION, Fields,
        ISSUED_CERTIFICATE, KEY_REPORT, LOCALITY, POLICY, QUERY, ROLE, SERVICE, SESSION, TOKEN,
        Type, of,
    };
    pub use crate::consul::value::{Reader, Value};
}

pub use consul::EntryReader;
pub use consul::export::ConsulExport;
pub use consul::format::{ConsulVersion, OLDEST_CONSUL, first_version_with_kind};
pub use cost::{Cost, Excess, QuotaExceeded, check_check_limits, check_service_limits};
pub use effect::{Effect, Observer, Step, Versions};
pub use instance::Instance;
pub use inventory::{Inventory, InventoryRow, SnapshotError};
pub use level::{Level, UnsupportedLevel};
pub use maintenance::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
pub use migration::Records;
pub use migration_step::{Migration, MigrationStep};
pub use origin::Origin;
pub use outcome::Outcome;
pub use quota::{Quota, TeamUse};
pub use radix::Branch;
pub use read_limits::ReadLimits;
pub use reads::{record_reads, visited_rows};
pub use repetition::repeats_too_much;
pub use restore::{RestoreChange, RestorePlan, RestoreStep, Retained, StoredChunk};
pub use service_delta::{Positions, ServiceDelta};
pub use shared_command::{CheckChange, CheckChanges, CheckEffect, Share};
pub use snapshot::Snapshot;
pub use source::{Source, Table};
pub use standby::Standby;
pub use store::{Reader, Retired, Store};
pub use tables::CatalogCounts;
pub use tables::INITIAL_TOKEN_DESCRIPTION;
pub use tables::Imported;
pub use view::{HistoryError, NameList, RowSet, RowSource, Seek, StoredRow, View};
pub use watch::{Watch, Watches};
pub use weight::{escaped_len, weight};
pub use write_set::{
    CONSUL_SERVICE, NodeContents, Object, WriteSet, chain_targets, entry_has_code, proxy_has_code,
};
