//! Comparison of the incremental evaluation with the complete one.

use kube::ResourceExt as _;
use proptest::prelude::*;
use serde_json::{Value, from_value, json};

use super::*;
use crate::cached_pod::SlimPod;
use crate::identity::{self, Owners};
use crate::services::FullList;

const NAMESPACES: [&str; 2] = ["shop", "bank"];
const NAMES: [&str; 3] = ["api", "web", "API"];

/// An index with its results, and the same objects as plain lists.
#[derive(Default)]
struct World {
    index: MeshIndex,
    owners: Owners,
    instances: Instances,
    namespaces: BTreeMap<String, Option<Arc<Namespace>>>,
    pods: BTreeMap<String, Option<Arc<Pod>>>,
    services: BTreeMap<ObjectName, Option<Arc<Service>>>,
    slices: BTreeMap<ObjectName, Option<Arc<EndpointSlice>>>,
}

fn parse<T: serde::de::DeserializeOwned>(object: Option<&Value>) -> Option<Arc<T>> {
    object.map(|it| Arc::new(from_value(it.clone()).expect("an object")))
}

impl World {
    fn set(&mut self, object: &Value, exists: bool) {
        let text = |key: &str| object["metadata"][key].as_str().unwrap_or_default().to_owned();
        let (name, new) = ((text("namespace"), text("name")), exists.then_some(object));
        match object["kind"].as_str() {
            Some("Namespace") => {
                self.index.set_namespace(&name.1, parse(new));
                self.namespaces.insert(name.1, parse(new));
            }
            Some("Service") => {
                self.index.set_service(&name, parse(new));
                self.services.insert(name, parse(new));
            }
            Some("EndpointSlice") => {
                self.index.set_slice(name.clone(), parse(new).as_ref());
                self.slices.insert(name, parse(new));
            }
            _ => {
                let pod = parse::<SlimPod>(new).map(|it| Arc::new(Arc::unwrap_or_clone(it).into()));
                self.index.set_pod(&text("uid"), pod.as_ref());
                self.pods.insert(text("uid"), parse(new));
            }
        }
    }

    /// Applies all updates, and returns their number.
    fn settle(&mut self) -> usize {
        if let Some(claims) = self.index.open_claims() {
            let namespaces = self.index.namespaces();
            let identities = identity::assign_claims(
                &claims,
                &namespaces,
                &crate::teams::Roster::default(),
                &mut self.owners,
            );
            self.index.assign(&claims, identities);
        }
        self.instances.extend(self.index.take_lists("system").unwrap_or_default());
        let mut count = 0;
        while let Some(update) = self.index.next_update() {
            self.instances.remove(&*update.uid);
            self.instances.remove(&pods::proxy_id(&update.uid));
            self.instances.extend(update.instances);
            count += 1;
        }
        count
    }

    fn complete(&self, owners: &mut Owners) -> Instances {
        let mut all = Vec::from_iter(self.pods.values().flatten().cloned());
        for pod in &mut all {
            if let Some(Some(namespace)) = self.namespaces.get(&pod.namespace().unwrap()) {
                annotations::inherit(pod, namespace);
            }
        }
        let namespaces = self.namespaces.values().flatten().map(|it| it.name_any()).collect();
        let list = FullList {
            services: self.services.values().flatten().cloned().collect(),
            slices: self.slices.values().flatten().cloned().collect(),
        };
        let identities = identity::assign(&all, &namespaces, &[], owners);
        pods::instances(&all, &identities.services, &list, &namespaces, "system")
    }
}

fn address(host: usize) -> String {
    format!("10.0.{}.{}", host / 250, host % 250)
}

fn namespace(name: &str, ports: &str) -> Value {
    json!({"kind": "Namespace", "metadata": {"name": name, "annotations": {annotations::EXCLUDED_PORTS: ports}}})
}

fn pod(namespace: &str, number: usize, name: &str, host: usize, variant: usize) -> Value {
    let uid = format!("{namespace}-{number}");
    let mut pod = json!({
        "metadata": {"namespace": namespace, "name": uid, "uid": uid, "labels": {"app": name}},
        "spec": {"nodeName": "n0", "containers": [{}]},
        "status": {"podIP": address(host), "conditions": [{"type": "Ready", "status": "True"}]},
    });
    match variant {
        1 => pod["status"] = json!({}),
        2 => pod["status"]["phase"] = json!("Failed"),
        3 => pod["spec"]["serviceAccountName"] = json!("api"),
        4 => pod["spec"]["containers"] = json!([{"ports": [{"containerPort": 81}]}]),
        5 => pod["metadata"]["annotations"] = json!({"concord.dev/proxy": "none"}),
        6 => pod["spec"]["nodeName"] = Value::Null,
        _ => {}
    }
    pod
}

fn service(namespace: &str, name: &str, variant: usize) -> Value {
    let mut spec =
        json!({"clusterIP": "10.96.0.1", "selector": {"app": name}, "ports": [{"port": 80}]});
    match variant {
        1 => spec["clusterIP"] = json!("None"),
        2 => spec["internalTrafficPolicy"] = json!("Local"),
        3 => spec["selector"] = json!({"app": "api"}),
        _ => {}
    }
    json!({"kind": "Service", "metadata": {"namespace": namespace, "name": name}, "spec": spec})
}

/// Returns a slice. Each endpoint has a host, and is ready, not ready or ending.
fn slice(namespace: &str, number: usize, service: &str, port: u16, all: &[(usize, u8)]) -> Value {
    let endpoints = Value::from_iter(all.iter().map(|&(host, state)| {
        let conditions = json!({"ready": state == 0, "terminating": state == 2});
        json!({"addresses": [address(host)], "nodeName": format!("n{}", host % 2), "conditions": conditions})
    }));
    json!({
        "kind": "EndpointSlice", "addressType": "IPv4", "ports": [{"port": port}], "endpoints": endpoints,
        "metadata": {"namespace": namespace, "name": number.to_string(), "labels": {"kubernetes.io/service-name": service}},
    })
}

fn objects() -> impl Strategy<Value = Value> {
    let place = || prop::bool::weighted(0.2).prop_map(|it| NAMESPACES[usize::from(it)]);
    let name = |count: usize| (0..count).prop_map(|it| NAMES[it]);
    let endpoints = prop::collection::vec((0..4_usize, 0..3_u8), 0..4);
    prop_oneof![
        1 => (place(), 79..81_u16).prop_map(|(name, port)| namespace(name, &port.to_string())),
        6 => (place(), 0..4_usize, name(3), 0..4_usize, 0..12_usize)
            .prop_map(|it| pod(it.0, it.1, it.2, it.3, it.4)),
        2 => (place(), name(2), 0..5_usize).prop_map(|it| service(it.0, it.1, it.2)),
        5 => (place(), 0..3_usize, name(2), 80..82_u16, endpoints)
            .prop_map(|it| slice(it.0, it.1, it.2, it.3, &it.4)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_incremental_result_equals_the_complete_one(
        steps in prop::collection::vec((objects(), prop::bool::weighted(0.85), any::<bool>()), 0..80),
    ) {
        let (mut world, mut owners) = (World::default(), Owners::new());
        for name in NAMESPACES {
            world.set(&namespace(name, ""), true);
        }
        for (object, exists, is_compared) in steps {
            world.set(&object, exists);
            if is_compared {
                world.settle();
                prop_assert_eq!(&world.instances, &world.complete(&mut owners));
                prop_assert_eq!(&world.owners, &owners);
            }
        }
    }
}

#[test]
fn a_changed_replica_of_a_large_service_is_the_only_work() {
    let mut world = World::default();
    world.set(&namespace("shop", ""), true);
    world.set(&service("shop", "api", 0), true);
    let mut endpoints = Vec::from_iter((0..500).map(|host| (host, 0)));
    for (number, part) in endpoints.chunks(100).enumerate() {
        world.set(&slice("shop", number, "api", 80, part), true);
    }
    (0..500).for_each(|host| world.set(&pod("shop", host, "api", host, 0), true));
    assert_eq!(world.settle(), 500);
    endpoints[7].1 = 2;
    for (object, exists) in [
        (slice("shop", 0, "api", 80, &endpoints[..100]), true),
        (pod("shop", 7, "api", 7, 0), false),
        (pod("shop", 500, "api", 500, 0), true),
    ] {
        world.set(&object, exists);
        assert_eq!((world.index.open_claims(), world.index.take_lists("")), (None, None));
        assert_eq!(world.settle(), 1);
    }
}
