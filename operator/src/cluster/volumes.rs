//! Resizing of volumes. A StatefulSet cannot resize its volume claims, so each claim is resized
//! individually, and the StatefulSet is recreated with the new size while its pods keep running.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use operator_api::names::Names;
use operator_api::resources::quantity;
use serde_json::json;

use crate::cluster::fetch::Observed;

/// Resizes the claims and the StatefulSet. Returns the reason why this is not possible, if any.
///
/// # Errors
/// Fails when the API server cannot be reached.
pub async fn grow(
    client: &Client,
    names: &Names,
    observed: &Observed,
    size: &str,
) -> kube::Result<Option<String>> {
    let is_smaller = |other: &str| quantity(other) < quantity(size);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &names.namespace);
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    for claim in
        observed.claims.iter().filter(|claim| is_smaller(&claim.size) && !claim.terminating)
    {
        match claims.patch(&claim.name, &PatchParams::default(), &Patch::Merge(&patch)).await {
            Err(kube::Error::Api(status)) if [403, 422].contains(&status.code) => {
                return Ok(Some(status.message));
            }
            other => other.map(drop)?,
        }
    }
    if observed.volume_size.as_deref().is_some_and(is_smaller) {
        let sets: Api<StatefulSet> = Api::namespaced(client.clone(), &names.namespace);
        match sets.delete(&names.server(), &DeleteParams::orphan()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            other => other.map(drop)?,
        }
    }
    Ok(None)
}
