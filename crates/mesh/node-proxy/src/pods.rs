//! The pods of the mesh, as the operator has registered them in the catalog.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use model::{CheckServiceNode, Status, VIRTUAL_ADDRESS_TAG, mesh_pod, reserved, same_name};
use proxy::Instance;
use serde::{Deserialize, Serialize};

use crate::redirection::Redirection;

/// Filter expression for the registrations of pods, and for those that name the namespaces.
pub(crate) const FILTER: &str = "(Service.Kind == \"connect-proxy\" and \"concord-pod-uid\" in Service.Meta) \
                                 or Service.Service == \"kubernetes-mesh\" \
                                 or Service.Service == \"kubernetes-mesh-members\"";

/// Ports of a pod that plain connections can reach.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct Ports {
    /// Ports that the kubelet calls.
    pub probes: Vec<u16>,
    /// Ports that accept all callers.
    pub plaintext: Vec<u16>,
    /// All ports do.
    pub is_open: bool,
    /// Ports outside of the mesh: they accept all callers, and pods of the mesh call them without
    /// TLS.
    pub excluded: Vec<u16>,
    /// Port of Envoy for other proxies, if it runs in the pod.
    pub envoy: Option<u16>,
}

impl Ports {
    /// Returns the rules that redirect all connections of the pod, except the connections of its
    /// Envoy.
    pub(crate) fn redirection(&self, has_ipv6: bool) -> Redirection {
        let direct = self.envoy.into_iter().flat_map(|envoy| [mesh_pod::PORT, envoy]).collect();
        Redirection { direct, is_selective: false, has_ipv6 }
    }
}

/// A pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pod {
    /// Kubernetes node whose proxy serves it; empty for a pod with Envoy that an older operator has
    /// registered.
    pub node: String,
    /// Kubernetes namespace.
    pub namespace: String,
    /// Ports that plain connections can reach.
    pub ports: Ports,
    /// Addresses of the pod, the primary one first; none while it starts.
    pub addresses: Vec<IpAddr>,
    /// Service that it represents.
    pub service: String,
    /// Port of the service; `None` if it has none, or one that is out of range.
    pub port: Option<u16>,
    /// Kubernetes considers it ready.
    is_ready: bool,
    datacenter: String,
}

impl Pod {
    /// Returns whether the proxy can continue to serve the pod after this change. A pod with
    /// another address has another network namespace.
    pub(crate) fn continues_as(&self, next: &Self) -> bool {
        self.service == next.service
            && self.ports == next.ports
            && (self.addresses.is_empty() || self.addresses.first() == next.addresses.first())
    }

    /// Returns the address of the pod with the same version of IP as another address.
    pub(crate) fn address_like(&self, other: IpAddr) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|own| own.is_ipv4() == other.is_ipv4())
    }

    /// Returns whether Envoy handles the calls to a port. It does so only for the port of the
    /// service.
    pub(crate) fn is_envoys(&self, port: u16) -> bool {
        self.ports.envoy.is_some() && self.port == Some(port)
    }

    /// Returns the proxy for a port of the pod, if it has one. `dialed` is the address that the
    /// caller has used.
    fn instance(&self, dialed: IpAddr, port: u16) -> Option<Instance> {
        let service = &self.service;
        let datacenter = &self.datacenter;
        let node_proxy = (!self.node.is_empty()).then_some(mesh_pod::PORT);
        let (address, proxy) = if self.is_envoys(port) {
            // Envoy only listens on the primary address.
            (self.addresses.first().copied(), self.ports.envoy)
        } else {
            (self.address_like(dialed), node_proxy)
        };
        Some(Instance {
            address: SocketAddr::new(address?, proxy?).to_string(),
            service: service.clone(),
            server_name: format!("port-{port}.{service}.default.{datacenter}.internal"),
        })
    }
}

/// Way from the address of a Kubernetes Service to a pod.
#[derive(Clone, Copy, Debug)]
struct Route {
    /// Port of the pod.
    port: u16,
    /// All connections of a caller go to the same pod.
    is_sticky: bool,
    /// Only callers on the same node use it.
    is_local: bool,
}

/// Reads the port that a server name asks for: `port-8080.web.default.dc1.internal...`.
pub(crate) fn port_of(server_name: &str) -> Option<u16> {
    server_name.strip_prefix("port-")?.split('.').next()?.parse().ok()
}

/// All pods of the mesh.
#[derive(Debug, Default)]
pub(crate) struct Pods {
    /// By UID.
    pub all: BTreeMap<String, Arc<Pod>>,
    /// Namespaces whose pods wait for the network plugin.
    pub namespaces: BTreeSet<String>,
    /// Values of `LocalServicePort` that are out of range, by the UID of the pod. These pods stay in
    /// the mesh, so that they remain protected.
    invalid_ports: BTreeMap<String, i64>,
    /// Tags of [`mesh_pod::MEMBERS`], if the catalog has it.
    members: Option<BTreeSet<String>>,
    /// UIDs by the address of the pod.
    addresses: HashMap<IpAddr, String>,
    /// UIDs of the pods behind each address of a Kubernetes Service.
    services: HashMap<SocketAddr, Vec<(String, Route)>>,
    /// UIDs of the pods behind each virtual address of a service in Consul, `NAME.virtual.consul`.
    virtual_addresses: HashMap<IpAddr, Vec<String>>,
}

/// Row of the catalog, reduced to what a node proxy needs. Clones share a pod.
#[derive(Clone, Debug)]
pub(crate) enum Registration {
    Namespaces(Vec<String>),
    Members(Vec<String>),
    Pod(Arc<RegisteredPod>),
}

/// A pod with the addresses that lead to it.
#[derive(Debug)]
pub(crate) struct RegisteredPod {
    uid: String,
    pod: Arc<Pod>,
    /// `LocalServicePort`, which can be out of range.
    port: i64,
    virtual_address: Option<IpAddr>,
    services: Services,
}

impl Registration {
    /// Reads a row; `None` if it does not concern node proxies. Only the operator's node counts:
    /// ACLs protect it, and the operator removes what others have put there.
    pub(crate) fn read(row: &CheckServiceNode) -> Option<Self> {
        if !same_name(&row.node.node, reserved::MESH_NODE) {
            return None;
        }
        let service = &row.service;
        Some(match service.service.as_str() {
            mesh_pod::NAMESPACES => Self::Namespaces(service.tags.clone()),
            mesh_pod::MEMBERS => Self::Members(service.tags.clone()),
            _ => {
                let (uid, pod, services) = read_row(row)?;
                let tagged = service.tagged_addresses.get(VIRTUAL_ADDRESS_TAG);
                let virtual_address = tagged.and_then(|tagged| tagged.address.parse().ok());
                let pod = Arc::new(pod);
                let port = service.proxy.local_service_port;
                Self::Pod(Arc::new(RegisteredPod { uid, pod, port, virtual_address, services }))
            }
        })
    }
}

impl Pods {
    /// Reads the response of `/v1/health/services`.
    pub(crate) fn parse(json: &[u8]) -> Self {
        Self::new(proxy::follow::rows(json).filter_map(|row| Registration::read(&row)))
    }

    /// Builds the indexes of registrations.
    pub(crate) fn new(registrations: impl Iterator<Item = Registration>) -> Self {
        let mut pods = Self::default();
        for registration in registrations {
            match registration {
                Registration::Namespaces(names) => pods.namespaces.extend(names),
                Registration::Members(tags) => pods.members.get_or_insert_default().extend(tags),
                Registration::Pod(pod) => pods.add(&pod),
            }
        }
        pods
    }

    fn add(&mut self, RegisteredPod { uid, pod, port, virtual_address, services }: &RegisteredPod) {
        if u16::try_from(*port).is_err() {
            self.invalid_ports.insert(uid.clone(), *port);
        }
        self.addresses.extend(pod.addresses.iter().map(|address| (*address, uid.clone())));
        if let Some(address) = virtual_address {
            self.virtual_addresses.entry(*address).or_default().push(uid.clone());
        }
        for (address, route) in services {
            self.services.entry(*address).or_default().push((uid.clone(), *route));
        }
        self.all.insert(uid.clone(), Arc::clone(pod));
    }

    /// Logs the ports that are out of range, except those that were `before`.
    pub(crate) fn report_invalid_ports(&self, before: &Self) {
        for (pod, port) in &self.invalid_ports {
            if before.invalid_ports.get(pod) != Some(port) {
                tracing::warn!(target: "agent::proxy", pod, port, "LocalServicePort is out of range; calls that name no port fail");
            }
        }
    }

    /// Returns whether the catalog says that a pod is outside of the mesh. A missing registration
    /// does not.
    pub(crate) fn excludes(&self, uid: &str, namespace: &str) -> bool {
        self.members.as_ref().is_some_and(|members| {
            members.contains(&format!("{}{uid}", mesh_pod::EXCLUDED))
                || !namespace.is_empty() && !members.contains(namespace)
        })
    }

    /// Returns whether the pods of a namespace only start when they are registered. The pods of the
    /// operator must not wait for it.
    pub(crate) fn holds_back(&self, namespace: &str) -> bool {
        let operator =
            self.members.iter().flatten().find_map(|tag| tag.strip_prefix(mesh_pod::OPERATOR));
        operator.is_some_and(|operator| operator != namespace)
    }

    /// Returns all addresses that can lead into the mesh.
    pub(crate) fn destinations(&self) -> BTreeSet<IpAddr> {
        let services = self.services.keys().map(SocketAddr::ip);
        self.addresses
            .keys()
            .chain(self.virtual_addresses.keys())
            .copied()
            .chain(services)
            .collect()
    }

    /// Returns the instances that a pod's connection to an address leads to, in the order in which
    /// to try them; `None` if it does not lead into the mesh.
    pub(crate) fn find(&self, caller: &str, destination: SocketAddr) -> Option<Vec<Instance>> {
        let dialed = destination.ip();
        let port = destination.port();
        if let Some(behind) = self.services.get(&SocketAddr::new(dialed, port)) {
            return self.choose(caller, dialed, behind);
        }
        if let Some(behind) = self.virtual_addresses.get(&dialed) {
            let ready =
                behind.iter().filter_map(|uid| self.all.get(uid)).filter(|pod| pod.is_ready);
            let mut instances: Vec<_> =
                ready.filter_map(|pod| pod.instance(dialed, pod.port?)).collect();
            let random = RandomState::new();
            instances.sort_by_cached_key(|instance| random.hash_one(&instance.address));
            return Some(instances);
        }
        let pod = self
            .all
            .get(self.addresses.get(&dialed)?)
            .filter(|pod| !pod.ports.excluded.contains(&port))?;
        pod.instance(dialed, port).map(|instance| vec![instance])
    }

    /// Returns the instances behind a Kubernetes Service for a caller; `None` if kube-proxy must
    /// handle the connection.
    fn choose(
        &self,
        caller: &str,
        dialed: IpAddr,
        behind: &[(String, Route)],
    ) -> Option<Vec<Instance>> {
        let node = self.all.get(caller).map(|pod| &pod.node);
        let is_sticky = behind.iter().any(|(_, route)| route.is_sticky);
        let random = RandomState::new();
        // A sticky choice only changes when that pod leaves, or when one with a better rank
        // appears.
        let sticky = BuildHasherDefault::<DefaultHasher>::default();
        let rank = |uid: &String| {
            if is_sticky { sticky.hash_one((caller, uid)) } else { random.hash_one(uid) }
        };
        let usable = behind.iter().filter_map(|(uid, route)| {
            let pod = self.all.get(uid).filter(|pod| !route.is_local || Some(&pod.node) == node)?;
            Some((std::cmp::Reverse(rank(uid)), pod.instance(dialed, route.port)?))
        });
        let chosen: BTreeMap<_, _> = usable.collect();
        (!chosen.is_empty()).then(|| chosen.into_values().collect())
    }
}

type Services = Vec<(SocketAddr, Route)>;

fn read_row(row: &CheckServiceNode) -> Option<(String, Pod, Services)> {
    let service = &row.service;
    let all = service.meta.as_ref()?;
    let meta = |name: &str| all.get(name).cloned();
    let list = |name: &str| all.get(name).into_iter().flat_map(|list| list.split(','));
    // A missing list has no ports.
    let ports = |name: &str| list(name).filter_map(|port| port.parse().ok()).collect();
    let addresses = [service.address.as_str()].into_iter().chain(list(mesh_pod::OTHER_ADDRESSES));
    let passing =
        |check: &Arc<model::HealthCheck>| check.status.as_str() == Status::Passing.as_str();
    let pod = Pod {
        node: meta(mesh_pod::KUBERNETES_NODE)
            .or_else(|| meta(mesh_pod::ENVOY_NODE))
            .unwrap_or_default(),
        namespace: meta(mesh_pod::NAMESPACE).unwrap_or_default(),
        ports: Ports {
            probes: ports(mesh_pod::PROBE_PORTS),
            plaintext: ports(mesh_pod::PLAINTEXT_PORTS),
            is_open: list(mesh_pod::PLAINTEXT_PORTS).eq([mesh_pod::ALL_PORTS]),
            excluded: ports(mesh_pod::EXCLUDED_PORTS),
            envoy: service
                .port
                .try_into()
                .ok()
                .filter(|_| !all.contains_key(mesh_pod::KUBERNETES_NODE)),
        },
        addresses: addresses.filter_map(|address| address.parse().ok()).collect(),
        service: service.mesh_destination()?.to_string(),
        port: service.proxy.local_service_port.try_into().ok().filter(|port| *port != 0),
        is_ready: row.checks.iter().all(passing),
        datacenter: row.node.datacenter.clone(),
    };
    let lists = all.iter().filter(|(key, _)| key.starts_with(mesh_pod::SERVICE_ADDRESSES));
    let services = lists.flat_map(|(_, list)| list.split(',')).filter_map(|text| {
        let (address, target) = text.split_once('=')?;
        let port = target.split('/').next()?.parse().ok()?;
        let route = Route {
            port,
            is_sticky: target.contains(mesh_pod::STICKY),
            is_local: target.contains(mesh_pod::LOCAL),
        };
        Some((address.parse().ok()?, route))
    });
    Some((meta(mesh_pod::POD_UID)?, pod, services.collect()))
}

#[cfg(test)]
mod tests {
    use model::Json;
    use serde_json::json;

    use super::*;

    fn read(rows: &Json) -> Pods {
        Pods::parse(rows.to_string().as_bytes())
    }

    fn row(uid: &str, address: &str, status: &str) -> Json {
        json!({
            "Node": {"Node": "kubernetes-pods", "Datacenter": "dc1", "Address": "127.0.0.1"},
            "Service": {
                "Kind": "connect-proxy", "ID": uid, "Service": "web-sidecar-proxy", "Address": address, "Port": 15008,
                "Meta": {
                    "concord-k8s-node": "n1", "concord-pod-uid": uid,
                    "concord-service-addresses": "10.96.0.7:80=8080,10.96.0.7:81=9090",
                },
                "Proxy": {"DestinationServiceName": "web", "LocalServicePort": 8080},
            },
            "Checks": [{"Node": "kubernetes-pods", "CheckID": "c", "Status": status}],
        })
    }

    fn with_addresses(mut row: Json, addresses: &str) -> Json {
        row["Service"]["Meta"][mesh_pod::SERVICE_ADDRESSES] = addresses.into();
        row
    }

    #[test]
    fn a_port_out_of_range_is_reported_and_never_called() {
        let mut row = row("a", "10.0.0.1", "passing");
        row["Service"]["Proxy"]["LocalServicePort"] = 70_000.into();
        row["Service"]["TaggedAddresses"] = json!({VIRTUAL_ADDRESS_TAG: {"Address": "240.0.0.1"}});
        let pods = read(&json!([row]));
        assert_eq!(pods.invalid_ports, [("a".to_owned(), 70_000)].into());
        assert_eq!(pods.all["a"].port, None);
        assert_eq!(pods.find("a", ([240, 0, 0, 1], 80).into()), Some(Vec::new()));
    }

    #[test]
    fn addresses_of_services_and_pods_lead_into_the_mesh() {
        let pods = read(&json!([
            row("a", "10.0.0.1", "passing"),
            with_addresses(row("b", "10.0.0.2", "critical"), "")
        ]));
        let find = |address: &str| pods.find("a", address.parse().expect("an address"));
        let addresses = |found: Option<Vec<Instance>>| -> Vec<String> {
            found
                .expect("in the mesh")
                .into_iter()
                .map(|it| format!("{} {}", it.address, it.server_name))
                .collect()
        };
        let name = |port: u16| format!("port-{port}.web.default.dc1.internal");
        assert_eq!(addresses(find("10.96.0.7:80")), [format!("10.0.0.1:15008 {}", name(8080))]);
        assert_eq!(addresses(find("10.96.0.7:81")), [format!("10.0.0.1:15008 {}", name(9090))]);
        assert_eq!(addresses(find("10.0.0.2:5000")), [format!("10.0.0.2:15008 {}", name(5000))]);
        assert_eq!(find("10.96.0.7:82"), None);
        assert_eq!(port_of(&name(5000)), Some(5000));
        assert_eq!(port_of("web.default.dc1.internal.x"), None);
        let pod = &*pods.all["a"];
        assert_eq!((pod.node.as_str(), pod.service.as_str(), pod.port), ("n1", "web", Some(8080)));
        assert!(pod.continues_as(&Pod { is_ready: false, ..pod.clone() }));
        assert!(
            Pod { addresses: Vec::new(), ..pod.clone() }.continues_as(pod),
            "the address comes later"
        );
        assert!(!pod.continues_as(&Pod { addresses: vec![[127, 0, 0, 1].into()], ..pod.clone() }));
    }

    #[test]
    fn virtual_addresses_lead_to_the_port_of_the_service() {
        let mut tagged = row("a", "10.0.0.1", "passing");
        tagged["Service"]["TaggedAddresses"] =
            json!({"consul-virtual": {"Address": "240.0.0.1", "Port": 15008}});
        let pods = read(&json!([tagged, row("b", "", "critical")]));
        let found =
            pods.find("a", "240.0.0.1:80".parse().expect("an address")).expect("in the mesh");
        assert_eq!(found.len(), 1);
        assert!(found[0].server_name.starts_with("port-8080.web."), "{}", found[0].server_name);
        assert!(pods.all["b"].addresses.is_empty(), "it has no address yet");
    }

    #[test]
    fn the_namespaces_have_a_service() {
        let service = json!({"Service": "kubernetes-mesh", "ID": "kubernetes-mesh", "Tags": ["shop", "bank"]});
        let pods =
            read(&json!([{"Node": {"Node": "kubernetes-pods"}, "Service": service, "Checks": []}]));
        assert_eq!(pods.namespaces.into_iter().collect::<Vec<_>>(), ["bank", "shop"]);
    }

    #[test]
    fn entries_on_other_nodes_have_no_effect() {
        let list =
            |name: &str| json!({"Service": {"Service": name, "Tags": ["bank"]}, "Checks": []});
        let mut rows =
            [list(mesh_pod::NAMESPACES), list(mesh_pod::MEMBERS), row("a", "10.0.0.1", "passing")];
        for row in &mut rows {
            row["Node"] = json!({"Node": "other"});
        }
        let pods = read(&json!(rows));
        assert!(pods.namespaces.is_empty() && pods.members.is_none() && pods.all.is_empty());
    }

    #[test]
    fn envoy_gets_the_port_of_its_service_and_the_node_proxy_all_others() {
        let mut envoy = row("e", "10.0.0.3", "passing");
        envoy["Service"]["Port"] = 20000.into();
        envoy["Service"]["Meta"].as_object_mut().expect("metadata").remove("concord-k8s-node");
        envoy["Service"]["Meta"][mesh_pod::ENVOY_NODE] = "n1".into();
        let pods = read(&json!([envoy]));
        let find = |address: &str| pods.find("a", address.parse().expect("an address"));
        for address in ["10.96.0.7:80", "10.0.0.3:8080"] {
            let found = find(address).expect("in the mesh");
            assert_eq!(found[0].address, "10.0.0.3:20000");
        }
        for address in ["10.96.0.7:81", "10.0.0.3:9090"] {
            assert_eq!(find(address).expect("in the mesh")[0].address, "10.0.0.3:15008");
        }
    }

    #[test]
    fn services_can_be_sticky_or_local() {
        let addresses = "10.96.0.7:80=8080/sticky,10.96.0.7:81=8080/local";
        let mut rows = [("a", "10.0.0.1"), ("b", "10.0.0.2")]
            .map(|(uid, address)| with_addresses(row(uid, address, "passing"), addresses));
        rows[1]["Service"]["Meta"][mesh_pod::KUBERNETES_NODE] = "n2".into();
        let pods = read(&json!(rows));
        let find = |caller: &str, port: u16| {
            let found = pods.find(caller, ([10, 96, 0, 7], port).into()).expect("in the mesh");
            found.into_iter().map(|instance| instance.address).collect::<Vec<_>>()
        };
        assert_eq!((0..64).map(|_| find("a", 80)).collect::<BTreeSet<_>>().len(), 1);
        let spread: BTreeSet<_> = (0..64).map(|caller| find(&caller.to_string(), 80)).collect();
        assert_eq!(spread.len(), 2, "callers are spread over the pods");
        assert_eq!([find("a", 81), find("b", 81)], [["10.0.0.1:15008"], ["10.0.0.2:15008"]]);
    }

    #[test]
    fn only_the_list_of_members_excludes_a_pod() {
        assert!(!read(&json!([])).excludes("a", "shop"));
        let service = json!({"Service": mesh_pod::MEMBERS, "Tags": ["shop", "excluded/b"]});
        let pods =
            read(&json!([{"Node": {"Node": "kubernetes-pods"}, "Service": service, "Checks": []}]));
        let cases = [("a", "shop"), ("a", ""), ("b", "shop"), ("a", "bank")];
        assert_eq!(
            cases.map(|(uid, namespace)| pods.excludes(uid, namespace)),
            [false, false, true, true]
        );
    }

    #[test]
    fn only_pods_beside_the_operator_start_without_it() {
        let service =
            json!({"Service": mesh_pod::MEMBERS, "Tags": ["shop", "system", "operator/system"]});
        let pods =
            read(&json!([{"Node": {"Node": "kubernetes-pods"}, "Service": service, "Checks": []}]));
        assert_eq!(["shop", "system"].map(|namespace| pods.holds_back(namespace)), [true, false]);
        assert!(!read(&json!([])).holds_back("system"), "the namespace of the operator is unknown");
    }
}
