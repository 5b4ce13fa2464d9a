//! The entries of ingress and terminating gateways, and the TLS settings of all gateways.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{HeaderChanges, PassiveHealthCheck};
use crate::entry::Protocol;
use crate::field::{is_default, lowercase};
use crate::{List, Open, TextMap};

/// Gateway into the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressGateway {
    /// TLS settings of all listeners.
    #[serde(rename = "TLS")]
    pub tls: GatewayTls,
    /// Ports on which the gateway accepts traffic.
    pub listeners: List<IngressListener>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
    /// Limits for services that have none.
    #[serde(skip_serializing_if = "is_default")]
    pub defaults: Option<IngressDefaults>,
}

/// TLS settings of a gateway or listener.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayTls {
    /// Use a certificate of the mesh.
    pub enabled: bool,
    /// Certificate from another server.
    #[serde(rename = "SDS", skip_serializing_if = "is_default")]
    pub sds: Option<CertificateService>,
    /// Oldest version.
    #[serde(rename = "TLSMinVersion", skip_serializing_if = "is_default")]
    pub tls_min_version: Option<TlsVersion>,
    /// Newest version.
    #[serde(rename = "TLSMaxVersion", skip_serializing_if = "is_default")]
    pub tls_max_version: Option<TlsVersion>,
    /// Cipher suites for TLS 1.2.
    #[serde(skip_serializing_if = "is_default")]
    pub cipher_suites: Vec<String>,
}

/// Certificate that Envoy gets from another server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CertificateService {
    /// Cluster of the server in the bootstrap configuration.
    #[serde(skip_serializing_if = "is_default")]
    pub cluster_name: String,
    /// Name of the certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub cert_resource: String,
}

/// TLS settings of one service behind a gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceTls {
    /// Certificate from another server.
    #[serde(rename = "SDS", skip_serializing_if = "is_default")]
    pub sds: Option<CertificateService>,
}

/// Limits on the traffic to each service behind an ingress gateway; 0 for none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressDefaults {
    /// Limit on open connections.
    pub max_connections: u64,
    /// Limit on requests that wait for a connection.
    pub max_pending_requests: u64,
    /// Limit on requests in flight.
    pub max_concurrent_requests: u64,
    /// Removal of instances that cause errors.
    #[serde(skip_serializing_if = "is_default")]
    pub passive_health_check: Option<PassiveHealthCheck>,
}

/// Listener of an ingress gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressListener {
    /// Port on which the gateway listens.
    pub port: i64,
    /// `tcp`, `http`, `http2` or `grpc`.
    #[serde(deserialize_with = "lowercase")]
    pub protocol: Open<Protocol>,
    /// Services that it exposes.
    pub services: List<IngressService>,
    /// TLS settings that replace the settings of the gateway.
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Option<GatewayTls>,
}

/// Service that a listener exposes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressService {
    /// Name of the service, or `*`.
    pub name: String,
    /// Host names that lead to it.
    pub hosts: List<String>,
    /// Namespace of the service; only `default` exists.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// Certificate that the gateway presents for this service.
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Option<ServiceTls>,
    /// Headers to add, replace or remove in requests.
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Option<HeaderChanges>,
    /// Headers to add, replace or remove in responses.
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Option<HeaderChanges>,
    /// Limit on open connections.
    #[serde(skip_serializing_if = "is_default")]
    pub max_connections: u64,
    /// Limit on requests that wait for a connection.
    #[serde(skip_serializing_if = "is_default")]
    pub max_pending_requests: u64,
    /// Limit on requests in flight.
    #[serde(skip_serializing_if = "is_default")]
    pub max_concurrent_requests: u64,
    /// Removal of instances that cause errors.
    #[serde(skip_serializing_if = "is_default")]
    pub passive_health_check: Option<PassiveHealthCheck>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Gateway to services outside of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TerminatingGateway {
    /// Services behind it.
    pub services: List<TerminatingService>,
    /// Program that adds credentials to requests.
    #[serde(skip_serializing_if = "is_default")]
    pub credential_injection: Option<CredentialInjection>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Program that adds credentials to requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CredentialInjection {
    /// Its Unix socket.
    #[serde(rename = "UDSPath", skip_serializing_if = "is_default")]
    pub uds_path: String,
    /// Its timeout.
    #[serde(skip_serializing_if = "is_default")]
    pub message_timeout: String,
}

/// Service behind a terminating gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TerminatingService {
    /// Keep the `Host` header of requests.
    #[serde(skip_serializing_if = "is_default")]
    pub disable_auto_host_rewrite: bool,
    /// Namespace of the service; only `default` exists.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// Name of the service, or `*`.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// File with the CA certificate for verifying the service.
    #[serde(rename = "CAFile", skip_serializing_if = "is_default")]
    pub ca_file: String,
    /// File with the client certificate for the service.
    #[serde(skip_serializing_if = "is_default")]
    pub cert_file: String,
    /// File with the key of the client certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub key_file: String,
    /// Server name for TLS.
    #[serde(rename = "SNI", skip_serializing_if = "is_default")]
    pub sni: String,
    /// Credential for the service.
    #[serde(skip_serializing_if = "is_default")]
    pub credential: Option<Credential>,
}

/// Credential for a service behind a terminating gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Credential {
    /// Way of adding it.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
    /// Its ID.
    #[serde(rename = "BindingID", skip_serializing_if = "is_default")]
    pub binding_id: String,
}

/// Certificate of an API gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct InlineCertificate {
    /// Chain in PEM format.
    pub certificate: String,
    /// Key in PEM format.
    pub private_key: String,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Certificate in files on the host of an API gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileSystemCertificate {
    /// Path of the chain.
    #[serde(skip_serializing_if = "is_default")]
    pub certificate: String,
    /// Path of the key.
    #[serde(skip_serializing_if = "is_default")]
    pub private_key: String,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

crate::field::keywords! {
    /// Version of TLS, in ascending order.
    TlsVersion {
        /// The default of the proxy.
        Auto = "TLS_AUTO",
        /// TLS 1.0.
        Tls10 = "TLSv1_0",
        /// TLS 1.1.
        Tls11 = "TLSv1_1",
        /// TLS 1.2.
        Tls12 = "TLSv1_2",
        /// TLS 1.3.
        Tls13 = "TLSv1_3",
    }
}
