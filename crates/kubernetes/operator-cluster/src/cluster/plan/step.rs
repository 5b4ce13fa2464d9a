//! Steps of operations, and their actions.

/// Action in addition to applying the objects.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Action {
    /// No action, or waiting.
    #[default]
    None,
    /// Delete pods, so that they restart with the current template and settings.
    Restart {
        /// Names of the pods: one, unless the cluster has no quorum anyway.
        pods: Vec<String>,
    },
    /// Transfer leadership.
    TransferLeader {
        /// ID of the new leader; selected automatically if absent.
        to: Option<String>,
    },
    /// Make the server in a pod leave the cluster.
    Leave {
        /// Name of the pod.
        pod: String,
    },
    /// Remove a server that no longer exists from the Raft configuration.
    RemovePeer {
        /// ID of the server.
        id: String,
    },
    /// Delete a volume claim, and the pod that waits for it, if any.
    DeleteVolume {
        /// Name of the claim.
        claim: String,
        /// Name of the pod.
        pod: Option<String>,
    },
}

/// A step of an operation: its type, description, target and action.
pub(super) struct Step {
    pub type_: &'static str,
    pub step: &'static str,
    pub target: String,
    pub action: Action,
    pub size: Option<i32>,
    /// Reason why the step waits.
    pub message: String,
}

impl Step {
    pub(super) fn new(
        type_: &'static str,
        step: &'static str,
        target: &str,
        action: Action,
    ) -> Self {
        Self { type_, step, target: target.to_owned(), action, size: None, message: String::new() }
    }

    pub(super) fn wait(
        type_: &'static str,
        step: &'static str,
        target: &str,
        awaited: &str,
    ) -> Self {
        Self {
            message: format!("waiting for {awaited}"),
            ..Self::new(type_, step, target, Action::None)
        }
    }

    pub(super) fn resize(type_: &'static str, target: &str, size: i32) -> Self {
        Self { size: Some(size), ..Self::new(type_, "Resize", target, Action::None) }
    }
}

/// Result of a request: whether it succeeded, and a message.
pub(super) type RequestOutcome = (bool, String);
