//! Decides which Kubernetes Services follow the discovery chain of a service in the mesh.
//!
//! A chain can lead to any server of its service, so the Kubernetes Service must select them all. A
//! database's primary and its replicas often share an identity, and their Services must stay apart.
//! Selectors decide instead of endpoints, so that a new pod never interrupts the routing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use mesh_node::routing::ServiceRoute;
use model::mesh_pod;

use super::{ObjectName, Uid};
use crate::annotations::excluded_ports;
use crate::identity::requested;
use crate::multi_map::MultiMap;
use crate::pods::{MESH, cluster_addresses, is_tcp};
use crate::{Instance, OWNER};

type Labels = BTreeMap<String, String>;

/// Returns the key of a label in an index.
fn label_key(namespace: &str, (name, value): (&String, &String)) -> String {
    format!("{namespace}/{name}={value}")
}

/// Properties of a server pod, which most replicas of a workload share.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Profile {
    namespace: String,
    /// Name of its service in lower case, and as it is spelled.
    key: String,
    service: String,
    /// Name that the pod has requested, in lower case.
    requested: String,
    labels: Labels,
    /// Port of the service, unless it is excluded from the mesh, and its name in the pod.
    port: Option<(i32, Option<String>)>,
    /// A Service sends connections to the pod. Before that, its port can be a guess.
    is_listed: bool,
}

impl Profile {
    fn of(pod: &Pod, instance: &Instance) -> Self {
        let excluded = excluded_ports(pod).unwrap_or_default();
        let port = i32::try_from(instance.port).ok().filter(|port| !excluded.contains(port));
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let declared = containers.flat_map(|it| it.ports.iter().flatten());
        let mut declared =
            declared.filter(|it| Some(it.container_port) == port && is_tcp(it.protocol.as_deref()));
        let name = declared.find_map(|it| it.name.clone());
        Self {
            namespace: pod.namespace().unwrap_or_default(),
            key: instance.name.to_lowercase(),
            service: instance.name.clone(),
            requested: requested(pod).unwrap_or_default().to_lowercase(),
            labels: pod.labels().clone(),
            port: port.map(|port| (port, name)),
            is_listed: instance
                .meta
                .get(mesh_pod::SERVICE_ADDRESSES)
                .is_some_and(|it| !it.is_empty()),
        }
    }

    /// Returns whether a port of a Service leads to the port of the pod's service.
    fn is_behind(&self, port: &ServicePort) -> bool {
        self.port.as_ref().is_some_and(|(number, name)| match &port.target_port {
            None => port.port == *number,
            Some(IntOrString::Int(target)) => target == number,
            Some(IntOrString::String(target)) => name.as_ref() == Some(target),
        })
    }
}

/// A Kubernetes Service with a cluster address and a selector.
struct Selecting {
    service: Arc<Service>,
    selector: Labels,
    /// Last decision while it had pods. It remains without them, which is when failover is needed.
    last: Option<ServiceRoute>,
}

impl Selecting {
    fn of(service: &Arc<Service>) -> Option<Self> {
        cluster_addresses(service).next()?;
        let selector = service.spec.as_ref()?.selector.clone().filter(|it| !it.is_empty())?;
        Some(Self { service: Arc::clone(service), selector, last: None })
    }

    fn selects(&self, labels: &Labels) -> bool {
        self.selector.iter().all(|(name, value)| labels.get(name) == Some(value))
    }

    fn ports(&self) -> impl Iterator<Item = &ServicePort> {
        let all = self.service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        all.filter(|port| is_tcp(port.protocol.as_deref()))
    }

    /// Returns whether the last decision includes a port.
    fn has_routed(&self, port: &ServicePort) -> bool {
        self.last.iter().flat_map(|it| &it.addresses).any(|it| i32::from(it.port()) == port.port)
    }

    /// Returns the route to a service for some ports; `None` if there are none.
    fn route(
        &self,
        service: &str,
        is_routed: impl Fn(&ServicePort) -> bool,
    ) -> Option<ServiceRoute> {
        let ports =
            self.ports().filter(|it| is_routed(it)).filter_map(|it| it.port.try_into().ok());
        let all = ports.flat_map(|port| {
            cluster_addresses(&self.service).map(move |it| SocketAddr::new(it, port))
        });
        let addresses = Vec::from_iter(all.take(ServiceRoute::ADDRESSES_MAX));
        (!addresses.is_empty()).then(|| ServiceRoute {
            service: service.to_owned(),
            namespace: self.service.namespace().unwrap_or_default(),
            name: self.service.name_any(),
            addresses,
        })
    }
}

/// Services and server pods. A change only evaluates the Services of the same workload.
#[derive(Default)]
pub(super) struct RouteIndex {
    services: BTreeMap<ObjectName, Selecting>,
    /// Names of the Services by the last label of their selector.
    services_by_label: MultiMap<String, String>,
    pods: BTreeMap<Uid, Arc<Profile>>,
    /// Number of pods with each profile.
    profiles: BTreeMap<Arc<Profile>, usize>,
    profiles_by_label: MultiMap<String, Arc<Profile>>,
    /// Services that must be evaluated.
    stale: BTreeSet<ObjectName>,
    /// Namespaces and keys of the services whose Kubernetes Services must be evaluated.
    stale_workloads: BTreeSet<(String, String)>,
    /// Names of the Services by the namespace and key of their last decision.
    routed: MultiMap<(String, String), String>,
}

impl RouteIndex {
    /// Stores a pod with its instance, or removes one that has no instance.
    pub(super) fn set_pod(&mut self, uid: &Uid, new: Option<(&Pod, &Instance)>) {
        let old = self.pods.remove(uid);
        if let Some((pod, instance)) = new {
            let entry = self.profiles.entry(Arc::new(Profile::of(pod, instance)));
            let profile = Arc::clone(entry.key());
            if *entry.and_modify(|count| *count += 1).or_insert(1) == 1 {
                self.link(&profile, true);
            }
            self.pods.insert(Arc::clone(uid), profile);
        }
        if let Some(old) = old
            && let Some(count) = self.profiles.get_mut(&old)
        {
            *count -= 1;
            if *count == 0 {
                self.profiles.remove(&old);
                self.link(&old, false);
            }
        }
    }

    fn link(&mut self, profile: &Arc<Profile>, is_present: bool) {
        for label in &profile.labels {
            self.profiles_by_label.set(
                label_key(&profile.namespace, label),
                Arc::clone(profile),
                is_present,
            );
        }
        let selecting = self.selecting(profile);
        self.stale.extend(selecting);
        self.stale_workloads.insert((profile.namespace.clone(), profile.key.clone()));
    }

    /// Stores or removes a Service.
    pub(super) fn set_service(&mut self, name: &ObjectName, new: Option<&Arc<Service>>) {
        let last = self.remember(name, None);
        let (old, new) = (self.services.remove(name), new.and_then(Selecting::of));
        let is_same = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| {
            old.service.metadata.uid == new.service.metadata.uid && old.selector == new.selector
        });
        for (service, is_present) in [(&old, false), (&new, true)] {
            let Some(service) = service else { continue };
            if let Some(label) = service.selector.last_key_value() {
                self.services_by_label.set(label_key(&name.0, label), name.1.clone(), is_present);
            }
            let selected = self.selected(&name.0, service);
            self.stale_workloads.extend(selected.iter().map(|it| (name.0.clone(), it.key.clone())));
            self.stale.insert(name.clone());
        }
        self.services.extend(new.map(|new| (name.clone(), new)));
        self.remember(name, last.filter(|_| is_same));
    }

    /// Replaces the last decision for a Service, and returns it.
    fn remember(&mut self, name: &ObjectName, new: Option<ServiceRoute>) -> Option<ServiceRoute> {
        let last = &mut self.services.get_mut(name)?.last;
        let old = std::mem::replace(last, new);
        for (route, is_present) in [(&old, false), (&*last, true)] {
            if let Some(route) = route {
                self.routed.set(
                    (name.0.clone(), route.service.to_lowercase()),
                    name.1.clone(),
                    is_present,
                );
            }
        }
        old
    }

    /// Continues with the decision of an earlier run of the operator, if the Service is still the same.
    pub(super) fn recall(&mut self, route: ServiceRoute) {
        let name = (route.namespace.clone(), route.name.clone());
        let is_same = |it: &Selecting| {
            cluster_addresses(&it.service)
                .any(|own| route.addresses.iter().any(|it| it.ip() == own))
        };
        if self.services.get(&name).is_some_and(|it| it.last.is_none() && is_same(it)) {
            self.remember(&name, Some(route));
            self.stale.insert(name);
        }
    }

    /// Notes a change of the endpoints of a Service.
    pub(super) fn expire(&mut self, name: ObjectName) {
        self.stale.insert(name);
    }

    /// Notes that a namespace may have joined or left the mesh.
    pub(super) fn expire_namespace(&mut self, namespace: &str) {
        let from = self.services.range((namespace.to_owned(), String::new())..);
        self.stale
            .extend(from.map(|(name, _)| name).take_while(|name| name.0 == namespace).cloned());
    }

    fn selecting(&self, pod: &Profile) -> Vec<ObjectName> {
        let names = pod
            .labels
            .iter()
            .flat_map(|it| self.services_by_label.get(&label_key(&pod.namespace, it)));
        let names = names.map(|name| (pod.namespace.clone(), name.clone()));
        names.filter(|name| self.services[name].selects(&pod.labels)).collect()
    }

    fn selected(&self, namespace: &str, service: &Selecting) -> Vec<Arc<Profile>> {
        let label = service.selector.last_key_value().into_iter();
        let all = label.flat_map(|it| self.profiles_by_label.get(&label_key(namespace, it)));
        all.filter(|pod| service.selects(&pod.labels)).cloned().collect()
    }

    /// Returns the servers of a service in a namespace.
    fn servers(&self, namespace: &str, key: &str) -> Vec<&Profile> {
        let first =
            Profile { namespace: namespace.to_owned(), key: key.to_owned(), ..Profile::default() };
        let from = self.profiles.range(Arc::new(first)..).map(|(profile, _)| &**profile);
        from.take_while(|it| it.namespace == namespace && it.key == key).collect()
    }

    fn decide(&self, name: &ObjectName, selected: &[Arc<Profile>]) -> Option<ServiceRoute> {
        let service = self.services.get(name)?;
        let namesake = selected.iter().find(|pod| pod.requested == name.1);
        if let Some(last) = service.last.as_ref().filter(|_| selected.is_empty()) {
            let has_servers = !self.servers(&name.0, &last.service.to_lowercase()).is_empty();
            return service.route(&last.service, |port| service.has_routed(port) && !has_servers);
        }
        let only = selected.first().filter(|first| selected.iter().all(|it| it.key == first.key));
        let pod = namesake.or(only)?;
        let mut servers = self.servers(&name.0, &pod.key);
        // `api-v1` beside `api` means one version, also while there is no other.
        let is_wider = |other: &Selecting| {
            other.selector != service.selector
                && other.selects(&service.selector)
                && other.ports().any(|port| pod.is_behind(port))
        };
        let is_partial = servers.iter().any(|it| !service.selects(&it.labels))
            || namesake.is_none()
                && self.selecting(pod).iter().any(|it| {
                    let other = &self.services[it];
                    is_wider(other)
                        && self.selected(&name.0, other).iter().all(|it| it.key == pod.key)
                });
        if is_partial {
            return None;
        }
        if servers.iter().any(|it| it.is_listed) {
            servers.retain(|it| it.is_listed);
        }
        service.route(&pod.service, |port| {
            let behind = servers.iter().filter(|it| it.is_behind(port)).count();
            behind == servers.len() || behind > 0 && service.has_routed(port)
        })
    }

    /// Evaluates one of the Services that changes have affected. Returns the ID of its instance, and
    /// that instance if the Service is routed. `may_wait` returns whether a Service without pods in
    /// the mesh stays routed.
    pub(super) fn next_update(
        &mut self,
        may_wait: impl Fn(&ObjectName) -> bool,
    ) -> Option<(String, Option<Instance>)> {
        for workload in std::mem::take(&mut self.stale_workloads) {
            // A Service that selects all servers also selects the first one.
            let first = self.servers(&workload.0, &workload.1).first().map(|it| self.selecting(it));
            let routed = self.routed.get(&workload).map(|name| (workload.0.clone(), name.clone()));
            self.stale.extend(first.into_iter().flatten().chain(routed));
        }
        let name = self.stale.pop_first()?;
        let selected =
            self.services.get(&name).map(|it| self.selected(&name.0, it)).unwrap_or_default();
        let route = self.decide(&name, &selected);
        self.remember(&name, route.clone());
        let route = route.filter(|_| !selected.is_empty() || may_wait(&name));
        Some((format!("route.{}.{}", name.1, name.0), route.as_ref().map(instance)))
    }
}

fn instance(route: &ServiceRoute) -> Instance {
    let mut meta = route.meta();
    meta.insert(OWNER.to_owned(), MESH.to_owned());
    Instance {
        name: ServiceRoute::SERVICE.to_owned(),
        address: String::new(),
        port: 0,
        tags: Vec::new(),
        meta,
        weights: model::Weights::default(),
        ready: true,
        proxy_for: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[derive(Default)]
    struct Shop {
        index: RouteIndex,
        routes: BTreeMap<String, Option<ServiceRoute>>,
        has_outside_endpoints: bool,
    }

    impl Shop {
        /// Adds a pod that requests a name, and gets it with a prefix.
        fn pod(&mut self, uid: &str, name: &str, labels: &Value) {
            let ports = json!([{"name": "http", "containerPort": 8080}]);
            let pod = json!({
                "metadata": {"namespace": "shop", "labels": labels},
                "spec": {"serviceAccountName": name, "containers": [{"name": "c", "ports": ports}]},
            });
            let own = Instance {
                name: format!("shop-{name}"),
                port: 8080,
                ..instance(&ServiceRoute::default())
            };
            self.index.set_pod(&uid.into(), Some((&serde_json::from_value(pod).unwrap(), &own)));
        }

        fn service(&mut self, name: &str, addresses: &[&str], selector: &Value) {
            let ports = json!([{"port": 9090}, {"port": 80, "targetPort": "http"}]);
            let service = json!({
                "metadata": {"namespace": "shop", "name": name},
                "spec": {"clusterIPs": addresses, "selector": selector, "ports": ports},
            });
            let service = Arc::new(serde_json::from_value(service).unwrap());
            self.index.set_service(&("shop".to_owned(), name.to_owned()), Some(&service));
        }

        /// Returns the number of evaluated Services.
        fn update(&mut self) -> usize {
            let mut count = 0;
            while let Some((id, new)) = self.index.next_update(|_| !self.has_outside_endpoints) {
                self.routes.insert(id, new.and_then(|it| ServiceRoute::of(&it.meta)));
                count += 1;
            }
            count
        }

        fn routed(&mut self) -> String {
            self.update();
            Vec::from_iter(
                self.routes.values().flatten().map(|it| format!("{}>{}", it.name, it.service)),
            )
            .join(" ")
        }
    }

    #[test]
    fn a_service_stays_routed_without_pods_and_through_a_restart() {
        let (labels, addresses) = (json!({"app": "api"}), ["10.96.0.1", "fd96::1"]);
        let [mut shop, mut restarted] = [(); 2].map(|()| {
            let mut shop = Shop::default();
            shop.service("release-api", &addresses, &labels);
            shop.service("headless", &["None"], &labels);
            shop
        });
        shop.pod("a", "api", &labels);
        assert_eq!(shop.routed(), "release-api>shop-api");
        shop.index.set_pod(&"a".into(), None);
        assert_eq!(shop.routed(), "release-api>shop-api");
        let route = shop.routes.into_values().flatten().next().unwrap();
        assert_eq!(json!(route.addresses), json!(["10.96.0.1:80", "[fd96::1]:80"]));
        assert_eq!(restarted.routed(), "");
        restarted.index.recall(route);
        assert_eq!(restarted.routed(), "release-api>shop-api");
        restarted.has_outside_endpoints = true;
        restarted.index.expire_namespace("shop");
        assert_eq!(restarted.routed(), "");
    }

    #[test]
    fn services_for_a_part_of_the_servers_are_not_routed() {
        let mut shop = Shop::default();
        let primary = json!({"app": "db", "role": "primary"});
        shop.service("primary", &["10.96.0.1"], &primary);
        shop.pod("a", "db", &primary);
        assert_eq!(shop.routed(), "primary>shop-db");
        shop.pod("b", "db", &json!({"app": "db", "role": "replica"}));
        assert_eq!(shop.routed(), "");
        shop.index.set_pod(&"b".into(), None);
        assert_eq!(shop.routed(), "primary>shop-db");
        shop.service("any", &["10.96.0.2"], &json!({"app": "db"}));
        assert_eq!(shop.routed(), "any>shop-db");
    }

    #[test]
    fn a_service_for_several_identities_follows_the_one_with_its_name() {
        let (mut shop, labels) = (Shop::default(), json!({"app": "api"}));
        shop.service("api", &["10.96.0.1"], &labels);
        shop.service("other", &["10.96.0.2"], &labels);
        shop.pod("a", "api", &labels);
        shop.pod("b", "next", &labels);
        assert_eq!(shop.routed(), "api>shop-api");
        shop.index.set_pod(&"a".into(), None);
        assert_eq!(shop.routed(), "api>shop-next other>shop-next");
    }

    #[test]
    fn a_pod_only_causes_the_evaluation_of_its_own_services() {
        let mut shop = Shop::default();
        for name in (0..200).map(|number| format!("s{number}")) {
            shop.service(&name, &["10.96.0.1"], &json!({"app": name}));
            shop.pod(&name, &name, &json!({"app": name}));
        }
        assert_eq!(shop.update(), 200);
        shop.pod("replica", "s7", &json!({"app": "s7"}));
        assert_eq!(shop.update(), 0);
        shop.pod("canary", "s7", &json!({"app": "s7", "version": "v2"}));
        assert_eq!(shop.update(), 1);
    }
}
