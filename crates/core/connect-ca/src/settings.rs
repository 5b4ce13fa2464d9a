//! Configuration of the certificate authority: its keys, with Consul's defaults and limits.

use std::time::Duration;

use lenient::{Decoder, Node, same_name};
use model::{Json, Nanos};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::CaError;
use super::keys::KeyKind;

const LEAF_TTL_MIN: Duration = Duration::from_hours(1);
const LEAF_TTL_MAX: Duration = Duration::from_hours(365 * 24);
const INTERMEDIATE_TTL_MIN: Duration = Duration::from_hours(3);
/// Default lifetime of an intermediate certificate: one year.
const INTERMEDIATE_TTL_DEFAULT: Duration = Duration::from_hours(365 * 24);
/// Default lifetime of a root: ten years.
const ROOT_TTL_DEFAULT: Duration = Duration::from_hours(10 * 365 * 24);

/// New configuration of the certificate authority. It replaces the previous one completely.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaChange {
    /// Name of the provider.
    pub provider: String,
    /// Configuration of the provider.
    pub config: Json,
    /// State of the provider, if given.
    pub state: Option<Json>,
    /// Do not cross-sign the new root with the previous one.
    pub force_without_cross_signing: bool,
}

/// Parsed configuration of the certificate authority.
#[derive(Clone, Debug, PartialEq)]
pub struct CaSettings {
    /// UUID used as the trust domain of a new certificate authority; generated if not set.
    pub cluster_id: Option<String>,
    /// Validity of leaf certificates.
    pub leaf_ttl: Duration,
    /// Lifetime of the root certificates that the servers create.
    pub root_ttl: Duration,
    /// Lifetime of the intermediate certificates that Vault signs.
    pub intermediate_ttl: Duration,
    /// Private key of the root in PEM format; generated if empty.
    pub private_key: String,
    /// Certificate of the root in PEM format; generated if empty.
    pub root_cert: String,
    /// Maximum number of signatures per second; 0 disables the limit.
    pub requests_per_second: f64,
    /// Maximum number of concurrent signatures; 0 disables the limit.
    pub requests_at_once: i64,
    /// Kind of generated keys, or `None` for one that only Vault can generate.
    pub key_kind: Option<KeyKind>,
}

impl Default for CaSettings {
    fn default() -> Self {
        Self {
            cluster_id: None,
            leaf_ttl: Duration::from_hours(72),
            root_ttl: ROOT_TTL_DEFAULT,
            intermediate_ttl: INTERMEDIATE_TTL_DEFAULT,
            private_key: String::new(),
            root_cert: String::new(),
            requests_per_second: 50.0,
            requests_at_once: 0,
            key_kind: Some(KeyKind::P256),
        }
    }
}

/// Returns the default configuration of a new certificate authority.
#[must_use]
pub fn default_config() -> Json {
    json!({"IntermediateCertTTL": "8760h", "LeafCertTTL": "72h", "RootCertTTL": "87600h"})
}

/// Merges the given configuration with the defaults.
#[must_use]
pub fn with_defaults(given: &Json) -> Json {
    let mut config = default_config();
    if let (Some(config), Some(given)) = (config.as_object_mut(), given.as_object()) {
        config.retain(|name, _| !given.keys().any(|key| same_name(key, name)));
        config.extend(given.clone());
        config.sort_keys();
    }
    config
}

/// Keys of the configuration that all providers have.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Given {
    cluster_id: String,
    leaf_cert_ttl: Option<Nanos>,
    root_cert_ttl: Option<Nanos>,
    intermediate_cert_ttl: Option<Nanos>,
    private_key: String,
    private_key_type: String,
    private_key_bits: Option<i64>,
    root_cert: String,
    csr_max_per_second: Option<f64>,
    csr_max_concurrent: i64,
    skip_validate: bool,
}

impl CaSettings {
    /// Parses a configuration. Unknown keys are ignored.
    ///
    /// # Errors
    /// Describes the invalid value.
    pub fn read(config: &Json) -> Result<Self, CaError> {
        let wrong =
            |text: &str| Err(CaError::Settings(format!("error configuring provider: {text}")));
        let node = Node::from(config);
        let given: Given = match Decoder::new(&node, &lenient::ignore).weak().decode() {
            Ok(given) => given,
            Err(error) => return wrong(&format!("error decoding config: {error}")),
        };
        let defaults = Self::default();
        let root_ttl = given.root_cert_ttl.map(Nanos::duration);
        let intermediate_ttl =
            given.intermediate_cert_ttl.map_or(defaults.intermediate_ttl, Nanos::duration);
        let settings = Self {
            cluster_id: Some(given.cluster_id).filter(|id| !id.is_empty()),
            leaf_ttl: given.leaf_cert_ttl.map_or(defaults.leaf_ttl, Nanos::duration),
            root_ttl: root_ttl.unwrap_or(defaults.root_ttl),
            intermediate_ttl,
            private_key: given.private_key,
            root_cert: given.root_cert,
            requests_per_second: given.csr_max_per_second.unwrap_or(defaults.requests_per_second),
            requests_at_once: given.csr_max_concurrent,
            key_kind: None,
        };
        let kind = given.private_key_type;
        let bits = given.private_key_bits.unwrap_or(256);
        if settings.private_key.is_empty() && !settings.root_cert.is_empty() {
            return wrong("must provide a private key when providing a root cert");
        }
        let key_kind = match (kind.as_str(), bits) {
            ("" | "ec", 256) => Some(KeyKind::P256),
            ("" | "ec", 384) => Some(KeyKind::P384),
            ("" | "ec", 521) => Some(KeyKind::P521),
            ("rsa", 2048) => Some(KeyKind::Rsa2048),
            ("rsa", 4096) => Some(KeyKind::Rsa4096),
            _ => None,
        };
        if given.skip_validate {
            return Ok(Self { key_kind, ..settings });
        }
        if settings.leaf_ttl < LEAF_TTL_MIN {
            return wrong("leaf cert TTL must be greater or equal than 1h0m0s");
        }
        if settings.leaf_ttl > LEAF_TTL_MAX {
            return wrong("leaf cert TTL must be less than 8760h0m0s");
        }
        match (kind.as_str(), bits) {
            ("" | "ec", 224 | 256 | 384 | 521) | ("rsa", 2048 | 4096) => {}
            ("" | "ec", _) => {
                return wrong("EC key length must be one of (224, 256, 384, 521) bits");
            }
            ("rsa", _) => return wrong("RSA key length must be 2048 or 4096 bits"),
            _ => return wrong("private key type must be either 'ec' or 'rsa'"),
        }
        if intermediate_ttl < INTERMEDIATE_TTL_MIN {
            return wrong("Intermediate Cert TTL must be greater or equal than 3h");
        }
        if root_ttl.is_some_and(|ttl| ttl <= intermediate_ttl) {
            return wrong("RootCertTTL must be greater than IntermediateCertTTL");
        }
        Ok(Self { key_kind, ..settings })
    }

    /// Returns the kind of the keys that the built-in provider generates.
    pub(super) fn generated_kind(&self) -> Result<KeyKind, CaError> {
        let reason = "the servers generate only keys of type 'ec' with 256, 384 or 521 bits, and of \
                      type 'rsa' with 2048 or 4096 bits";
        self.key_kind
            .ok_or_else(|| CaError::Settings(format!("error configuring provider: {reason}")))
    }
}
