//! The Services of a cluster.

use model::mesh_pod::METRICS_PORT;
use operator_api::names::{
    Names, PORT_DNS, PORT_GRPC, PORT_HTTP, PORT_HTTPS, PORT_RPC, PORT_SERF_LAN,
};
use operator_api::{ConsulClusterSpec, HttpMode};
use serde_json::{Value, json};

/// Returns the headless Service. It includes server pods that are not ready, because servers need
/// each other to become ready.
pub fn headless(names: &Names, spec: &ConsulClusterSpec) -> Value {
    let mut ports = http_ports(spec);
    ports.extend([
        port("rpc", PORT_RPC, PORT_RPC, "TCP"),
        port("serf-lan-tcp", PORT_SERF_LAN, PORT_SERF_LAN, "TCP"),
        port("serf-lan-udp", PORT_SERF_LAN, PORT_SERF_LAN, "UDP"),
    ]);
    service(
        names,
        &names.server(),
        "server",
        &json!({
            "clusterIP": "None",
            "publishNotReadyAddresses": true,
            "selector": names.component_selector("server"),
            "ports": ports,
        }),
    )
}

/// Returns the Service with the cluster's name, for the HTTP API of the servers.
pub fn http(names: &Names, spec: &ConsulClusterSpec) -> Value {
    let desired = &spec.services.http;
    let mut object = service(
        names,
        &names.http_service(),
        "server",
        &json!({
            "type": desired.type_,
            "selector": names.component_selector("server"),
            "ports": http_ports(spec),
        }),
    );
    if !desired.annotations.is_empty() {
        object["metadata"]["annotations"] = json!(desired.annotations);
    }
    object
}

/// Returns the Service that routes only to the client agent on the caller's node.
pub fn agent(names: &Names, spec: &ConsulClusterSpec) -> Value {
    let mut ports = http_ports(spec);
    ports.extend([
        port("grpc", PORT_GRPC, PORT_GRPC, "TCP"),
        port("dns", PORT_DNS, PORT_DNS, "UDP"),
        port("dns-tcp", PORT_DNS, PORT_DNS, "TCP"),
    ]);
    service(
        names,
        &names.agent_service(),
        "client",
        &json!({
            "internalTrafficPolicy": "Local",
            "selector": names.component_selector("client"),
            "ports": ports,
        }),
    )
}

/// Returns the Service for DNS on port 53; every agent serves it.
pub fn dns(names: &Names, spec: &ConsulClusterSpec) -> Value {
    let desired = &spec.dns.service;
    let mut object = service(
        names,
        &names.dns_service(),
        "dns",
        &json!({
            "selector": names.selector(),
            // The selector includes the node proxies, which have no ports with these names.
            "ports": [
                {"name": "dns", "port": 53, "targetPort": "dns", "protocol": "UDP"},
                {"name": "dns-tcp", "port": 53, "targetPort": "dns-tcp", "protocol": "TCP"},
            ],
        }),
    );
    if let Some(address) = &desired.cluster_ip {
        object["spec"]["clusterIP"] = address.clone().into();
    }
    if !desired.annotations.is_empty() {
        object["metadata"]["annotations"] = json!(desired.annotations);
    }
    object
}

/// Returns the Service for the metrics of the node proxies. As long as its name resolves, they know
/// that the mesh exists.
pub fn mesh(names: &Names) -> Value {
    let ports = [port("metrics", METRICS_PORT, METRICS_PORT, "TCP")];
    service(
        names,
        &names.mesh(),
        "mesh",
        &json!({"selector": names.component_selector("mesh"), "ports": ports}),
    )
}

fn http_ports(spec: &ConsulClusterSpec) -> Vec<Value> {
    let mut ports = vec![port("http", PORT_HTTP, PORT_HTTP, "TCP")];
    if spec.tls.http == HttpMode::Both {
        ports.push(port("https", PORT_HTTPS, PORT_HTTPS, "TCP"));
    }
    ports
}

fn service(names: &Names, name: &str, component: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "labels": names.labels(component)},
        "spec": spec,
    })
}

fn port(name: &str, port: u16, target: u16, protocol: &str) -> Value {
    json!({"name": name, "port": port, "targetPort": target, "protocol": protocol})
}
