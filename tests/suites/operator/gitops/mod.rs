//! Tests of what GitOps tools do with resources: revert, rename and prune them in any order.

pub mod generated;
mod subjects;

use serde_json::{Value, json};

use super::world::World;

/// Waits until a resource is ready, and returns the ID of its object.
fn id(world: &World, path: &str) -> String {
    world.wait_for(path, "Ready", "Synced")["status"]["id"].as_str().expect("an ID").to_owned()
}

/// Checks that a token reports a deleted policy and gets it back, without waiting for its interval.
pub fn reverted_policy(world: &World) {
    let namespace = world.namespace("reverted");
    let apply = || {
        world.ours(&namespace, "ConsulACLPolicy", "reverted", json!({"rules": "mesh = \"read\""}))
    };
    let policy = apply();
    let spec = json!({"policies": ["reverted"], "management": {"repairSeconds": 3600}});
    let token = world.ours(&namespace, "ConsulACLToken", "token", spec);
    let stored = format!("/v1/acl/token/{}", id(world, &token));
    world.delete(&policy);
    world.wait_for(&token, "Ready", "Refused");
    apply();
    world.wait_for(&token, "Ready", "Synced");
    assert_eq!(world.consul("GET", &stored, "").json()["Policies"][0]["Name"], "reverted");

    // A new Secret has a new token, and the previous one ends.
    let secret = format!("/api/v1/namespaces/{namespace}/secrets/token");
    world.call("DELETE", &secret, None).expect("a Secret");
    world.patch(&token, &json!({"spec": {"description": "rotated"}}));
    world.wait_for_consul(&stored, |response| response.status != 200);
    world.delete(&token);
    world.delete(&policy);
}

/// Checks that a policy and a token survive when their resources are renamed and changed at once.
pub fn renamed_resources(world: &World) {
    let namespace = world.namespace("renamed");
    for (kind, spec) in [
        ("ConsulACLPolicy", json!({"name": "renamed", "rules": "mesh = \"read\""})),
        ("ConsulACLToken", json!({"secretName": "renamed"})),
    ] {
        let apply = |name: &str| {
            let mut spec = spec.clone();
            spec["description"] = Value::from(name);
            world.ours(&namespace, kind, name, spec)
        };
        let old = apply("old");
        let before = id(world, &old);
        let new = apply("new");
        world.delete(&old);
        assert_eq!(id(world, &new), before, "{kind}");
        world.delete(&new);
    }
}

/// Checks that an entry is deleted after the one that needs it, if it is pruned first.
pub fn pruned_too_early(world: &World) {
    let namespace = world.namespace("pruned");
    let entries = [
        ("service-defaults", json!({"Protocol": "http"})),
        ("service-splitter", json!({"Splits": [{"Weight": 100}]})),
    ];
    let [defaults, splitter] = entries.map(|(kind, entry)| {
        let spec = json!({"kind": kind, "name": "pruned", "entry": entry});
        let path = world.ours(&namespace, "ConsulConfigEntry", kind, spec);
        world.wait_for(&path, "Ready", "Synced");
        path
    });
    world.call("DELETE", &defaults, None).expect("a resource");
    world.wait_for(&defaults, "Ready", "InUse");
    world.delete(&splitter);
    world.wait_gone(&defaults);
    assert_eq!(world.consul("GET", "/v1/config/service-defaults/pruned", "").status, 404);
}
