//! The entries `mesh`, `exported-services` and `sameness-group`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TlsVersion;
use crate::field::is_default;
use crate::{List, TextMap};

/// Settings of the whole mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mesh {
    /// Settings for all transparent proxies.
    pub transparent_proxy: MeshDestinations,
    /// Allow `MutualTLSMode` to become `permissive`.
    #[serde(rename = "AllowEnablingPermissiveMutualTLS", skip_serializing_if = "is_default")]
    pub allow_enabling_permissive_mutual_tls: bool,
    /// Let Envoy reject routes to unknown clusters.
    #[serde(skip_serializing_if = "is_default")]
    pub validate_clusters: bool,
    /// TLS between proxies.
    #[serde(rename = "TLS", skip_serializing_if = "is_default")]
    pub tls: Option<MeshTls>,
    /// Treatment of requests.
    #[serde(rename = "HTTP", skip_serializing_if = "is_default")]
    pub http: Option<MeshHttp>,
    /// Connections between the servers of peers.
    #[serde(skip_serializing_if = "is_default")]
    pub peering: Option<MeshPeering>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Destinations of transparent proxies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshDestinations {
    /// Refuse destinations outside of the mesh.
    pub mesh_destinations_only: bool,
}

/// TLS between proxies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshTls {
    /// Settings for accepted connections.
    #[serde(skip_serializing_if = "is_default")]
    pub incoming: Option<TlsParameters>,
    /// Settings for connections to upstreams.
    #[serde(skip_serializing_if = "is_default")]
    pub outgoing: Option<TlsParameters>,
}

/// Versions and algorithms of TLS.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TlsParameters {
    /// Oldest version.
    #[serde(rename = "TLSMinVersion", skip_serializing_if = "is_default")]
    pub tls_min_version: Option<TlsVersion>,
    /// Newest version.
    #[serde(rename = "TLSMaxVersion", skip_serializing_if = "is_default")]
    pub tls_max_version: Option<TlsVersion>,
    /// Cipher suites for TLS 1.2.
    #[serde(skip_serializing_if = "is_default")]
    pub cipher_suites: Vec<String>,
    /// Key exchanges.
    #[serde(rename = "ECDHCurves", skip_serializing_if = "is_default")]
    pub ecdh_curves: Vec<String>,
}

/// Treatment of requests in the mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshHttp {
    /// Do not pass the certificate of the caller on to the service.
    pub sanitize_x_forwarded_client_cert: bool,
    /// Treatment of requests to services.
    #[serde(skip_serializing_if = "is_default")]
    pub incoming: Option<IncomingHttp>,
}

/// Treatment of requests to services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct IncomingHttp {
    /// Changes before intentions are checked.
    #[serde(skip_serializing_if = "is_default")]
    pub request_normalization: Option<RequestNormalization>,
}

/// Changes of a request before intentions are checked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestNormalization {
    /// Do not normalize paths according to RFC 3986.
    #[serde(skip_serializing_if = "is_default")]
    pub insecure_disable_path_normalization: bool,
    /// Replace consecutive slashes with one.
    #[serde(skip_serializing_if = "is_default")]
    pub merge_slashes: bool,
    /// Treatment of `%2F` in a path.
    #[serde(skip_serializing_if = "is_default")]
    pub path_with_escaped_slashes_action: String,
    /// Treatment of headers with underscores.
    #[serde(skip_serializing_if = "is_default")]
    pub headers_with_underscores_action: String,
}

/// Connections between the servers of peers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshPeering {
    /// Connect through mesh gateways.
    #[serde(skip_serializing_if = "is_default")]
    pub peer_through_mesh_gateways: bool,
}

/// Services that other clusters can use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExportedServices {
    /// Exported services, each with the peers that can see it.
    #[serde(skip_serializing_if = "is_default")]
    pub services: Vec<Export>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

impl ExportedServices {
    /// Prefix of the names of further entries, in which operators list the exports of their cluster
    /// sets.
    pub const CLUSTER_SET_PREFIX: &str = "kubernetes-";
}

/// Service that other clusters can use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Export {
    /// Name of the service, or `*`.
    pub name: String,
    /// Peers that can discover and call the service.
    #[serde(skip_serializing_if = "is_default")]
    pub consumers: Vec<Consumer>,
}

/// Clusters that can use a service. Exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Consumer {
    /// Name of a peering.
    #[serde(alias = "PeerName", skip_serializing_if = "is_default")]
    pub peer: String,
    /// Name of a sameness group.
    #[serde(skip_serializing_if = "is_default")]
    pub sameness_group: String,
}

/// Clusters in which services with the same name are the same service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SamenessGroup {
    /// Use the group for all failovers.
    #[serde(skip_serializing_if = "is_default")]
    pub default_for_failover: bool,
    /// The local cluster is the first member.
    #[serde(skip_serializing_if = "is_default")]
    pub include_local: bool,
    /// Members, in order.
    pub members: List<GroupMember>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Member of a sameness group. Exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct GroupMember {
    /// Partition of the local cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    /// Name of a peering.
    #[serde(skip_serializing_if = "is_default")]
    pub peer: String,
}

impl Mesh {
    /// Returns the TLS settings for accepted connections.
    #[must_use]
    pub fn incoming_tls(&self) -> TlsParameters {
        self.tls.as_ref().and_then(|tls| tls.incoming.clone()).unwrap_or_default()
    }

    /// Returns the TLS settings for connections to upstreams.
    #[must_use]
    pub fn outgoing_tls(&self) -> TlsParameters {
        self.tls.as_ref().and_then(|tls| tls.outgoing.clone()).unwrap_or_default()
    }

    /// Returns the changes of requests to services.
    #[must_use]
    pub fn normalization(&self) -> RequestNormalization {
        self.http
            .as_ref()
            .and_then(|http| http.incoming.as_ref()?.request_normalization.clone())
            .unwrap_or_default()
    }

    /// Returns whether services do not get the certificates of their callers.
    #[must_use]
    pub fn hides_client_certificates(&self) -> bool {
        self.http.as_ref().is_some_and(|http| http.sanitize_x_forwarded_client_cert)
    }
}
