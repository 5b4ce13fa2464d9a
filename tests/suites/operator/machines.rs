//! Tests of `spec.externalServers` and of `kubectl consul join-config`.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::{Value, json};
use tests::{eventually, text_of};

use super::declared::decoded;
use super::mistakes::wait_for_field;
use super::problems::{cluster, wait_for_condition};
use super::world::{MANAGEMENT, SERVER, TIMEOUT, World};

const GOSSIP_KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";
const NODE: &str = "worker-9";

/// Creates a ready pod of the cluster `c`, for which the tests' server agent responds.
fn start_pod(world: &World, namespace: &str, component: &str, host_port: u16) {
    let labels = json!({
        "app.kubernetes.io/name": "concord", "app.kubernetes.io/instance": "c", "app.kubernetes.io/component": component,
    });
    let agent = json!({"name": "consul", "image": "concord:test", "ports": [{"containerPort": 8301, "hostPort": host_port}]});
    let pod = world.create(&json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": component, "namespace": namespace, "labels": labels},
        "spec": {"nodeName": NODE, "containers": [agent]},
    }));
    let status = json!({
        "phase": "Running", "podIP": SERVER, "hostIP": "192.0.2.1", "conditions": [{"type": "Ready", "status": "True"}],
    });
    world.patch(&format!("{}/{component}/status", World::path(&pod)), &json!({"status": status}));
}

fn client_only(world: &World, namespace: &str, token: &Value) -> String {
    world.secret(namespace, "outside", &json!({"key": GOSSIP_KEY, "token": token}));
    let spec = json!({
        "externalServers": {"join": [SERVER]}, "deletionPolicy": "Delete", "tls": {"mode": "None"},
        "server": {"replicas": 3}, "client": {"enabled": true},
        "gossip": {"secretRef": {"name": "outside", "key": "key"}},
        "acl": {"enabled": true, "agentToken": {"name": "outside", "key": "token"}},
    });
    cluster(world, namespace, "c", &spec)
}

pub fn external_servers(world: &World) {
    let namespace = world.namespace("client-only");
    let core = format!("/api/v1/namespaces/{namespace}");
    let identity = json!({"NodeIdentities": [{"NodeName": NODE, "Datacenter": "dc1"}]});
    let token = world.consul("PUT", "/v1/acl/token", &identity.to_string()).json();
    // An earlier cluster has left this Secret.
    world.secret(&namespace, "c-bootstrap-acl-token", &json!({"token": MANAGEMENT}));
    let path = client_only(world, &namespace, &token["SecretID"]);
    wait_for_condition(world, &path, "Ready", "False", "no client agent runs");
    start_pod(world, &namespace, "client", 9311);
    let apps = format!("/apis/apps/v1/namespaces/{namespace}");
    let status = json!({"observedGeneration": 1, "desiredNumberScheduled": 1, "numberReady": 1, "updatedNumberScheduled": 1});
    world.patch(&format!("{apps}/daemonsets/c-client/status"), &json!({"status": status}));
    world.wait_for(&path, "Ready", "NotRegistered");
    let node = json!({"Node": NODE, "Address": "192.0.2.1", "NodeMeta": {"concord-cluster": "client-only/c"}});
    world.consul("PUT", "/v1/catalog/register", &node.to_string());
    let ready = world.wait_for(&path, "Ready", "ClusterHealthy");
    assert_eq!(ready["status"]["leader"], format!("{SERVER}:8300"));
    assert_eq!(
        world.call("GET", &format!("{apps}/statefulsets"), None).expect("a list")["items"],
        json!([])
    );

    let named = json!({"name": "c", "token": {"name": "management", "key": "token"}});
    let store = json!({"volume": {"claim": "disk"}});
    for (kind, spec) in [
        ("ConsulOperation", json!({"cluster": named, "action": "TransferLeader"})),
        (
            "ConsulRestore",
            json!({"cluster": named, "store": store, "file": "a.snap", "confirm": "c"}),
        ),
    ] {
        let refused = world.ours(&namespace, kind, "refused", spec);
        let ended = wait_for_field(world, &refused, "/status/phase", &json!("Failed"));
        assert!(ended["status"].to_string().contains("spec.externalServers"), "{ended}");
    }
    let key = json!({"cluster": {"name": "c"}, "key": "external", "value": "a"});
    let key = world.ours(&namespace, "ConsulKV", "key", key);
    world.wait_for(&key, "Ready", "Refused");
    world.patch(&key, &json!({"spec": {"cluster": named}}));
    world.wait_for_consul("/v1/kv/external?raw", |response| response.text() == "a");
    world.delete(&key);
    let removal = world.call("PATCH", &path, Some(&json!({"spec": {"externalServers": null}})));
    assert!(removal.expect_err("refused").contains("cannot be added or removed"));

    world.patch(&format!("{core}/secrets/outside"), &json!({"stringData": {"token": MANAGEMENT}}));
    let accessor = token["AccessorID"].as_str().expect("an ID");
    world.consul("DELETE", &format!("/v1/acl/token/{accessor}"), "");
    wait_for_condition(world, &path, "Stalled", "True", "no access to ACLs");
    world.wait_for(&path, "ACLReady", "UnsuitableToken");
    let secret =
        |name: &str| world.call("GET", &format!("{core}/secrets/{name}"), None).expect("a Secret");
    let settings =
        decoded(secret("c-client-settings")["data"]["secret.json"].as_str().expect("a file"));
    assert!(settings.contains(GOSSIP_KEY) && !settings.contains(MANAGEMENT), "{settings}");
    assert!(secret("c-bootstrap-acl-token")["metadata"]["ownerReferences"].is_null());
    world.delete(&path);
    world.consul("PUT", "/v1/catalog/deregister", &json!({"Node": NODE}).to_string());
}

pub fn retained_data(world: &World) {
    let namespace = world.namespace("retained");
    let labels = json!({
        "app.kubernetes.io/name": "concord", "app.kubernetes.io/instance": "c", "app.kubernetes.io/component": "server",
    });
    let claim = world.create(&json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data-c-server-0", "namespace": namespace, "labels": labels},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    }));
    let path = client_only(world, &namespace, &json!("token"));
    wait_for_condition(world, &path, "Stalled", "True", "remain from an earlier cluster");
    assert_eq!(
        world.call("GET", &format!("{}/data-c-server-0", World::path(&claim)), None),
        Ok(claim)
    );
    world.delete(&path);
}

pub fn join_config(world: &World) {
    let namespace = world.namespace("machines");
    world.secret(&namespace, "c-bootstrap-acl-token", &json!({"token": MANAGEMENT}));
    let path = cluster(world, &namespace, "c", &json!({"acl": {"enabled": true}}));
    let settings = format!("/api/v1/namespaces/{namespace}/secrets/c-server-settings");
    eventually("the settings", TIMEOUT, || world.call("GET", &settings, None));
    let join = |words: &[&str]| {
        let mut command = Command::new(std::env::var_os("CONCORD_PLUGIN").expect("a program"));
        command.args(["join-config", "-n", &namespace]).args(words).current_dir(world.dir.path());
        let output =
            command.env("KUBECONFIG", world.dir.path().join("admin")).output().expect("it runs");
        output
            .status
            .success()
            .then_some(())
            .ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(join(&["vm"]).expect_err("refused").contains("spec.server.network"));
    // The operator must not change the ACLs that other tests use.
    world.patch(&path, &json!({"spec": {"paused": true, "server": {"network": "HostPort"}}}));
    world.wait_for(&path, "Paused", "Requested");
    start_pod(world, &namespace, "server", 9301);
    assert!(join(&[NODE]).expect_err("refused").contains("choose another one"));
    join(&["vm", "--service=billing"]).expect("files");
    let file = world.dir.path().join("vm/join.json");
    let text = text_of(&file);
    join(&["vm"]).expect("files");
    assert!(text == text_of(&file) && !text.contains(MANAGEMENT), "{text}");
    assert_eq!(file.metadata().expect("a file").permissions().mode() & 0o777, 0o600);
    let settings: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(settings["retry_join"], json!(["192.0.2.1:9301"]));
    let token = settings["acl"]["tokens"]["agent"].as_str().expect("a token");
    let register = |node: &str, service: &str| {
        let body = json!({"Node": node, "Address": "192.0.2.2", "Service": {"Service": service}});
        world.consul_as(token, "PUT", "/v1/catalog/register", &body.to_string()).status
    };
    assert_eq!(
        [register("vm", "billing"), register("vm", "web"), register("vm-2", "billing")],
        [200, 403, 403]
    );
    world.delete(&format!(
        "/apis/concord.dev/v1alpha1/namespaces/{namespace}/consulacltokens/c-node-vm"
    ));
    assert_eq!(register("vm", "billing"), 403);
    world.delete(&path);
    world.consul("PUT", "/v1/catalog/deregister", r#"{"Node": "vm"}"#);
}
