//! Connections to the Consul clusters that resources refer to.

use std::time::Duration;

use client::Client;
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use model::Token;
use operator_api::{ClusterRef, ConsulCluster};
use thiserror::Error;

use super::ResourceContext;
use crate::access::NotPermitted;
use crate::connect::{Access, ConnectError};
use crate::kubernetes::lookup::Lookup as _;

/// Timeout of a request.
const CALL_MAX: Duration = Duration::from_secs(10);

/// Reason why a Consul cluster is not accessible.
#[derive(Debug, Error)]
pub enum AccessError {
    /// The namespace may not choose the address.
    #[error(transparent)]
    NotPermitted(#[from] NotPermitted),
    /// The object concerns more than the services of its namespace.
    #[error("{0}")]
    NotDelegated(String),
    /// The operator has not chosen the form of the names of the namespace yet.
    #[error("waiting for the ConsulCluster to add this namespace to its teams")]
    NewTeam,
    /// The ConsulCluster does not exist.
    #[error("there is no ConsulCluster {0} in this namespace")]
    NoCluster(String),
    /// None of its servers is ready.
    #[error("no server of the ConsulCluster {0} is ready")]
    NoServer(String),
    /// The task needs servers that the operator manages.
    #[error(
        "the ConsulCluster {0} has spec.externalServers, which the operator does not manage: do this where the servers run"
    )]
    ExternalServers(String),
    /// The cluster has no data yet.
    #[error("the ConsulCluster {0} waits for a backup")]
    Seeding(String),
    /// The Secret does not contain the token.
    #[error("the Secret {0} has no key {1}")]
    NoToken(String, String),
    /// The address or the token is invalid.
    #[error(transparent)]
    Address(#[from] client::AddressError),
    /// A request to the Kubernetes API failed.
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
}

/// Connects to a cluster.
///
/// # Errors
/// Fails when the namespace may not use the cluster, no server is ready or the token is missing.
pub async fn connect(
    cluster: &ClusterRef,
    resources: &ResourceContext,
    namespace: &str,
) -> Result<Client, AccessError> {
    resources.trust.check_reference(namespace, cluster)?;
    let kube = &resources.client;
    let mut token_source = cluster.token_source();
    let consul = match &cluster.name {
        Some(name) => {
            let found = find(kube, namespace, name).await?;
            // Such a Secret is left over from other servers.
            token_source.take_if(|(_, is_default)| *is_default && !found.spec.has_servers());
            ready_server(kube, &found, name).await?
        }
        None => Client::new(cluster.address.as_deref().unwrap_or_default())?,
    };
    let mut consul = consul
        .with_timeout(CALL_MAX)
        .with_response_limit(crate::connect::response_limit(&resources.trust, namespace));
    if let Some((source, is_optional)) = token_source {
        let secrets: Api<Secret> = Api::namespaced(kube.clone(), namespace);
        let secret = secrets.find(&source.name).await?;
        let found = secret.and_then(|secret| secret.data?.remove(&source.key));
        match found.and_then(|bytes| String::from_utf8(bytes.0).ok()) {
            Some(token) => consul = consul.with_token(&Token::new(token.trim()))?,
            None if is_optional => {}
            None => return Err(AccessError::NoToken(source.name, source.key)),
        }
    }
    Ok(consul)
}

/// Connects to a cluster in order to manage its servers.
///
/// # Errors
/// Also fails when they run elsewhere; see [`connect`].
pub async fn connect_to_manage(
    cluster: &ClusterRef,
    resources: &ResourceContext,
    namespace: &str,
) -> Result<Client, AccessError> {
    if let Some(name) = &cluster.name
        && !find(&resources.client, namespace, name).await?.spec.has_servers()
    {
        return Err(AccessError::ExternalServers(name.clone()));
    }
    connect(cluster, resources, namespace).await
}

async fn find(
    kube: &kube::Client,
    namespace: &str,
    name: &str,
) -> Result<ConsulCluster, AccessError> {
    let clusters: Api<ConsulCluster> = Api::namespaced(kube.clone(), namespace);
    clusters.find(name).await?.ok_or_else(|| AccessError::NoCluster(name.to_owned()))
}

/// Returns a client for a ready server, without a token.
async fn ready_server(
    kube: &kube::Client,
    cluster: &ConsulCluster,
    name: &str,
) -> Result<Client, AccessError> {
    if cluster.seeding().is_some() {
        return Err(AccessError::Seeding(name.to_owned()));
    }
    Access::of(kube, cluster, &Token::default()).await?.ready_server().map_err(
        |error| match error {
            ConnectError::NoServer(_) | ConnectError::UnknownServer(_) => {
                AccessError::NoServer(name.to_owned())
            }
            ConnectError::Kube(error) => error.into(),
            ConnectError::Address(error) => error.into(),
        },
    )
}
