//! Tests of `ConsulPeering` and `kubectl consul peer`, with two namespaces as the clusters.

use std::process::Command;

use serde_json::{Value, json};
use tests::eventually;

use super::operations::cluster;
use super::world::{SERVER, TIMEOUT, World};

const ACCEPT: &str = "/apis/concord.dev/v1alpha1/namespaces/peer-east/consulpeerings/west";
const DIAL: &str = "/apis/concord.dev/v1alpha1/namespaces/peer-west/consulpeerings/east";
const ISSUED: &str = "/api/v1/namespaces/peer-east/secrets/west-peering-token";
const COPIED: &str = "/api/v1/namespaces/peer-west/secrets/east-peering-token";

fn cluster_path(namespace: &str) -> String {
    format!("/apis/concord.dev/v1alpha1/namespaces/{namespace}/consulclusters/consul")
}

/// Runs the plug-in. Returns its progress, or its errors.
fn peer(world: &World) -> Result<String, String> {
    let output = Command::new(std::env::var_os("CONCORD_PLUGIN").expect("a program"))
        .args("peer --context test -n peer-east --context test -n peer-west".split(' '))
        .env("KUBECONFIG", world.dir.path().join("admin"))
        .output()
        .expect("it runs");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn data(world: &World, secret: &str) -> Value {
    eventually(secret, TIMEOUT, || world.call("GET", secret, None))["data"].clone()
}

pub fn lifecycle(world: &World) {
    let (_west, address) = world.start_peer("west");
    for namespace in ["peer-east", "peer-west"] {
        cluster(world, &world.namespace(namespace));
    }
    let pod = json!({"status": {"podIP": address, "podIPs": [{"ip": address}]}});
    world.patch("/api/v1/namespaces/peer-west/pods/consul-server-0/status", &pod);
    assert!(peer(world).unwrap_err().contains("set spec.peering.clusterName"));
    let east = json!({"clusterName": "east", "service": {"type": "LoadBalancer"}});
    world.patch(&cluster_path("peer-east"), &json!({"spec": {"peering": east}}));
    world.patch(&cluster_path("peer-west"), &json!({"spec": {"peering": {"clusterName": "west"}}}));
    let snapshot = world.consul("GET", "/v1/snapshot", "").body;

    // The load balancer has no address, then a dead one, and then the right one.
    let balance = |ip: &str| {
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
        let path = "/api/v1/namespaces/peer-east/services/consul-peering/status";
        eventually(path, TIMEOUT, || world.call("PATCH", path, Some(&status)));
    };
    std::thread::scope(|scope| {
        let command = scope.spawn(|| peer(world));
        world.wait_for(ACCEPT, "Ready", "NoAddress");
        balance("192.0.2.1");
        let down = world.wait_for(DIAL, "Ready", "LinkDown");
        assert!(down["status"]["conditions"].to_string().contains("192.0.2.1:8503"), "{down}");
        balance(SERVER);
        println!("{}", command.join().unwrap().unwrap());
    });

    // Neither the operator nor the command replaces a token that works.
    let token = data(world, ISSUED);
    let instance =
        json!({"Node": "shared", "Address": "10.1.0.7", "Service": {"Service": "shared"}});
    assert_eq!(world.consul("PUT", "/v1/catalog/register", &instance.to_string()).status, 200);
    let exports = json!({
        "Kind": "exported-services", "Name": "default",
        "Services": [{"Name": "shared", "Consumers": [{"Peer": "west"}]}],
    });
    assert_eq!(world.consul("PUT", "/v1/config", &exports.to_string()).status, 200);
    peer(world).unwrap();
    assert_eq!([&data(world, ISSUED), &data(world, COPIED)], [&token, &token]);
    for (path, field) in [(ACCEPT, "exportedServices"), (DIAL, "importedServices")] {
        eventually(field, TIMEOUT, || {
            let status = world.call("GET", path, None)?["status"].clone();
            let is_measured = status[field] == 1 && status["lastContact"].is_string();
            if is_measured { Ok(()) } else { Err(status.to_string()) }
        });
    }

    world.restore(&snapshot);
    world.wait_for(DIAL, "Ready", "Rejected");
    peer(world).expect("a link after a restore");

    world.delete(ACCEPT);
    world.wait_for(DIAL, "Ready", "Terminated");
    peer(world).expect("a link after its termination");

    world.delete(DIAL);
    world.delete(ACCEPT);
    world.wait_for_consul("/v1/peering/west", |response| response.status == 404);
    for namespace in ["peer-east", "peer-west"] {
        world.delete(&cluster_path(namespace));
    }
}

pub fn foreign(world: &World) {
    let namespace = world.namespace("peer-foreign");
    let create = |name: &str, role: &str, secret: &str| {
        let spec = json!({"role": role, "token": {"name": secret, "key": "token"}});
        world.ours(&namespace, "ConsulPeering", name, spec)
    };
    eventually("a token", TIMEOUT, || {
        let response = world.consul("POST", "/v1/peering/token", r#"{"PeerName": "manual"}"#);
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    let management = format!("/api/v1/namespaces/{namespace}/secrets/management");
    let state = || (world.consul("GET", "/v1/peerings", "").text(), data(world, &management));
    let before = state();
    for (path, reason) in [
        (create("manual", "Accept", "new"), "Exists"),
        (create("overwrite", "Accept", "management"), "Exists"),
        (create("invalid", "Dial", "management"), "Refused"),
        (create("missing", "Dial", "missing"), "NoToken"),
        (create("unstorable", "Accept", "?"), "KubernetesAPI"),
    ] {
        world.wait_for(&path, "Ready", reason);
        assert_eq!(state(), before);
        world.delete(&path);
    }
    assert_eq!(state(), before);
    assert_eq!(world.consul_as("", "GET", "/v1/internal/peering-link/manual", "").status, 403);
    world.consul("DELETE", "/v1/peering/manual", "");
}
