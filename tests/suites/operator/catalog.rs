//! Tests of the catalog sync in both directions.

use serde_json::{Value, json};

use super::world::{SERVER, World};

fn instances(response: &tests::http::Response) -> Vec<(String, String)> {
    let rows = response.json().as_array().cloned().unwrap_or_default();
    let row = |row: &Value| {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        (text(&row["Service"]["Address"]), text(&row["Checks"][0]["Status"]))
    };
    let mut found: Vec<(String, String)> = rows.iter().map(row).collect();
    found.sort();
    found
}

pub fn to_consul(world: &World) {
    let namespace = world.namespace("shop");
    let metadata = |name: &str| json!({"name": name, "namespace": namespace});
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": metadata("cart"),
        "spec": {"selector": {"app": "cart"}, "ports": [{"name": "http", "port": 80}]},
    });
    world.create(&service);
    let endpoint = |address: &str, ready: bool| json!({"addresses": [address], "conditions": {"ready": ready}});
    let mut slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata("cart-1"),
        "addressType": "IPv4", "ports": [{"name": "http", "port": 8080}],
        "endpoints": [endpoint("10.244.0.1", true), endpoint("10.244.0.2", true)],
    });
    slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": "cart"});
    world.create(&slice);
    let sync = world.ours(
        &namespace,
        "ConsulCatalogSync",
        "sync",
        json!({"toConsul": {"enabled": true, "tags": ["k8s"]}}),
    );
    let rendered = |wanted: &'static [(&'static str, &'static str)]| {
        world.wait_for_consul("/v1/health/service/cart", |response| {
            let found = instances(response);
            found.iter().map(|(address, status)| (&**address, &**status)).eq(wanted.iter().copied())
        });
    };
    rendered(&[("10.244.0.1", "passing"), ("10.244.0.2", "passing")]);
    let row = world.consul("GET", "/v1/catalog/service/cart?tag=k8s", "").json()[0].clone();
    assert_eq!(
        (&row["ServicePort"], &row["ServiceMeta"]["external-source"]),
        (&json!(8080), &json!("kubernetes"))
    );
    let node = row["Node"].as_str().expect("a node").to_owned();

    // An instance that another client registers on the same node must not be changed.
    let foreign = json!({"Node": node, "Address": "127.0.0.1", "Service": {"ID": "theirs", "Service": "theirs", "Port": 1}});
    assert_eq!(world.consul("PUT", "/v1/catalog/register", &foreign.to_string()).status, 200);
    let path = format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices/cart-1");
    world.patch(
        &path,
        &json!({"endpoints": [endpoint("10.244.0.2", false), endpoint("10.244.0.3", true)]}),
    );
    rendered(&[("10.244.0.2", "critical"), ("10.244.0.3", "passing")]);

    // A restarted operator must not remove anything before it has complete lists, and must repair
    // unwanted changes.
    world.restart_operator();
    let gone = json!({"Node": node, "ServiceID": format!("{namespace}/cart/10.244.0.3:8080")});
    assert_eq!(world.consul("PUT", "/v1/catalog/deregister", &gone.to_string()).status, 200);
    rendered(&[("10.244.0.2", "critical"), ("10.244.0.3", "passing")]);
    world.delete(&sync);
    rendered(&[]);
    assert_eq!(
        world.consul("GET", "/v1/catalog/service/theirs", "").json().as_array().map(Vec::len),
        Some(1)
    );
}

pub fn to_kubernetes(world: &World) {
    let namespace = world.namespace("legacy");
    let register = |address: &str, status: &str| {
        let id = format!("db-{address}");
        let body = json!({
            "Node": "old-machine", "Address": "192.0.2.1",
            "Service": {"ID": id, "Service": "db", "Address": address, "Port": 5432},
            "Check": {"CheckID": id, "Name": "up", "Status": status, "ServiceID": id},
        });
        assert_eq!(world.consul("PUT", "/v1/catalog/register", &body.to_string()).status, 200);
    };
    register("192.0.2.10", "passing");
    let taken = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "taken", "namespace": namespace},
        "spec": {"ports": [{"port": 1}]},
    });
    world.create(&taken);
    let other = json!({"Node": "old-machine", "Address": "192.0.2.1", "Service": {"Service": "taken", "Port": 2}});
    assert_eq!(world.consul("PUT", "/v1/catalog/register", &other.to_string()).status, 200);

    let spec = json!({"toKubernetes": {"enabled": true, "services": ["db", "taken"]}});
    let sync = world.ours(&namespace, "ConsulCatalogSync", "sync", spec);
    let status = world.wait_for(&sync, "Ready", "Synced")["status"].clone();
    assert!(
        status["skipped"][0].as_str().is_some_and(|text| text.starts_with("taken")),
        "{status}"
    );
    let port = world
        .call("GET", &format!("/api/v1/namespaces/{namespace}/services/taken"), None)
        .expect("it is there");
    assert_eq!(port["spec"]["ports"][0]["port"], 1, "a Service of others is left alone");
    let service = world
        .call("GET", &format!("/api/v1/namespaces/{namespace}/services/db"), None)
        .expect("a Service");
    assert_eq!(service["spec"]["ports"][0]["port"], 5432);
    assert!(service["spec"]["clusterIP"].is_string());
    let slices = format!(
        "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?labelSelector=kubernetes.io/service-name=db"
    );
    let rendered = |wanted: &[(&str, bool)]| {
        tests::eventually(&format!("{wanted:?}"), super::world::TIMEOUT, || {
            let list = world.call("GET", &slices, None)?;
            let endpoints = list["items"][0]["endpoints"].as_array().cloned().unwrap_or_default();
            let found = endpoints
                .iter()
                .map(|it| (it["addresses"][0].as_str(), it["conditions"]["ready"].as_bool()));
            let is_so =
                found.eq(wanted.iter().map(|(address, ready)| (Some(*address), Some(*ready))));
            if is_so { Ok(()) } else { Err(list.to_string()) }
        });
    };
    rendered(&[("192.0.2.10", true)]);
    register("192.0.2.11", "critical");
    rendered(&[("192.0.2.10", true), ("192.0.2.11", false)]);
    assert_eq!(
        world.consul("PUT", "/v1/catalog/deregister", r#"{"Node": "old-machine"}"#).status,
        200
    );
    world.wait_gone(&format!("/api/v1/namespaces/{namespace}/services/db"));
    world.delete(&sync);
}

pub fn reads_only_changes(world: &World) {
    let namespace = world.namespace("large");
    let labels = json!({"kubernetes.io/service-name": "many"});
    let metadata = json!({"name": "many", "namespace": namespace, "labels": labels});
    world.create(&json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": [{"port": 80}]}}));
    let endpoints = |count: usize| {
        Value::from_iter((1..=count).map(|at| json!({"addresses": [format!("10.244.9.{at}")]})))
    };
    let slice = world.create(&json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata,
        "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [],
    }));
    let relay = tests::relay::Relay::to(format!("{SERVER}:8500").parse().expect("an address"));
    let cluster = json!({"address": format!("http://{}", relay.address), "token": {"name": "management", "key": "token"}});
    let spec = json!({"cluster": cluster, "toConsul": {"enabled": true}});
    let sync = world.ours(&namespace, "ConsulCatalogSync", "sync", spec);
    let bytes = relay.bytes_per_change(|number| {
        let count = 100 + number;
        world.patch(
            &format!("{}/many", World::path(&slice)),
            &json!({"endpoints": endpoints(count)}),
        );
        world.wait_for_consul("/v1/health/service/many", |it| instances(it).len() == count);
    });
    assert!(bytes < 20_000, "{bytes} bytes");
    world.delete(&sync);
}
