//! Permission of a namespace to declare objects for its own services in the cluster of another one.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::Api;
use operator_api::ConsulCluster;
use operator_api::names::Names;

use super::ResourceContext;
use super::access::AccessError;
use crate::access::mesh::delegates;
use crate::kubernetes::lookup::Lookup as _;
use crate::objects::{DesiredState, teams};

/// Checks that an object only concerns services of the namespace `team`. The error does not
/// disclose whether the cluster exists.
pub(super) async fn check(
    resources: &ResourceContext,
    team: &str,
    (namespace, name): (&str, &str),
    desired: &DesiredState,
) -> Result<(), AccessError> {
    let services =
        teams::services(desired).map_err(|error| AccessError::NotDelegated(error.to_string()))?;
    let clusters: Api<ConsulCluster> = Api::namespaced(resources.client.clone(), namespace);
    let cluster =
        if resources.trust.includes(namespace) { clusters.find(name).await? } else { None };
    let maps: Api<ConfigMap> = Api::namespaced(resources.client.clone(), namespace);
    let owners = match &cluster {
        Some(cluster) => {
            maps.find(&Names::of(cluster).mesh_owners()).await?.and_then(|map| map.data)
        }
        None => None,
    };
    let owners = owners.unwrap_or_default();
    let is_own = |service: &str| {
        cluster.as_ref().is_some_and(|cluster| delegates(cluster, &owners, team, service))
    };
    services.into_iter().find(|service| !is_own(service)).map_or(Ok(()), |service| {
        Err(AccessError::NotDelegated(format!(
            "no mesh of a ConsulCluster {namespace}/{name} delegates the service {service:?} to this namespace; have an \
             administrator list it with {team}/* in spec.mesh.services, or set spec.mesh.delegation"
        )))
    })
}
