//! Exported Services, and the time until a change of their endpoints arrives in the other cluster.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::config::KubeConfigOptions;
use serde_json::{Value, json};

use crate::side::{CHANGE_MAX, Side};

/// Port of all Services and their pods.
pub const PORT: u16 = 8080;
/// Interval for reading the imported endpoints, and thus the resolution of the measured times.
const POLL: Duration = Duration::from_millis(50);

/// Returns a Service and its export.
pub fn exported(namespace: &str, name: &str, selector: &Value) -> [Value; 2] {
    let metadata = json!({"name": name, "namespace": namespace});
    let spec = json!({"selector": selector, "ports": [{"name": "http", "port": PORT}]});
    [
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}),
        json!({"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport", "metadata": metadata}),
    ]
}

/// Returns an exported Service with three endpoints that have no pods.
pub fn without_pods(side: &Side, namespace: &str, name: &str) -> [Value; 3] {
    let [service, export] = exported(namespace, name, &Value::Null);
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "namespace": namespace, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": PORT}],
        "endpoints": endpoints(side, &unused_address(side, 2, 3)),
    });
    [service, slice, export]
}

/// Returns an address in the range of the pods. The node only uses the subnet 1.
fn unused_address(side: &Side, subnet: u8, host: u8) -> String {
    side.pod_range.replace("0.0/16", &format!("{subnet}.{host}"))
}

fn endpoints(side: &Side, last: &str) -> Value {
    let all = [&unused_address(side, 2, 1), &unused_address(side, 2, 2), last];
    all.iter().map(|it| json!({"addresses": [it], "conditions": {"ready": true}})).collect()
}

/// Returns the selector of the slices that were imported from a cluster.
pub fn imported_from(side: &Side) -> String {
    format!("multicluster.kubernetes.io/source-cluster={}", side.name)
}

/// Changes one endpoint of a Service of [`without_pods`]. Returns the time until the other cluster
/// has it as a ready endpoint.
pub fn propagate((from, to): (&Side, &Side), namespace: &str, name: &str) -> Result<Duration> {
    let address = unused_address(from, rand::random_range(3..255), rand::random_range(1..255));
    let labels = format!("{},multicluster.kubernetes.io/service-name={name}", imported_from(from));
    let selected = ListParams::default().labels(&labels).match_any();
    let has_arrived = |slice: &EndpointSlice| {
        let endpoints = json!(slice.endpoints);
        let mut endpoints = endpoints.as_array().into_iter().flatten();
        endpoints.any(|it| it["addresses"][0] == address && it["conditions"]["ready"] == true)
    };
    let measure = Box::pin(async {
        let (source, target) = (slices(from, namespace).await?, slices(to, namespace).await?);
        let patch = Patch::Merge(json!({"endpoints": endpoints(from, &address)}));
        let start = Instant::now();
        source.patch(name, &PatchParams::default(), &patch).await?;
        while !target.list(&selected).await?.iter().any(has_arrived) {
            tokio::time::sleep(POLL).await;
        }
        anyhow::Ok(start.elapsed())
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime
        .block_on(async { tokio::time::timeout(CHANGE_MAX, measure).await })
        .with_context(|| format!("the endpoint {address} of {name} is not in {}", to.name))?
}

async fn slices(side: &Side, namespace: &str) -> Result<Api<EndpointSlice>> {
    let options =
        KubeConfigOptions { context: Some(side.name.to_owned()), ..KubeConfigOptions::default() };
    let config = kube::Config::from_kubeconfig(&options).await?;
    Ok(Api::namespaced(kube::Client::try_from(config)?, namespace))
}
