//! Replication status, in the format of `/v1/operator/replication`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// Random identity of the data of a datacenter. Snapshots contain it, so it changes if the
/// datacenter is rebuilt empty, but not if it is restored. The default stands for an unknown
/// identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct DataId(pub u64);

/// Status of one replication.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicationProgress {
    /// Type of data: `acl-policies`, `acl-roles`, `acl-tokens`, `config-entries`, `intentions`, or
    /// `kv/PREFIX`.
    pub name: String,
    /// Source datacenter.
    pub source_datacenter: String,
    /// Index of the source up to which all changes are replicated.
    pub index: u64,
    /// Maximum replication lag in milliseconds; 0 if nothing was missing at the last check.
    pub lag_ms: u64,
    /// Time of the last complete replication.
    pub last_success: Timestamp,
    /// Time of the last error.
    pub last_error: Timestamp,
    /// Message of the last error; empty for none.
    pub last_error_message: String,
}

/// Status of all replications of a datacenter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Replication {
    /// Primary datacenter, which owns ACLs, config entries and intentions.
    pub primary_datacenter: String,
    /// Status of each replication.
    pub copies: Vec<ReplicationProgress>,
}
