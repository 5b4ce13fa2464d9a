//! Storage of the result of a request with a JWT, because the JWT may only be valid once.
//!
//! An agent that replaces Consul continues with the result that Consul has stored. It leaves that
//! file unchanged, because Consul does not start with a file in another format.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use backend::tokens;
use connect_ca::IssuedCertificate;
use model::{Json, Token, null_as_default};
use rpc::auto_config::{JoinAddress, SharedAcl, SharedSettings, SharedTokens, TrustInfo};
use serde::Deserialize;

use super::AutoConfigResult;

const FILE: &str = "auto-config.json";
/// Name of our file if Consul has written [`FILE`].
const BESIDE_CONSUL: &str = "auto-config.concord.json";

/// Returns the file for our result in a data directory.
pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join(if written_by_consul(dir).is_some() { BESIDE_CONSUL } else { FILE })
}

/// Reads the result of an earlier run if its certificate is still valid.
pub(super) fn read(dir: &Path) -> Option<AutoConfigResult> {
    tokens::read(&path(dir)).ok()?.filter(is_valid)
}

/// Reads the result that Consul has stored if its certificate is still valid.
pub(super) fn read_from_consul(dir: &Path) -> Option<AutoConfigResult> {
    let file = ConsulFile::deserialize(&written_by_consul(dir)?).inspect_err(|_| {
        // The error could show a secret.
        tracing::warn!(target: "agent::introduction", "Consul's {FILE} has an unknown format, using the intro token");
    });
    file.ok().map(AutoConfigResult::from).filter(is_valid)
}

/// Returns the content of [`FILE`] if any version of Consul has written it.
fn written_by_consul(dir: &Path) -> Option<Json> {
    let json: Json = serde_json::from_slice(&std::fs::read(dir.join(FILE)).ok()?).ok()?;
    json.get("CARoots").is_some().then_some(json)
}

/// A certificate that is not valid yet counts, because the clock of a machine that has just booted
/// can be behind, and the JWT may no longer work. The running agent replaces it.
fn is_valid(result: &AutoConfigResult) -> bool {
    result.signed().is_ok_and(|signed| signed.validity.end > SystemTime::now())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ConsulFile {
    config: Settings,
    #[serde(rename = "CARoots")]
    roots: Roots,
    certificate: IssuedCertificate,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Roots {
    #[serde(rename = "ActiveRootID")]
    active: String,
    trust_domain: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Settings {
    datacenter: String,
    primary_datacenter: String,
    #[serde(rename = "ACL")]
    acl: Acl,
    gossip: Gossip,
    #[serde(rename = "TLS")]
    tls: Tls,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Acl {
    enabled: bool,
    default_policy: String,
    down_policy: String,
    #[serde(rename = "TokenTTL")]
    token_ttl: String,
    #[serde(default, deserialize_with = "null_as_default")]
    tokens: AclTokens,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AclTokens {
    agent: Token,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Gossip {
    encryption: Option<Encryption>,
    #[serde(rename = "RetryJoinLAN")]
    retry_join: Vec<JoinAddress>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Encryption {
    key: String,
    verify_incoming: bool,
    verify_outgoing: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tls {
    verify_server_hostname: bool,
    min_version: String,
}

impl From<ConsulFile> for AutoConfigResult {
    fn from(ConsulFile { config, roots, certificate }: ConsulFile) -> Self {
        let Settings { datacenter, primary_datacenter, acl, gossip, tls } = config;
        let encryption = gossip.encryption.as_ref();
        let only_tls13 = matches!(tls.min_version.as_str(), "tls13" | "TLSv1_3");
        let settings = SharedSettings {
            datacenter,
            primary_datacenter,
            verify_server_hostname: tls.verify_server_hostname,
            tls_min_version: if only_tls13 { "tls13" } else { "tls12" }.to_owned(),
            encrypt: encryption.map(|it| it.key.clone()),
            encrypt_verify_incoming: encryption.is_none_or(|it| it.verify_incoming),
            encrypt_verify_outgoing: encryption.is_none_or(|it| it.verify_outgoing),
            acl: SharedAcl {
                enabled: acl.enabled,
                default_policy: acl.default_policy,
                down_policy: Some(acl.down_policy).filter(|it| it != "extend-cache"),
                token_ttl: acl.token_ttl,
                tokens: SharedTokens {
                    agent: Some(acl.tokens.agent).filter(|it| !it.secret().is_empty()),
                },
            },
            retry_join: gossip.retry_join,
        };
        let trust = TrustInfo { trust_domain: roots.trust_domain, root: roots.active };
        Self { trust, certificate, settings: Some(settings) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_file_of_consul_is_used_and_stays_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let write = |valid_before: &str| {
            let acl = json!({
                "Enabled": true, "DefaultPolicy": "deny", "DownPolicy": "extend-cache",
                "TokenTTL": "30s", "Tokens": {"Agent": "secret"},
            });
            let file = json!({
                "Config": {
                    "Datacenter": "dc1", "PrimaryDatacenter": "dc1", "ACL": acl,
                    "Gossip": {"Encryption": null, "RetryJoinLAN": ["10.0.0.1:8301"]},
                    "TLS": {"VerifyServerHostname": true, "MinVersion": "tls13"},
                },
                "CARoots": {"ActiveRootID": "r", "TrustDomain": "a.consul"},
                "Certificate": {"ValidAfter": "2020-01-01T00:00:00Z", "ValidBefore": valid_before},
            });
            std::fs::write(dir.path().join(FILE), file.to_string()).unwrap();
        };
        write("2021-01-01T00:00:00Z");
        assert!(read_from_consul(dir.path()).is_none(), "its certificate has expired");
        write("2200-01-01T00:00:00Z");
        assert!(read(dir.path()).is_none());
        let result = read_from_consul(dir.path()).unwrap();
        tokens::write(&path(dir.path()), &result).unwrap();
        assert!(read_from_consul(dir.path()).is_some());
        let settings = read(dir.path()).unwrap().settings.unwrap();
        assert_eq!(settings.acl.tokens.agent.unwrap().secret(), "secret");
        assert_eq!((&*settings.acl.default_policy, &*settings.tls_min_version), ("deny", "tls13"));
    }
}
