//! Raft configuration, in the format of `/v1/operator/raft/configuration`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ServerId;

/// Server in the Raft configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftServer {
    /// UUID of the server.
    #[serde(rename = "ID")]
    pub id: ServerId,
    /// Node name, or `(unknown)` if it is not in the gossip pool.
    pub node: String,
    /// RPC address as `ip:port`.
    pub address: String,
    /// True if the server is the leader.
    pub leader: bool,
    /// Always `3`.
    pub protocol_version: String,
    /// True if the server is a voter.
    pub voter: bool,
    /// Index of the last log entry known to be stored on the server (added in newer versions of
    /// Consul).
    pub last_index: u64,
}

/// Raft configuration with all servers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftConfiguration {
    /// Servers in the configuration.
    pub servers: Vec<RaftServer>,
    /// Log index of the configuration.
    pub index: u64,
}

/// Result of a reload whose files were accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Reloaded {
    /// Settings that differ from the ones in force, and that only a restart applies.
    pub needs_restart: Vec<PendingSetting>,
}

/// Changed setting that is not in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PendingSetting {
    /// Name of the setting, such as `acl.default_policy`.
    pub key: String,
    /// True if the setting decides who can reach or use the agent or its data.
    pub protects_access: bool,
}
