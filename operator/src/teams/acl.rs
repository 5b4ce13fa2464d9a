//! Keeps the objects of `kubernetes_catalog::teams::access` in a cluster with ACLs.

use kubernetes_catalog::node_access::AclChange;
use kubernetes_catalog::teams::access::{
    METHOD, auth_method, binding_rules, policy_changes, token_changes,
};
use model::{AclPolicy, AclToken, List};
use operator_api::ConsulCluster;
use operator_api::names::Names;

use super::registry::{ClusterTeams, TeamsError};
use crate::connect::connect;
use crate::mesh::node_access::{IssuerCache, NodeAccess, consistent};
use crate::resources::ResourceContext;

/// Gives the teams their permissions, and takes those of former teams. A part that fails does not
/// delay the others.
///
/// The teams are read after each list, so the objects of a new team never look abandoned.
pub(super) async fn ensure(
    resources: &ResourceContext,
    cluster: &ConsulCluster,
    issuers: &IssuerCache,
) -> Result<(), TeamsError> {
    let consul = connect(&resources.client, cluster).await?;
    let access = NodeAccess { kube: &resources.client, consul: &consul, cluster };
    let mut outcome = policies(resources, &access).await;
    // Local tokens are only in this datacenter, and global ones may only be in the primary one.
    outcome = outcome.and(tokens(resources, &access, "").await);
    if !access.primary().is_empty() {
        outcome = outcome.and(tokens(resources, &access, access.primary()).await);
    }
    outcome.and(login(&access, issuers).await)
}

async fn policies(resources: &ResourceContext, access: &NodeAccess<'_>) -> Result<(), TeamsError> {
    let options = consistent(access.primary());
    let list: List<AclPolicy> = access.consul.acl_read(&["policies"], &[], &options).await?;
    let roster = ClusterTeams::complete(resources, access.cluster).await?.roster;
    let changes = policy_changes(&roster, &access.cluster.spec.datacenter, &list);
    Ok(access.apply("policy", changes, access.primary()).await?)
}

async fn tokens(
    resources: &ResourceContext,
    access: &NodeAccess<'_>,
    datacenter: &str,
) -> Result<(), TeamsError> {
    let consul = access.consul;
    let list: List<AclToken> = consul.acl_read(&["tokens"], &[], &consistent(datacenter)).await?;
    let roster = ClusterTeams::complete(resources, access.cluster).await?.roster;
    let mut outcome = Ok(());
    for change in token_changes(&roster, &access.cluster.spec.datacenter, &list) {
        outcome = outcome.and(match change {
            AclChange::Delete(id) => consul.acl_delete(&["token", &id], datacenter).await,
            AclChange::Create(token) | AclChange::Update(token) => {
                consul.acl_put(&["token", &token.accessor_id], &token, datacenter).await.map(drop)
            }
        });
    }
    Ok(outcome?)
}

async fn login(access: &NodeAccess<'_>, issuers: &IssuerCache) -> Result<(), TeamsError> {
    let spec = &access.cluster.spec;
    if !spec.teams.as_ref().is_some_and(|teams| teams.login) {
        return Ok(access.remove_method(METHOD).await?);
    }
    let issuer = issuers.get(access.kube).await?;
    let audience = Names::of(access.cluster).teams_audience();
    access.ensure_method(&auth_method(&audience, &issuer.name, &issuer.keys)).await?;
    Ok(access.ensure_rules(METHOD, &binding_rules(&spec.datacenter)).await?)
}
