//! Associations between gateways and services, derived from config entries.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::entry::Protocol;
use crate::field::is_default;
use crate::{Open, ServiceKind};

/// Object with a name, as used by `/v1/catalog/gateway-services`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Named {
    /// Name of the gateway or service.
    pub name: String,
}

/// Service associated with a gateway, in the format of `/v1/catalog/gateway-services/:gateway`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayLink {
    /// Gateway.
    pub gateway: Named,
    /// Service.
    pub service: Named,
    /// Kind of the gateway.
    pub gateway_kind: Open<ServiceKind>,
    /// Port of the listener; 0 for none.
    #[serde(skip_serializing_if = "is_default")]
    pub port: i64,
    /// Protocol of the listener.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: Open<Protocol>,
    /// Hostnames routed to the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// File with the CA certificate for verifying the service.
    #[serde(rename = "CAFile", skip_serializing_if = "String::is_empty")]
    pub ca_file: String,
    /// File with the client certificate for the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_file: String,
    /// File with the key of the client certificate.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key_file: String,
    /// Server name for TLS (SNI).
    #[serde(rename = "SNI", skip_serializing_if = "String::is_empty")]
    pub sni: String,
    /// True if the service matched a wildcard.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_wildcard: bool,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// Returns the host name of a listener or route as gateways compare it: in lower case, without a
/// port or a final dot, and `*` for all hosts.
#[must_use]
pub fn canonical_host(host: &str) -> String {
    if host.is_empty() {
        return "*".to_owned();
    }
    let parts = host.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    parts.map_or(host, |(name, _)| name).trim_end_matches('.').to_ascii_lowercase()
}

/// Returns whether a [canonical](canonical_host) host name stands for all hosts of another one.
#[must_use]
pub fn host_includes(wide: &str, name: &str) -> bool {
    wide == name || wide.strip_prefix('*').is_some_and(|suffix| name.ends_with(suffix))
}

/// Returns the host name that both a listener and a route serve; `None` if there is none. Both may
/// have a wildcard.
#[must_use]
pub fn common_host(listener: &str, route: &str) -> Option<String> {
    let listener = canonical_host(listener);
    let route = canonical_host(route);
    if host_includes(&listener, &route) {
        Some(route)
    } else {
        host_includes(&route, &listener).then_some(listener)
    }
}
