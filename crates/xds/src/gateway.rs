//! Gateways into the mesh. The entries `ingress-gateway` and `api-gateway` describe the same in two ways: listeners for callers
//! outside of the mesh, and the services behind them.

use model::{API_GATEWAY, EntryKind, INGRESS_GATEWAY, Json, TERMINATING_GATEWAY};
use serde_json::json;

use crate::envoy::text;
use crate::inputs::InputKey;
use crate::snapshot::{Proxy, Snapshot, setting};
use crate::{api_gateway, ingress_gateway};

/// A listener for callers outside of the mesh.
#[derive(Debug)]
pub(crate) struct GatewayListener {
    /// Name of its routes, also in metrics.
    pub name: String,
    pub port: i64,
    /// Host names for which callers use it, if other listeners have the same port.
    pub host_names: Vec<String>,
    /// Without it, callers do not use TLS.
    pub tls: Option<ServerTls>,
    pub traffic: Traffic,
    /// Limit for the headers of a request in kilobytes, if it has its own.
    pub headers_kb_max: Option<u64>,
    /// Setting that cannot be enforced, because of which it is not opened.
    pub blocked_by: Option<&'static str>,
}

/// Destination of the connections or requests of a listener.
#[derive(Debug)]
pub(crate) enum Traffic {
    /// Requests go to one of these virtual hosts of Envoy.
    Requests(Vec<Json>),
    /// Connections go to this service.
    Connections(String),
}

/// TLS settings of a listener.
#[derive(Debug)]
pub(crate) struct ServerTls {
    /// Names of the secrets with its certificates.
    pub certificates: Vec<String>,
    /// Versions and cipher suites, in Envoy's form.
    pub parameters: Json,
}

/// A service behind a gateway, with the settings of the connections to it.
#[derive(Debug, PartialEq)]
pub(crate) struct Destination {
    pub service: String,
    pub config: Json,
}

impl Destination {
    /// Reads the limits of a service; those of the gateway apply where it has none.
    pub(crate) fn new(service: &str, own: &Json, defaults: &Json) -> Self {
        let value = |name: &str| match setting(own, name) {
            value if value.is_null() || value == 0 => setting(defaults, name),
            value => value,
        };
        let given = |name: &str| Some(value(name)).filter(|value| *value != 0);
        let limits = json!({
            "max_connections": given("max_connections"),
            "max_pending_requests": given("max_pending_requests"),
            "max_concurrent_requests": given("max_concurrent_requests"),
        });
        let config = json!({"limits": limits, "passive_health_check": value("passive_health_check")});
        Self { service: service.to_owned(), config }
    }
}

/// Returns the kind of the entry that describes a gateway; `None` for sidecar proxies.
pub(crate) fn entry_kind(proxy: &Proxy) -> Option<EntryKind> {
    match proxy.service.kind.as_str() {
        INGRESS_GATEWAY => Some(EntryKind::IngressGateway),
        API_GATEWAY => Some(EntryKind::ApiGateway),
        TERMINATING_GATEWAY => Some(EntryKind::TerminatingGateway),
        _ => None,
    }
}

/// Returns the inputs that describe a gateway.
pub(crate) fn inputs(proxy: &Proxy, kind: EntryKind) -> Vec<InputKey> {
    let entry = InputKey::ConfigEntry { kind, name: proxy.service.service.to_string() };
    let routes = [EntryKind::HttpRoute, EntryKind::TcpRoute].map(|kind| InputKey::ConfigEntries { kind });
    match kind {
        EntryKind::ApiGateway => [entry].into_iter().chain(routes).collect(),
        _ => vec![entry, InputKey::GatewayServices],
    }
}

/// Returns the services behind a gateway.
pub(crate) fn destinations(snapshot: &Snapshot<'_>, kind: EntryKind) -> Vec<Destination> {
    let mut found: Vec<Destination> = match kind {
        EntryKind::ApiGateway => api_gateway::destinations(snapshot),
        EntryKind::TerminatingGateway => Vec::new(),
        _ => ingress_gateway::destinations(snapshot),
    };
    let mut names = std::collections::BTreeSet::new();
    found.retain(|destination| names.insert(destination.service.clone()));
    found
}

/// Returns the listeners of a gateway; none for sidecar proxies.
pub(crate) fn listeners(snapshot: &Snapshot<'_>) -> Vec<GatewayListener> {
    match entry_kind(snapshot.proxy) {
        Some(EntryKind::ApiGateway) => api_gateway::listeners(snapshot),
        Some(EntryKind::TerminatingGateway) => Vec::new(),
        Some(_) => ingress_gateway::listeners(snapshot),
        None => Vec::new(),
    }
}

/// Returns the config entry of a gateway.
pub(crate) fn entry(snapshot: &Snapshot<'_>, kind: EntryKind) -> Json {
    snapshot.inputs.json(&InputKey::ConfigEntry { kind, name: snapshot.service.clone() })
}

/// Returns the host names that the certificate of the gateway's service must have.
pub(crate) fn host_names(snapshot: &Snapshot<'_>) -> Vec<String> {
    match entry_kind(snapshot.proxy) {
        Some(EntryKind::IngressGateway) => ingress_gateway::host_names(snapshot),
        _ => Vec::new(),
    }
}

/// Returns the config entries with certificates that the listeners use, by the names of their secrets.
pub(crate) fn certificates(snapshot: &Snapshot<'_>) -> Vec<(String, InputKey)> {
    let Some(EntryKind::ApiGateway) = entry_kind(snapshot.proxy) else { return Vec::new() };
    let names = api_gateway::certificates(&entry(snapshot, EntryKind::ApiGateway));
    names.into_iter().map(|(kind, name)| (secret_name(kind, &name), InputKey::ConfigEntry { kind, name })).collect()
}

/// Returns the name of the secret with the certificate of a config entry.
pub(crate) fn secret_name(kind: EntryKind, name: &str) -> String {
    format!("{kind}/{name}")
}

/// Returns the secret of a config entry with a certificate; `None` if there is no such entry.
pub(crate) fn secret(name: &str, entry: &Json) -> Option<Json> {
    let source = match text(entry, "Kind") {
        "" => return None,
        "file-system-certificate" => "filename",
        _ => "inline_string",
    };
    let certificate = json!({
        "certificate_chain": {source: text(entry, "Certificate")},
        "private_key": {source: text(entry, "PrivateKey")},
    });
    Some(json!({"name": name, "tls_certificate": certificate}))
}
