//! Fields of a cluster's status that its features write.

use kube::api::{Api, Patch, PatchParams};
use kube::{Resource as _, ResourceExt as _};
use operator_api::consul_k8s::ConsulK8sStatus;
use operator_api::gateway_api::GatewayApiStatus;
use operator_api::status::MeshStatus;
use operator_api::teams::TeamsStatus;
use operator_api::terminating_gateway::TerminatingGatewayStatus;
use operator_api::{ConsulCluster, MANAGER};
use serde::Serialize;
use serde_json::json;

use crate::ResourceContext;

/// Field with its own field manager, so that a write does not affect the rest of the status.
pub trait StatusPart: PartialEq + Serialize {
    /// Name of the field, and the end of the name of its manager.
    const NAMES: (&'static str, &'static str);

    /// Returns the field.
    fn of(cluster: &ConsulCluster) -> Option<&Self>;
}

macro_rules! status_part {
    ($type:ty, $member:ident, $field:literal, $manager:literal) => {
        impl StatusPart for $type {
            const NAMES: (&'static str, &'static str) = ($field, $manager);

            fn of(cluster: &ConsulCluster) -> Option<&Self> {
                cluster.status.as_ref()?.$member.as_ref()
            }
        }
    };
}

status_part!(ConsulK8sStatus, consul_k8s, "consulK8s", "consul-k8s");
status_part!(GatewayApiStatus, gateway_api, "gatewayAPI", "gateway-api");
status_part!(MeshStatus, mesh, "mesh", "mesh");
status_part!(TeamsStatus, teams, "teams", "teams");
status_part!(
    TerminatingGatewayStatus,
    terminating_gateway,
    "terminatingGateway",
    "terminating-gateway"
);

impl ResourceContext {
    /// Sets or removes a field of a cluster's status, if it differs.
    ///
    /// # Errors
    /// Returns the API server's error.
    pub async fn report<S: StatusPart>(
        &self,
        cluster: &ConsulCluster,
        value: Option<S>,
    ) -> kube::Result<()> {
        if value.as_ref() == S::of(cluster) {
            return Ok(());
        }
        let (field, manager) = S::NAMES;
        let object = json!({
            "apiVersion": ConsulCluster::api_version(&()),
            "kind": ConsulCluster::kind(&()),
            "metadata": {"name": cluster.name_any()},
            "status": value.map_or_else(|| json!({}), |value| json!({field: value})),
        });
        let params = PatchParams::apply(&format!("{MANAGER}-{manager}")).force();
        let api: Api<ConsulCluster> = self.api_in_namespace_of(cluster);
        api.patch_status(&cluster.name_any(), &params, &Patch::Apply(object)).await.map(drop)
    }
}
