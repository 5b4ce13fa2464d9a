//! Catalog instances for the pods of the service mesh. Each has a proxy registration, which configures the node proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use model::{TextMap, mesh_pod};
use operator_api::MANAGER;

use crate::envoy::{self, runs_envoy};
use crate::services::FullList;
use crate::{Instance, Instances, OWNER, ProxyFor};

/// Owner mark of these instances.
pub const MESH: &str = "mesh";
/// Name of the catalog node with the pods.
pub const NODE: &str = "kubernetes-pods";
/// Label of the namespaces whose pods take part in the mesh.
pub const LABEL: (&str, &str) = ("concord.dev/mesh", "enabled");
/// Annotations with the service that a pod represents; the second one is that of consul-k8s.
const SERVICE_NAMES: [&str; 2] = ["concord.dev/service-name", "consul.hashicorp.com/connect-service"];
/// Annotation of mirror pods.
const MIRROR: &str = "kubernetes.io/config.mirror";
/// Labels with the name of an application, for pods without a service account of their own.
const APPLICATION: [&str; 3] = ["app.kubernetes.io/name", "app", "k8s-app"];

/// Returns the instances of all pods that take part in the mesh: those in these namespaces that run and have an address of their
/// own. A pod that starts has only a proxy, without an address yet. One more instance names the namespaces.
#[must_use]
pub fn instances(pods: &[Arc<Pod>], list: &FullList, namespaces: &BTreeSet<String>) -> Instances {
    let addresses = service_addresses(list);
    let mut instances = Instances::from([(mesh_pod::NAMESPACES.to_owned(), participants(namespaces))]);
    for pod in pods.iter().filter(|pod| pod.namespace().is_some_and(|namespace| namespaces.contains(&namespace))) {
        let Some(found) = instance(pod, &addresses) else { continue };
        let uid = pod.uid().unwrap_or_default();
        instances.insert(proxy_id(&uid), proxy(pod, &found));
        if !found.address.is_empty() {
            instances.insert(uid, found);
        }
    }
    instances
}

fn participants(namespaces: &BTreeSet<String>) -> Instance {
    Instance {
        name: mesh_pod::NAMESPACES.to_owned(),
        address: String::new(),
        port: 0,
        tags: namespaces.iter().cloned().collect(),
        meta: [(OWNER.to_owned(), MESH.to_owned())].into(),
        ready: true,
        proxy_for: None,
    }
}

/// Returns the ID of a pod's proxy. With Envoy, the pod itself computes it.
#[must_use]
pub fn proxy_id(uid: &str) -> String {
    format!("{uid}-sidecar-proxy")
}

/// Returns the proxy of an instance: Envoy in the pod, or the node proxy.
fn proxy(pod: &Pod, instance: &Instance) -> Instance {
    let (service, id) = (instance.name.clone(), pod.uid().unwrap_or_default());
    let mut proxy = instance.clone();
    proxy.name = format!("{service}-sidecar-proxy");
    let (address, upstreams) = if runs_envoy(pod) {
        proxy.port = envoy::PORT.into();
        // The node proxy serves the pods of its node.
        proxy.meta.remove(mesh_pod::KUBERNETES_NODE);
        // The annotation was checked when the pod was created, but may have been changed.
        ("127.0.0.1".to_owned(), envoy::upstreams(pod).unwrap_or_default())
    } else {
        proxy.port = mesh_pod::PORT.into();
        (instance.address.clone(), Vec::new())
    };
    proxy.proxy_for = Some(ProxyFor { service, id, address, port: instance.port, upstreams });
    proxy
}

fn instance(pod: &Pod, addresses: &Addresses) -> Option<Instance> {
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
    let is_ours = pod.labels().get("app.kubernetes.io/managed-by").is_some_and(|manager| manager == MANAGER);
    let has_ended = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    let node = spec.node_name.clone()?;
    let address = status.pod_ip.clone().unwrap_or_default();
    if is_ours || is_mirror(pod) || has_ended || spec.host_network == Some(true) {
        return None;
    }
    let behind = addresses.get(&address).map(Vec::as_slice).unwrap_or_default();
    let port_of = || spec.containers.iter().flat_map(|container| container.ports.iter().flatten()).next();
    let annotated = envoy::service_port(pod).unwrap_or_default();
    let port = annotated
        .or_else(|| behind.first().map(|(_, port)| *port))
        .or_else(|| port_of().map(|port| port.container_port));
    let text: Vec<String> = behind.iter().map(|(service, port)| format!("{service}={port}")).collect();
    let meta = [
        (mesh_pod::KUBERNETES_NODE, node),
        (mesh_pod::POD_UID, pod.uid()?),
        (mesh_pod::SERVICE_ADDRESSES, text.join(",")),
        (OWNER, MESH.to_owned()),
        ("external-source", "kubernetes".to_owned()),
        ("external-k8s-ns", pod.namespace().unwrap_or_default()),
        ("pod-name", pod.name_any()),
    ];
    let meta: TextMap = meta.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    let conditions = status.conditions.iter().flatten();
    let ready = pod.metadata.deletion_timestamp.is_none()
        && conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let port = i64::from(port.unwrap_or_default());
    Some(Instance { name: service_name(pod), address, port, tags: Vec::new(), meta, ready, proxy_for: None })
}

/// Returns whether a node has created the pod for one of its static pods. The node chooses everything about it.
#[must_use]
pub fn is_mirror(pod: &Pod) -> bool {
    pod.annotations().contains_key(MIRROR)
}

/// Returns the service that a pod represents: the one in its annotation, its service account, or its application.
#[must_use]
pub fn service_name(pod: &Pod) -> String {
    let annotation = SERVICE_NAMES.iter().find_map(|name| pod.annotations().get(*name).cloned());
    let account = || {
        let account = pod.spec.as_ref()?.service_account_name.clone();
        account.filter(|account| !account.is_empty() && account != "default")
    };
    let application = || APPLICATION.iter().find_map(|name| pod.labels().get(*name).cloned());
    annotation.or_else(account).or_else(application).unwrap_or_else(|| "default".to_owned())
}

/// Addresses of Services, as `ADDRESS:PORT`, with the port of the pod, by the address of the pod.
type Addresses = BTreeMap<String, Vec<(String, i32)>>;

fn service_addresses(list: &FullList) -> Addresses {
    let services: BTreeMap<(Option<String>, String), &Service> =
        list.services.iter().map(|service| ((service.namespace(), service.name_any()), &**service)).collect();
    let mut addresses = Addresses::new();
    for slice in &list.slices {
        let Some(name) = slice.labels().get("kubernetes.io/service-name") else { continue };
        let Some(spec) = services.get(&(slice.namespace(), name.clone())).and_then(|service| service.spec.as_ref())
        else {
            continue;
        };
        // Headless Services have none: their names lead to the addresses of the pods.
        let Some(address) = spec.cluster_ip.as_deref().filter(|address| !matches!(*address, "" | "None")) else {
            continue;
        };
        for port in spec.ports.iter().flatten().filter(|port| port.protocol.as_deref().unwrap_or("TCP") == "TCP") {
            let target =
                slice.ports.iter().flatten().find(|target| {
                    target.name.as_deref().unwrap_or_default() == port.name.as_deref().unwrap_or_default()
                });
            let Some(target) = target.and_then(|target| target.port) else { continue };
            for pod in slice.endpoints.iter().filter_map(|endpoint| endpoint.addresses.first()) {
                addresses.entry(pod.clone()).or_default().push((format!("{address}:{}", port.port), target));
            }
        }
    }
    for behind in addresses.values_mut() {
        behind.sort();
        behind.dedup();
    }
    addresses
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(uid: &str, address: &str, more: &Value) -> Arc<Pod> {
        let mut object = json!({
            "metadata": {"name": "api-0", "namespace": "shop", "uid": uid, "labels": {"app": "api"}},
            "spec": {"nodeName": "n1", "serviceAccountName": "default", "containers": [{"name": "c", "ports": [{"containerPort": 7000}]}]},
            "status": {"podIP": address, "phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        for (pointer, value) in more.as_object().into_iter().flatten() {
            let (parent, field) = pointer.rsplit_once('/').expect("a pointer");
            object.pointer_mut(parent).expect("a parent")[field] = value.clone();
        }
        Arc::new(serde_json::from_value(object).expect("a Pod"))
    }

    fn list() -> FullList {
        let service = json!({
            "metadata": {"name": "api", "namespace": "shop"},
            "spec": {"clusterIP": "10.96.0.7", "ports": [{"name": "http", "port": 80}, {"name": "udp", "port": 53, "protocol": "UDP"}]},
        });
        let slice = json!({
            "metadata": {"name": "api-1", "namespace": "shop", "labels": {"kubernetes.io/service-name": "api"}},
            "addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.1"]}],
            "ports": [{"name": "http", "port": 8080}, {"name": "udp", "port": 5353}],
        });
        FullList {
            services: vec![Arc::new(serde_json::from_value(service).expect("a Service"))],
            slices: vec![Arc::new(serde_json::from_value(slice).expect("an EndpointSlice"))],
        }
    }

    fn found(pods: &[Arc<Pod>]) -> Instances {
        instances(pods, &list(), &BTreeSet::from(["shop".to_owned()]))
    }

    #[test]
    fn a_pod_has_an_instance_and_a_proxy() {
        let found = found(&[pod("a", "10.0.0.1", &json!({}))]);
        let (own, proxy) = (&found["a"], &found["a-sidecar-proxy"]);
        assert_eq!((own.name.as_str(), own.port, own.ready), ("api", 8080, true));
        assert_eq!(own.meta["concord-service-addresses"], "10.96.0.7:80=8080");
        assert_eq!((proxy.name.as_str(), proxy.port), ("api-sidecar-proxy", 15_008));
        let (service, id, address) = ("api".to_owned(), "a".to_owned(), "10.0.0.1".to_owned());
        assert_eq!(proxy.proxy_for, Some(ProxyFor { service, id, address, port: 8080, upstreams: Vec::new() }));
        let registration = crate::registration(NODE, "a-sidecar-proxy", proxy);
        let (service, check) = (registration.service.expect("a service"), registration.check.expect("a check"));
        assert_eq!(crate::present(&[&service], &[check], MESH).0["a-sidecar-proxy"], *proxy, "nothing to change");
    }

    #[test]
    fn a_pod_with_envoy_is_left_to_it() {
        let annotations = json!({
            envoy::RUNS_ENVOY.0: envoy::RUNS_ENVOY.1, envoy::UPSTREAMS: "db:5432", envoy::SERVICE_PORT: "7000",
        });
        let found = found(&[pod("a", "10.0.0.1", &json!({"/metadata/annotations": annotations}))]);
        let proxy = &found["a-sidecar-proxy"];
        assert_eq!((found["a"].port, proxy.port), (7000, envoy::PORT.into()));
        assert!(!proxy.meta.contains_key(mesh_pod::KUBERNETES_NODE), "no node proxy serves it");
        let registered = proxy.proxy_for.as_ref().expect("a proxy");
        assert_eq!((registered.address.as_str(), registered.port), ("127.0.0.1", 7000));
        let service = crate::registration(NODE, "a-sidecar-proxy", proxy).service.expect("a service");
        assert_eq!(crate::proxy_for(&service).as_ref(), Some(registered), "nothing to change");
        assert_eq!(registered.upstreams[0].port, 5432);
    }

    #[test]
    fn the_service_is_that_of_the_annotation_the_account_or_the_application() {
        let name = |more: Value| found(&[pod("a", "10.0.0.9", &more)])["a"].name.clone();
        assert_eq!(name(json!({})), "api");
        assert_eq!(name(json!({"/spec/serviceAccountName": "billing"})), "billing");
        let annotated = json!({"/spec/serviceAccountName": "billing", "/metadata/annotations": {"concord.dev/service-name": "pay"}});
        assert_eq!(name(annotated), "pay");
        assert_eq!(name(json!({"/metadata/labels": {}})), "default");
        assert_eq!(found(&[pod("a", "10.0.0.9", &json!({}))])["a"].port, 7000, "the first port of a container");
    }

    #[test]
    fn a_pod_that_starts_has_only_a_proxy() {
        let found = found(&[pod("a", "", &json!({"/status/conditions": []}))]);
        assert_eq!(found.keys().collect::<Vec<_>>(), ["a-sidecar-proxy", "kubernetes-mesh"]);
        assert!(!found["a-sidecar-proxy"].ready);
        assert_eq!(found["kubernetes-mesh"].tags, ["shop"]);
    }

    #[test]
    fn other_pods_stay_outside() {
        for more in [
            json!({"/metadata/namespace": "other"}),
            json!({"/spec/hostNetwork": true}),
            json!({"/status/phase": "Succeeded"}),
            json!({"/spec/nodeName": null}),
            json!({"/metadata/labels": {"app.kubernetes.io/managed-by": MANAGER}}),
            json!({"/metadata/annotations": {MIRROR: "a"}}),
        ] {
            assert_eq!(
                found(&[pod("a", "10.0.0.1", &more)]).into_keys().collect::<Vec<_>>(),
                ["kubernetes-mesh"],
                "{more}"
            );
        }
        let ending = pod("a", "10.0.0.1", &json!({"/metadata/deletionTimestamp": "2026-01-01T00:00:00Z"}));
        assert!(!found(&[ending])["a"].ready, "a pod that ends gets no new connections");
    }
}
