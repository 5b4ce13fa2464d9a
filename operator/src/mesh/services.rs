//! Services of the pods in the mesh: the stored owners of their names, and warnings for single
//! pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Resource as _, ResourceExt as _};
use kubernetes_catalog::annotations;
use kubernetes_catalog::identity::{self, Identities};
use kubernetes_catalog::pods::proxy_id;
use operator_api::ConsulCluster;
use operator_api::names::Names;
use serde_json::json;

use crate::kubernetes::lookup::Lookup as _;
use crate::resources::ResourceContext;
use crate::resources::warnings::Warnings;

/// Returns the services of the pods. New owners of names are stored first, so that a name keeps its
/// owner while it has no pods.
///
/// # Errors
/// Fails when the ConfigMap with the owners cannot be read or written.
pub async fn assign(
    kube: &Client,
    cluster: &ConsulCluster,
    pods: &[Arc<Pod>],
    namespaces: &BTreeSet<String>,
) -> kube::Result<Identities> {
    let names = Names::of(cluster);
    let api: Api<ConfigMap> = Api::namespaced(kube.clone(), &names.namespace);
    let mut map = api.find(&names.mesh_owners()).await?.unwrap_or_default();
    let before = map.data.take().unwrap_or_default();
    let mut owners = before.clone();
    let identities = identity::assign(pods, namespaces, &cluster.spec.mesh.services, &mut owners);
    if owners != before {
        if let Some(version) = map.resource_version() {
            // Null removes a name. The version prevents overwriting a concurrent change.
            let data: BTreeMap<_, _> =
                before.keys().chain(owners.keys()).map(|name| (name, owners.get(name))).collect();
            let patch = json!({"metadata": {"resourceVersion": version}, "data": data});
            api.patch(&names.mesh_owners(), &PatchParams::default(), &Patch::Merge(patch)).await?;
        } else {
            map.data = Some(owners);
            map.metadata.name = Some(names.mesh_owners());
            map.metadata.owner_references = cluster.owner_ref(&()).map(|owner| vec![owner]);
            api.create(&PostParams::default(), &map).await?;
        }
    }
    Ok(identities)
}

/// Warnings about pods that were published.
#[derive(Default)]
pub struct PodWarnings(Warnings);

impl PodWarnings {
    /// Publishes each warning once, as an event of its pod. `failures` are messages by the ID of a
    /// pod's instance.
    pub async fn publish(
        &self,
        resources: &ResourceContext,
        pods: &[Arc<Pod>],
        identities: &Identities,
        failures: &[(String, String)],
    ) {
        let failures: BTreeMap<&String, &String> =
            failures.iter().map(|(id, message)| (id, message)).collect();
        let mut current = Vec::new();
        for pod in pods {
            let Some(uid) = pod.uid().filter(|uid| identities.services.contains_key(uid)) else {
                continue;
            };
            let failure = failures.get(&uid).or_else(|| failures.get(&proxy_id(&uid)));
            let warnings = [
                ("ServiceNameRefused", identities.refusals.get(&uid).cloned()),
                ("AnnotationIgnored", annotations::ignored(pod)),
                ("MeshNotCurrent", failure.map(|message| (*message).clone())),
            ];
            for (reason, message) in warnings {
                current.extend(message.map(|message| (&**pod, reason, message)));
            }
        }
        self.0.publish(resources, current).await;
    }
}
