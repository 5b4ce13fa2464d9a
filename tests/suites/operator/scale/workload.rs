//! Applications in the mesh: pods without containers, with their Services and EndpointSlices.

use std::net::Ipv4Addr;
use std::time::Instant;

use serde_json::{Value, json};
use tests::pods::Pod;

use super::Plan;
use super::cluster::{HollowPods, node_name, path_of, report_running};
use super::features::TEAM_LABEL;
use crate::world::World;

/// Network of the pods, with a prefix of 16 bits.
pub const POD_NETWORK: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 0);
/// Number of pods of each service.
const REPLICAS: usize = 10;
/// Number of services in each namespace, unless the namespaces are teams.
const SERVICES: usize = 50;
/// Number of concurrent requests to the API server.
const THREADS: usize = 4;

/// Pods of all applications. Pods and services have consecutive numbers.
pub struct Workload<'a> {
    world: &'a World,
    plan: &'a Plan,
    services: usize,
    hollow: HollowPods,
    /// Network namespaces of the pods on each real node.
    real: Vec<Vec<Pod>>,
}

fn address(pod: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(POD_NETWORK.to_bits() + 1 + pod as u32)
}

fn name(service: usize) -> String {
    format!("application-{service}")
}

fn pod_name(service: usize, pod: usize) -> String {
    format!("{}-7d9c8b6f54-{pod:05}", name(service))
}

fn replicas(service: usize) -> std::ops::Range<usize> {
    service * REPLICAS..(service + 1) * REPLICAS
}

impl<'a> Workload<'a> {
    pub fn new(world: &'a World, plan: &'a Plan, hollow: HollowPods) -> Self {
        let real = (0..plan.real_nodes).map(|_| Vec::new()).collect();
        Self { world, plan, services: 0, hollow, real }
    }

    /// Returns the number of services in each namespace. The last size has all teams.
    fn services_per_namespace(&self) -> usize {
        match (self.plan.teams, self.plan.pods.last()) {
            (0, _) | (_, None) => SERVICES,
            (teams, Some(pods)) => pods.div_ceil(REPLICAS).div_ceil(teams),
        }
    }

    fn namespace(&self, service: usize) -> String {
        format!("department-{}", service / self.services_per_namespace())
    }

    /// Returns the number of namespaces.
    pub fn namespaces(&self) -> usize {
        self.services.div_ceil(self.services_per_namespace())
    }

    /// Returns the name of a namespace and of its first service. The numbers wrap around.
    pub fn first_service_of(&self, namespace: usize) -> (String, String) {
        let service = namespace % self.namespaces() * self.services_per_namespace();
        (self.namespace(service), name(service))
    }

    /// Returns the pods of the first real node.
    pub fn local_pods(&self) -> &[Pod] {
        &self.real[0]
    }

    /// Returns the node of a pod. The real nodes get one pod of each of the first services.
    fn node(&self, pod: usize) -> usize {
        let Plan { nodes, real_nodes, local_pods, .. } = *self.plan;
        if pod.is_multiple_of(REPLICAS) && pod / REPLICAS < real_nodes * local_pods {
            return pod / REPLICAS % real_nodes;
        }
        real_nodes + pod % (nodes - real_nodes)
    }

    fn pod(&self, service: usize, pod: usize) -> Value {
        let container = json!({
            "name": "main", "image": "example.com/application:1.2.3",
            "ports": [{"name": "http", "containerPort": 8080}],
            "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
        });
        let labels =
            json!({"app": name(service), "version": "v1", "pod-template-hash": "7d9c8b6f54"});
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": pod_name(service, pod), "namespace": self.namespace(service), "labels": labels},
            "spec": {
                "nodeName": node_name(self.node(pod)), "serviceAccountName": name(service),
                "terminationGracePeriodSeconds": 0, "containers": [container],
            },
        })
    }

    /// Creates a pod, and returns its UID and the time at which it got its address.
    fn run_pod(&self, service: usize, pod: usize) -> (String, Instant) {
        let created = self.world.create(&self.pod(service, pod));
        let uid = created["metadata"]["uid"].as_str().expect("a UID");
        self.hollow.lock()[self.node(pod)].push(uid.to_owned());
        let sent = Instant::now();
        report_running(self.world, &created, &address(pod).to_string());
        (uid.to_owned(), sent)
    }

    fn slice(&self, service: usize, extra: Option<usize>) -> Value {
        let endpoint = |pod| {
            json!({
                "addresses": [address(pod)], "conditions": {"ready": true}, "nodeName": node_name(self.node(pod)),
                "targetRef": {"kind": "Pod", "name": pod_name(service, pod), "namespace": self.namespace(service)},
            })
        };
        let labels = json!({"kubernetes.io/service-name": name(service)});
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name(service), "namespace": self.namespace(service), "labels": labels},
            "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
            "endpoints": Vec::from_iter(replicas(service).chain(extra).map(endpoint)),
        })
    }

    /// Creates a service. Returns the number and UID of its first pod.
    fn create_service(&self, service: usize) -> (usize, String) {
        let ports = json!([{"name": "http", "port": 80, "targetPort": 8080}]);
        self.world.create(&json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name(service), "namespace": self.namespace(service)},
            "spec": {"selector": {"app": name(service)}, "ports": ports},
        }));
        let mut pods =
            Vec::from_iter(replicas(service).map(|it| (it, self.run_pod(service, it).0)));
        self.world.create(&self.slice(service, None));
        pods.swap_remove(0)
    }

    /// Adds services until they have at least this number of pods, and returns the exact number.
    pub fn grow(&mut self, pods: usize) -> usize {
        let added = self.services..pods.div_ceil(REPLICAS);
        for service in added.clone().filter(|it| it.is_multiple_of(self.services_per_namespace())) {
            let labels = json!({"concord.dev/mesh": "enabled", TEAM_LABEL: "true"});
            let metadata = json!({"name": self.namespace(service), "labels": labels});
            self.world
                .create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
        }
        let this = &*self;
        let first_pods = std::thread::scope(|scope| {
            let threads: [_; THREADS] = std::array::from_fn(|thread| {
                let own = added.clone().skip(thread).step_by(THREADS);
                scope.spawn(move || Vec::from_iter(own.map(|it| this.create_service(it))))
            });
            threads.map(|thread| thread.join().expect("no panic")).concat()
        });
        for (pod, uid) in first_pods {
            let node = self.node(pod);
            if let Some(local) = self.real.get_mut(node) {
                local.push(tests::pods::unconnected(uid, address(pod)));
            }
        }
        self.services = added.end;
        self.services * REPLICAS
    }

    /// Returns the service and the number of the pod that starts and ends in a round.
    fn extra(&self, round: usize) -> (usize, usize) {
        (round % self.services, self.services * REPLICAS + round)
    }

    /// Adds a pod to a service. Returns its address, and the time at which it got it.
    pub fn add_pod(&self, round: usize) -> (Ipv4Addr, Instant) {
        let (service, pod) = self.extra(round);
        let (_, sent) = self.run_pod(service, pod);
        let slice = self.slice(service, Some(pod));
        self.world.patch(&path_of(&slice), &slice);
        (address(pod), sent)
    }

    /// Deletes the pod of [`Self::add_pod`]. Returns its address, and the time of the request.
    pub fn remove_pod(&self, round: usize) -> (Ipv4Addr, Instant) {
        let (service, pod) = self.extra(round);
        let sent = Instant::now();
        self.world.call("DELETE", &path_of(&self.pod(service, pod)), None).expect("a deletion");
        let slice = self.slice(service, None);
        self.world.patch(&path_of(&slice), &slice);
        self.hollow.lock()[self.node(pod)].pop();
        (address(pod), sent)
    }
}
