//! Resizing of volumes. A StatefulSet cannot resize its volume claims, so each claim is resized
//! individually, and the StatefulSet is recreated with the new size while its pods keep running.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::{Client, Resource as _};
use kube_support::lookup::Lookup as _;
use operator_api::ConsulCluster;
use operator_api::names::Names;
use serde_json::json;

use crate::cluster::apply::is_ours;
use crate::cluster::fetch::{Observed, byte_count};

/// Resizes the claims and the StatefulSet. Returns the reason why a claim cannot grow, if any; the
/// StatefulSet then keeps its size. Volumes that are larger stay as they are.
///
/// # Errors
/// Fails when the API server cannot be reached.
pub async fn resize(
    client: &Client,
    cluster: &ConsulCluster,
    observed: &Observed,
) -> kube::Result<Option<String>> {
    let names = Names::of(cluster);
    let size = &cluster.spec.server.storage.size;
    if cluster.spec.server.storage.ephemeral {
        return Ok(None);
    }
    let differs = |other: &str| byte_count(other) != byte_count(size);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &names.namespace);
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    // Only bound claims can change.
    for claim in observed.claims.iter().filter(|it| it.lacks(size) && differs(&it.size)) {
        match claims.patch(&claim.name, &PatchParams::default(), &Patch::Merge(&patch)).await {
            Err(kube::Error::Api(status)) if [403, 422].contains(&status.code) => {
                return Ok(Some(status.message));
            }
            other => other.map(drop)?,
        }
    }
    if observed.volume_size.as_deref().is_some_and(differs) {
        let sets: Api<StatefulSet> = Api::namespaced(client.clone(), &names.namespace);
        let owner = cluster.owner_ref(&()).unwrap_or_default();
        if sets.find(&names.server()).await?.is_none_or(|set| !is_ours(&set, &owner)) {
            return Ok(None);
        }
        match sets.delete(&names.server(), &DeleteParams::orphan()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            other => other.map(drop)?,
        }
    }
    Ok(None)
}
