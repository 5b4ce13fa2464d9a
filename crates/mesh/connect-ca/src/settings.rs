//! Configuration of the certificate authority: case-insensitive keys, with Consul's defaults,
//! limits and error messages.

use std::time::Duration;

use model::{Json, parse_nanos};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::error::CaError;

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
    /// Size of the elliptic curve for generated keys, or `None` for key types that cannot be
    /// generated.
    pub curve_bits: Option<u32>,
    /// State of the provider: only the value of `test_state`, which client tests expect.
    pub state: Json,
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
            curve_bits: Some(256),
            state: Value::Null,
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
        for (name, value) in given {
            config.insert(name.clone(), value.clone());
        }
        config.sort_keys();
    }
    config
}

impl CaSettings {
    /// Parses a configuration. Unknown keys are ignored.
    ///
    /// # Errors
    /// Describes the invalid value.
    pub fn read(config: &Json) -> Result<Self, CaError> {
        let mut fields = Fields { config, problems: Vec::new() };
        let defaults = Self::default();
        let root_ttl = fields.duration("RootCertTTL");
        let settings = Self {
            cluster_id: Some(fields.text("cluster_id")).filter(|id| !id.is_empty()),
            leaf_ttl: fields.duration("LeafCertTTL").unwrap_or(defaults.leaf_ttl),
            root_ttl: root_ttl.unwrap_or(defaults.root_ttl),
            private_key: fields.text("PrivateKey"),
            root_cert: fields.text("RootCert"),
            requests_per_second: fields
                .number("CSRMaxPerSecond")
                .unwrap_or(defaults.requests_per_second),
            requests_at_once: fields.number("CSRMaxConcurrent").map_or(0, |number| number as i64),
            curve_bits: None,
            state: fields.find("test_state").cloned().unwrap_or_default(),
            intermediate_ttl: fields
                .duration("IntermediateCertTTL")
                .unwrap_or(defaults.intermediate_ttl),
        };
        let intermediate_ttl = settings.intermediate_ttl;
        let kind = fields.text("PrivateKeyType");
        let bits = fields.number("PrivateKeyBits").map_or(256, |bits| bits as i64);
        // It has no effect, but an invalid value is an error.
        fields.duration("RotationPeriod");
        let skips_validation =
            fields.find("SkipValidate").and_then(Value::as_bool).unwrap_or_default();
        fields.finish()?;
        let wrong =
            |text: &str| Err(CaError::Settings(format!("error configuring provider: {text}")));
        if settings.private_key.is_empty() && !settings.root_cert.is_empty() {
            return wrong("must provide a private key when providing a root cert");
        }
        let curve_bits = match (kind.as_str(), bits) {
            ("" | "ec", 256 | 384) => Some(bits.unsigned_abs() as u32),
            _ => None,
        };
        if skips_validation {
            return Ok(Self { curve_bits, ..settings });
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
        Ok(Self { curve_bits, ..settings })
    }
}

/// Case-insensitive access to the fields of a configuration. Records the fields that cannot be
/// parsed.
struct Fields<'a> {
    config: &'a Json,
    problems: Vec<String>,
}

impl<'a> Fields<'a> {
    fn find(&self, name: &str) -> Option<&'a Value> {
        let pairs = self.config.as_object()?;
        let found = pairs.get(name).or_else(|| {
            let (_, value) = pairs.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
            Some(value)
        });
        found.filter(|value| !value.is_null())
    }

    fn text(&mut self, name: &'static str) -> String {
        match self.find(name) {
            None => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => {
                self.problems
                    .push(format!("'{name}' expected type 'string', got '{}'", kind(other)));
                String::new()
            }
        }
    }

    /// Parses a duration such as `72h`, or a number of nanoseconds.
    fn duration(&mut self, name: &'static str) -> Option<Duration> {
        let nanos = match self.find(name)? {
            Value::String(text) => parse_nanos(text).map_err(|error| error.to_string()),
            Value::Number(number) => {
                Ok(number.as_i64().unwrap_or_else(|| number.as_f64().unwrap_or_default() as i64))
            }
            other => Err(format!("expected a duration, got '{}'", kind(other))),
        };
        match nanos {
            Ok(nanos) => Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or_default())),
            Err(error) => {
                self.problems.push(format!("error decoding '{name}': {error}"));
                None
            }
        }
    }

    fn number(&mut self, name: &'static str) -> Option<f64> {
        match self.find(name)? {
            Value::Number(number) => number.as_f64(),
            Value::String(text) => {
                let number = text.parse().ok();
                if number.is_none() {
                    let reason = format!("strconv.ParseFloat: parsing {text:?}: invalid syntax");
                    self.problems.push(format!("cannot parse '{name}' as float: {reason}"));
                }
                number
            }
            other => {
                self.problems
                    .push(format!("'{name}' expected type 'float32', got '{}'", kind(other)));
                None
            }
        }
    }

    fn finish(self) -> Result<(), CaError> {
        if self.problems.is_empty() {
            return Ok(());
        }
        let list: String = self.problems.iter().map(|problem| format!("\n* {problem}")).collect();
        let count = self.problems.len();
        let text = format!(
            "error configuring provider: error decoding config: {count} error(s) decoding:\n{list}"
        );
        Err(CaError::Settings(text))
    }
}

/// Returns Go's name for the type of a value, as in Consul's errors.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}
