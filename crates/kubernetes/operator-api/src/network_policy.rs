//! Restriction of the connections to the agents.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::rules;

/// Restriction of the connections to the agents.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("!has(self.peers) || has(self.clients)", "spec.networkPolicy.peers needs spec.networkPolicy.clients: callers of the API reach the same port"),
])))]
pub struct NetworkPolicy {
    /// Creates a `NetworkPolicy` that opens RPC and gossip only to agents. DNS stays open.
    pub enabled: bool,
    /// Callers of the API besides the operator, backups and the mesh. If unset, all can connect.
    /// Remember Prometheus, and the Kubernetes API server for `kubectl consul`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub clients: Option<Vec<Source>>,
    /// Agents besides the pods of this cluster and of the namespaces in `spec.federation`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub agents: Vec<Source>,
    /// Clusters that dial this one, if `spec.peering` has a Service or addresses. If unset, all can
    /// connect. Behind a load balancer or a node port, the source can be the address of a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub peers: Option<Vec<Source>>,
}

/// Source of connections.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.cidr) != (has(self.namespaceLabels) || has(self.podLabels))", "a source in spec.networkPolicy needs either cidr or labels"),
])))]
pub struct Source {
    /// Labels of namespaces; `{}` for all. Defaults to the namespace of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_labels: Option<BTreeMap<String, String>>,
    /// Labels of pods in these namespaces. Defaults to all pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_labels: Option<BTreeMap<String, String>>,
    /// Range of addresses, such as `10.1.0.0/16`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cidr: Option<String>,
}
