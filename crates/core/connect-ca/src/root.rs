//! Roots: generated or configured, and cross-signed by the previous one.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest;
use model::{CaRoot, Json, MeshCa, hex};
use rcgen::string::{Ia5String, PrintableString, TeletexString};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SerialNumber,
    SubjectPublicKeyInfo,
};
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::pem::Pem;
use x509_parser::public_key::PublicKey;

use super::error::{CaError, PairError};
use super::fields::{BACKDATE, domain_name, hex_with_colons, rfc3339, seconds, set_validity};
use super::keys;
use super::settings::{CaSettings, with_defaults};

/// Validity of the cross-signed certificate of a new root.
const CROSS_VALIDITY: Duration = Duration::from_hours(7 * 24);

/// Adds a root, which becomes the active one. If `crossed` is set, the previous root cross-signs
/// it.
pub(super) fn add(
    ca: &mut MeshCa,
    settings: &CaSettings,
    crossed: bool,
    now: SystemTime,
) -> Result<(), CaError> {
    let (mut root, key) = own_root(ca, settings, now)?;
    if crossed
        && !ca.private_key.is_empty()
        && ca.active_root().is_some_and(|active| active.id != root.id)
    {
        root.intermediate_certs = Some(vec![cross_sign(ca, &root, now)?]);
    }
    activate(ca, root, key, now);
    Ok(())
}

/// Returns a root of the built-in provider with its private key in PEM format.
///
/// # Errors
/// If the configured key or certificate is invalid.
pub fn own_root(
    ca: &mut MeshCa,
    settings: &CaSettings,
    now: SystemTime,
) -> Result<(CaRoot, String), CaError> {
    let key = match settings.private_key.as_str() {
        "" => keys::generate(settings.generated_kind()?)?,
        pem => keys::read(pem)?,
    };
    let root = match settings.root_cert.as_str() {
        "" => self_signed(ca, &key, now, settings.root_ttl)?,
        pem => from_config(&ca.cluster_id, Some(&key), pem)?,
    };
    Ok((root, key.serialize_pem()))
}

/// Checks that the built-in provider can make a root with a configuration. Generates no key.
///
/// # Errors
/// If a setting, the configured key or the certificate is invalid.
pub fn check_config(given: &Json) -> Result<(), CaError> {
    let settings = CaSettings::read(&with_defaults(given))?;
    if settings.private_key.is_empty() {
        return settings.generated_kind().map(drop);
    }
    own_root(&mut MeshCa::default(), &settings, UNIX_EPOCH).map(drop)
}

/// Returns the root for a certificate in PEM format whose key another provider has. Its issuers may
/// follow it.
///
/// # Errors
/// If it is not the certificate of an authority, or its key is not supported.
pub fn external_root(ca: &MeshCa, pem: &str) -> Result<CaRoot, CaError> {
    let root = from_config(&ca.cluster_id, None, pem)?;
    check_key_kind(&root.private_key_type, root.private_key_bits)?;
    Ok(CaRoot { name: "Vault CA Root Cert".to_owned(), ..root })
}

/// Checks that servers and proxies can verify the signatures of a key of type `ec` or `rsa`.
///
/// # Errors
/// The message names the curve or the size.
pub fn check_key_kind(kind: &str, bits: u32) -> Result<(), CaError> {
    match (kind, bits) {
        ("ec", _) if ![256, 384, 521].contains(&bits) => {
            Err(CaError::Unsupported(format!("a key on P-{bits}")))
        }
        ("rsa", ..2048) => Err(CaError::Unsupported(format!("an RSA key with {bits} bits"))),
        _ => Ok(()),
    }
}

/// Makes a root the active one. `private_key` is empty if another provider has it.
pub fn activate(ca: &mut MeshCa, root: CaRoot, private_key: String, now: SystemTime) {
    // If the new root equals an old one, it becomes active again and must be listed only once.
    ca.roots.retain(|old| old.id != root.id);
    ca.rotated_out.remove(&root.id);
    for old in ca.roots.iter_mut().filter(|old| old.active) {
        old.active = false;
        ca.rotated_out.insert(old.id.clone(), seconds(now));
    }
    ca.roots.insert(0, root);
    (ca.private_key, ca.vault_cert) = (private_key, String::new());
}

/// Creates a self-signed root for a key.
fn self_signed(
    ca: &mut MeshCa,
    key: &KeyPair,
    now: SystemTime,
    ttl: Duration,
) -> Result<CaRoot, CaError> {
    ca.last_serial += 1;
    let serial = ca.last_serial;
    let id = keys::id(key);
    let short = hex(&id[..4]);
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, format!("pri-{short}.consul.ca.{}", domain_name(&ca.cluster_id)));
    let mut params = authority_params(&ca.cluster_id, name, id)?;
    params.serial_number = Some(SerialNumber::from(serial));
    set_validity(&mut params, now, now + ttl);
    let certificate = params.self_signed(key)?;
    let validity = rfc3339(now)..rfc3339(now + ttl);
    let root = to_root(
        &ca.cluster_id,
        keys::kind(key),
        certificate.der(),
        certificate.pem(),
        serial,
        validity,
    );
    Ok(CaRoot { signing_key_id: hex_with_colons(&keys::id(key)), ..root })
}

/// Creates a root from a certificate, and from its key if the servers have it.
fn from_config(cluster_id: &str, key: Option<&KeyPair>, pem: &str) -> Result<CaRoot, CaError> {
    let wrong = |text: &str| CaError::Settings(format!("error parsing root fingerprint: {text}"));
    let block = certificate_block(pem).ok_or_else(|| wrong("no PEM-encoded data found"))?;
    let parsed =
        block.parse_x509().map_err(|error| wrong(&format!("it is no certificate: {error}")))?;
    if !parsed.is_ca() {
        return Err(wrong("the RootCert is not the certificate of an authority (CA:TRUE)"));
    }
    if key.is_some_and(|key| parsed.public_key().raw != key.subject_public_key_info()) {
        return Err(wrong("the RootCert is of another key than the PrivateKey"));
    }
    if parsed.subject().iter().any(|part| part.iter().next().is_none()) || key_id(&parsed).is_none()
    {
        return Err(wrong("the RootCert must have a subject and a subject key identifier"));
    }
    let bytes = parsed.serial.to_bytes_be();
    let serial =
        bytes.iter().rev().take(8).rev().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
    let time = |at: x509_parser::time::ASN1Time| {
        rfc3339(UNIX_EPOCH + Duration::from_secs(u64::try_from(at.timestamp()).unwrap_or_default()))
    };
    let validity = time(parsed.validity().not_before)..time(parsed.validity().not_after);
    let kind = key.map_or_else(|| public_kind(&parsed), keys::kind);
    let mut root =
        to_root(cluster_id, kind, &block.contents, pem.trim().to_owned() + "\n", serial, validity);
    root.signing_key_id = key_id(&parsed).map(hex_with_colons).unwrap_or_default();
    Ok(root)
}

/// Returns the type and size of the key in a certificate.
pub(super) fn public_kind(certificate: &X509Certificate<'_>) -> (&'static str, u32) {
    match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => ("rsa", key.key_size() as u32),
        // The parser rounds up to whole bytes.
        Ok(PublicKey::EC(key)) if key.key_size() == 528 => ("ec", 521),
        Ok(PublicKey::EC(key)) => ("ec", key.key_size() as u32),
        _ => ("", 0),
    }
}

/// Checks that a certificate and a private key, both in PEM format, match.
///
/// # Errors
/// Fails when one of them cannot be parsed, or the certificate is for another key.
pub fn check_pair(certificate: &str, private_key: &str) -> Result<(), PairError> {
    let block = certificate_block(certificate).ok_or(PairError::NoCertificate)?;
    let parsed = block.parse_x509()?;
    let key = keys::read(private_key).map_err(|_| PairError::Key)?;
    if parsed.public_key().raw != key.subject_public_key_info() {
        return Err(PairError::Mismatch);
    }
    Ok(())
}

/// Returns the seconds until a certificate in PEM format expires; negative if it has expired.
#[must_use]
pub fn seconds_left(pem: &str, now: std::time::SystemTime) -> Option<i64> {
    let end = certificate_block(pem)?.parse_x509().ok()?.validity().not_after.timestamp();
    Some(end - i64::try_from(seconds(now)).ok()?)
}

/// Returns the time from which all certificates of a chain in PEM format are valid.
#[must_use]
pub fn valid_from(chain: &str) -> SystemTime {
    let start =
        |block: Pem| u64::try_from(block.parse_x509().ok()?.validity().not_before.timestamp()).ok();
    let starts = Pem::iter_from_buffer(chain.as_bytes()).map_while(Result::ok).filter_map(start);
    UNIX_EPOCH + Duration::from_secs(starts.max().unwrap_or_default())
}

/// Returns whether the certificate of an authority starts later than small differences between
/// clocks explain.
#[must_use]
pub fn is_early(certificate: &str, now: SystemTime) -> bool {
    valid_from(certificate) > now + BACKDATE
}

/// Replaces the active root with one that is valid from `now` on. It keeps its name and its key, so
/// all certificates stay valid under both. It also keeps its end, because `now` may be the wrong
/// time.
pub(super) fn backdate(ca: &mut MeshCa, now: SystemTime) -> Result<(), CaError> {
    let key = keys::read(&ca.private_key)?;
    ca.last_serial += 1;
    let root = ca.roots.iter_mut().find(|it| it.active).ok_or(CaError::NoRoot)?;
    let unreadable = || CaError::Settings("the active root cannot be read".to_owned());
    let block = certificate_block(&root.root_cert).ok_or_else(unreadable)?;
    let parsed = block.parse_x509().map_err(|_| unreadable())?;
    let id = key_id(&parsed).ok_or_else(unreadable)?.to_vec();
    let end = u64::try_from(parsed.validity().not_after.timestamp()).map_err(|_| unreadable())?;
    let mut params = authority_params(&ca.cluster_id, subject(&parsed)?, id)?;
    params.serial_number = Some(SerialNumber::from(ca.last_serial));
    set_validity(&mut params, now - BACKDATE, UNIX_EPOCH + Duration::from_secs(end));
    let certificate = params.self_signed(&key)?;
    root.id = fingerprint(certificate.der());
    root.root_cert = certificate.pem();
    (root.serial_number, root.not_before) = (ca.last_serial, rfc3339(now - BACKDATE));
    Ok(())
}

fn fingerprint(der: &[u8]) -> String {
    hex_with_colons(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, der).as_ref())
}

/// Returns the first certificate in a text in PEM format, and nothing else; `None` if there is no
/// valid one.
#[must_use]
pub fn first_certificate(text: &str) -> Option<String> {
    let block = certificate_block(text).filter(|block| block.parse_x509().is_ok())?;
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    Some(pem::encode_config(&pem::Pem::new(block.label, block.contents), config))
}

/// Returns whether two texts in PEM format begin with the same certificate.
#[must_use]
pub fn is_same_certificate(one: &str, other: &str) -> bool {
    let der = |pem| certificate_block(pem).map(|block| block.contents);
    der(one).is_some_and(|one| Some(one) == der(other))
}

/// Returns the trust domain that a root in PEM format names, if any.
#[must_use]
pub fn trust_domain_of(pem: &str) -> Option<String> {
    let block = certificate_block(pem)?;
    let certificate = block.parse_x509().ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    names.value.general_names.iter().find_map(|name| match name {
        x509_parser::extensions::GeneralName::URI(uri) => {
            uri.strip_prefix("spiffe://").map(str::to_lowercase)
        }
        _ => None,
    })
}

pub(super) fn certificate_block(pem: &str) -> Option<Pem> {
    Pem::iter_from_buffer(pem.as_bytes())
        .filter_map(Result::ok)
        .find(|block| block.label == "CERTIFICATE")
}

fn key_id<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    })
}

/// Converts a root to the format of the state and the API.
fn to_root(
    cluster_id: &str,
    (private_key_type, private_key_bits): (&str, u32),
    der: &[u8],
    pem: String,
    serial_number: u64,
    validity: std::ops::Range<String>,
) -> CaRoot {
    CaRoot {
        id: fingerprint(der),
        name: "Consul CA Root Cert".to_owned(),
        serial_number,
        external_trust_domain: cluster_id.to_owned(),
        not_before: validity.start,
        not_after: validity.end,
        root_cert: pem,
        active: true,
        private_key_type: private_key_type.to_owned(),
        private_key_bits,
        ..CaRoot::default()
    }
}

/// Cross-signs a new root with the active one of the built-in provider. Returns the certificate in
/// PEM format.
///
/// # Errors
/// If there is no such root, or the new one cannot be read.
pub fn cross_sign(ca: &mut MeshCa, root: &CaRoot, now: SystemTime) -> Result<String, CaError> {
    let active = ca.active_root().ok_or(CaError::NoRoot)?;
    let old = Issuer::from_ca_cert_pem(&active.root_cert, keys::read(&ca.private_key)?)?;
    ca.last_serial += 1;
    let unreadable = || CaError::Settings("the new root cannot be read".to_owned());
    let block = certificate_block(&root.root_cert).ok_or_else(unreadable)?;
    let parsed = block.parse_x509().map_err(|_| unreadable())?;
    let id = key_id(&parsed).ok_or_else(unreadable)?.to_vec();
    let mut params = authority_params(&ca.cluster_id, subject(&parsed)?, id)?;
    params.serial_number = Some(SerialNumber::from(ca.last_serial));
    set_validity(&mut params, now - BACKDATE, now + CROSS_VALIDITY);
    Ok(params.signed_by(&SubjectPublicKeyInfo::from_der(parsed.public_key().raw)?, &old)?.pem())
}

/// Returns the subject of a certificate in its original encoding, because names are compared byte
/// by byte.
fn subject(certificate: &X509Certificate<'_>) -> Result<DistinguishedName, CaError> {
    let wrong = || {
        CaError::Settings("the subject of the RootCert has a form that is not supported".to_owned())
    };
    let mut name = DistinguishedName::new();
    for part in certificate.subject().iter() {
        let [attribute] = part.iter().collect::<Vec<_>>()[..] else { return Err(wrong()) };
        let kind: Vec<u64> = attribute.attr_type().iter().ok_or_else(wrong)?.collect();
        let text = attribute.as_str().map_err(|_| wrong())?;
        let value = match attribute.attr_value().header.tag() {
            Tag::PrintableString => DnValue::PrintableString(PrintableString::try_from(text)?),
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::Ia5String => DnValue::Ia5String(Ia5String::try_from(text)?),
            Tag::TeletexString => DnValue::TeletexString(TeletexString::try_from(text)?),
            _ => return Err(wrong()),
        };
        name.push(DnType::from_oid(&kind), value);
    }
    Ok(name)
}

/// Returns the common parameters of CA certificates.
pub(super) fn authority_params(
    cluster_id: &str,
    name: DistinguishedName,
    id: Vec<u8>,
) -> Result<CertificateParams, CaError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = name;
    params.subject_alt_names =
        vec![SanType::URI(Ia5String::try_from(format!("spiffe://{cluster_id}.consul"))?)];
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
    ];
    params.use_authority_key_identifier_extension = true;
    params.key_identifier_method = KeyIdMethod::PreSpecified(id);
    Ok(params)
}
