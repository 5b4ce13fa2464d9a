//! Settings of proxies and gateways, and the validation of these services.

use std::collections::BTreeSet;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::entry::Protocol;
use crate::field::{is_default, keywords, null_as_default, shared_default};
use crate::{FreeForm, Json, NodeService, Open, ServiceKind, ServiceName, ServicePort};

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

/// Settings of a proxy or gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxySettings {
    /// Name of the proxied service.
    #[serde(skip_serializing_if = "is_default")]
    pub destination_service_name: String,
    /// ID of the proxied service instance.
    #[serde(rename = "DestinationServiceID", skip_serializing_if = "is_default")]
    pub destination_service_id: String,
    /// Address of the proxied instance.
    #[serde(skip_serializing_if = "is_default")]
    pub local_service_address: String,
    /// Port of the proxied instance.
    #[serde(skip_serializing_if = "is_default")]
    pub local_service_port: i64,
    /// Named ports of the proxied instance. They are not supported, and a registration is refused.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub local_service_ports: Vec<ServicePort>,
    /// Unix socket of the proxied instance.
    #[serde(skip_serializing_if = "is_default")]
    pub local_service_socket_path: String,
    /// `direct` if the service calls its upstreams on local ports, `transparent` if its connections
    /// are redirected to the proxy. If it is empty, the config entries decide.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: Open<ProxyMode>,
    /// Settings for transparent mode.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub transparent_proxy: TransparentProxy,
    /// Options of Envoy or the built-in proxy, such as `protocol` or `bind_address`.
    #[serde(skip_serializing_if = "FreeForm::is_empty")]
    pub config: FreeForm,
    /// Services that the application calls through this proxy, each on a local port or socket.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub upstreams: Vec<Upstream>,
    /// Use of mesh gateways for upstreams that do not specify it.
    pub mesh_gateway: MeshGatewayConfig,
    /// HTTP paths that callers without a certificate can reach, such as health checks and metrics.
    pub expose: Expose,
    /// Destination and format of Envoy's log of connections and requests.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub access_logs: AccessLogs,
    /// Extensions that add filters to Envoy, such as a Lua script.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub envoy_extensions: Vec<EnvoyExtension>,
}

/// Upstream service that a proxy provides on a local port.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Upstream {
    /// `service` or `prepared_query`.
    pub destination_type: String,
    /// Namespace of the service, which can only be `default`.
    #[serde(skip_serializing_if = "is_default")]
    pub destination_namespace: String,
    /// Cluster peer that exports the service.
    #[serde(skip_serializing_if = "is_default")]
    pub destination_peer: String,
    /// Name of the service or query.
    pub destination_name: String,
    /// Name of a port of the service. It is not supported, and a registration is refused.
    #[serde(skip_serializing_if = "is_default")]
    pub destination_port: String,
    /// Datacenter of the service.
    pub datacenter: String,
    /// Address to listen on; defaults to localhost.
    #[serde(skip_serializing_if = "is_default")]
    pub local_bind_address: String,
    /// Local port to which the application connects to reach the upstream.
    pub local_bind_port: i64,
    /// Unix socket to listen on, as an alternative to an address and port.
    #[serde(skip_serializing_if = "is_default")]
    pub local_bind_socket_path: String,
    /// Permissions of the socket, in octal.
    #[serde(skip_serializing_if = "is_default")]
    pub local_bind_socket_mode: String,
    /// Options of Envoy or the built-in proxy for this upstream, such as `connect_timeout_ms`.
    pub config: FreeForm,
    /// Use of mesh gateways.
    pub mesh_gateway: MeshGatewayConfig,
    /// True if the upstream was created from config entries, for transparent proxies that need no
    /// port.
    #[serde(skip_serializing_if = "is_default")]
    pub centrally_configured: bool,
}

/// Settings of a proxy in transparent mode.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TransparentProxy {
    /// Port to which outgoing connections are redirected; 0 for 15001.
    #[serde(skip_serializing_if = "is_default")]
    pub outbound_listener_port: i64,
    /// Callers may dial the address of an instance.
    #[serde(skip_serializing_if = "is_default")]
    pub dialed_directly: bool,
}

/// Use of mesh gateways for targets in other datacenters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshGatewayConfig {
    /// Path to other datacenters: `none` connects directly, `local` through a gateway of this
    /// datacenter, `remote` through a gateway of the other one. Empty inherits the mode.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
}

/// Paths that a proxy exposes outside of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Expose {
    /// Expose the paths of HTTP and gRPC checks.
    #[serde(skip_serializing_if = "is_default")]
    pub checks: bool,
    /// HTTP paths.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub paths: Vec<ExposedPath>,
}

/// Path exposed outside of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExposedPath {
    /// Listener port of the proxy for this path.
    #[serde(skip_serializing_if = "is_default")]
    pub listener_port: i64,
    /// HTTP path.
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
    /// Port of the service for this path.
    #[serde(skip_serializing_if = "is_default")]
    pub local_path_port: i64,
    /// `http` or `http2`.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: Open<Protocol>,
    /// True if the path was added for a health check.
    pub parsed_from_check: bool,
}

/// Access logs of a proxy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AccessLogs {
    /// Write access logs.
    #[serde(skip_serializing_if = "is_default")]
    pub enabled: bool,
    /// Do not log connections that match no listener.
    #[serde(skip_serializing_if = "is_default")]
    pub disable_listener_logs: bool,
    /// `stdout` (the default), `stderr` or `file`.
    #[serde(rename = "Type", skip_serializing_if = "is_default")]
    pub kind: Open<AccessLogKind>,
    /// Path of the file.
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
    /// Format of a line as a JSON object.
    #[serde(rename = "JSONFormat", skip_serializing_if = "is_default")]
    pub json_format: String,
    /// Format of a line as text.
    #[serde(skip_serializing_if = "is_default")]
    pub text_format: String,
}

/// Additional filter of Envoy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct EnvoyExtension {
    /// Name, such as `builtin/lua`.
    pub name: String,
    /// Blocks the traffic if the extension cannot be applied, instead of skipping the extension.
    pub required: bool,
    /// Settings that depend on the name.
    pub arguments: FreeForm,
    /// Versions of Consul that it is for.
    pub consul_version: String,
    /// Versions of Envoy that it is for.
    pub envoy_version: String,
}

/// Service mesh settings of a service in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectSettings {
    /// The service supports the mesh without a proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub native: bool,
    /// Definition of a sidecar; stored, but not used.
    #[serde(skip_serializing_if = "is_default")]
    pub sidecar_service: Json,
    /// Identity of a service that a peer exports.
    #[serde(skip_serializing_if = "is_default")]
    pub peer_meta: Option<PeerMeta>,
}

shared_default!(ProxySettings);
shared_default!(ConnectSettings);

keywords! {
    /// Way in which a service reaches its proxy.
    ProxyMode {
        /// The kernel redirects all connections.
        Transparent = "transparent",
        /// The service dials the ports of its upstreams.
        Direct = "direct",
    }
}

keywords! {
    /// Destination of access logs.
    AccessLogKind {
        /// A file.
        File = "file",
        /// Standard error.
        Stderr = "stderr",
        /// Standard output.
        Stdout = "stdout",
    }
}

impl NodeService {
    /// Returns the server name of a mesh endpoint that a peer exports.
    #[must_use]
    pub fn peer_server_name(&self) -> Option<&str> {
        Some(self.connect.peer_meta.as_ref()?.server_names.first()?)
    }

    /// Returns whether the service is a gateway.
    #[must_use]
    pub fn is_gateway(&self) -> bool {
        self.kind.known().is_some_and(|kind| kind != ServiceKind::ConnectProxy)
    }

    /// Returns whether the service supports the mesh without a proxy.
    #[must_use]
    pub fn is_native(&self) -> bool {
        self.connect.native
    }

    /// Returns the service that this instance provides in the mesh: the destination of a proxy, or
    /// a native service itself.
    #[must_use]
    pub fn mesh_destination(&self) -> Option<ServiceName> {
        if self.kind == ServiceKind::ConnectProxy {
            let name = &self.proxy.destination_service_name;
            return (!name.is_empty()).then(|| ServiceName::new(name));
        }
        self.is_native().then(|| self.service.clone())
    }

    /// Returns the errors in the settings of a proxy or gateway, one sentence each. `has_sidecar`
    /// is true if the service defines a sidecar.
    pub(crate) fn settings_problems(&self, has_sidecar: bool) -> Vec<String> {
        let mut problems = Vec::new();

        if self.kind == ServiceKind::ConnectProxy {
            self.proxy_problems(&self.proxy, &mut problems);
        }
        if self.is_gateway() {
            self.gateway_problems(&self.proxy, has_sidecar, &mut problems);
        }

        problems
    }

    fn proxy_problems(&self, proxy: &ProxySettings, problems: &mut Vec<String>) {
        if proxy.destination_service_name.trim().is_empty() {
            problems.push(
                "Proxy.DestinationServiceName must be non-empty for Connect proxy services"
                    .to_owned(),
            );
        }
        if self.port == 0 && self.socket_path.is_empty() {
            problems.push("Port must be set for a Connect proxy".to_owned());
        }
        if self.is_native() {
            problems
                .push("A Proxy cannot also be Connect Native, only typical services".to_owned());
        }
        upstream_problems(&proxy.upstreams, problems);
        path_problems(&proxy.expose.paths, problems);
    }

    fn gateway_problems(
        &self,
        proxy: &ProxySettings,
        has_sidecar: bool,
        problems: &mut Vec<String>,
    ) {
        let kind = &self.kind;
        if self.port == 0 && !kind.known().is_some_and(ServiceKind::is_edge) {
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
    let mut addresses = BTreeSet::new();
    let mut destinations = BTreeSet::new();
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
    let mut ports = BTreeSet::new();
    for path in paths {
        if path.path.is_empty() {
            problems.push("expose.paths: empty path exposed".to_owned());
        }
        if !ports.insert(path.listener_port) {
            problems.push("expose.paths: duplicate listener ports exposed".to_owned());
        }
        if !(1..=65_535).contains(&path.listener_port) {
            problems.push(format!("expose.paths: invalid listener port: {}", path.listener_port));
        }
        if !matches!(path.protocol.as_str().to_lowercase().as_str(), "" | "http" | "http2") {
            let protocol = path.protocol.as_str().to_lowercase();
            let path = &path.path;
            problems.push(format!(
                "protocol '{protocol}' not supported for path: {path}, must be in: [http http2]"
            ));
        }
    }
}

impl Upstream {
    fn problem(&self) -> Option<String> {
        if !matches!(self.destination_type.as_str(), "" | "service" | "prepared_query") {
            return Some(format!(
                "unknown upstream destination type: \"{}\"",
                self.destination_type
            ));
        }
        if self.destination_name.is_empty() {
            return Some("upstream destination name cannot be empty".to_owned());
        }
        let is_reachable = self.local_bind_port != 0
            || !self.local_bind_socket_path.is_empty()
            || self.centrally_configured;
        (!is_reachable).then(|| "upstream local bind port cannot be zero".to_owned())
    }

    fn bind_address(&self) -> String {
        if !self.local_bind_socket_path.is_empty() {
            return self.local_bind_socket_path.clone();
        }
        let address = if self.local_bind_address.is_empty() {
            LOCAL_ADDRESS
        } else {
            &self.local_bind_address
        };
        match address.parse::<IpAddr>() {
            Ok(IpAddr::V6(_)) => format!("[{address}]:{}", self.local_bind_port),
            _ => format!("{address}:{}", self.local_bind_port),
        }
    }

    fn destination(&self) -> String {
        let kind =
            if self.destination_type.is_empty() { "service" } else { &self.destination_type };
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

/// Way to call an exported service: `Connect.PeerMeta` of its mesh endpoints, as in Consul.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeerMeta {
    /// Server names for TLS, by which gateways and proxies recognize the service and the peer.
    #[serde(rename = "SNI")]
    pub server_names: Vec<String>,
    /// URIs in the certificates of the service.
    #[serde(rename = "SpiffeID")]
    pub uris: Vec<String>,
    /// Protocol of the service.
    #[serde(rename = "Protocol")]
    pub protocol: Open<Protocol>,
}

impl PeerMeta {
    /// Returns the server name with which a peer calls a service of the mesh with this trust
    /// domain.
    #[must_use]
    pub fn server_name(service: &str, peer: &str, trust_domain: &str) -> String {
        format!("{service}.default.default.{peer}.external.{trust_domain}").to_lowercase()
    }

    /// Returns the trust domain in a result of [`PeerMeta::server_name`] for this service.
    #[must_use]
    pub fn trust_domain<'a>(server_name: &'a str, service: &str) -> Option<&'a str> {
        let rest =
            server_name.strip_prefix(&service.to_lowercase())?.strip_prefix(".default.default.")?;
        let domain = rest.split_once('.')?.1.strip_prefix("external.")?;
        // Otherwise, the name could also belong to a service with dots in another domain.
        (!domain.contains("external.")).then_some(domain)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problems(kind: impl Into<Open<ServiceKind>>, port: i64, proxy: Json) -> Vec<String> {
        let proxy = serde_json::from_value(proxy).unwrap();
        let service = NodeService { kind: kind.into(), port, proxy, ..NodeService::default() };
        service.mesh_problems(false)
    }

    #[test]
    fn proxy_settings_are_validated() {
        assert_eq!(problems("", 0, json!({"Upstreams": [{}]})), Vec::<String>::new());
        assert_eq!(problems(ServiceKind::ConnectProxy, 0, json!({})).len(), 2);
        let upstreams = json!([
            {"DestinationName": "a", "LocalBindPort": 1}, {"DestinationName": "b", "LocalBindPort": 1},
            {"DestinationName": "a", "LocalBindPort": 2}, {"LocalBindPort": 1}, {"DestinationName": "c"},
        ]);
        let found = problems(
            ServiceKind::ConnectProxy,
            1,
            json!({"DestinationServiceName": "x", "Upstreams": upstreams}),
        );
        let bound = "upstreams cannot contain duplicates by local bind address and port; \"127.0.0.1:1\" is specified twice";
        let named = r#"upstreams cannot contain duplicates of [type="service", name="a", namespace="", datacenter=""]"#;
        let empty = "upstream destination name cannot be empty";
        assert_eq!(found, [bound, named, empty, "upstream local bind port cannot be zero"]);
        let paths = json!({"Paths": [{"Path": "/a", "ListenerPort": 1}, {"Path": "/a", "Protocol": "tcp"}]});
        let found = problems(
            ServiceKind::ConnectProxy,
            1,
            json!({"DestinationServiceName": "x", "Expose": paths}),
        );
        assert_eq!(found.len(), 2, "two listeners can expose the same path: {found:?}");
    }

    #[test]
    fn gateways_have_no_destination() {
        assert!(problems(ServiceKind::IngressGateway, 0, json!({})).is_empty());
        assert_eq!(
            problems(ServiceKind::MeshGateway, 0, json!({})),
            ["Port must be non-zero for a mesh-gateway"]
        );
        let wrong = problems(
            ServiceKind::MeshGateway,
            1,
            json!({"DestinationServiceName": "x", "LocalServicePort": 1}),
        );
        assert_eq!(wrong.len(), 2);
    }
}
