//! Tests that Consul agrees with Kubernetes after a restore, and of slow transfers.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use tests::eventually;

use super::kubelet::run_pod;
use super::world::{SERVER, TIMEOUT, World};

fn synced(world: &World, namespace: &str, kind: &str, name: &str, spec: Value) -> String {
    let path = world.ours(namespace, kind, name, spec);
    world.wait_for(&path, "Ready", "Synced");
    path
}

fn entry(kind: &str, name: &str, entry: &Value) -> Value {
    json!({"kind": kind, "name": name, "entry": entry})
}

fn intention(source: &str, destination: &str, action: &str) -> Value {
    json!({"source": source, "destination": destination, "action": action})
}

/// Returns the sources of the intentions of a destination, sorted by name.
fn sources(world: &World, destination: &str) -> Vec<String> {
    let response = world.consul("GET", &format!("/v1/config/service-intentions/{destination}"), "");
    let entry = if response.status == 200 { response.json() } else { Value::Null };
    let all = entry["Sources"].as_array().into_iter().flatten();
    let mut names = Vec::from_iter(all.map(|it| it["Name"].as_str().expect("a name").to_owned()));
    names.sort();
    names
}

fn has_sources(world: &World, destination: &str, expected: &[&str]) {
    eventually(&format!("the sources of {destination}"), TIMEOUT, || {
        let found = sources(world, destination);
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// Waits until the record of a namespace lists these objects. Returns its path.
fn lists(world: &World, namespace: &str, expected: &[&str]) -> String {
    let all = format!("/apis/concord.dev/v1alpha1/namespaces/{namespace}/consulobjectrecords");
    eventually("the leftovers", TIMEOUT, || {
        let record = world.call("GET", &all, None)?["items"][0].take();
        let listed = record["status"]["leftovers"].as_array().into_iter().flatten();
        let mut found = Vec::from_iter(listed.filter_map(|it| it["object"].as_str()));
        found.sort_unstable();
        let name = record["metadata"]["name"].as_str().ok_or("no record")?;
        if found == expected {
            Ok(format!("{all}/{name}"))
        } else {
            Err(record["status"].to_string())
        }
    })
}

/// Declares permissions and routing. Returns each resource with the path of its object in Consul,
/// in an order in which they can be deleted.
fn revocable(world: &World, namespace: &str) -> Vec<(String, String)> {
    let key = tests::jwt::Signer::new().public_key;
    let rule =
        json!({"authMethod": "back", "selector": "", "bindType": "service", "bindName": "back"});
    let splits = json!({"Splits": [{"Weight": 100}]});
    let mut all = Vec::new();
    for (kind, spec, stored) in [
        ("ConsulACLPolicy", json!({"rules": "mesh = \"write\""}), "acl/policy/ID"),
        ("ConsulACLRole", json!({"policies": ["back"]}), "acl/role/ID"),
        ("ConsulACLToken", json!({"roles": ["back"]}), "acl/token/ID"),
        (
            "ConsulACLAuthMethod",
            json!({"type": "jwt", "config": {"JWTValidationPubKeys": [key]}}),
            "acl/auth-method/ID",
        ),
        ("ConsulACLBindingRule", rule, "acl/binding-rule/ID"),
        ("ConsulIntention", intention("web", "back", "allow"), "connect/intentions/ID"),
        (
            "ConsulConfigEntry",
            entry("service-splitter", "back", &splits),
            "config/service-splitter/back",
        ),
    ] {
        let path = world.ours(namespace, kind, "back", spec);
        let status = world.wait_for(&path, "Ready", "Synced")["status"].take();
        let stored = stored.replace("ID", status["id"].as_str().unwrap_or_default());
        all.insert(0, (path, format!("/v1/{stored}")));
    }
    all
}

/// Checks that a `ConsulRestore` brings back data and denials, but no permissions and no routing.
pub fn deleted_resources(world: &World) {
    let (namespace, volume) = (world.namespace("back"), tempfile::tempdir().expect("a folder"));
    let declare = |kind, name, spec| synced(world, &namespace, kind, name, spec);
    let http = entry("service-defaults", "back", &json!({"Protocol": "http"}));
    let defaults = declare("ConsulConfigEntry", "defaults", http);
    let revocable = revocable(world, &namespace);
    let key = json!({"key": "back", "value": "data"});
    let mut retained = intention("retained", "back", "allow");
    retained["management"] = json!({"deletion": "Retain"});
    let others = [
        defaults,
        declare("ConsulKV", "key", key.clone()),
        declare("ConsulIntention", "denial", intention("evil", "back", "deny")),
        declare("ConsulIntention", "retained", retained),
    ];
    let peering = json!({"role": "Accept", "token": {"name": "peer", "key": "token"}});
    let peering = world.ours(&namespace, "ConsulPeering", "back", peering);
    world.wait_for(&peering, "TokenReady", "Current");
    let store = json!({"volume": {"claim": "disk"}});
    let backup = world.ours(&namespace, "ConsulBackup", "b", json!({"store": store}));
    run_pod(world, &namespace, "b-backup-1", volume.path());
    world.wait_for(&backup, "Complete", "Succeeded");

    revocable.iter().for_each(|(path, _)| world.delete(path));
    others.iter().chain([&peering]).for_each(|path| world.delete(path));
    world.restart_operator();
    let spec = json!({"backup": "b", "confirm": format!("http://{SERVER}:8500")});
    let restore = world.ours(&namespace, "ConsulRestore", "r", spec);
    run_pod(world, &namespace, "r-restore-1", volume.path());
    world.wait_for(&restore, "Complete", "Succeeded");

    for (_, stored) in &revocable {
        world.wait_for_consul(stored, |response| [403, 404].contains(&response.status));
    }
    world.wait_for_consul("/v1/peering/back", |response| response.status == 404);
    let listed = [
        "intention evil => back",
        "intention retained => back",
        "key back",
        "service-defaults back",
    ];
    let record = lists(world, &namespace, &listed);
    world.wait_for(&record, "Ready", "Leftovers");
    assert_eq!(sources(world, "back"), ["evil", "retained"]);
    assert_eq!(world.consul("GET", "/v1/kv/back?raw", "").text(), "data");

    // Each remedy ends the report.
    declare("ConsulKV", "again", key);
    world.consul("DELETE", "/v1/config/service-intentions/back", "");
    lists(world, &namespace, &["service-defaults back"]);
    world.patch(&record, &json!({"spec": {"objects": []}}));
    world.wait_for(&record, "Ready", "NoLeftovers");
}

/// Checks that only the deleted objects go, if a snapshot is restored by hand while no operator
/// runs.
pub fn changed_resources(world: &World) {
    let (old, new) = (world.namespace("moved-from"), world.namespace("moved-to"));
    let declare = |namespace: &str, kind, name, spec| synced(world, namespace, kind, name, spec);
    let source = |name: &str, action: &str| json!({"Name": name, "Action": action});
    let with = |all: &[Value]| entry("service-intentions", "mixed", &json!({"Sources": all}));
    let all = [source("early", "allow"), source("late", "allow"), source("evil", "deny")];
    let mixed = declare(&old, "ConsulConfigEntry", "mixed", with(&all));
    let policy = json!({"name": "moved", "rules": "mesh = \"read\""});
    let moved = declare(&old, "ConsulACLPolicy", "moved", policy.clone());
    let resolver = |name| entry("service-resolver", name, &json!({"ConnectTimeout": "3s"}));
    let [manual, edited] =
        ["manual", "edited"].map(|name| declare(&old, "ConsulConfigEntry", name, resolver(name)));
    let stored = |name: &str| format!("/v1/config/service-resolver/{name}");
    let write = |name: &str| {
        let body = json!({"Kind": "service-resolver", "Name": name, "ConnectTimeout": "4s"});
        assert_eq!(world.consul("PUT", "/v1/config", &body.to_string()).status, 200);
    };
    world.delete(&manual);
    write("manual");
    let snapshot = world.consul("GET", "/v1/snapshot", "").body;

    world.patch(&mixed, &json!({"spec": with(&all[1..])}));
    has_sources(world, "mixed", &["evil", "late"]);
    [&mixed, &moved, &edited].into_iter().for_each(|path| world.delete(path));
    // Its repair changes the entry in which the deleted intentions come back.
    declare(&old, "ConsulIntention", "newer", intention("newer", "mixed", "allow"));
    let moved = declare(&new, "ConsulACLPolicy", "renamed", policy);
    let record = lists(world, &old, &[]);
    eventually("the end of the deletion", TIMEOUT, || {
        let rows = world.call("GET", &record, None)?["spec"]["objects"].take();
        let mut all = rows.as_array().into_iter().flatten();
        let is_taken_back =
            all.any(|it| it["object"]["name"] == "moved" && it["declaredBy"].is_string());
        if is_taken_back { Ok(()) } else { Err(rows.to_string()) }
    });
    world.stop_operator();
    // The servers would otherwise keep the permissions deleted themselves.
    world.restore_with("?revive", &snapshot);
    write("edited");
    let id = || world.consul("GET", "/v1/acl/policy/name/moved", "").json()["ID"].take();
    let restored = id();
    world.restart_operator();

    has_sources(world, "mixed", &["evil", "newer"]);
    lists(world, &old, &["intention evil => mixed", "service-resolver edited"]);
    assert_eq!(
        ["manual", "edited"].map(|it| world.consul("GET", &stored(it), "").status),
        [200; 2]
    );
    world.wait_for(&moved, "Ready", "Synced");
    assert_eq!(id(), restored);
}

/// Checks that concurrent deletions lose no entry of the record.
pub fn pruned_at_once(world: &World) {
    let namespace = world.namespace("pruned-at-once");
    let paths = Vec::from_iter((0..30).map(|number| {
        let name = format!("pruned-{number}");
        let spec = entry("service-resolver", &name, &json!({"ConnectTimeout": "3s"}));
        world.ours(&namespace, "ConsulConfigEntry", &name, spec)
    }));
    for path in &paths {
        world.wait_for(path, "Ready", "Synced");
    }
    for path in &paths {
        world.call("DELETE", path, None).expect("a resource");
    }
    paths.iter().for_each(|path| world.wait_gone(path));
    let record = world.call("GET", &lists(world, &namespace, &[]), None).expect("a record");
    let rows = record["spec"]["objects"].as_array().expect("a list");
    let complete = rows.iter().filter(|it| it["version"]["createIndex"].as_u64() > Some(0));
    assert_eq!(complete.count(), paths.len(), "{rows:?}");
}

/// Sends a key, and then pads the response for 15 seconds, in pieces of a size.
fn serve_slowly(mut stream: TcpStream, bytes: usize) -> std::io::Result<()> {
    const PIECES: usize = 60;
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
    let key = json!([{"Key": "slow", "Value": "YQ==", "ModifyIndex": 5}]).to_string();
    let length = key.len() + PIECES * bytes;
    write!(
        stream,
        "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{key}"
    )?;
    for _ in 0..PIECES {
        std::thread::sleep(Duration::from_millis(250));
        stream.write_all(&vec![b' '; bytes])?;
    }
    Ok(())
}

/// Checks that the operator waits for a response that progresses, and that a backup may take hours.
pub fn slow_transfers(world: &World) {
    let namespace = world.namespace("slow");
    let [steady, trickling] = [("steady", 16 << 10), ("trickling", 1)].map(|(name, bytes)| {
        let listener = TcpListener::bind((SERVER, 0)).expect("a free port");
        let address = format!("http://{}", listener.local_addr().expect("an address"));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                std::thread::spawn(move || serve_slowly(stream, bytes));
            }
        });
        let spec = json!({"cluster": {"address": address}, "key": "slow", "value": "a", "management": {"repairSeconds": 3600}});
        world.ours(&namespace, "ConsulKV", name, spec)
    });
    world.wait_for(&steady, "Ready", "Synced");
    world.wait_for(&trickling, "Ready", "Unreachable");
    world.delete(&trickling);

    world.ours(&namespace, "ConsulBackup", "b", json!({"store": {"volume": {"claim": "disk"}}}));
    let path = format!("/api/v1/namespaces/{namespace}/pods/b-backup-1");
    let pod = eventually("the pod", TIMEOUT, || world.call("GET", &path, None));
    assert_eq!(pod["spec"]["activeDeadlineSeconds"], 24 * 3600);
}
