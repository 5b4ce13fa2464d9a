//! The handle of a cluster, through which all controllers reach its servers.

use std::time::Duration;

use client::{Client, QueryOptions};
use kube::ResourceExt as _;
use kube_support::diagnosis::is_ready;
use model::{AclLink, AclToken, Token};
use operator_api::ConsulCluster;

use super::recent::AGE_MAX;
use crate::ResourceContext;
use crate::connect::{Access, ConnectError, management_token, response_limit};

/// Ready server of a cluster, with the management token.
#[derive(Clone)]
pub(crate) struct Handle {
    /// Client without a token.
    pub client: Client,
    management: Token,
    /// The operator creates no token in a Consul that is still in use.
    is_migrating: bool,
    pod: String,
    address: String,
}

impl Handle {
    /// Returns the client with a token that has all permissions.
    pub(crate) async fn authenticated(self) -> Result<Client, client::AddressError> {
        if self.is_migrating {
            return self.client.with_token(&self.management);
        }
        authenticate(self.client, &self.management).await
    }
}

impl ResourceContext {
    /// Returns a client for a ready server of a cluster, with the operator's token. Responses are
    /// limited unless the namespace of the cluster is trusted.
    ///
    /// # Errors
    /// Fails when no server is ready, or when the API server refuses access.
    pub async fn connect(&self, cluster: &ConsulCluster) -> Result<Client, ConnectError> {
        Ok(self.handle(cluster, AGE_MAX).await?.authenticated().await?)
    }

    /// Makes later connections use a changed management token at once. Call it before the old one
    /// is revoked: a read with an unknown token looks as if the object were missing.
    pub fn note_management_token(&self, cluster: &ConsulCluster, token: &Token) {
        let is_valid = |it: &Option<Handle>| it.as_ref().is_some_and(|it| it.management == *token);
        self.handles.check(&cluster.uid().unwrap_or_default(), is_valid);
    }

    /// Returns the handle of a cluster. The watch of the pods ends it before `age_max` if its server
    /// is no longer ready, because the next pod at that address must not get a token.
    pub(crate) async fn handle(
        &self,
        cluster: &ConsulCluster,
        age_max: Duration,
    ) -> Result<Handle, ConnectError> {
        let namespace = cluster.namespace().unwrap_or_default();
        let read = || async {
            let access = Access::of(&self.client, cluster, &Token::default()).await?;
            let Some(pod) = access.pods.iter().find(|pod| pod.is_ready) else { return Ok(None) };
            let limit = response_limit(&self.trust, &namespace);
            Ok::<_, ConnectError>(Some(Handle {
                client: access.ready_server()?.with_response_limit(limit),
                management: management_token(&self.client, cluster).await?,
                is_migrating: cluster.spec.migration.is_some(),
                pod: pod.name.clone(),
                address: pod.address.clone(),
            }))
        };
        let is_running = |handle: &Handle| {
            let pod = self.caches.pods().get(&namespace, &handle.pod);
            pod.is_some_and(|pod| {
                pod.addresses.contains(&handle.address) && is_ready(&pod.decode())
            })
        };
        let uid = || cluster.uid().unwrap_or_default();
        let handle = match self.handles.get(uid(), age_max, read()).await? {
            Some(handle) if !is_running(&handle) => {
                self.handles.get(uid(), Duration::ZERO, read()).await?
            }
            // A server that has become ready must not wait for the end of `age_max`.
            None => self.handles.get(uid(), age_max / 10, read()).await?,
            current => current,
        };
        handle.ok_or_else(|| ConnectError::NoServer(cluster.name_any()))
    }
}

/// Returns the secret of the token with which the operator changes a cluster, so that the history
/// names it. It is derived from the management token without revealing it. So it needs no Secret,
/// is the same in all datacenters, and ends with a rotation.
#[must_use]
pub fn operator_token(management: &Token) -> Token {
    derived_token("concord-operator", management)
}

/// Returns a secret for a purpose that only the holders of another secret can compute.
#[must_use]
pub fn derived_token(purpose: &str, from: &Token) -> Token {
    let digest = model::digest::sha256(format!("{purpose} {}", from.secret()));
    let bytes = std::array::from_fn(|at| digest.as_ref()[at]);
    Token::new(uuid::Builder::from_random_bytes(bytes).into_uuid().to_string())
}

/// Gives a client the operator's token if the servers confirm it, and else the management token,
/// as after a restore. A read with an unknown token would look as if the object were missing.
///
/// # Errors
/// Fails when the management token cannot be sent in a header.
pub async fn authenticate(
    client: Client,
    management: &Token,
) -> Result<Client, client::AddressError> {
    if management.secret().is_empty() {
        return Ok(client);
    }
    let own = client.clone().with_token(&operator_token(management))?;
    let known = own.acl_read::<AclToken>(&["token", "self"], &[], &QueryOptions::default()).await;
    let is_management = |link: &AclLink| link.id == model::MANAGEMENT_POLICY_ID;
    let is_usable = known.is_ok_and(|token| token.policies.iter().any(is_management));
    if is_usable { Ok(own) } else { client.with_token(management) }
}
