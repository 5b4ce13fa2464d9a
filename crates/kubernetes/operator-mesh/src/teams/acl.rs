//! Keeps the objects of `kubernetes_catalog::teams::access` in a cluster with ACLs.

use kubernetes_catalog::node_access::AclChange;
use kubernetes_catalog::teams::access::{
    METHOD, auth_method, binding_rules, is_abandoned_login, owner, policy_changes, token_changes,
};
use model::{AclPolicy, AclToken, List};
use operator_api::ConsulCluster;
use operator_api::names::Names;
use operator_runtime::ResourceContext;

use super::registry::{ClusterTeams, TeamsError};
use crate::mesh::node_access::{IssuerCache, NodeAccess, consistent};

/// Maximum number of abandoned logins that one reconciliation deletes. A team can leave any number
/// of them behind, which must not delay the next revocation.
const LOGINS_DELETED_MAX: usize = 200;

/// Takes the permissions of withdrawn and deleted teams, and restores the rules of the others. A
/// part that fails does not delay the others, and nothing here waits for the record of a new team.
///
/// The teams are read after each list, so the objects of a new team never look abandoned.
pub(super) async fn revoke(
    resources: &ResourceContext,
    cluster: &ConsulCluster,
) -> Result<(), TeamsError> {
    let consul = resources.connect(cluster).await?;
    let access = NodeAccess { kube: &resources.client, consul: &consul, cluster };
    let mut outcome = update_policies(resources, &access).await;
    // Local tokens are only in this datacenter, and global ones may only be in the primary one.
    outcome = outcome.and(tokens(resources, &access, "").await);
    if !access.primary().is_empty() {
        outcome = outcome.and(tokens(resources, &access, access.primary()).await);
    }
    outcome
}

/// Gives new teams their policies, and keeps the login of all teams.
pub(super) async fn ensure(
    resources: &ResourceContext,
    cluster: &ConsulCluster,
    issuers: &IssuerCache,
) -> Result<(), TeamsError> {
    let consul = resources.connect(cluster).await?;
    let access = NodeAccess { kube: &resources.client, consul: &consul, cluster };
    let outcome = create_policies(resources, &access).await;
    outcome.and(login(&access, issuers).await)
}

async fn policies(access: &NodeAccess<'_>) -> Result<List<AclPolicy>, client::Error> {
    access.consul.acl_read(&["policies"], &[], &consistent(access.primary())).await
}

async fn update_policies(
    resources: &ResourceContext,
    access: &NodeAccess<'_>,
) -> Result<(), TeamsError> {
    let list = policies(access).await?;
    let roster = ClusterTeams::read(resources, access.cluster).await?.with_undecided();
    let mut changes = policy_changes(&roster, &access.cluster.spec.datacenter, &list);
    changes.retain(|change| !matches!(change, AclChange::Create(_)));
    Ok(access.apply("policy", changes, access.primary()).await?)
}

async fn create_policies(
    resources: &ResourceContext,
    access: &NodeAccess<'_>,
) -> Result<(), TeamsError> {
    let list = policies(access).await?;
    let roster = ClusterTeams::read(resources, access.cluster).await?.roster;
    let mut changes = policy_changes(&roster, &access.cluster.spec.datacenter, &list);
    changes.retain(|change| matches!(change, AclChange::Create(_)));
    Ok(access.apply("policy", changes, access.primary()).await?)
}

async fn tokens(
    resources: &ResourceContext,
    access: &NodeAccess<'_>,
    datacenter: &str,
) -> Result<(), TeamsError> {
    let (consul, own) = (access.consul, &access.cluster.spec.datacenter);
    let (mut list, mut logins) = (Vec::new(), Vec::new());
    let keep = |token: AclToken| {
        if owner(own, &token.description).is_some() {
            list.push(token);
        } else if is_abandoned_login(&token) && logins.len() < LOGINS_DELETED_MAX {
            logins.push(token);
        }
    };
    // The tokens of the pages that arrived are revoked even if a later page fails.
    let mut outcome = consul.for_each_token(&[], &consistent(datacenter), keep).await;
    list.append(&mut logins);
    let roster = ClusterTeams::read(resources, access.cluster).await?.with_undecided();
    for change in token_changes(&roster, own, &list) {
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
