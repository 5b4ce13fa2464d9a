//! Connect CA, which Consul stores in three types of records: the roots, the private key of each
//! root of the built-in provider, and the configuration.
//!
//! A CA in Vault stays there, and only its certificates and configuration are imported. The records
//! of other providers are counted as skipped, and the cluster creates a new CA.

use std::io;
use std::sync::Arc;

use model::{CaProvider, CaRoot, MeshCa};

use super::record::RecordHandling;
use super::value::Value;
use crate::key::key;
use crate::tables::Draft;

/// Name of the index that Consul uses for the CA roots.
const ROOTS_INDEX: &str = "connect-ca-roots";
pub(super) const SERIAL_INDEX: &str = "connect-ca-builtin-serial";

/// Parts of the certificate authority found so far.
#[derive(Default)]
pub(super) struct ConnectCaParts {
    ca: MeshCa,
    /// Certificates with their private keys.
    keys: Vec<(String, String)>,
    /// Certificates of a secondary datacenter with their private keys.
    intermediate_keys: Vec<(String, String)>,
    /// `None` if the provider is not supported.
    provider: Option<CaProvider>,
}

impl ConnectCaParts {
    /// Processes a record of type 13 to 15.
    pub(super) fn take(&mut self, kind: u8, record: &Value) -> io::Result<RecordHandling> {
        match kind {
            13 => {
                let root = root(record)?;
                if let Some(time) = record.get("RotatedOutAt").time() {
                    self.ca.rotated_out.insert(root.id.clone(), time.0 / 1_000_000_000);
                }
                self.ca.roots.push(root);
            }
            14 => {
                let key = record.get("PrivateKey").text();
                match record.get("IntermediateCert").text() {
                    certificate if certificate.is_empty() => {
                        self.keys.push((record.get("RootCert").text(), key));
                    }
                    certificate => self.intermediate_keys.push((certificate, key)),
                }
            }
            _ => {
                self.ca.cluster_id = record.get("ClusterID").text();
                self.ca.config = record.get("Config").json();
                self.ca.state = record.get("State").json();
                self.ca.force_without_cross_signing =
                    *record.get("ForceWithoutCrossSigning") == Value::Bool(true);
                self.ca.create_index = record.get("CreateIndex").number();
                self.ca.modify_index = record.get("ModifyIndex").number();
                self.provider = CaProvider::named(&record.get("Provider").text());
                if self.provider.is_none() {
                    return Ok(RecordHandling::LeftOutAs("ConnectCA of an unsupported provider"));
                }
            }
        }
        Ok(RecordHandling::Taken)
    }

    /// Writes the Connect CA to its table if it is complete. Returns false if one of a supported
    /// provider is not.
    pub(super) fn insert_into(mut self, draft: &mut Draft) -> bool {
        let index = |name: &str| draft.tables.indexes.get(&key([name])).copied();
        self.ca.roots_index = index(ROOTS_INDEX).unwrap_or(self.ca.modify_index);
        let highest = self.ca.roots.iter().map(|root| root.serial_number).max().unwrap_or(0);
        self.ca.last_serial = index(SERIAL_INDEX).unwrap_or(0).max(highest);
        // The active root comes first.
        self.ca.roots.sort_by_key(|root| !root.active);
        let Some(active) = self.ca.roots.first_mut().filter(|root| root.active) else {
            return true;
        };
        let Some(provider) = self.provider else { return !self.ca.cluster_id.is_empty() };
        let key_of = |keys: &[(String, String)], pem: &str| {
            keys.iter()
                .find(|(certificate, _)| certificate.trim() == pem.trim())
                .map(|(_, key)| key.clone())
        };
        // With Vault and in a secondary datacenter, Consul appends the certificate that signs to
        // the chain of the root.
        let last = active.intermediate_certs.iter().flatten().last();
        let intermediate_key = last.and_then(|pem| key_of(&self.intermediate_keys, pem));
        let mut take_last =
            || active.intermediate_certs.as_mut().and_then(Vec::pop).unwrap_or_default();
        if provider == CaProvider::Vault {
            self.ca.vault_cert = take_last();
        } else if let Some(key) = intermediate_key {
            self.ca.intermediate_cert = take_last();
            self.ca.private_key = key;
        } else {
            self.ca.private_key = key_of(&self.keys, &active.root_cert).unwrap_or_default();
        }
        let can_sign = !self.ca.private_key.is_empty() || !self.ca.vault_cert.is_empty();
        let is_complete = can_sign && !self.ca.cluster_id.is_empty();
        if is_complete {
            draft.insert_mesh_ca(Arc::new(self.ca));
        }
        is_complete
    }
}

fn root(record: &Value) -> io::Result<CaRoot> {
    const TIMES: [&str; 3] = ["NotBefore", "NotAfter", "RotatedOutAt"];
    let mut root: CaRoot = record.parse_without(&TIMES)?;
    let time = |name| record.get(name).time().unwrap_or_default().to_rfc3339();
    root.not_before = time("NotBefore");
    root.not_after = time("NotAfter");
    Ok(root)
}
