//! Authorities of secondary datacenters. Each has its own key and an intermediate certificate that
//! the root of the primary datacenter has signed, so that all services of the mesh trust each
//! other.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use model::{CaRoot, Json, MeshCa, hex};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, SanType,
    SerialNumber, SubjectPublicKeyInfo,
};
use serde::Deserialize;
use state::{Command, View};
use x509_parser::error::X509Error;

use super::commands::put;
use super::error::CaError;
use super::fields::{BACKDATE, domain_name, seconds, set_validity};
use super::root::{authority_params, certificate_block, check_key_kind, is_early, public_kind};
use super::{keys, leaf, settings};

/// Validity of an intermediate certificate. It is renewed after half of this time.
const VALIDITY: Duration = Duration::from_hours(365 * 24);

/// Roots of the primary datacenter, in the format of `/v1/connect/ca/roots`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PrimaryRoots {
    /// Trust domain of the mesh.
    pub trust_domain: String,
    /// Roots, of which one is active.
    pub roots: Vec<CaRoot>,
}

impl PrimaryRoots {
    fn cluster_id(&self) -> &str {
        self.trust_domain.strip_suffix(".consul").unwrap_or(&self.trust_domain)
    }

    fn active(&self) -> Option<&CaRoot> {
        self.roots.iter().find(|root| root.active)
    }
}

/// Returns whether this datacenter has the roots of the primary one, and a certificate that its
/// active root has signed and that does not have to be renewed yet.
#[must_use]
pub fn is_current(view: &View, primary: &PrimaryRoots, now: SystemTime) -> bool {
    let Some(ca) = view.mesh_ca() else { return false };
    let ids = |roots: &[CaRoot]| -> BTreeSet<(String, bool)> {
        roots.iter().map(|root| (root.id.clone(), root.active)).collect()
    };
    // The roots that it created before it was a secondary datacenter stay until their certificates
    // have expired.
    let adopted: Vec<CaRoot> =
        ca.roots.iter().filter(|root| !ca.rotated_out.contains_key(&root.id)).cloned().collect();
    ids(&adopted) == ids(&primary.roots)
        && ca.cluster_id == primary.cluster_id()
        && primary
            .active()
            .is_some_and(|root| is_fresh(&ca.intermediate_cert, &root.root_cert, now))
}

/// Returns whether the second certificate has signed the first one. Both are in PEM format; of a
/// chain, only the first certificate counts.
///
/// # Errors
/// If the key of the issuer or the algorithm of the signature is not supported.
pub fn is_signed_by(certificate: &str, issuer: &str) -> Result<bool, CaError> {
    let (Some(certificate), Some(issuer)) =
        (certificate_block(certificate), certificate_block(issuer))
    else {
        return Ok(false);
    };
    let (Ok(certificate), Ok(issuer)) = (certificate.parse_x509(), issuer.parse_x509()) else {
        return Ok(false);
    };
    let (kind, bits) = public_kind(&issuer);
    check_key_kind(kind, bits)?;
    let (algorithm, signature) = (&certificate.signature_algorithm, &certificate.signature_value);
    match keys::verify(
        issuer.public_key(),
        algorithm,
        signature,
        certificate.tbs_certificate.as_ref(),
    ) {
        Err(X509Error::SignatureUnsupportedAlgorithm) => {
            Err(CaError::Unsupported(format!("the signature algorithm {}", algorithm.algorithm)))
        }
        verified => Ok(verified.is_ok()),
    }
}

/// Returns whether a root has signed a certificate, and it is in the first half of its lifetime.
#[must_use]
pub fn is_fresh(certificate: &str, root: &str, now: SystemTime) -> bool {
    let half = || {
        let block = certificate_block(certificate)?;
        let validity = block.parse_x509().ok()?.validity().clone();
        u64::try_from(validity.not_before.timestamp().midpoint(validity.not_after.timestamp())).ok()
    };
    matches!(is_signed_by(certificate, root), Ok(true))
        && !is_early(certificate, now)
        && half().is_some_and(|half| seconds(now) < half)
}

/// Creates a key for the authority of a secondary datacenter, and a CSR for it, both in PEM format.
/// `config` is the configuration of that authority.
///
/// # Errors
/// If the primary datacenter has no authority yet.
pub fn new_intermediate(
    primary: &PrimaryRoots,
    config: &Json,
) -> Result<(String, String), CaError> {
    if primary.active().is_none() {
        return Err(CaError::NoRoot);
    }
    // An invalid configuration must not stop the renewal.
    let kind = crate::CaSettings::read(config).ok().and_then(|it| it.key_kind);
    let key = keys::generate(kind.unwrap_or(keys::KeyKind::P256))?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.subject_alt_names =
        vec![SanType::URI(Ia5String::try_from(format!("spiffe://{}", primary.trust_domain))?)];
    let request = params.serialize_request(&key)?.pem()?;
    Ok((key.serialize_pem(), request))
}

/// Checks the CSR of a secondary datacenter. Returns its key.
///
/// # Errors
/// If the request is invalid or of another mesh, or if this is not the primary datacenter.
pub fn check_intermediate(ca: &MeshCa, request: &str) -> Result<SubjectPublicKeyInfo, CaError> {
    if ca.is_secondary() {
        return Err(CaError::Request(
            "only the primary datacenter signs the certificates of authorities".to_owned(),
        ));
    }
    let leaf::Parsed { key, uris, .. } = leaf::parse(request)?;
    let ours = format!("spiffe://{}", ca.trust_domain());
    if uris != [ours.as_str()] {
        return Err(CaError::Request(format!(
            "the CSR must be for {ours}, not for {}",
            uris.join(", ")
        )));
    }
    Ok(key)
}

/// Signs the CSR of a secondary datacenter. Returns the certificate in PEM format.
///
/// # Errors
/// See [`check_intermediate`].
pub fn sign_intermediate(
    ca: &MeshCa,
    request: &str,
    serial: u64,
    now: SystemTime,
) -> Result<String, CaError> {
    let key = check_intermediate(ca, request)?;
    let active = ca.active_root().filter(|_| !ca.private_key.is_empty()).ok_or(CaError::NoRoot)?;
    let issuer = Issuer::from_ca_cert_pem(&active.root_cert, keys::read(&ca.private_key)?)?;
    let id = keys::id(&key);
    let mut name = DistinguishedName::new();
    let short = hex(&id[..4]);
    name.push(DnType::CommonName, format!("sec-{short}.consul.ca.{}", domain_name(&ca.cluster_id)));
    let mut params = authority_params(&ca.cluster_id, name, id)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    // The number is positive and always has eight bytes.
    params.serial_number = Some(SerialNumber::from(serial >> 1 | 1 << 62));
    set_validity(&mut params, now - BACKDATE, now + VALIDITY);
    Ok(params.signed_by(&key, &issuer)?.pem())
}

/// Returns the command that replaces the authority of this datacenter with the roots of the primary
/// one, and a key with its certificate, both in PEM format. The key is empty if Vault has it.
/// `given` is the configuration of this datacenter.
#[must_use]
pub fn adopt(
    view: &View,
    primary: &PrimaryRoots,
    private_key: String,
    certificate: String,
    given: &Json,
    now: SystemTime,
) -> Command {
    let old = view.mesh_ca();
    let mut ca = old
        .map(|ca| MeshCa::clone(ca))
        .unwrap_or_else(|| MeshCa { config: settings::with_defaults(given), ..MeshCa::default() });
    let is_not_adopted = |root: &CaRoot| primary.roots.iter().all(|adopted| adopted.id != root.id);
    if !ca.is_secondary() {
        // Its own roots, from before it was a secondary datacenter.
        for root in ca.roots.iter().filter(|root| is_not_adopted(root)) {
            ca.rotated_out.entry(root.id.clone()).or_insert_with(|| seconds(now));
        }
    }
    let retained = ca
        .roots
        .iter()
        .filter(|root| is_not_adopted(root) && ca.rotated_out.contains_key(&root.id));
    let retained = retained.map(|root| CaRoot { active: false, ..root.clone() });
    ca.roots = primary.roots.iter().cloned().chain(retained).collect();
    ca.rotated_out.retain(|id, _| primary.roots.iter().all(|root| root.id != *id));
    primary.cluster_id().clone_into(&mut ca.cluster_id);
    ca.vault_cert = if private_key.is_empty() { certificate.clone() } else { String::new() };
    (ca.private_key, ca.intermediate_cert) = (private_key, certificate);
    put(old.map_or(0, |ca| ca.modify_index), ca)
}
