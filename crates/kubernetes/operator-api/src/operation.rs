//! The resource: which action on what, and how it went.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::validation::rules;
use crate::{ClusterRef, Condition};

/// One-time operation on a cluster.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, PartialEq, Serialize)]
#[kube(
    group = "concord.dev",
    version = "v1alpha1",
    kind = "ConsulOperation",
    namespaced,
    status = "OperationStatus",
    derive = "PartialEq",
    category = "consul",
    cel,
    doc = "Disruptive operation that runs once.",
    printcolumn = r#"{"name": "Action", "type": "string", "jsonPath": ".spec.action"}"#,
    printcolumn = r#"{"name": "Target", "type": "string", "jsonPath": ".spec.target"}"#,
    printcolumn = r#"{"name": "Phase", "type": "string", "jsonPath": ".status.phase"}"#,
    printcolumn = r#"{"name": "Message", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Complete')].message"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self == oldSelf", "an operation is done once and cannot be changed; make another ConsulOperation"),
    ("!(self.action in ['RemovePeer', 'ForceLeave']) || has(self.target)", "spec.target must name the server or node"),
    ("self.action != 'RemovePeer' || (has(self.confirm) && has(self.target) && self.confirm == self.target)", "spec.confirm must repeat spec.target: a server that is removed does not come back by itself"),
    ("self.action != 'Restart' || has(self.cluster.name)", "only the servers of a ConsulCluster can be restarted: give spec.cluster.name"),
])))]
pub struct ConsulOperationSpec {
    /// Cluster.
    pub cluster: ClusterRef,
    /// Action to run.
    pub action: Action,
    /// Name of the server or node. Without it, `TransferLeader` selects the most suitable follower,
    /// and `Restart` restarts all servers, one after the other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub target: Option<String>,
    /// Repeats the target as a confirmation, for `RemovePeer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
    /// Time in seconds after which this object is deleted when it has finished. Defaults to never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub ttl_seconds_after_finished: Option<u32>,
}

/// Action of an operation.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum Action {
    /// Transfers leadership to another server.
    TransferLeader,
    /// Removes a server from the Raft configuration.
    RemovePeer,
    /// Marks a failed node as left.
    ForceLeave,
    /// Restarts servers one at a time, the leader last. Each restart waits until all others are
    /// healthy.
    Restart,
}

/// Status of an operation.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OperationStatus {
    /// Summary: Running, Succeeded or Failed.
    pub phase: String,
    /// Leader at the start.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub leader_before: String,
    /// Start time, in RFC 3339 format.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub started_at: String,
    /// End time, in RFC 3339 format.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub finished_at: String,
    /// Steps in order. Each step is recorded before it starts.
    pub steps: Vec<StepDone>,
    /// Conditions Complete and Failed, as for a Job.
    pub conditions: Vec<Condition>,
}

/// Step of an operation.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StepDone {
    /// Time, in RFC 3339 format.
    pub time: String,
    /// Description.
    pub what: String,
}
