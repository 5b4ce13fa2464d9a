//! Bodies of the commands for shared registrations, and for the checks that the cluster runs.

use model::agentless::ProbedCheck;
use model::{CheckId, NodeName, NodeService, Status};
use serde::{Deserialize, Serialize};

/// Body of [`crate::Command::Share`]. The node is created if it does not exist. Checks that exist
/// keep their status and their output.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Share {
    /// Name of the shared node.
    pub node: NodeName,
    /// Address of a new node.
    pub address: String,
    /// Datacenter of a new node.
    pub datacenter: String,
    /// Instance to write.
    pub service: Option<NodeService>,
    /// Checks to write.
    pub checks: Vec<ProbedCheck>,
    /// Remove the other checks of the instance.
    pub replaces_checks: bool,
}

/// Body of [`crate::Command::ChangeChecks`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckChanges {
    /// Independent changes.
    pub changes: Vec<CheckChange>,
}

/// Consequence of a result of a check. It is skipped if the check was changed or deleted in the
/// meantime.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckChange {
    /// Node of the check.
    pub node: NodeName,
    /// ID of the check.
    pub check_id: CheckId,
    /// Version of the check to which the result belongs.
    pub modify_index: u64,
    /// Consequence.
    pub effect: CheckEffect,
}

/// Change that a result causes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CheckEffect {
    /// New status and output.
    Health(Status, String),
    /// New output; the status stays.
    Output(String),
    /// Deregistration of the instance of the check; of the check itself if it has none.
    Deregister,
}
