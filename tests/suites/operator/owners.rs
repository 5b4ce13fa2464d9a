//! Tests of the instances that end with their pods. Each continues the one before it.

use serde_json::{Value, json};
use tests::eventually;

use super::operations::start_pod;
use super::world::{MANAGEMENT, TIMEOUT, World};

/// Namespace of the cluster.
const HOME: &str = "owners";
/// Memory limit of the operator in its manifest, in bytes.
const MEMORY_MAX: u64 = 256 << 20;

/// Creates a running pod, and returns its path.
fn run_pod(world: &World, metadata: &Value, address: &str, has_host_network: bool) -> String {
    let containers = json!([{"name": "main", "image": "any"}]);
    let spec = json!({"nodeName": "n1", "hostNetwork": has_host_network, "containers": containers, "terminationGracePeriodSeconds": 0});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    world.create(&pod);
    let path = format!("{}/{}", World::path(&pod), metadata["name"].as_str().expect("a name"));
    let status = json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]});
    world.patch(&format!("{path}/status"), &json!({"status": status}));
    path
}

fn register(world: &World, id: &str, address: &str) {
    let service = json!({"Name": "app", "ID": id, "Address": address}).to_string();
    let response = world.consul("PUT", "/v1/agent/service/register", &service);
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Runs a pod that registers its name as an ID, and returns its path.
fn run_application(world: &World, namespace: &str, name: &str, address: &str) -> String {
    let path =
        run_pod(world, &json!({"name": name, "namespace": namespace}), address, name == "host");
    register(world, name, address);
    path
}

/// Waits until exactly these instances exist. Those with an owner have a star.
fn has_instances(world: &World, wanted: &str) {
    eventually(wanted, TIMEOUT, || {
        let rows = world.consul("GET", "/v1/catalog/service/app", "").json();
        let describe = |row: &Value| {
            let star = if row["ServiceTaggedAddresses"]["owned-by"].is_null() { "" } else { "*" };
            format!("{}{star}", row["ServiceID"].as_str().unwrap_or_default())
        };
        let found = Vec::from_iter(rows.as_array().into_iter().flatten().map(describe)).join(" ");
        if found == wanted { Ok(()) } else { Err(found) }
    });
}

pub fn only_with_proof(world: &World) {
    world.trust("default");
    world.namespace(HOME);
    world.secret(HOME, "consul-bootstrap-acl-token", &json!({"token": MANAGEMENT}));
    world.create(&json!({
        "apiVersion": "concord.dev/v1alpha1", "kind": "ConsulCluster", "metadata": {"name": "consul", "namespace": HOME},
        "spec": {"server": {"replicas": 1}, "acl": {"enabled": true}},
    }));
    start_pod(world, HOME);
    register(world, "machine", "10.244.1.9");
    let host = run_application(world, HOME, "host", "10.244.1.1");
    let other = run_application(world, "default", "other", "10.244.1.2");
    let evicted = run_application(world, HOME, "evicted", "10.244.1.3");
    has_instances(world, "evicted* host machine other");
    world.delete(&host);
    world.patch(&format!("{evicted}/status"), &json!({"status": {"phase": "Failed"}}));
    has_instances(world, "host machine other");
    world.wait_for_consul("/v1/history?service=app", |it| it.text().contains("pod ended"));

    world.trust("*");
    has_instances(world, "host machine other*");
    world.stop_operator();
    world.delete(&other);
    run_pod(world, &json!({"name": "other", "namespace": "default"}), "10.244.1.2", false);
    register(world, "successor", "10.244.1.2");
    world.restart_operator();
    has_instances(world, "host machine successor*");
}

pub fn many_pods(world: &World) {
    const THREADS: usize = 8;
    let annotations = &json!({"note": "x".repeat(8000)});
    std::thread::scope(|scope| {
        for first in 0..THREADS {
            scope.spawn(move || {
                for number in (first..10_000).step_by(THREADS) {
                    let metadata = json!({"name": format!("pod-{number}"), "namespace": "default", "annotations": annotations});
                    run_pod(world, &metadata, &format!("10.245.{}.{}", number / 250, number % 250), false);
                }
            });
        }
    });
    let watching = world.operator_peak_bytes();
    world.stop_operator();
    world.delete("/api/v1/namespaces/default/pods/other");
    world.restart_operator();
    has_instances(world, "host machine");
    let listing = world.operator_peak_bytes();
    println!("peak memory: {} MiB, and {} MiB after a restart", watching >> 20, listing >> 20);
    assert!(watching.max(listing) < MEMORY_MAX);
}
