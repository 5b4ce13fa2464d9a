//! Autopilot: management of the servers of a datacenter, and their health.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::duration::{as_text, from_nanos_or_text};
use crate::{NodeName, ServerId};

/// Autopilot configuration, in the format of `/v1/operator/autopilot/configuration`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotConfig {
    /// Remove failed servers from the Raft configuration.
    pub cleanup_dead_servers: bool,
    /// Maximum time since the last contact with the leader before a server is unhealthy.
    #[serde(serialize_with = "as_text", deserialize_with = "from_nanos_or_text")]
    #[schemars(with = "crate::Nanos")]
    pub last_contact_threshold: Duration,
    /// Maximum number of missing log entries before a server is unhealthy.
    pub max_trailing_logs: u64,
    /// Minimum number of voters that remain when servers are removed; 0 disables the limit.
    pub min_quorum: u64,
    /// Time for which a new server must be healthy before it becomes a voter.
    #[serde(serialize_with = "as_text", deserialize_with = "from_nanos_or_text")]
    #[schemars(with = "crate::Nanos")]
    pub server_stabilization_time: Duration,
    /// Name of the node metadata with a server's redundancy zone. One server per zone is a voter.
    /// Empty disables zones.
    pub redundancy_zone_tag: String,
    /// Accepted for compatibility; upgrade migrations are not supported.
    pub disable_upgrade_migration: bool,
    /// Accepted for compatibility; upgrade migrations are not supported.
    pub upgrade_version_tag: String,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl Default for AutopilotConfig {
    /// Returns the values of missing fields when the settings are replaced. They differ from the
    /// defaults of a new cluster.
    fn default() -> Self {
        Self {
            cleanup_dead_servers: false,
            last_contact_threshold: Duration::ZERO,
            max_trailing_logs: 0,
            min_quorum: 0,
            server_stabilization_time: Duration::ZERO,
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl AutopilotConfig {
    /// Returns the default settings of a new cluster.
    #[must_use]
    pub fn initial() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: Duration::from_millis(200),
            max_trailing_logs: 250,
            server_stabilization_time: Duration::from_secs(10),
            ..Self::default()
        }
    }
}

/// Change of the autopilot configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AutopilotChange {
    /// New configuration, which replaces the old one completely.
    pub config: AutopilotConfig,
    /// Apply only if the current configuration has this `ModifyIndex`.
    pub cas: Option<u64>,
    /// Apply only if there is no configuration yet.
    #[serde(default)]
    pub is_initial: bool,
}

/// Health of a server, in the format of `/v1/operator/autopilot/health`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerHealth {
    /// UUID of the server.
    #[serde(rename = "ID")]
    pub id: ServerId,
    /// Node name.
    pub name: NodeName,
    /// RPC address.
    pub address: String,
    /// Gossip status: `alive`, `failed`, `left`, or `none`.
    pub serf_status: String,
    /// Consul version of the server.
    pub version: String,
    /// True if the server is the leader.
    pub leader: bool,
    /// Time since the last contact with the leader in Go's duration format; empty if there was
    /// none.
    pub last_contact: String,
    /// Term of the last log entry known to be stored on the server.
    pub last_term: u64,
    /// Index of the last log entry known to be stored on the server.
    pub last_index: u64,
    /// True if the server is healthy.
    pub healthy: bool,
    /// True if the server is a voter.
    pub voter: bool,
    /// Time of the last change of `Healthy`, RFC 3339.
    pub stable_since: String,
}

/// Health of all servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotHealth {
    /// True if all servers are healthy.
    pub healthy: bool,
    /// Number of healthy voters that can fail without losing the quorum.
    pub failure_tolerance: u64,
    /// Health of each server; `null` if this server has no information yet.
    pub servers: Option<Vec<ServerHealth>>,
}

/// Server in the format of `/v1/operator/autopilot/state`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerState {
    /// UUID of the server.
    #[serde(rename = "ID")]
    pub id: ServerId,
    /// Node name.
    pub name: NodeName,
    /// RPC address.
    pub address: String,
    /// Gossip status.
    pub node_status: String,
    /// Consul version of the server.
    pub version: String,
    /// Time since the last contact with the leader.
    pub last_contact: String,
    /// Term of the last log entry known to be stored on the server.
    pub last_term: u64,
    /// Index of the last log entry known to be stored on the server.
    pub last_index: u64,
    /// True if the server is healthy.
    pub healthy: bool,
    /// Time of the last change of `Healthy`, RFC 3339.
    pub stable_since: String,
    /// Redundancy zone; omitted if there are no zones.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub redundancy_zone: String,
    /// True if the server is a read replica, which never becomes a voter.
    pub read_replica: bool,
    /// `leader`, `voter`, `non-voter` or `none`.
    pub status: String,
    /// Node metadata.
    pub meta: Option<BTreeMap<String, String>>,
    /// Node type, such as `voter`, `read-replica` or `zone-standby`.
    pub node_type: String,
}

/// Autopilot state, in the format of `/v1/operator/autopilot/state`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotState {
    /// True if all servers are healthy.
    pub healthy: bool,
    /// Number of healthy voters that can fail without losing the quorum.
    pub failure_tolerance: u64,
    /// Failure tolerance if each failed voter is replaced with a standby in time.
    pub optimistic_failure_tolerance: u64,
    /// Servers by ID.
    pub servers: BTreeMap<ServerId, ServerState>,
    /// ID of the leader.
    pub leader: ServerId,
    /// IDs of the voters.
    pub voters: Vec<ServerId>,
    /// IDs of the read replicas.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read_replicas: Vec<ServerId>,
}

/// Number of registered objects in a datacenter, in the format of `/v1/operator/usage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceUsage {
    /// Number of nodes.
    pub nodes: u64,
    /// Number of service names.
    pub services: u64,
    /// Number of service instances.
    pub service_instances: u64,
    /// Number of mesh instances by kind. `connect-native` counts the instances without a proxy.
    pub connect_service_instances: BTreeMap<String, u64>,
    /// Number of instances that belong neither to the Consul servers nor to the mesh.
    pub billable_service_instances: u64,
}
