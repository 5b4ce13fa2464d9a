//! Keys, certificates and access control.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration::Span;
use super::validation::rules;

/// Gossip encryption.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("self.encrypted == oldSelf.encrypted", "spec.gossip.encrypted cannot be changed: agents with and without a key do not hear each other"),
    ("!has(self.secretRef) || !has(self.rotationInterval)", "spec.gossip.rotationInterval is for keys that the operator makes; change the Secret of spec.gossip.secretRef to use another key"),
    ("!has(self.secretRef) || self.encrypted", "spec.gossip.secretRef needs spec.gossip.encrypted"),
    ("!has(self.rotationInterval) || duration(self.rotationInterval) >= duration('1h')", "spec.gossip.rotationInterval must be at least 1h"),
])))]
pub struct Gossip {
    /// Encrypts gossip between the agents.
    pub encrypted: bool,
    /// Your own gossip key. If the value in the Secret changes, the operator rotates the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<SecretKey>,
    /// Interval for automatic key rotation. If unset, the key is only rotated on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation_interval: Option<Span>,
}

/// Reference to a value in a Secret.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SecretKey {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key in the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// TLS settings.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("(self.mode == 'None') == (oldSelf.mode == 'None')", "spec.tls.mode cannot be changed from or to None: agents with and without certificates refuse each other"),
    ("(self.mode == 'CertManager') == has(self.issuerRef)", "spec.tls.issuerRef is needed with mode CertManager, and only there"),
    ("(self.mode == 'Secret') == has(self.secrets)", "spec.tls.secrets is needed with mode Secret, and only there"),
    ("duration(self.certificateDuration) < duration(self.authorityDuration)", "spec.tls.certificateDuration must be shorter than spec.tls.authorityDuration"),
    ("duration(self.certificateDuration) >= duration('1h')", "spec.tls.certificateDuration must be at least 1h"),
])))]
pub struct Tls {
    /// Source of the certificates.
    pub mode: TlsMode,
    /// Protocols of the HTTP API.
    pub http: HttpMode,
    /// Lifetime of certificates. They are renewed after two thirds of this time, without a restart.
    pub certificate_duration: Span,
    /// Lifetime of the certificate authority. It is replaced after two thirds of this time, with an
    /// overlap in which both are trusted.
    pub authority_duration: Span,
    /// Additional DNS names in the server certificates.
    #[serde(rename = "extraDNSNames", skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub extra_dns_names: Vec<String>,
    /// Issuer for the mode `CertManager`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// Your certificates for the mode `Secret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secrets: Option<TlsSecrets>,
}

/// Source of the certificates.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum TlsMode {
    /// No certificates. Traffic between agents is not encrypted.
    None,
    /// The operator creates and renews a certificate authority and certificates.
    #[default]
    OperatorManaged,
    /// cert-manager creates the certificates.
    CertManager,
    /// You provide the certificates in Secrets.
    Secret,
}

/// Protocols of the HTTP API.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum HttpMode {
    /// HTTP on port 8500.
    #[default]
    Plain,
    /// HTTPS on port 8501 as well.
    Both,
}

/// Reference to a cert-manager issuer.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IssuerRef {
    /// Name.
    #[schemars(length(min = 1))]
    pub name: String,
    /// `Issuer` (the default) or `ClusterIssuer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// API group. Defaults to that of cert-manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// Names of Secrets that each contain `tls.crt`, `tls.key` and `ca.crt`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TlsSecrets {
    /// Secret of the servers. The certificate must be valid for `server.<datacenter>.<domain>`.
    #[schemars(length(min = 1))]
    pub server: String,
    /// Secret of the client agents.
    #[schemars(length(min = 1))]
    pub client: String,
}

/// Access control.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("!oldSelf.enabled || self.enabled", "spec.acl.enabled cannot be taken back: everything would be open to everyone"),
])))]
pub struct Acl {
    /// Enables ACLs. The operator stores the initial management token in the Secret
    /// `<name>-bootstrap-acl-token`.
    pub enabled: bool,
    /// Policy for requests that no rule matches.
    pub default_policy: AclPolicy,
    /// Additional permissions of requests without a token.
    pub anonymous: Anonymous,
}

/// Policy for requests that no rule matches.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AclPolicy {
    /// Denies the request.
    #[default]
    Deny,
    /// Allows the request.
    Allow,
}

/// Additional permissions of requests without a token.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum Anonymous {
    /// None.
    None,
    /// Reads nodes and services, which DNS lookups require.
    #[default]
    CatalogRead,
}

impl Default for Gossip {
    fn default() -> Self {
        Self { encrypted: true, secret_ref: None, rotation_interval: None }
    }
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            mode: TlsMode::default(),
            http: HttpMode::default(),
            certificate_duration: Span::new("2160h"),
            authority_duration: Span::new("43800h"),
            extra_dns_names: Vec::new(),
            issuer_ref: None,
            secrets: None,
        }
    }
}
