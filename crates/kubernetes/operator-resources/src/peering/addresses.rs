//! Addresses that peers dial.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::api::{Api, ListParams};
use kube_support::lookup::Lookup as _;
use model::host_and_port;
use operator_api::names::{Names, PORT_GRPC_TLS};
use operator_api::{ConsulCluster, ConsulPeering, ServiceType};
use operator_runtime::ResourceContext;
use operator_runtime::access::AccessError;

use super::error::PeeringError;

/// Addresses for a token.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Addresses {
    /// Hosts with ports. If there are none, the servers name their own.
    pub(super) all: BTreeSet<String>,
    /// They are nodes, which still lead to the servers after these have moved.
    pub(super) are_nodes: bool,
}

impl Addresses {
    /// Reports whether a token with the addresses `issued` is still good.
    pub(super) fn fit(&self, issued: &BTreeSet<String>) -> bool {
        if self.are_nodes { !self.all.is_disjoint(issued) } else { self.all == *issued }
    }
}

/// Returns the current addresses of the local cluster of a peering.
pub(super) async fn read(
    resources: &ResourceContext,
    peering: &ConsulPeering,
) -> Result<Addresses, PeeringError> {
    let Some(name) = &peering.spec.cluster.name else { return Ok(Addresses::default()) };
    let clusters: Api<ConsulCluster> = resources.api_in_namespace_of(peering);
    let cluster = clusters.find(name).await?.ok_or_else(|| AccessError::NoCluster(name.clone()))?;
    let settings = cluster.spec.peering.as_ref();
    if let Some(settings) = settings.filter(|it| !it.addresses.is_empty()) {
        return Ok(Addresses {
            all: settings.addresses.iter().cloned().collect(),
            are_nodes: false,
        });
    }
    let desired = settings.and_then(|it| it.service.as_ref()).ok_or(PeeringError::NoAddress(
        "set spec.peering.service or spec.peering.addresses in the ConsulCluster",
    ))?;
    let names = Names::of(&cluster);
    let services: Api<Service> = resources.api_in_namespace_of(peering);
    let service = services.find(&names.peering()).await?.ok_or(PeeringError::NoAddress(
        "the Service of spec.peering does not exist; see the status of the ConsulCluster",
    ))?;
    let mut nodes = Vec::new();
    if desired.type_ == ServiceType::NodePort {
        let pods: Api<Pod> = resources.api_in_namespace_of(peering);
        let servers = pods.list(&ListParams::default().labels(&names.server_query())).await?;
        nodes.extend(servers.items.into_iter().filter_map(|pod| pod.status?.host_ip));
    }
    of_service(desired.type_, service, nodes).ok_or(PeeringError::NoAddress(
        "the Service of spec.peering has none yet; check its events, or set spec.peering.addresses",
    ))
}

/// Returns the addresses of a Service, if it has any. `nodes` are the nodes of the servers.
fn of_service(type_: ServiceType, service: Service, nodes: Vec<String>) -> Option<Addresses> {
    let (hosts, port) = match type_ {
        ServiceType::ClusterIP => (service.spec?.cluster_ips?, PORT_GRPC_TLS),
        ServiceType::NodePort => {
            (nodes, u16::try_from(service.spec?.ports?.first()?.node_port?).ok()?)
        }
        ServiceType::LoadBalancer => {
            let ingress = service.status?.load_balancer?.ingress?.into_iter();
            // A name outlives the addresses behind it, and peers resolve it for each attempt.
            (ingress.filter_map(|it| it.hostname.or(it.ip)).collect(), PORT_GRPC_TLS)
        }
    };
    let all: BTreeSet<_> = hosts.iter().map(|host| host_and_port(host, port)).collect();
    (!all.is_empty()).then_some(Addresses { all, are_nodes: type_ == ServiceType::NodePort })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn addresses(type_: ServiceType, ingress: &Value) -> Option<Addresses> {
        let service = json!({
            "spec": {"clusterIPs": ["10.96.0.5"], "ports": [{"port": 8503, "nodePort": 30503}]},
            "status": {"loadBalancer": {"ingress": ingress}},
        });
        let nodes = ["10.0.0.1", "10.0.0.1", "fd00::2"].map(str::to_owned).to_vec();
        of_service(type_, serde_json::from_value(service).unwrap(), nodes)
    }

    #[test]
    fn each_type_of_service_has_its_addresses() {
        let ingress = json!([{"ip": "192.0.2.1"}, {"ip": "192.0.2.2", "hostname": "lb.example"}]);
        let list = |type_| Vec::from_iter(addresses(type_, &ingress).unwrap().all);
        assert_eq!(list(ServiceType::ClusterIP), ["10.96.0.5:8503"]);
        assert_eq!(list(ServiceType::NodePort), ["10.0.0.1:30503", "[fd00::2]:30503"]);
        assert_eq!(list(ServiceType::LoadBalancer), ["192.0.2.1:8503", "lb.example:8503"]);
        assert_eq!(addresses(ServiceType::LoadBalancer, &json!([])), None);
    }

    #[test]
    fn a_server_that_moves_does_not_replace_the_token() {
        let nodes = addresses(ServiceType::NodePort, &Value::Null).unwrap();
        assert!(nodes.fit(&["10.0.0.1:30503", "10.0.0.7:30503"].map(str::to_owned).into()));
        assert!(!nodes.fit(&["10.0.0.1:30000".to_owned()].into()));
    }
}
