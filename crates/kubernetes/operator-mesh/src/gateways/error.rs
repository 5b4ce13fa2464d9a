//! Errors of the workloads of gateways.

use kube_support::api_error::error_message;
use operator_runtime::caches::NoList;
use operator_runtime::connect::ConnectError;
use thiserror::Error;

use crate::teams::TeamsError;

/// Reason why gateways are not up to date.
#[derive(Debug, Error)]
pub enum FleetError {
    /// The objects of Kubernetes are not known yet.
    #[error(transparent)]
    NoList(#[from] NoList),
    /// A request to the API server has failed.
    #[error("Kubernetes API: {}", error_message(.0))]
    Kube(#[from] kube::Error),
    /// No server is ready.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A request to the servers has failed.
    #[error(transparent)]
    Consul(#[from] client::Error),
    /// The teams are unknown.
    #[error("cannot read the teams: {0}")]
    Teams(#[from] TeamsError),
    /// An object with this kind and name belongs to someone else.
    #[error("{0} {1} exists and does not belong to this gateway; rename one of them or delete it")]
    Foreign(String, String),
    /// An object is refused or incomplete, for this reason.
    #[error("{0}")]
    Object(String),
}
