//! Settings of proxies and gateways, and the validation of these services.
//!
//! The catalog stores the settings as JSON ([`NodeService::proxy`]); these types are used to read them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Map;

use crate::service::null_as_default;
use crate::service_kind::{API_GATEWAY, CONNECT_PROXY, INGRESS_GATEWAY, MESH_GATEWAY, TERMINATING_GATEWAY};
use crate::{ChainGateway, Json, NodeService, ServiceName};

/// Version of Envoy that the tests run.
pub const ENVOY_VERSION: &str = "1.40.2";

/// Default address of an upstream.
const LOCAL_ADDRESS: &str = "127.0.0.1";

/// Fields of a line in the access log of a proxy, with the command of Envoy for each.
pub const ACCESS_LOG_FIELDS: [(&str, &str); 21] = [
    ("start_time", "%START_TIME%"),
    ("route_name", "%ROUTE_NAME%"),
    ("method", "%REQ(:METHOD)%"),
    ("path", "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%"),
    ("protocol", "%PROTOCOL%"),
    ("response_code", "%RESPONSE_CODE%"),
    ("response_flags", "%RESPONSE_FLAGS%"),
    ("response_code_details", "%RESPONSE_CODE_DETAILS%"),
    ("connection_termination_details", "%CONNECTION_TERMINATION_DETAILS%"),
    ("bytes_received", "%BYTES_RECEIVED%"),
    ("bytes_sent", "%BYTES_SENT%"),
    ("duration", "%DURATION%"),
    ("user_agent", "%REQ(USER-AGENT)%"),
    ("request_id", "%REQ(X-REQUEST-ID)%"),
    ("authority", "%REQ(:AUTHORITY)%"),
    ("upstream_host", "%UPSTREAM_HOST%"),
    ("upstream_cluster", "%UPSTREAM_CLUSTER%"),
    ("downstream_remote_address", "%DOWNSTREAM_REMOTE_ADDRESS%"),
    ("downstream_peer_uri", "%DOWNSTREAM_PEER_URI_SAN%"),
    // `allowed` or `denied` by intentions that are only tried.
    ("dry_run", "%DYNAMIC_METADATA(envoy.filters.http.rbac:shadow_engine_result)%"),
    ("upstream_transport_failure_reason", "%UPSTREAM_TRANSPORT_FAILURE_REASON%"),
];

/// Proxy settings that Concord uses.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxySettings {
    /// Name of the proxied service.
    #[serde(deserialize_with = "null_as_default")]
    pub destination_service_name: String,
    /// ID of the proxied service instance.
    #[serde(rename = "DestinationServiceID", deserialize_with = "null_as_default")]
    pub destination_service_id: String,
    /// Address of the proxied instance.
    #[serde(deserialize_with = "null_as_default")]
    pub local_service_address: String,
    /// Port of the proxied instance.
    #[serde(deserialize_with = "null_as_default")]
    pub local_service_port: i64,
    /// Unix socket of the proxied instance.
    #[serde(deserialize_with = "null_as_default")]
    pub local_service_socket_path: String,
    /// `transparent`, `direct`, or empty to use the value in the config entries.
    #[serde(deserialize_with = "null_as_default")]
    pub mode: String,
    /// Upstream services of the proxy.
    #[serde(deserialize_with = "null_as_default")]
    pub upstreams: Vec<Upstream>,
    /// Paths that are exposed outside of the mesh.
    #[serde(deserialize_with = "null_as_default")]
    pub expose: Expose,
    /// Use of mesh gateways for upstreams that do not specify it.
    #[serde(deserialize_with = "null_as_default")]
    pub mesh_gateway: ChainGateway,
}

/// Upstream service that a proxy provides on a local port.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Upstream {
    /// `service` or `prepared_query`.
    pub destination_type: String,
    /// Namespace of the service.
    pub destination_namespace: String,
    /// Cluster peer that exports the service.
    pub destination_peer: String,
    /// Name of the service or query.
    pub destination_name: String,
    /// Datacenter of the service.
    pub datacenter: String,
    /// Address to listen on; defaults to localhost.
    pub local_bind_address: String,
    /// Port to listen on.
    pub local_bind_port: i64,
    /// Unix socket to listen on, as an alternative to an address and port.
    pub local_bind_socket_path: String,
    /// Use of mesh gateways.
    #[serde(deserialize_with = "null_as_default")]
    pub mesh_gateway: ChainGateway,
    /// True if the upstream was created from config entries, for transparent proxies that need no port.
    pub centrally_configured: bool,
}

/// Paths that a proxy exposes outside of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Expose {
    /// HTTP paths.
    #[serde(deserialize_with = "null_as_default")]
    pub paths: Vec<ExposedPath>,
}

/// Path exposed outside of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExposedPath {
    /// Listener port of the proxy for this path.
    #[serde(skip_serializing_if = "is_zero")]
    pub listener_port: i64,
    /// HTTP path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Port of the service for this path.
    #[serde(skip_serializing_if = "is_zero")]
    pub local_path_port: i64,
    /// `http` or `http2`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub protocol: String,
    /// True if the path was added for a health check.
    pub parsed_from_check: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for a reference")]
fn is_zero(number: &i64) -> bool {
    *number == 0
}

impl NodeService {
    /// Returns the proxy settings. Invalid settings are treated as missing.
    #[must_use]
    pub fn proxy_settings(&self) -> ProxySettings {
        ProxySettings::deserialize(&self.proxy).unwrap_or_default()
    }

    /// Returns whether the service is a gateway.
    #[must_use]
    pub fn is_gateway(&self) -> bool {
        matches!(self.kind.as_str(), MESH_GATEWAY | TERMINATING_GATEWAY | INGRESS_GATEWAY | API_GATEWAY)
    }

    /// Returns whether the service supports the mesh without a proxy.
    #[must_use]
    pub fn is_native(&self) -> bool {
        self.connect.get("Native").and_then(Json::as_bool).unwrap_or(false)
    }

    /// Returns the service that this instance provides in the mesh: the destination of a proxy, or a native service
    /// itself.
    #[must_use]
    pub fn mesh_destination(&self) -> Option<ServiceName> {
        if self.kind == CONNECT_PROXY {
            let name = self.proxy.get("DestinationServiceName").and_then(Json::as_str).unwrap_or_default();
            return (!name.is_empty()).then(|| ServiceName::new(name));
        }
        self.is_native().then(|| self.service.clone())
    }

    /// Returns the errors in the settings of a proxy or gateway, one sentence each. `has_sidecar` is true if the
    /// service defines a sidecar.
    #[must_use]
    pub fn mesh_problems(&self, has_sidecar: bool) -> Vec<String> {
        let mut problems = Vec::new();
        let proxy = self.proxy_settings();
        if self.kind == CONNECT_PROXY {
            self.proxy_problems(&proxy, &mut problems);
        }
        if self.is_gateway() {
            self.gateway_problems(&proxy, has_sidecar, &mut problems);
        }
        problems.extend(crate::protection::proxy_refusal(&self.proxy));
        problems
    }

    fn proxy_problems(&self, proxy: &ProxySettings, problems: &mut Vec<String>) {
        if proxy.destination_service_name.trim().is_empty() {
            problems.push("Proxy.DestinationServiceName must be non-empty for Connect proxy services".to_owned());
        }
        if self.port == 0 && self.socket_path.is_empty() {
            problems.push("Port must be set for a Connect proxy".to_owned());
        }
        if self.is_native() {
            problems.push("A Proxy cannot also be Connect Native, only typical services".to_owned());
        }
        upstream_problems(&proxy.upstreams, problems);
        path_problems(&proxy.expose.paths, problems);
    }

    fn gateway_problems(&self, proxy: &ProxySettings, has_sidecar: bool, problems: &mut Vec<String>) {
        let kind = &self.kind;
        if self.port == 0 && kind != INGRESS_GATEWAY && kind != API_GATEWAY {
            problems.push(format!("Port must be non-zero for a {kind}"));
        }
        if has_sidecar {
            problems.push(format!("A {kind} cannot have a sidecar service defined"));
        }
        let given = [
            ("DestinationServiceName", !proxy.destination_service_name.is_empty()),
            ("DestinationServiceID", !proxy.destination_service_id.is_empty()),
            ("LocalServiceAddress", !proxy.local_service_address.is_empty()),
            ("LocalServicePort", proxy.local_service_port != 0),
            ("Upstreams", !proxy.upstreams.is_empty()),
        ];
        for (field, _) in given.iter().filter(|(_, is_given)| *is_given) {
            problems.push(format!("The Proxy.{field} configuration is invalid for a {kind}"));
        }
    }
}

fn upstream_problems(upstreams: &[Upstream], problems: &mut Vec<String>) {
    let (mut addresses, mut destinations) = (BTreeSet::new(), BTreeSet::new());
    for upstream in upstreams {
        if let Some(problem) = upstream.problem() {
            problems.push(problem);
            continue;
        }
        let address = upstream.bind_address();
        if !upstream.centrally_configured && !addresses.insert(address.clone()) {
            problems.push(format!(
                "upstreams cannot contain duplicates by local bind address and port; \"{address}\" is specified twice"
            ));
        }
        let destination = upstream.destination();
        if !destinations.insert(destination.clone()) {
            problems.push(format!("upstreams cannot contain duplicates of {destination}"));
        }
    }
}

fn path_problems(paths: &[ExposedPath], problems: &mut Vec<String>) {
    let (mut known, mut ports) = (BTreeSet::new(), BTreeSet::new());
    for path in paths {
        if path.path.is_empty() {
            problems.push("expose.paths: empty path exposed".to_owned());
        }
        if !known.insert(&path.path) {
            problems.push("expose.paths: duplicate paths exposed".to_owned());
        }
        if !ports.insert(path.listener_port) {
            problems.push("expose.paths: duplicate listener ports exposed".to_owned());
        }
        if !(1..=65_535).contains(&path.listener_port) {
            problems.push(format!("expose.paths: invalid listener port: {}", path.listener_port));
        }
        if !matches!(path.protocol.to_lowercase().as_str(), "" | "http" | "http2") {
            let (protocol, path) = (path.protocol.to_lowercase(), &path.path);
            problems.push(format!("protocol '{protocol}' not supported for path: {path}, must be in: [http http2]"));
        }
    }
}

impl Upstream {
    fn problem(&self) -> Option<String> {
        if !matches!(self.destination_type.as_str(), "" | "service" | "prepared_query") {
            return Some(format!("unknown upstream destination type: \"{}\"", self.destination_type));
        }
        if self.destination_name.is_empty() {
            return Some("upstream destination name cannot be empty".to_owned());
        }
        let is_reachable =
            self.local_bind_port != 0 || !self.local_bind_socket_path.is_empty() || self.centrally_configured;
        (!is_reachable).then(|| "upstream local bind port cannot be zero".to_owned())
    }

    fn bind_address(&self) -> String {
        if !self.local_bind_socket_path.is_empty() {
            return self.local_bind_socket_path.clone();
        }
        let address = if self.local_bind_address.is_empty() { LOCAL_ADDRESS } else { &self.local_bind_address };
        match address.parse::<IpAddr>() {
            Ok(IpAddr::V6(_)) => format!("[{address}]:{}", self.local_bind_port),
            _ => format!("{address}:{}", self.local_bind_port),
        }
    }

    fn destination(&self) -> String {
        let kind = if self.destination_type.is_empty() { "service" } else { &self.destination_type };
        let peer = match self.destination_peer.as_str() {
            "" => String::new(),
            peer => format!(", peer=\"{peer}\""),
        };
        format!(
            "[type=\"{kind}\", name=\"{}\", namespace=\"{}\", datacenter=\"{}\"{peer}]",
            self.destination_name, self.destination_namespace, self.datacenter
        )
    }
}

/// Returns the proxy settings in the format of the catalog: fields in a fixed order, without empty ones except those
/// that are always present.
#[must_use]
pub fn proxy_json(proxy: Json) -> Json {
    const FIELDS: [&str; 14] = [
        "DestinationServiceName",
        "DestinationServiceID",
        "LocalServiceAddress",
        "LocalServicePort",
        "LocalServicePorts",
        "LocalServiceSocketPath",
        "Mode",
        "TransparentProxy",
        "Config",
        "Upstreams",
        "MeshGateway",
        "Expose",
        "AccessLogs",
        "EnvoyExtensions",
    ];
    let Json::Object(mut given) = proxy else { return proxy_json(Json::Object(Map::new())) };
    if let Some(Json::Array(upstreams)) = given.get_mut("Upstreams") {
        upstreams.iter_mut().for_each(|upstream| *upstream = upstream_json(upstream.take()));
    }
    let expose = expose_json(given.remove("Expose").unwrap_or_default());
    given.insert("Expose".to_owned(), expose);
    Json::Object(ordered_fields(given, &FIELDS, &["MeshGateway", "Expose"]))
}

fn upstream_json(upstream: Json) -> Json {
    const FIELDS: [&str; 13] = [
        "DestinationType",
        "DestinationNamespace",
        "DestinationPeer",
        "DestinationName",
        "DestinationPort",
        "Datacenter",
        "LocalBindAddress",
        "LocalBindPort",
        "LocalBindSocketPath",
        "LocalBindSocketMode",
        "Config",
        "MeshGateway",
        "CentrallyConfigured",
    ];
    let Json::Object(mut given) = upstream else { return upstream_json(Json::Object(Map::new())) };
    for name in ["DestinationType", "DestinationName", "Datacenter"] {
        given.entry(name).or_insert_with(|| Json::from(""));
    }
    given.entry("LocalBindPort").or_insert_with(|| Json::from(0));
    given.entry("Config").or_insert(Json::Null);
    let always = ["DestinationType", "DestinationName", "Datacenter", "LocalBindPort", "Config", "MeshGateway"];
    Json::Object(ordered_fields(given, &FIELDS, &always))
}

/// Returns the exposed paths in the format of the catalog.
#[must_use]
pub fn expose_json(expose: Json) -> Json {
    let Json::Object(mut given) = expose else { return Json::Object(Map::new()) };
    if let Some(Json::Array(paths)) = given.get_mut("Paths") {
        for path in paths {
            let typed = ExposedPath::deserialize(&*path).unwrap_or_default();
            *path = serde_json::to_value(typed).unwrap_or_default();
        }
    }
    Json::Object(ordered_fields(given, &["Checks", "Paths"], &[]))
}

/// Returns the fields in this order. Empty ones are omitted, except those in `always`, which default to `{}`.
fn ordered_fields(mut given: Map<String, Json>, fields: &[&str], always: &[&str]) -> Map<String, Json> {
    let mut rendered = Map::new();
    for field in fields {
        let value = given.remove(*field);
        if always.contains(field) {
            rendered.insert((*field).to_owned(), value.unwrap_or_else(|| Json::Object(Map::new())));
        } else if let Some(value) = value.filter(|value| !is_empty(value)) {
            rendered.insert((*field).to_owned(), value);
        }
    }
    rendered
}

/// Returns whether a value is null, false, zero, or empty.
fn is_empty(value: &Json) -> bool {
    match value {
        Json::Null | Json::Bool(false) => true,
        Json::Bool(true) => false,
        Json::Number(number) => number.as_f64() == Some(0.0),
        Json::String(text) => text.is_empty(),
        Json::Array(items) => items.is_empty(),
        Json::Object(pairs) => pairs.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problems(kind: &str, port: i64, proxy: Json) -> Vec<String> {
        let service = NodeService { kind: kind.to_owned(), port, proxy, ..NodeService::default() };
        service.mesh_problems(false)
    }

    #[test]
    fn proxy_settings_are_validated() {
        assert_eq!(problems("", 0, json!({"Upstreams": [{}]})), Vec::<String>::new());
        assert_eq!(problems(CONNECT_PROXY, 0, json!({})).len(), 2);
        let upstreams = json!([
            {"DestinationName": "a", "LocalBindPort": 1}, {"DestinationName": "b", "LocalBindPort": 1},
            {"DestinationName": "a", "LocalBindPort": 2}, {"LocalBindPort": 1}, {"DestinationName": "c"},
        ]);
        let found = problems(CONNECT_PROXY, 1, json!({"DestinationServiceName": "x", "Upstreams": upstreams}));
        let bound =
            "upstreams cannot contain duplicates by local bind address and port; \"127.0.0.1:1\" is specified twice";
        let named = r#"upstreams cannot contain duplicates of [type="service", name="a", namespace="", datacenter=""]"#;
        let empty = "upstream destination name cannot be empty";
        assert_eq!(found, [bound, named, empty, "upstream local bind port cannot be zero"]);
        let paths = json!({"Paths": [{"Path": "/a", "ListenerPort": 1}, {"Path": "/a", "Protocol": "tcp"}]});
        let found = problems(CONNECT_PROXY, 1, json!({"DestinationServiceName": "x", "Expose": paths}));
        assert_eq!(found.len(), 3);
    }

    #[test]
    fn gateways_have_no_destination() {
        assert!(problems(INGRESS_GATEWAY, 0, json!({})).is_empty());
        assert_eq!(problems(MESH_GATEWAY, 0, json!({})), ["Port must be non-zero for a mesh-gateway"]);
        let wrong = problems(MESH_GATEWAY, 1, json!({"DestinationServiceName": "x", "LocalServicePort": 1}));
        assert_eq!(wrong.len(), 2);
    }
}
