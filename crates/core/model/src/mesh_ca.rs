//! Certificate authority of the service mesh, as stored by the servers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Json;

/// Root certificate, in the format of `/v1/connect/ca/roots`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaRoot {
    /// Root ID: SHA-1 of the certificate as colon-separated pairs of hex digits.
    #[serde(rename = "ID")]
    pub id: String,
    /// Human-readable name.
    pub name: String,
    /// Serial number of the certificate.
    pub serial_number: u64,
    /// Key ID as colon-separated pairs of hex digits.
    #[serde(rename = "SigningKeyID")]
    pub signing_key_id: String,
    /// Trust domain of the cluster for which it was created.
    pub external_trust_domain: String,
    /// Start of the validity, RFC 3339.
    pub not_before: String,
    /// End of the validity, RFC 3339.
    pub not_after: String,
    /// Certificate in PEM format.
    pub root_cert: String,
    /// Certificates of the same key signed by the previous root, for clients that only trust that
    /// one; in PEM format.
    pub intermediate_certs: Option<Vec<String>>,
    /// True if this root signs new certificates.
    pub active: bool,
    /// Type of the private key.
    pub private_key_type: String,
    /// Size of the private key in bits.
    pub private_key_bits: u32,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// Holder of the keys that sign certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CaProvider {
    /// The servers.
    #[default]
    Consul,
    /// The PKI secrets engine of Vault.
    Vault,
}

impl CaProvider {
    /// Returns the provider with a name; `None` if it is not supported.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Consul, Self::Vault].into_iter().find(|provider| provider.as_str() == name)
    }

    /// Returns the name used in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Consul => "consul",
            Self::Vault => "vault",
        }
    }
}

/// Complete state: configuration, roots, and the private key of the active root. It must never be
/// returned to clients.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshCa {
    /// UUID of the cluster, which determines the trust domain.
    pub cluster_id: String,
    /// Configuration as provided.
    pub config: Json,
    /// State of the provider; `null` for none.
    pub state: Json,
    /// Rotate without cross-signing the new root.
    pub force_without_cross_signing: bool,
    /// Roots, starting with the active one.
    pub roots: Vec<CaRoot>,
    /// Private key of the active root, or of `intermediate_cert`, in PEM format.
    pub private_key: String,
    /// In a secondary datacenter, the certificate that signs others, itself signed by the root of
    /// the primary one; in PEM format. Empty elsewhere.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub intermediate_cert: String,
    /// With Vault as the provider, the certificate that signs others there, in PEM format;
    /// `private_key` is then empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vault_cert: String,
    /// Highest serial number used for a root.
    pub last_serial: u64,
    /// Time at which each root became inactive, by root ID; seconds since 1970.
    pub rotated_out: BTreeMap<String, u64>,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
    /// Raft index of the last change of the roots.
    pub roots_index: u64,
}

impl std::fmt::Debug for MeshCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let roots = self.roots.iter().map(|root| &root.id).collect::<Vec<_>>();
        f.debug_struct("MeshCa")
            .field("cluster_id", &self.cluster_id)
            .field("roots", &roots)
            .finish_non_exhaustive()
    }
}

impl MeshCa {
    /// Returns the trust domain of the mesh.
    #[must_use]
    pub fn trust_domain(&self) -> String {
        format!("{}.consul", self.cluster_id)
    }

    /// Returns the provider.
    #[must_use]
    pub fn provider(&self) -> CaProvider {
        if self.vault_cert.is_empty() { CaProvider::Consul } else { CaProvider::Vault }
    }

    /// Returns whether the roots belong to another datacenter.
    #[must_use]
    pub fn is_secondary(&self) -> bool {
        !self.intermediate_cert.is_empty()
    }

    /// Returns the active root.
    #[must_use]
    pub fn active_root(&self) -> Option<&CaRoot> {
        self.roots.iter().find(|root| root.active)
    }
}

/// Response of `/v1/connect/ca/roots`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaRoots {
    /// ID of the root that signs; empty if there is none yet.
    #[serde(rename = "ActiveRootID")]
    pub active_root_id: String,
    /// Host in the URIs of all certificates.
    pub trust_domain: String,
    /// Trusted roots.
    pub roots: Vec<CaRoot>,
}

/// Response of `/v1/connect/ca/configuration`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaConfiguration {
    /// `consul` or `vault`.
    pub provider: String,
    /// Settings of the provider.
    pub config: Json,
    /// State of the provider.
    pub state: Json,
    /// The last root was not cross-signed with the previous one.
    pub force_without_cross_signing: bool,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}
