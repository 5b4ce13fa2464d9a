//! Fields of a cluster's status that other controllers write.

use kube::api::{Api, Patch, PatchParams};
use kube::{Client, Resource as _, ResourceExt as _};
use operator_api::{ConsulCluster, MANAGER};
use serde::Serialize;
use serde_json::json;

/// Field with its own field manager, so that a write does not affect the rest of the status.
#[derive(Clone, Copy)]
pub(crate) enum StatusPart {
    ConsulK8s,
    GatewayApi,
    Mesh,
    Teams,
    TerminatingGateway,
}

/// Sets or removes a field.
pub(crate) async fn write(
    kube: &Client,
    cluster: &ConsulCluster,
    part: StatusPart,
    value: Option<impl Serialize>,
) -> kube::Result<()> {
    let (field, manager) = match part {
        StatusPart::ConsulK8s => ("consulK8s", "consul-k8s"),
        StatusPart::GatewayApi => ("gatewayAPI", "gateway-api"),
        StatusPart::Mesh => ("mesh", "mesh"),
        StatusPart::Teams => ("teams", "teams"),
        StatusPart::TerminatingGateway => ("terminatingGateway", "terminating-gateway"),
    };
    let object = json!({
        "apiVersion": ConsulCluster::api_version(&()),
        "kind": ConsulCluster::kind(&()),
        "metadata": {"name": cluster.name_any()},
        "status": value.map_or_else(|| json!({}), |value| json!({field: value})),
    });
    let params = PatchParams::apply(&format!("{MANAGER}-{manager}")).force();
    let api: Api<ConsulCluster> =
        Api::namespaced(kube.clone(), &cluster.namespace().unwrap_or_default());
    api.patch_status(&cluster.name_any(), &params, &Patch::Apply(object)).await.map(drop)
}
