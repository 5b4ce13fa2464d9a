//! Prepared queries: stored service lookups that are executed by name, also through DNS.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

use crate::{
    CheckId, CheckServiceNode, InstanceChecks, Node, NodeService, SessionId, TextMap, Token,
};

/// Only supported type of template.
pub const NAME_PREFIX_MATCH: &str = "name_prefix_match";

/// Prepared query, in the format of `/v1/query/:id`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PreparedQuery {
    /// UUID, generated when the query is created.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name, unique ignoring case. For a template, the prefix of the names that it handles.
    pub name: String,
    /// Session whose end deletes the query; empty for none.
    pub session: SessionId,
    /// Token for executing the query; if empty, the token of the caller is used.
    pub token: Token,
    /// Template settings.
    pub template: QueryTemplate,
    /// Service lookup.
    pub service: ServiceQuery,
    /// Settings of DNS responses.
    #[serde(rename = "DNS")]
    pub dns: QueryDns,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl PreparedQuery {
    /// Returns whether the query is a template.
    #[must_use]
    pub fn is_template(&self) -> bool {
        !self.template.kind.is_empty()
    }
}

/// Settings for creating a query from a template and a name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryTemplate {
    /// `name_prefix_match`, or empty if the query is not a template.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Regular expression with the groups for `${match(N)}`.
    pub regexp: String,
    /// Remove tags that are empty after expanding the template.
    pub remove_empty_tags: bool,
}

/// Selection of service instances. In a template, the values can contain `${...}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceQuery {
    /// Name of the service.
    pub service: String,
    /// Failover targets for when the local datacenter has no healthy instance.
    pub failover: QueryFailover,
    /// Cluster peer from which the service is imported; empty for the local cluster.
    #[serde(alias = "PeerName", skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// Sameness group whose members are tried in order, as an alternative to `Failover`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sameness_group: String,
    /// Exclude instances with warnings as well.
    pub only_passing: bool,
    /// IDs of ignored checks.
    #[serde(rename = "IgnoreCheckIDs")]
    pub ignore_check_ids: Option<Vec<CheckId>>,
    /// Node for sorting instances by distance. `_agent` is the contacted agent, `_ip` the node with
    /// the caller's address.
    pub near: String,
    /// Required tags, or excluded ones if they start with `!`.
    pub tags: Option<Vec<String>>,
    /// Required node metadata.
    pub node_meta: Option<TextMap>,
    /// Required service metadata.
    pub service_meta: Option<TextMap>,
    /// Return mesh endpoints (proxies or native instances).
    pub connect: bool,
}

/// Failover targets for when the local datacenter has no healthy instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryFailover {
    /// Number of nearest datacenters to try.
    pub nearest_n: i64,
    /// Datacenters to try next, in order.
    pub datacenters: Option<Vec<String>>,
    /// Datacenters and cluster peers to try in order, as an alternative to the other two fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub targets: Option<Vec<QueryTarget>>,
}

/// Datacenter or cluster peer used for failover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryTarget {
    /// Name of a cluster peer, or empty.
    #[serde(alias = "PeerName")]
    pub peer: String,
    /// Name of a datacenter, or empty.
    pub datacenter: String,
}

/// DNS settings of a query.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueryDns {
    /// TTL in Go's duration format; empty uses the agent's setting for the service.
    #[serde(rename = "TTL")]
    pub ttl: String,
}

/// Result row in which empty checks are `null`, unlike in all other endpoints.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    node: &'a Node,
    service: &'a NodeService,
    checks: Option<&'a InstanceChecks>,
}

fn without_empty_checks<S: Serializer>(
    rows: &[CheckServiceNode],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if !serializer.is_human_readable() {
        return rows.serialize(serializer);
    }
    serializer.collect_seq(rows.iter().map(|row| Row {
        node: &row.node,
        service: &row.service,
        checks: (!row.checks.is_empty()).then_some(&row.checks),
    }))
}

/// Result of executing a query.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryExecution {
    /// Name of the requested service.
    pub service: String,
    /// Matching instances.
    #[serde(serialize_with = "without_empty_checks")]
    pub nodes: Vec<CheckServiceNode>,
    /// DNS settings of the query.
    #[serde(rename = "DNS")]
    pub dns: QueryDns,
    /// Datacenter of the instances.
    pub datacenter: String,
    /// Cluster peer from which the instances are imported; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer_name: String,
    /// Number of other datacenters and cluster peers that were contacted.
    pub failovers: u64,
}
