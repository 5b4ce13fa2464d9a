//! Facts from which a cluster is diagnosed. Agents of different versions exchange an
//! [`AgentReport`] as JSON, so each new field needs a default.

use std::collections::BTreeMap;

use model::Timestamp;
use serde::{Deserialize, Serialize};
use verdict::reload::ReloadReport;
use verdict::sync::SyncReport;

use crate::text::LISTED_MAX;

/// Everything that one agent has learned about its datacenter.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// Node name of the agent that has collected the evidence.
    pub collector: String,
    /// Reports of the collector, and of the servers that have responded.
    pub reports: Vec<AgentReport>,
    /// Known servers without a report, by node name.
    pub missing: BTreeMap<String, NoReport>,
    /// Members of the gossip pool that have not left.
    pub members: Vec<Member>,
}

/// Reason why a server has sent no report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoReport {
    /// The call has failed with this error.
    Unreachable(String),
    /// The server has responded with this error.
    Refused(String),
}

impl NoReport {
    /// Returns the reason as text.
    #[must_use]
    pub fn reason(&self) -> &str {
        match self {
            Self::Unreachable(error) | Self::Refused(error) => error,
        }
    }
}

/// Member of the gossip pool.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Node name.
    pub name: String,
    /// IP address.
    pub address: String,
    /// Node ID.
    pub id: String,
    /// True for a server.
    pub is_server: bool,
    /// ID of the cluster whose data a server has; `None` if it announces none.
    pub cluster: Option<String>,
    /// True if its configuration does not enable ACLs.
    pub lacks_acls: bool,
    /// True if gossip has declared it failed.
    pub has_failed: bool,
    /// True if the caller may not read its node.
    pub is_hidden: bool,
    /// Its failures to write to the catalog.
    pub sync_report: SyncReport,
    /// Result of its last reload.
    pub reload_report: ReloadReport,
    /// Version, if it runs HashiCorp's Consul.
    pub consul_version: Option<String>,
    /// True if it is a server of Consul.
    pub is_consul_server: bool,
}

impl Member {
    /// Returns the node name, or only the address if the caller may not read the node.
    pub(crate) fn shown_name(&self) -> &str {
        if self.is_hidden { &self.address } else { &self.name }
    }
}

/// Observations of one agent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentReport {
    /// Node name.
    pub node: String,
    /// Version of Concord.
    pub version: String,
    /// Start of the report, on the clock of the agent.
    pub started: Timestamp,
    /// End of the report, on the clock of the agent.
    pub finished: Timestamp,
    /// Milliseconds by which its clock is at least ahead of the collector's; negative if behind.
    #[serde(skip)]
    pub clock_offset_ms: i64,
    /// Short hashes of its gossip keys, the primary key first.
    pub gossip_keys: Vec<String>,
    /// Its certificate files.
    pub certificates: Vec<Certificate>,
    /// Servers that have responded on their RPC port.
    pub reached: Vec<String>,
    /// Ports of other agents that it cannot reach.
    pub broken_links: Vec<BrokenLink>,
    /// Agents that it has recently refused.
    pub refusals: Vec<Refusal>,
    /// Refusals of the kind [`RefusalKind::Method`], which older agents could not decode.
    pub refused_methods: Vec<Refusal>,
    /// The same for [`RefusalKind::Field`].
    pub unknown_fields: Vec<Refusal>,
    /// Reason why its `retry_join` has not succeeded yet.
    pub join_error: Option<String>,
    /// Reason why this client agent uses none of the running servers.
    pub cluster_obstacle: Option<String>,
    /// Requests per second that it refuses because of overload or a rate limit.
    pub throttled_per_second: f64,
    /// Free space in the data directory of a client agent.
    pub client_disk_free_bytes: Option<u64>,
    /// State of a server; `None` on a client agent.
    pub server: Option<ServerReport>,
}

impl AgentReport {
    /// Sets the offset of the clock, from the times at which the collector has sent the request and
    /// received the response. Delays cannot make equal clocks look different.
    pub fn compare_clock(&mut self, sent: Timestamp, received: Timestamp) {
        let excess_ms =
            |a: Timestamp, b: Timestamp| (a.0.saturating_sub(b.0) / 1_000_000).cast_signed();
        self.clock_offset_ms = excess_ms(self.finished, received) - excess_ms(sent, self.started);
    }
}

/// Raft, disk and data of a server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerReport {
    /// Node name of the leader that it follows, or its own.
    pub leader: Option<String>,
    /// Node names of the voters; empty if it belongs to no cluster.
    pub voters: Vec<String>,
    /// IDs of the voters, in the same order.
    pub voter_ids: Vec<String>,
    /// Its own ID.
    pub id: String,
    /// Its own address for RPC, with the port.
    pub address: String,
    /// ID of its cluster; `None` without a cluster.
    pub cluster: Option<String>,
    /// Its `bootstrap_expect`; 0 if that is not set.
    pub expected_servers: usize,
    /// Reason why it has not bootstrapped a cluster.
    pub bootstrap_obstacle: String,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// True if its state is several seconds old, or missing.
    pub is_lagging: bool,
    /// Servers whose state differs from the others, according to the leader.
    pub diverged: Vec<String>,
    /// Highest feature level that it supports.
    pub supported_level: u8,
    /// Typical duration of its latest writes to the Raft log, in milliseconds.
    pub write_ms: u64,
    /// True if it waits for disk space or file descriptors.
    pub is_disk_full: bool,
    /// Free space for its data directory in bytes; `None` without a data directory.
    pub disk_free_bytes: Option<u64>,
    /// Size of its state in bytes.
    pub state_bytes: u64,
    /// Its quota for the state in bytes.
    pub quota_bytes: u64,
    /// Team with the most data, if teams have shares of the quota.
    pub fullest_team: Option<TeamReport>,
    /// True if it has no data directory, as with `-dev`.
    pub is_in_memory: bool,
    /// Its treatment of requests that no ACL rule matches.
    pub acl_policy: AclPolicy,
    /// True if it allows calls that no intention matches; `None` for an earlier version.
    pub allows_calls: Option<bool>,
    /// Nodes that do not answer its probes, if it is the leader.
    pub silent_nodes: SilentNodes,
    /// True if the cluster has taken its data over from Consul.
    pub has_switched: bool,
    /// Stored rows that a write could not create, if it is the leader.
    pub invalid_rows: InvalidRows,
    /// Time until the root of the mesh becomes valid; 0 if it is.
    pub root_starts_in_seconds: u64,
    /// The same for the intermediate certificate of this datacenter.
    pub intermediate_starts_in_seconds: u64,
}

/// Stored rows with a name that can never match, or with another invalid value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InvalidRows {
    /// Number of all such rows.
    pub count: usize,
    /// The first rows that the caller may read, each with its invalid value.
    pub examples: Vec<String>,
}

impl InvalidRows {
    /// Counts a row. `describe` returns `None` if the caller may not read it.
    pub fn add(&mut self, describe: impl FnOnce() -> Option<String>) {
        self.count += 1;
        if self.examples.len() < LISTED_MAX {
            self.examples.extend(describe());
        }
    }
}

/// Data of a team.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TeamReport {
    /// Label of the team.
    pub name: String,
    /// Size of its data in bytes.
    pub bytes: u64,
    /// Its share of the quota in bytes.
    pub share_bytes: u64,
}

/// Treatment of requests that no ACL rule matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclPolicy {
    /// ACLs are disabled.
    #[default]
    Disabled,
    /// `default_policy` is `allow`.
    Allow,
    /// `default_policy` is `deny`.
    Deny,
}

/// Nodes of the catalog that gossip does not know, and that do not answer the probes of the leader.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SilentNodes {
    /// Number of these nodes.
    pub count: usize,
    /// Names and addresses of the first ones.
    pub examples: Vec<(String, String)>,
    /// True if discovery still offers instances of these nodes.
    pub are_discovered: bool,
}

impl SilentNodes {
    /// Creates the summary of nodes, given by name and address.
    pub fn new<'a>(nodes: impl Iterator<Item = (&'a str, &'a str)>, are_discovered: bool) -> Self {
        let mut nodes = Vec::from_iter(nodes);
        nodes.sort_unstable();
        let examples = nodes.iter().take(LISTED_MAX).map(|it| (it.0.to_owned(), it.1.to_owned()));
        Self { count: nodes.len(), examples: examples.collect(), are_discovered }
    }

    /// Replaces the names that the caller may not read with addresses.
    pub fn hide(&mut self, is_hidden: impl Fn(&str) -> bool) {
        for (name, address) in self.examples.iter_mut().filter(|(name, _)| is_hidden(name)) {
            name.clone_from(address);
        }
    }
}

/// Certificate file of an agent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Certificate {
    /// Path of the file.
    pub file: String,
    /// Remaining lifetime; 0 if it has expired.
    pub seconds_left: u64,
    /// True if it should have been renewed.
    pub expires_soon: bool,
    /// Time until it becomes valid; 0 if it is.
    pub starts_in_seconds: u64,
}

/// Port of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Port {
    /// RPC and Raft.
    Rpc,
    /// Gossip over TCP.
    GossipTcp,
    /// Gossip over UDP.
    GossipUdp,
}

/// Failure to reach a port of another agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BrokenLink {
    /// Node name of the other agent.
    pub to: String,
    /// Affected port.
    pub port: Port,
    /// Error message.
    pub error: String,
}

/// Check that another agent has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalKind {
    /// Gossip encryption.
    GossipKey,
    /// Datacenter, node name, node ID or network of a member.
    Membership,
    /// TLS on the RPC port.
    Tls,
    /// Permission to write its own node and services.
    Token,
    /// A client agent of Consul has called a method that Concord lacks.
    Method,
    /// A client agent of Consul has set a field that Concord does not know. The call was answered.
    Field,
}

/// Recent refusal of another agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Refusal {
    /// Check that has failed.
    pub kind: RefusalKind,
    /// IP address of the other agent.
    pub address: String,
    /// Error message.
    pub reason: String,
    /// Time since the last refusal.
    pub seconds_ago: u64,
}
