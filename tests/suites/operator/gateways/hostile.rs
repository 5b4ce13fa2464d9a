//! A team in the mesh that may create Gateways, routes and Services.

use serde_json::json;

use super::{
    ENDPOINTS, Namespace, certificate, entry_indexes, listeners, wait_for_status, wait_until,
};
use crate::declared::decoded;
use crate::mesh_access::run_service;
use crate::world::World;

/// Tries to get a pod, an identity, a key and the traffic of others.
pub fn attacks(world: &World) {
    for name in ["evil", "bank"] {
        let metadata = json!({"name": name, "labels": {"concord.dev/mesh": "enabled"}});
        world.create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
    }
    let entry = json!({"Kind": "api-gateway", "Name": "machines", "Listeners": [{"Name": "a", "Port": 80, "Protocol": "http"}]});
    assert_eq!(world.consul("PUT", "/v1/config", &entry.to_string()).status, 200);
    let before = entry_indexes(world);
    let evil = Namespace { world, name: "evil" };
    keys(evil);
    pods(evil);
    identities(evil);
    traffic(evil);
    let mut after = entry_indexes(world);
    after.retain(|name, _| before.contains_key(name));
    assert_eq!(after, before, "the entries of others stay as they are");
}

fn keys(evil: Namespace<'_>) {
    let world = evil.world;
    // The grant is for the Gateway with the same name in another namespace.
    wait_for_status(world, &evil.gateway("edge", "vault"), "RefNotPermitted");
    assert!(world.call("GET", &evil.copy("edge"), None).is_err());

    world.secret(evil.name, "tls", &certificate());
    let taken = evil.copy("taken");
    world.secret(evil.name, taken.rsplit('/').next().expect("a name"), &json!({"a": "b"}));
    let before = world.call("GET", &taken, None);
    wait_for_status(world, &evil.gateway("taken", evil.name), "does not belong to this Gateway");
    assert_eq!(world.call("GET", &taken, None), before);
}

fn pods(evil: Namespace<'_>) {
    let infrastructure = json!({
        "labels": {"app": "chosen", "azure.workload.identity/use": "chosen"},
        "annotations": {"concord.dev/service-name": "chosen", "sidecar.istio.io/proxyImage": "chosen"},
    });
    let spec = json!({"gatewayClassName": "concord", "listeners": listeners(evil.name), "infrastructure": infrastructure});
    wait_for_status(evil.world, &evil.create("Gateway", "pod", &spec), "proxyImage");
    let deployment = wait_until(evil.world, &evil.deployment("pod"), |_| true);
    assert!(!deployment.to_string().contains("chosen"), "{deployment}");
}

fn identities(evil: Namespace<'_>) {
    let world = evil.world;
    run_service(world, "bank", "payments", "n1", "10.244.8.10");
    world.wait_for_consul("/v1/catalog/service/payments", |it| it.text().contains("10.244.8.10"));
    let machine = json!({"Node": "vm", "Address": "192.0.2.1", "Service": {"Service": "billing", "Port": 80}});
    assert_eq!(world.consul("PUT", "/v1/catalog/register", &machine.to_string()).status, 200);
    for name in ["payments", "billing", "machines", "consul"] {
        wait_for_status(world, &evil.gateway(name, evil.name), "observedGeneration");
    }
    let secrets = world.call("GET", &evil.core_path("secrets"), None);
    let secrets = secrets.expect("a list")["items"].take();
    let tokens =
        secrets.as_array().into_iter().flatten().filter_map(|it| it["data"]["token"].as_str());
    let tokens = Vec::from_iter(tokens.map(decoded));
    assert!(!tokens.is_empty(), "{secrets}");
    for token in tokens {
        assert_eq!(world.consul_as(&token, "GET", "/v1/acl/token/self", "").status, 200);
        for name in ["payments", "billing", "machines", "consul", "edge-concord__shop"] {
            let path = format!("/v1/agent/connect/ca/leaf/{name}");
            assert_eq!(world.consul_as(&token, "GET", &path, "").status, 403, "{name}");
        }
        for kind in ["http-route", "file-system-certificate"] {
            let visible = world.consul_as(&token, "GET", &format!("/v1/config/{kind}"), "").text();
            assert!(!visible.contains("shop"), "{visible}");
        }
    }
}

fn traffic(evil: Namespace<'_>) {
    let world = evil.world;
    let foreign = [
        Namespace { world, name: "shop" }.backend("private", "10.244.8.11"),
        json!({"group": "concord.dev", "kind": "MeshService", "name": "billing"}),
        json!({"group": "concord.dev", "kind": "CatalogService", "name": "billing"}),
    ];
    for (number, backend) in foreign.iter().enumerate() {
        wait_for_status(world, &evil.route(&format!("steal-{number}"), backend), "RefNotPermitted");
    }
    let spec = json!({"parentRefs": [{"name": "edge", "namespace": "shop"}]});
    wait_for_status(world, &evil.create("HTTPRoute", "capture", &spec), "NotAllowedByListeners");
    let routes = world.consul("GET", "/v1/config/http-route", "").text();
    assert!(["billing", "private", "capture"].iter().all(|it| !routes.contains(it)), "{routes}");
    assert!(!world.consul("GET", ENDPOINTS, "").text().contains("10.244.8.11"));
}
