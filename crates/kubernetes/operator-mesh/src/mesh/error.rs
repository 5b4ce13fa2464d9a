//! Errors of the registration of pods.

use operator_runtime::caches::NoList;
use operator_runtime::connect::ConnectError;
use sidecar_injector::tokens::TokenError;
use thiserror::Error;

use super::node_access::AccessError;
use crate::teams::TeamsError;

/// Error of a reconciliation.
#[derive(Debug, Error)]
pub(super) enum MeshError {
    #[error(transparent)]
    NoList(#[from] NoList),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Consul(#[from] client::Error),
    #[error("cannot change the access of the node proxies: {0}")]
    Access(#[from] AccessError),
    #[error(transparent)]
    Tokens(#[from] TokenError),
    #[error("cannot read the teams: {0}")]
    Teams(#[from] TeamsError),
    #[error("cannot store the owners of the services: {0}")]
    Claims(#[from] kube::Error),
    #[error(
        "the catalog lacks {count} registrations, so the node proxies keep the pods that they know: {cause}"
    )]
    Incomplete { count: usize, cause: String },
}
