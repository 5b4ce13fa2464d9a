//! Part of `kubectl consul status`: the config entries and intentions without their full effect.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::api::{Api, ListParams};
use kube::{Resource, ResourceExt as _};
use operator_api::declared::EFFECTIVE;
use operator_api::{
    ClusterRef, ConsulConfigEntry, ConsulIntention, DeclaredStatus, SharedClusterRef,
};
use serde::de::DeserializeOwned;

use crate::cluster::Cluster;
use crate::show::table;

/// Returns a table of the resources that the user may list; empty if all are effective.
pub(crate) async fn show(cluster: &Cluster) -> String {
    let entries = rows::<ConsulConfigEntry>(cluster, |it| (it.spec.cluster, it.status));
    let intentions = rows::<ConsulIntention>(cluster, |it| (it.spec.cluster, it.status));
    match (Box::pin(entries).await, Box::pin(intentions).await) {
        (Err(error), _) | (_, Err(error)) => {
            format!("\nCannot check config entries and intentions: {error}\n")
        }
        (Ok(entries), Ok(intentions)) if entries.is_empty() && intentions.is_empty() => {
            String::new()
        }
        (Ok(entries), Ok(intentions)) => {
            let head = ["NAMESPACE", "NOT EFFECTIVE", "REASON", "MESSAGE"];
            format!("\n{}", table(head, entries.into_iter().chain(intentions)))
        }
    }
}

async fn rows<K>(
    cluster: &Cluster,
    parts: fn(K) -> (SharedClusterRef, Option<DeclaredStatus>),
) -> kube::Result<Vec<[String; 4]>>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let (kube, params) = (&cluster.kube, ListParams::default());
    let all = match Api::<K>::all(kube.clone()).list(&params).await {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            Api::namespaced(kube.clone(), &cluster.namespace).list(&params).await
        }
        result => result,
    };
    let row = |resource: K| {
        let namespace = resource.namespace()?;
        let name = format!("{}/{}", K::kind(&()).to_lowercase(), resource.name_any());
        let (reference, status) = parts(resource);
        let is_here = *reference.namespace.as_ref().unwrap_or(&namespace) == cluster.namespace
            && ClusterRef::from(reference).name? == cluster.name;
        let mut failed =
            status?.conditions.into_iter().filter(|it| is_here && it.status == "False");
        let condition = failed.find(|it| it.type_ == "Ready" || it.type_ == EFFECTIVE)?;
        let first = condition.message.lines().next().unwrap_or_default().to_owned();
        Some([namespace, name, condition.reason, first])
    };
    Ok(all?.items.into_iter().filter_map(row).collect())
}
