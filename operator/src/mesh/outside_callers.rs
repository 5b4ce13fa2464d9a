//! Callers from outside of the mesh in the status of a cluster. The node proxies count them.

use std::sync::Arc;
use std::time::Duration;

use client::fetch::{Credential, Sent, text};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, Resource as _, ResourceExt as _};
use model::{MeshTraffic, mesh_pod};
use operator_api::status::{MeshStatus, OutsideCaller};
use operator_api::{ConsulCluster, MANAGER, pod_names};
use serde_json::json;

/// Timeout for the metrics of a node proxy.
const METRICS_MAX: Duration = Duration::from_secs(5);
/// Callers in the status.
const CALLERS_MAX: usize = 20;

/// Updates the status of a cluster. `proxies` are the addresses of its node proxies if it has the
/// mesh, `pods` are all known pods.
///
/// # Errors
/// Fails when the API server refuses the status.
pub async fn report(
    kube: &Client,
    cluster: &ConsulCluster,
    proxies: Option<&[String]>,
    pods: &[Arc<Pod>],
) -> kube::Result<()> {
    let status = if let Some(proxies) = proxies {
        let mut traffic = MeshTraffic::default();
        for address in proxies {
            let url =
                format!("http://{}/metrics", model::host_and_port(address, mesh_pod::METRICS_PORT));
            match tokio::time::timeout(METRICS_MAX, text(&url, "", Credential::None, Sent::Nothing))
                .await
            {
                Ok(Ok(metrics)) => traffic.add_metrics(&metrics),
                // It may be starting or ending.
                Ok(Err(error)) => {
                    tracing::debug!("cannot read the metrics of a node proxy: {error}");
                }
                Err(_) => {
                    tracing::debug!("cannot read the metrics of a node proxy: {url} timed out");
                }
            }
        }
        Some(summarize(&traffic, pods))
    } else {
        None
    };
    if status == cluster.status.as_ref().and_then(|status| status.mesh.clone()) {
        return Ok(());
    }
    let object = json!({
        "apiVersion": ConsulCluster::api_version(&()),
        "kind": ConsulCluster::kind(&()),
        "metadata": {"name": cluster.name_any()},
        "status": {"mesh": status},
    });
    let api: Api<ConsulCluster> =
        Api::namespaced(kube.clone(), &cluster.namespace().unwrap_or_default());
    // With its own field manager, it does not affect the rest of the status.
    let params = PatchParams::apply(&format!("{MANAGER}-mesh")).force();
    api.patch_status(&cluster.name_any(), &params, &Patch::Apply(object)).await.map(drop)
}

fn summarize(traffic: &MeshTraffic, pods: &[Arc<Pod>]) -> MeshStatus {
    let names = pod_names(pods.iter().map(|pod| &**pod));
    let mut outside_callers: Vec<OutsideCaller> = traffic
        .outside
        .iter()
        .map(|((address, service), count)| OutsideCaller {
            source: names.get(address).unwrap_or(address).clone(),
            service: service.clone(),
            connections: i64::try_from(*count).unwrap_or(i64::MAX),
        })
        .collect();
    outside_callers.sort_by_key(|caller| std::cmp::Reverse(caller.connections));
    let outside_callers_count = i64::try_from(outside_callers.len()).unwrap_or(i64::MAX);
    outside_callers.truncate(CALLERS_MAX);
    MeshStatus { outside_callers_count, outside_callers }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_named_by_their_pods_and_the_busiest_come_first() {
        let pod = json!({"metadata": {"name": "prometheus-0", "namespace": "monitoring"}, "status": {"podIP": "10.0.0.1"}});
        let pod = Arc::new(serde_json::from_value(pod).expect("a Pod"));
        let mut traffic = MeshTraffic::default();
        for (address, count) in [("10.0.0.1", 2), ("192.0.2.1", 9)] {
            traffic.outside.insert((address.to_owned(), "api".to_owned()), count);
        }
        let status = summarize(&traffic, &[pod]);
        let callers: Vec<_> =
            status.outside_callers.iter().map(|it| (it.source.as_str(), it.connections)).collect();
        assert_eq!(
            (status.outside_callers_count, callers),
            (2, vec![("192.0.2.1", 9), ("monitoring/prometheus-0", 2)])
        );
    }
}
