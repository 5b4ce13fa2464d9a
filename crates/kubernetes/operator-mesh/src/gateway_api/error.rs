//! Reasons why the Gateways are not current, for the status of the cluster.

use kube_support::api_error::error_message;
use model::ErrorReason;
use operator_api::gateway_api::{GatewayApiPhase as Phase, GatewayApiStatus};
use operator_runtime::caches::NoList;
use operator_runtime::connect::ConnectError;
use thiserror::Error;

use crate::gateways::FleetError;
use crate::teams::TeamsError;

#[derive(Debug, Error)]
pub(super) enum GatewayError {
    #[error("only the cluster that has the mesh serves Gateways; see the conditions of this one")]
    NoMesh,
    #[error(
        "the operator watches one namespace and cannot read GatewayClasses; install it for all"
    )]
    OneNamespace,
    #[error("the cluster is paused, hibernated, being restored or being deleted")]
    Suspended,
    #[error("the controller is starting")]
    Starting,
    #[error("the gateways are being removed")]
    Ending,
    #[error("the definition {0} is missing; install the Gateway API")]
    NoDefinition(String),
    #[error("the GatewayClass {0} has another controller; change spec.gatewayAPI.className")]
    ForeignClass(String),
    #[error("the servers do not send the catalog")]
    Timeout,
    #[error(transparent)]
    NoList(#[from] NoList),
    #[error("Kubernetes API: {}", error_message(.0))]
    Kube(#[from] kube::Error),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Consul(#[from] client::Error),
    #[error("cannot decode a config entry: {0}")]
    Decode(#[from] serde_json::Error),
    #[error("cannot read the teams: {0}")]
    Teams(#[from] TeamsError),
    #[error(transparent)]
    Fleet(#[from] FleetError),
}

impl GatewayError {
    /// Returns whether the cause can end without a change that a watch reports.
    pub(super) fn is_temporary(&self) -> bool {
        !matches!(self, Self::NoDefinition(_) | Self::ForeignClass(_))
    }

    pub(super) fn status(&self) -> GatewayApiStatus {
        let phase = match self {
            Self::NoMesh
            | Self::OneNamespace
            | Self::Suspended
            | Self::Starting
            | Self::Ending
            | Self::NoDefinition(_)
            | Self::ForeignClass(_)
            | Self::Connect(ConnectError::NoServer(_)) => Phase::Waiting,
            Self::Consul(error) if error.reason() == ErrorReason::Unsupported => Phase::Waiting,
            Self::Timeout
            | Self::NoList(_)
            | Self::Kube(_)
            | Self::Connect(_)
            | Self::Consul(_)
            | Self::Decode(_)
            | Self::Teams(_)
            | Self::Fleet(_) => Phase::Failed,
        };
        GatewayApiStatus { phase, message: self.to_string(), kinds: Vec::new() }
    }
}
