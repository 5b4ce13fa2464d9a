//! The entry `jwt-provider`, and the requirements that refer to it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::field::is_default;
use crate::{Nanos, TextMap};

/// Requirement that a request has a token of one of several providers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtRequirement {
    /// Providers; nothing is required if there are none.
    #[serde(skip_serializing_if = "is_default")]
    pub providers: Vec<RequiredProvider>,
}

/// Provider whose tokens are accepted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequiredProvider {
    /// Name of the `jwt-provider` entry.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Claims that the token must have.
    #[serde(skip_serializing_if = "is_default")]
    pub verify_claims: Vec<RequiredClaim>,
}

/// Claim that a token must have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequiredClaim {
    /// Keys that lead to the claim.
    #[serde(skip_serializing_if = "is_default")]
    pub path: Vec<String>,
    /// Its value, or one of its values.
    #[serde(skip_serializing_if = "is_default")]
    pub value: String,
}

/// Issuer of JSON Web Tokens.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct JwtProvider {
    /// Keys that verify the tokens.
    #[serde(rename = "JSONWebKeySet", skip_serializing_if = "is_default")]
    pub json_web_key_set: Option<KeySet>,
    /// Required value of `iss`.
    #[serde(skip_serializing_if = "is_default")]
    pub issuer: String,
    /// Accepted values of `aud`.
    #[serde(skip_serializing_if = "is_default")]
    pub audiences: Vec<String>,
    /// Places of the token in a request.
    #[serde(skip_serializing_if = "is_default")]
    pub locations: Vec<TokenLocation>,
    /// Header in which the service gets the claims.
    #[serde(skip_serializing_if = "is_default")]
    pub forwarding: Option<Forwarding>,
    /// Tolerance for the times in a token; 0 for 30 seconds.
    #[serde(skip_serializing_if = "is_default")]
    pub clock_skew_seconds: i64,
    /// Cache of verified tokens.
    #[serde(skip_serializing_if = "is_default")]
    pub cache_config: Option<TokenCache>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Source of keys. Exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeySet {
    /// Keys in the entry or in a file.
    #[serde(skip_serializing_if = "is_default")]
    pub local: Option<LocalKeys>,
    /// Keys on a server.
    #[serde(skip_serializing_if = "is_default")]
    pub remote: Option<RemoteKeys>,
}

/// Keys in the entry or in a file. Exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct LocalKeys {
    /// Key set in base64.
    #[serde(rename = "JWKS", skip_serializing_if = "is_default")]
    pub jwks: String,
    /// File on the host of the proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub filename: String,
}

/// Keys on a server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RemoteKeys {
    /// Location of the key set.
    #[serde(rename = "URI", skip_serializing_if = "is_default")]
    pub uri: String,
    /// Timeout of a request, in milliseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout_ms: i64,
    /// Time for which the keys are cached.
    #[serde(skip_serializing_if = "is_default")]
    pub cache_duration: Nanos,
    /// Fetch the keys before the first request.
    #[serde(skip_serializing_if = "is_default")]
    pub fetch_asynchronously: bool,
    /// Send the server name although there is a trusted CA.
    #[serde(rename = "UseSNI", skip_serializing_if = "is_default")]
    pub use_sni: bool,
    /// Retries of a request.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_policy: Option<RetryPolicy>,
    /// Connection to the server.
    #[serde(rename = "JWKSCluster", skip_serializing_if = "is_default")]
    pub jwks_cluster: Option<KeysCluster>,
}

/// Retries of a request for keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RetryPolicy {
    /// Number of retries.
    #[serde(skip_serializing_if = "is_default")]
    pub num_retries: i64,
    /// Backoff between them.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_policy_back_off: Option<BackOff>,
}

/// Backoff between retries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackOff {
    /// First delay.
    #[serde(skip_serializing_if = "is_default")]
    pub base_interval: Nanos,
    /// Longest delay.
    #[serde(skip_serializing_if = "is_default")]
    pub max_interval: Nanos,
}

/// Connection to the server with the keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeysCluster {
    /// Use of its addresses.
    #[serde(skip_serializing_if = "is_default")]
    pub discovery_type: Option<DiscoveryType>,
    /// Certificates that verify it.
    #[serde(rename = "TLSCertificates", skip_serializing_if = "is_default")]
    pub tls_certificates: Option<KeysTls>,
    /// Timeout for connecting.
    #[serde(skip_serializing_if = "is_default")]
    pub connect_timeout: Nanos,
}

/// Type of a cluster of Envoy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DiscoveryType {
    /// All addresses of a name are instances.
    #[serde(rename = "STRICT_DNS")]
    StrictDns,
    /// Fixed addresses.
    #[serde(rename = "STATIC")]
    Static,
    /// New connections use the first address of a name.
    #[serde(rename = "LOGICAL_DNS")]
    LogicalDns,
    /// Discovered endpoints.
    #[serde(rename = "EDS")]
    Eds,
    /// The dialed address.
    #[serde(rename = "ORIGINAL_DST")]
    OriginalDestination,
}

/// Certificates that verify the server with the keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeysTls {
    /// Plug-in of Envoy that has them.
    #[serde(skip_serializing_if = "is_default")]
    pub ca_certificate_provider_instance: Option<ProviderInstance>,
    /// The certificates themselves.
    #[serde(rename = "TrustedCA", skip_serializing_if = "is_default")]
    pub trusted_ca: Option<TrustedCa>,
}

/// Plug-in of Envoy that has certificates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProviderInstance {
    /// Name of the plug-in.
    #[serde(skip_serializing_if = "is_default")]
    pub instance_name: String,
    /// Name of the certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub certificate_name: String,
}

/// Source of CA certificates. One field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrustedCa {
    /// File on the host of the proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub filename: String,
    /// Environment variable of the proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub environment_variable: String,
    /// PEM text.
    #[serde(skip_serializing_if = "is_default")]
    pub inline_string: String,
    /// PEM text in base64.
    #[serde(skip_serializing_if = "is_default")]
    pub inline_bytes: String,
}

/// Place of the token in a request. Exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenLocation {
    /// A header.
    #[serde(skip_serializing_if = "is_default")]
    pub header: Option<HeaderLocation>,
    /// A parameter.
    #[serde(skip_serializing_if = "is_default")]
    pub query_param: Option<NamedLocation>,
    /// A cookie.
    #[serde(skip_serializing_if = "is_default")]
    pub cookie: Option<NamedLocation>,
}

/// Header with a token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderLocation {
    /// Name of the header.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Text before the token.
    #[serde(skip_serializing_if = "is_default")]
    pub value_prefix: String,
    /// Pass the header on to the service.
    #[serde(skip_serializing_if = "is_default")]
    pub forward: bool,
}

/// Parameter or cookie with a token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NamedLocation {
    /// Its name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
}

/// Header in which a service gets the claims.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Forwarding {
    /// Name of the header.
    #[serde(skip_serializing_if = "is_default")]
    pub header_name: String,
    /// Pad the base64 text.
    #[serde(skip_serializing_if = "is_default")]
    pub pad_forward_payload_header: bool,
}

/// Cache of verified tokens.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenCache {
    /// Number of tokens.
    #[serde(skip_serializing_if = "is_default")]
    pub size: i64,
}

impl JwtRequirement {
    /// Returns the requirement in a field, unless it requires nothing.
    #[must_use]
    pub fn given(field: Option<&Self>) -> Option<&Self> {
        field.filter(|requirement| !requirement.providers.is_empty())
    }
}
