//! Errors of the controller of declared objects, and their conditions.

use operator_runtime::access::AccessError;
use operator_runtime::conditions::ConditionUpdate;
use thiserror::Error;

use super::desired::SpecError;
use super::secrets::PrerequisiteError;

/// Error of a reconciliation.
#[derive(Debug, Error)]
pub(super) enum SyncError {
    /// The spec is invalid; a retry does not help.
    #[error("{0}")]
    Spec(#[from] SpecError),
    /// Another resource manages the same object.
    #[error("{0} already manages this object in Consul; delete one of the two resources")]
    Conflict(String),
    /// Another object depends on the object of a deleted resource.
    #[error(
        "cannot delete the object in Consul yet: {0}; delete what depends on it, or set spec.management.deletion to Retain to keep it"
    )]
    InUse(String),
    /// A new resolver would keep its services from getting their protocol.
    #[error("waiting for the service-defaults of {0}, which must be written before this resolver")]
    AwaitsDefaults(String),
    #[error(transparent)]
    Prerequisite(#[from] PrerequisiteError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Consul(#[from] client::Error),
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
}

impl SyncError {
    /// Returns the condition `Ready` for this error.
    pub(super) fn verdict(&self) -> ConditionUpdate {
        let reason = match self {
            Self::Spec(SpecError::NotForTeams(_)) => "NotPermitted",
            Self::Access(AccessError::NewTeam) | Self::AwaitsDefaults(_) => "Pending",
            Self::Spec(_) => "InvalidSpec",
            Self::Conflict(_) => "Conflict",
            Self::InUse(_) => "InUse",
            Self::Access(AccessError::NotPermitted(_) | AccessError::NotDelegated(_)) => {
                "NotPermitted"
            }
            Self::Prerequisite(_) => "MissingInput",
            Self::Consul(error) if error.is_refusal() => "Refused",
            Self::Access(_) | Self::Consul(_) => "Unreachable",
            Self::Kube(_) => "KubernetesAPI",
        };
        ConditionUpdate::no(reason, self.to_string())
    }
}
