//! Keys and signatures. Private keys are accepted as PKCS #8, PKCS #1 and SEC 1 (as written by
//! `openssl ecparam -genkey`); clients expect SEC 1.

use aws_lc_rs::encoding::{AsDer as _, EcPrivateKeyRfc5915Der, Pkcs8V1Der};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_P521_SHA256_ASN1,
    ECDSA_P521_SHA384_ASN1, ECDSA_P521_SHA512_ASN1, ECDSA_P521_SHA512_ASN1_SIGNING, EcdsaKeyPair,
    RsaKeyPair, UnparsedPublicKey,
};
use rcgen::{
    KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519,
    PKCS_RSA_SHA256, PublicKeyData, RsaKeySize,
};
use x509_parser::asn1_rs::BitString;
use x509_parser::error::X509Error;
use x509_parser::oid_registry::{
    OID_NIST_EC_P521, OID_SIG_ECDSA_WITH_SHA256, OID_SIG_ECDSA_WITH_SHA384,
    OID_SIG_ECDSA_WITH_SHA512,
};
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo};

use super::error::CaError;

/// Type and size of a key that the servers can generate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// A key on the curve P-256.
    P256,
    /// A key on the curve P-384.
    P384,
    /// A key on the curve P-521.
    P521,
    /// An RSA key with 2048 bits.
    Rsa2048,
    /// An RSA key with 4096 bits. Generating it can take seconds.
    Rsa4096,
}

/// Generates a key.
pub(super) fn generate(kind: KeyKind) -> Result<KeyPair, CaError> {
    Ok(match kind {
        KeyKind::P256 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
        KeyKind::P384 => KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384),
        KeyKind::P521 => KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512),
        KeyKind::Rsa2048 => KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048),
        KeyKind::Rsa4096 => KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_4096),
    }?)
}

/// Parses a private key.
pub(super) fn read(pem: &str) -> Result<KeyPair, CaError> {
    // Errors and logs must not contain the key.
    let wrong = |reason: &str| {
        let context = "error generating CA root certificate: error generating CA";
        CaError::Settings(format!("{context}: error parsing private key: {reason}"))
    };
    let block = x509_parser::pem::Pem::iter_from_buffer(pem.as_bytes())
        .filter_map(Result::ok)
        .find(|block| block.label.ends_with("PRIVATE KEY"))
        .ok_or_else(|| wrong("no PEM-encoded data found"))?;
    // Keys are stored as PKCS #8.
    let der = match block.label.as_str() {
        "EC PRIVATE KEY" => from_sec1(&block.contents),
        "RSA PRIVATE KEY" => from_pkcs1(&block.contents),
        "PRIVATE KEY" => Some(block.contents),
        other => return Err(wrong(&format!("unknown PEM block type for signing key: {other}"))),
    };
    // The library also reads keys for ML-DSA, whose signatures Envoy cannot verify.
    let supported = [
        &PKCS_ECDSA_P256_SHA256,
        &PKCS_ECDSA_P384_SHA384,
        &PKCS_ECDSA_P521_SHA512,
        &PKCS_ED25519,
        &PKCS_RSA_SHA256,
    ];
    let key = der.and_then(|der| KeyPair::try_from(der).ok());
    key.filter(|key| supported.contains(&key.algorithm()))
        .ok_or_else(|| wrong("it must be an RSA key, or an EC key on P-256, P-384 or P-521"))
}

fn from_sec1(der: &[u8]) -> Option<Vec<u8>> {
    let curves = [
        &ECDSA_P256_SHA256_ASN1_SIGNING,
        &ECDSA_P384_SHA384_ASN1_SIGNING,
        &ECDSA_P521_SHA512_ASN1_SIGNING,
    ];
    let key = curves.into_iter().find_map(|it| EcdsaKeyPair::from_private_key_der(it, der).ok())?;
    Some(key.to_pkcs8v1().ok()?.as_ref().to_vec())
}

fn from_pkcs1(der: &[u8]) -> Option<Vec<u8>> {
    let key: Pkcs8V1Der<'_> = RsaKeyPair::from_der(der).ok()?.as_der().ok()?;
    Some(key.as_ref().to_vec())
}

/// Encodes a key as PEM. A key on P-256 is in SEC 1, like Consul's, and others in
/// PKCS #8.
#[must_use]
pub fn to_pem(key: &KeyPair) -> String {
    let on_p256 = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, key.serialized_der());
    let sec1 = on_p256.ok().and_then(|pair| pair.private_key().as_der().ok());
    let Some(sec1): Option<EcPrivateKeyRfc5915Der<'_>> = sec1 else { return key.serialize_pem() };
    let pem = pem::Pem::new("EC PRIVATE KEY", sec1.as_ref());
    pem::encode_config(&pem, pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF))
}

/// Returns the type and size of a key, as shown in the list of roots.
pub(super) fn kind(key: &KeyPair) -> (&'static str, u32) {
    if key.is_compatible(&PKCS_RSA_SHA256) {
        // The public key consists mostly of the modulus, whose size is a multiple of 1024 bits.
        let bits = key.public_key_raw().len() as u32 * 8;
        return ("rsa", bits - bits % 1024);
    }
    let larger = [(&PKCS_ECDSA_P384_SHA384, 384), (&PKCS_ECDSA_P521_SHA512, 521)];
    ("ec", larger.into_iter().find(|(curve, _)| key.is_compatible(curve)).map_or(256, |it| it.1))
}

/// Returns the key ID: the SHA-256 of the public key.
pub(super) fn id(key: &impl PublicKeyData) -> Vec<u8> {
    model::digest::sha256(key.subject_public_key_info()).as_ref().to_vec()
}

/// Verifies the signature of a certificate or of a CSR.
pub(super) fn verify(
    key: &SubjectPublicKeyInfo<'_>,
    algorithm: &AlgorithmIdentifier<'_>,
    signature: &BitString<'_>,
    message: &[u8],
) -> Result<(), X509Error> {
    // The parser verifies all kinds of keys except for these.
    let curve = key.algorithm.parameters.as_ref().and_then(|it| it.as_oid().ok());
    if curve != Some(OID_NIST_EC_P521) {
        return x509_parser::verify::verify_signature(key, algorithm, signature, message);
    }
    let known = [
        (OID_SIG_ECDSA_WITH_SHA256, &ECDSA_P521_SHA256_ASN1),
        (OID_SIG_ECDSA_WITH_SHA384, &ECDSA_P521_SHA384_ASN1),
        (OID_SIG_ECDSA_WITH_SHA512, &ECDSA_P521_SHA512_ASN1),
    ];
    let found = known.into_iter().find(|(id, _)| *id == algorithm.algorithm);
    let (_, algorithm) = found.ok_or(X509Error::SignatureUnsupportedAlgorithm)?;
    UnparsedPublicKey::new(algorithm, &key.subject_public_key.data)
        .verify(message, &signature.data)
        .map_err(|_| X509Error::SignatureVerificationError)
}
