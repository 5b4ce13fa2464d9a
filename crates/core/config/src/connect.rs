//! The settings of the service mesh, read from the merged values.

use model::CaProvider;
use serde_json::{Map, Value};

use crate::config::Connect;
use crate::entry::read_entry;
use crate::read::Reader;

/// Names of the certificate authority's settings in configuration files and in the API.
const CA_NAMES: &[(&str, &str)] = &[
    ("address", "Address"),
    ("auth_method", "AuthMethod"),
    ("ca_file", "CAFile"),
    ("ca_path", "CAPath"),
    ("cert_file", "CertFile"),
    ("csr_max_concurrent", "CSRMaxConcurrent"),
    ("csr_max_per_second", "CSRMaxPerSecond"),
    ("intermediate_cert_ttl", "IntermediateCertTTL"),
    ("intermediate_pki_namespace", "IntermediatePKINamespace"),
    ("intermediate_pki_path", "IntermediatePKIPath"),
    ("key_file", "KeyFile"),
    ("leaf_cert_ttl", "LeafCertTTL"),
    ("namespace", "Namespace"),
    ("private_key", "PrivateKey"),
    ("private_key_bits", "PrivateKeyBits"),
    ("private_key_type", "PrivateKeyType"),
    ("root_cert", "RootCert"),
    ("root_cert_ttl", "RootCertTTL"),
    ("root_pki_namespace", "RootPKINamespace"),
    ("root_pki_path", "RootPKIPath"),
    ("rotation_period", "RotationPeriod"),
    ("tls_server_name", "TLSServerName"),
    ("tls_skip_verify", "TLSSkipVerify"),
    ("token", "Token"),
];

pub(crate) fn connect(reader: &mut Reader<'_>) -> Connect {
    let name = reader.text("connect.ca_provider");
    let ca_provider = CaProvider::named(&name).unwrap_or_else(|| {
        match name.as_str() {
            "" => {}
            "aws-pca" => {
                let text =
                    r#"connect.ca_provider: "aws-pca" is not supported; use "consul" or "vault""#;
                reader.refuse("connect.ca_provider", text);
            }
            other => {
                reader
                    .refuse("connect.ca_provider", &format!("{other} is not a valid CA provider"));
            }
        }
        CaProvider::Consul
    });
    // Clients cannot be given certificates without an authority.
    let enabled =
        ["connect.enabled", "auto_encrypt.allow_tls", "auto_config.authorization.enabled"];
    let enabled = enabled.into_iter().any(|key| reader.flag(key));
    Connect {
        enabled,
        ca_provider,
        ca_config: ca_config(reader),
        bootstrap_entries: bootstrap_entries(reader),
    }
}

fn ca_config(reader: &mut Reader<'_>) -> Map<String, Value> {
    let given = match reader.list_of_any("connect.ca_config").as_slice() {
        [] => Map::new(),
        [Value::Object(given)] => given.clone(),
        _ => {
            reader.refuse("connect.ca_config", "connect.ca_config must be one block");
            Map::new()
        }
    };
    let spelled = |name: String| {
        CA_NAMES.iter().find(|(file, _)| *file == name).map_or(name, |(_, api)| (*api).into())
    };
    given.into_iter().map(|(name, value)| (spelled(name), value)).collect()
}

fn bootstrap_entries(reader: &mut Reader<'_>) -> Vec<model::ConfigEntry> {
    const KEY: &str = "config_entries.bootstrap";
    let mut entries = Vec::new();
    for (number, given) in reader.list_of_any(KEY).iter().enumerate() {
        match read_entry(given) {
            Ok(parsed) if parsed.unknown_keys.is_empty() => {
                match model::protection::entry_refusal(&parsed.entry) {
                    Some(refusal) => reader.refuse(KEY, &format!("{KEY}[{number}]: {refusal}")),
                    None => entries.push(parsed.entry),
                }
            }
            Ok(parsed) => {
                reader.refuse(
                    KEY,
                    &format!(
                        "{KEY}[{number}]: invalid config key {}",
                        parsed.unknown_keys.join(", ")
                    ),
                );
            }
            Err(error) => reader.refuse(KEY, &format!("{KEY}[{number}]: {error}")),
        }
    }
    entries
}
