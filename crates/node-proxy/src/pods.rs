//! The pods of the mesh, as the operator has registered them in the catalog. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{Ipv4Addr, SocketAddrV4};

use model::{CheckServiceNode, Json, Status, VIRTUAL_ADDRESS_TAG, mesh_pod};
use proxy::{Instance, join};
use serde::Deserialize as _;

/// Filter expression for the registrations of pods, and for the one that names the namespaces.
pub(crate) const FILTER: &str = "(Service.Kind == \"connect-proxy\" and \"concord-pod-uid\" in Service.Meta) \
                                 or Service.Service == \"kubernetes-mesh\"";

/// A pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pod {
    /// Kubernetes node whose proxy serves it; empty for a pod with Envoy.
    pub node: String,
    /// Address of the pod; none while it starts.
    pub address: Option<Ipv4Addr>,
    /// Service that it represents.
    pub service: String,
    /// Port of the service; 0 for none.
    pub port: u16,
    /// Port for connections of other proxies.
    mesh_port: i64,
    /// Kubernetes considers it ready.
    is_ready: bool,
    datacenter: String,
}

impl Pod {
    /// Returns whether the proxy can continue to serve the pod after this change. A pod with another address has another network
    /// namespace.
    pub(crate) fn continues_as(&self, next: &Self) -> bool {
        self.service == next.service && (self.address.is_none() || self.address == next.address)
    }

    /// Returns whether the proxy of the pod connects callers to a port. Envoy does so only for the port of the service.
    fn accepts(&self, port: u16) -> bool {
        !self.node.is_empty() || self.port == port
    }

    fn instance(&self, port: u16) -> Option<Instance> {
        let (service, datacenter) = (&self.service, &self.datacenter);
        Some(Instance {
            address: join(&self.address?.to_string(), self.mesh_port),
            service: service.clone(),
            server_name: format!("port-{port}.{service}.default.{datacenter}.internal"),
        })
    }
}

/// Reads the port that a server name asks for: `port-8080.web.default.dc1.internal...`.
pub(crate) fn port_of(server_name: &str) -> Option<u16> {
    server_name.strip_prefix("port-")?.split('.').next()?.parse().ok()
}

/// All pods of the mesh.
#[derive(Debug, Default)]
pub(crate) struct Pods {
    /// By UID.
    pub all: BTreeMap<String, Pod>,
    /// Namespaces that take part in the mesh.
    pub namespaces: BTreeSet<String>,
    /// UIDs by the address of the pod.
    addresses: HashMap<Ipv4Addr, String>,
    /// UIDs and ports of the pods behind each address of a Kubernetes Service.
    services: HashMap<SocketAddrV4, Vec<(String, u16)>>,
    /// UIDs of the pods behind each virtual address of a service in Consul, `NAME.virtual.consul`.
    virtual_addresses: HashMap<Ipv4Addr, Vec<String>>,
}

impl Pods {
    /// Reads the response of `/v1/health/services`.
    pub(crate) fn read(rows: &Json) -> Self {
        let mut pods = Self::default();
        let rows = rows.as_array().into_iter().flatten().filter_map(|row| CheckServiceNode::deserialize(row).ok());
        for row in rows {
            if *row.service.service == *mesh_pod::NAMESPACES {
                pods.namespaces.extend(row.service.tags.iter().cloned());
                continue;
            }
            let Some((uid, pod, services)) = read_row(&row) else { continue };
            if let Some(address) = pod.address {
                pods.addresses.insert(address, uid.clone());
            }
            let tagged = row.service.tagged_addresses.get(VIRTUAL_ADDRESS_TAG);
            if let Some(address) = tagged.and_then(|tagged| tagged.address.parse().ok()) {
                pods.virtual_addresses.entry(address).or_default().push(uid.clone());
            }
            for (address, port) in services {
                pods.services.entry(address).or_default().push((uid.clone(), port));
            }
            pods.all.insert(uid, pod);
        }
        pods
    }

    /// Returns the instances that a connection to an address leads to; `None` if it does not lead into the mesh. Without a ready
    /// pod, those that are not ready are returned.
    pub(crate) fn find(&self, destination: SocketAddrV4) -> Option<Vec<Instance>> {
        if let Some(behind) = self.services.get(&destination) {
            return self.choose(behind.iter().map(|(uid, port)| (uid, Some(*port))));
        }
        if let Some(behind) = self.virtual_addresses.get(destination.ip()) {
            return self.choose(behind.iter().map(|uid| (uid, None)));
        }
        let uid = self.addresses.get(destination.ip())?;
        self.choose([(uid, Some(destination.port()))].into_iter())
    }

    /// Returns the instances of pods with ports; `None` if no proxy connects to them. Without a port, it is that of the service.
    fn choose<'a>(&self, behind: impl Iterator<Item = (&'a String, Option<u16>)>) -> Option<Vec<Instance>> {
        let pods = behind.filter_map(|(uid, port)| {
            let pod = self.all.get(uid)?;
            let port = port.unwrap_or(pod.port);
            Some((pod.is_ready, pod.instance(port).filter(|_| pod.accepts(port))?))
        });
        let (ready, others): (Vec<_>, Vec<_>) = pods.partition(|(is_ready, _)| *is_ready);
        let chosen = if ready.is_empty() { others } else { ready };
        let chosen: Vec<Instance> = chosen.into_iter().map(|(_, instance)| instance).collect();
        (!chosen.is_empty()).then_some(chosen)
    }
}

type Services = Vec<(SocketAddrV4, u16)>;

fn read_row(row: &CheckServiceNode) -> Option<(String, Pod, Services)> {
    let service = &row.service;
    let meta = |name: &str| service.meta.as_ref()?.get(name).cloned();
    let passing = |check: &std::sync::Arc<model::HealthCheck>| check.status == Status::Passing.as_str();
    let pod = Pod {
        node: meta(mesh_pod::KUBERNETES_NODE).unwrap_or_default(),
        address: service.address.parse().ok(),
        service: service.mesh_destination()?.to_string(),
        port: service.proxy["LocalServicePort"].as_u64().and_then(|port| port.try_into().ok()).unwrap_or_default(),
        mesh_port: service.port,
        is_ready: row.checks.iter().all(passing),
        datacenter: row.node.datacenter.clone(),
    };
    let services = meta(mesh_pod::SERVICE_ADDRESSES).unwrap_or_default();
    let services = services.split(',').filter_map(|text| {
        let (address, port) = text.split_once('=')?;
        Some((address.parse().ok()?, port.parse().ok()?))
    });
    Some((meta(mesh_pod::POD_UID)?, pod, services.collect()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn row(uid: &str, address: &str, status: &str) -> Json {
        json!({
            "Node": {"Node": "kubernetes", "Datacenter": "dc1", "Address": "127.0.0.1"},
            "Service": {
                "Kind": "connect-proxy", "ID": uid, "Service": "web-sidecar-proxy", "Address": address, "Port": 15008,
                "Meta": {
                    "concord-k8s-node": "n1", "concord-pod-uid": uid,
                    "concord-service-addresses": "10.96.0.7:80=8080,10.96.0.7:81=9090",
                },
                "Proxy": {"DestinationServiceName": "web", "LocalServicePort": 8080},
            },
            "Checks": [{"Node": "kubernetes", "CheckID": "c", "Status": status}],
        })
    }

    #[test]
    fn addresses_of_services_and_pods_lead_into_the_mesh() {
        let pods = Pods::read(&json!([row("a", "10.0.0.1", "passing"), row("b", "10.0.0.2", "critical")]));
        let find = |address: &str| pods.find(address.parse().expect("an address"));
        let addresses = |found: Option<Vec<Instance>>| -> Vec<String> {
            found.expect("in the mesh").into_iter().map(|it| format!("{} {}", it.address, it.server_name)).collect()
        };
        let name = |port: u16| format!("port-{port}.web.default.dc1.internal");
        assert_eq!(addresses(find("10.96.0.7:80")), [format!("10.0.0.1:15008 {}", name(8080))], "only ready pods");
        assert_eq!(addresses(find("10.96.0.7:81")), [format!("10.0.0.1:15008 {}", name(9090))]);
        assert_eq!(addresses(find("10.0.0.2:5000")), [format!("10.0.0.2:15008 {}", name(5000))]);
        assert_eq!(find("10.96.0.7:82"), None);
        assert_eq!(port_of(&name(5000)), Some(5000));
        assert_eq!(port_of("web.default.dc1.internal.x"), None);
        let pod = &pods.all["a"];
        assert_eq!((pod.node.as_str(), pod.service.as_str(), pod.port), ("n1", "web", 8080));
        assert!(pod.continues_as(&Pod { is_ready: false, ..pod.clone() }));
        assert!(Pod { address: None, ..pod.clone() }.continues_as(pod), "the address comes later");
        assert!(!pod.continues_as(&Pod { address: Some(Ipv4Addr::LOCALHOST), ..pod.clone() }));
    }

    #[test]
    fn virtual_addresses_lead_to_the_port_of_the_service() {
        let mut tagged = row("a", "10.0.0.1", "passing");
        tagged["Service"]["TaggedAddresses"] = json!({"consul-virtual": {"Address": "240.0.0.1", "Port": 15008}});
        let pods = Pods::read(&json!([tagged, row("b", "", "critical")]));
        let found = pods.find("240.0.0.1:80".parse().expect("an address")).expect("in the mesh");
        assert_eq!(found.len(), 1);
        assert!(found[0].server_name.starts_with("port-8080.web."), "{}", found[0].server_name);
        assert_eq!(pods.all["b"].address, None, "it has no address yet");
    }

    #[test]
    fn the_namespaces_have_a_service() {
        let service = json!({"Service": "kubernetes-mesh", "ID": "kubernetes-mesh", "Tags": ["shop", "bank"]});
        let pods = Pods::read(&json!([{"Node": {"Node": "kubernetes"}, "Service": service, "Checks": []}]));
        assert_eq!(pods.namespaces.into_iter().collect::<Vec<_>>(), ["bank", "shop"]);
    }

    #[test]
    fn envoy_gets_only_connections_to_the_port_of_its_service() {
        let mut envoy = row("e", "10.0.0.3", "passing");
        envoy["Service"]["Port"] = 20000.into();
        envoy["Service"]["Meta"].as_object_mut().expect("metadata").remove("concord-k8s-node");
        let pods = Pods::read(&json!([envoy]));
        let find = |address: &str| pods.find(address.parse().expect("an address"));
        for address in ["10.96.0.7:80", "10.0.0.3:8080"] {
            let found = find(address).expect("in the mesh");
            assert_eq!(found[0].address, "10.0.0.3:20000");
        }
        for address in ["10.96.0.7:81", "10.0.0.3:9090"] {
            assert_eq!(find(address), None, "the pod is called directly");
        }
    }

    #[test]
    fn without_a_ready_pod_the_others_are_tried() {
        let pods = Pods::read(&json!([row("b", "10.0.0.2", "critical")]));
        assert_eq!(pods.find("10.96.0.7:80".parse().expect("an address")).map(|found| found.len()), Some(1));
    }
}
