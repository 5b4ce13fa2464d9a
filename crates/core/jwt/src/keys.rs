//! Public keys from PEM files and JSON Web Key Sets.

use aws_lc_rs::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::Value;
use x509_parser::der_parser::Oid;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::RSAPublicKey;
use yasna::models::ObjectIdentifier;

use crate::algorithm::Algorithm;
use crate::error::JwtError;
use crate::limits::{KEYS_MAX, RSA_BITS_MIN};
use crate::token::Unverified;

// Object identifiers of algorithms and curves (RFC 3279, RFC 5480, RFC 8410).
const RSA_ID: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const EC_ID: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const P256_ID: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
const P384_ID: &[u64] = &[1, 3, 132, 0, 34];
const P521_ID: &[u64] = &[1, 3, 132, 0, 35];
const ED25519_ID: &[u64] = &[1, 3, 101, 112];

/// Public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PublicKey {
    /// Modulus and exponent, without leading zeros.
    Rsa(Vec<u8>, Vec<u8>),
    /// An uncompressed point on P-256.
    P256(Vec<u8>),
    /// An uncompressed point on P-384.
    P384(Vec<u8>),
    /// An uncompressed point on P-521.
    P521(Vec<u8>),
    /// Ed25519.
    Ed25519(Vec<u8>),
}

impl PublicKey {
    /// Returns whether this key created the signature of a message. An algorithm for another key
    /// type never matches.
    #[must_use]
    pub fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        use Algorithm::{EdDsa, Es256, Es384, Es512, Ps256, Ps384, Ps512, Rs256, Rs384, Rs512};
        let rsa = |parameters: &RsaParameters, n: &[u8], e: &[u8]| {
            RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
        };
        let other = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok()
        };
        match (self, algorithm) {
            (Self::Rsa(n, e), Rs256) => rsa(&signature::RSA_PKCS1_2048_8192_SHA256, n, e),
            (Self::Rsa(n, e), Rs384) => rsa(&signature::RSA_PKCS1_2048_8192_SHA384, n, e),
            (Self::Rsa(n, e), Rs512) => rsa(&signature::RSA_PKCS1_2048_8192_SHA512, n, e),
            (Self::Rsa(n, e), Ps256) => rsa(&signature::RSA_PSS_2048_8192_SHA256, n, e),
            (Self::Rsa(n, e), Ps384) => rsa(&signature::RSA_PSS_2048_8192_SHA384, n, e),
            (Self::Rsa(n, e), Ps512) => rsa(&signature::RSA_PSS_2048_8192_SHA512, n, e),
            (Self::P256(key), Es256) => other(&signature::ECDSA_P256_SHA256_FIXED, key),
            (Self::P384(key), Es384) => other(&signature::ECDSA_P384_SHA384_FIXED, key),
            (Self::P521(key), Es512) => other(&signature::ECDSA_P521_SHA512_FIXED, key),
            (Self::Ed25519(key), EdDsa) => other(&signature::ED25519, key),
            (
                Self::Rsa(..) | Self::P256(_) | Self::P384(_) | Self::P521(_) | Self::Ed25519(_),
                _,
            ) => false,
        }
    }

    /// Parses a PEM file with a public key or a certificate.
    ///
    /// # Errors
    /// Returns an error if the file contains no supported key.
    pub fn from_pem(text: &str) -> Result<Self, JwtError> {
        const NONE: &str = "data does not contain any valid RSA, ECDSA, or ED25519 public keys";
        let none = || JwtError::Key(NONE.to_owned());
        let (label, bytes) = pem(text).ok_or_else(none)?;
        let info = match label {
            "PUBLIC KEY" => SubjectPublicKeyInfo::from_der(&bytes).ok().map(|(_, info)| info),
            "CERTIFICATE" => {
                X509Certificate::from_der(&bytes).ok().map(|(_, it)| it.tbs_certificate.subject_pki)
            }
            _ => None,
        };
        let key = info.as_ref().and_then(key_of_info).ok_or_else(none)?;
        key.if_strong()
    }

    /// Returns the key as a PEM file, which [`Self::from_pem`] reads.
    #[must_use]
    pub fn to_pem(&self) -> String {
        let (algorithm, curve, key) = match self {
            Self::Rsa(n, e) => {
                let numbers = der_sequence(|numbers| {
                    numbers.next().write_bigint_bytes(n, true);
                    numbers.next().write_bigint_bytes(e, true);
                });
                (RSA_ID, None, numbers)
            }
            Self::P256(point) => (EC_ID, Some(P256_ID), point.clone()),
            Self::P384(point) => (EC_ID, Some(P384_ID), point.clone()),
            Self::P521(point) => (EC_ID, Some(P521_ID), point.clone()),
            Self::Ed25519(key) => (ED25519_ID, None, key.clone()),
        };
        let info = der_sequence(|info| {
            info.next().write_sequence(|identifier| {
                for id in std::iter::once(algorithm).chain(curve) {
                    identifier.next().write_oid(&ObjectIdentifier::from_slice(id));
                }
                if algorithm == RSA_ID {
                    identifier.next().write_null();
                }
            });
            info.next().write_bitvec_bytes(&key, key.len() * 8);
        });
        let text = STANDARD.encode(info);
        let lines: Vec<&str> =
            (0..text.len()).step_by(64).map(|at| &text[at..text.len().min(at + 64)]).collect();
        format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", lines.join("\n"))
    }

    fn if_strong(self) -> Result<Self, JwtError> {
        match &self {
            Self::Rsa(n, _) if n.len() * 8 < RSA_BITS_MIN => Err(JwtError::Key(format!(
                "an RSA key of {} bits is too weak: it must have {RSA_BITS_MIN} or more",
                n.len() * 8
            ))),
            _ => Ok(self),
        }
    }

    /// Parses an entry of a key set. Returns `None` for unsupported keys and for keys that are not
    /// for signatures.
    fn from_jwk(entry: &Value) -> Option<Self> {
        let text = |name: &str| entry[name].as_str().unwrap_or_default();
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)).ok();
        if !matches!(text("use"), "" | "sig") {
            return None;
        }
        let point = |size: usize| {
            let x = bytes("x")?;
            let y = bytes("y")?;
            (x.len() == size && y.len() == size).then(|| [&[4], &x[..], &y[..]].concat())
        };
        let key = match (text("kty"), text("crv")) {
            ("RSA", _) => Self::Rsa(without_zeros(&bytes("n")?), without_zeros(&bytes("e")?)),
            ("EC", "P-256") => Self::P256(point(32)?),
            ("EC", "P-384") => Self::P384(point(48)?),
            ("EC", "P-521") => Self::P521(point(66)?),
            ("OKP", "Ed25519") => Self::Ed25519(bytes("x").filter(|x| x.len() == 32)?),
            _ => return None,
        };
        key.if_strong().ok()
    }
}

/// Returns the label and the content of the first PEM block.
fn pem(text: &str) -> Option<(&str, Vec<u8>)> {
    let (_, rest) = text.split_once("-----BEGIN ")?;
    let (label, rest) = rest.split_once("-----")?;
    let (body, _) = rest.split_once("-----END ")?;
    let body: String = body.split_whitespace().collect();
    Some((label, STANDARD.decode(body).ok()?))
}

/// Encodes a DER sequence with the elements that `write` adds.
fn der_sequence(write: impl FnOnce(&mut yasna::DERWriterSeq<'_>)) -> Vec<u8> {
    yasna::construct_der(|writer| writer.write_sequence(write))
}

/// Returns a big-endian number without its leading zeros.
fn without_zeros(number: &[u8]) -> Vec<u8> {
    number.iter().copied().skip_while(|byte| *byte == 0).collect()
}

/// Returns the key in a `SubjectPublicKeyInfo` (RFC 5280) if it is supported.
fn key_of_info(info: &SubjectPublicKeyInfo<'_>) -> Option<PublicKey> {
    let is = |id: &Oid<'_>, arcs| Oid::from(arcs).is_ok_and(|known| known == *id);
    let algorithm = &info.algorithm.algorithm;
    let curve = info.algorithm.parameters.as_ref().and_then(|it| it.as_oid().ok());
    let is_on = |id| is(algorithm, EC_ID) && curve.as_ref().is_some_and(|curve| is(curve, id));
    if info.subject_public_key.unused_bits != 0 {
        return None;
    }
    match &*info.subject_public_key.data {
        key if is(algorithm, RSA_ID) => {
            let (_, key) = RSAPublicKey::from_der(key).ok()?;
            Some(PublicKey::Rsa(without_zeros(key.modulus), without_zeros(key.exponent)))
        }
        key @ [4, ..] if is_on(P256_ID) && key.len() == 65 => Some(PublicKey::P256(key.to_vec())),
        key @ [4, ..] if is_on(P384_ID) && key.len() == 97 => Some(PublicKey::P384(key.to_vec())),
        key @ [4, ..] if is_on(P521_ID) && key.len() == 133 => Some(PublicKey::P521(key.to_vec())),
        key if is(algorithm, ED25519_ID) && key.len() == 32 => {
            Some(PublicKey::Ed25519(key.to_vec()))
        }
        _ => None,
    }
}

/// Public keys of an issuer, each with an optional key ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys(Vec<(Option<String>, PublicKey)>);

impl Keys {
    /// Returns a set of keys without IDs. Each of them is tried for every token.
    #[must_use]
    pub fn unnamed(keys: Vec<PublicKey>) -> Self {
        Self(keys.into_iter().map(|key| (None, key)).collect())
    }

    /// Parses a JSON Web Key Set (RFC 7517). Unsupported entries are ignored.
    ///
    /// # Errors
    /// Returns an error if the key set is malformed, has too many keys, or has no supported key.
    pub fn from_jwks(bytes: &[u8]) -> Result<Self, JwtError> {
        let wrong = |reason: String| JwtError::Key(format!("invalid key set: {reason}"));
        let set: Value = serde_json::from_slice(bytes).map_err(|error| wrong(error.to_string()))?;
        let entries =
            set["keys"].as_array().ok_or_else(|| wrong("it has no \"keys\" list".to_owned()))?;
        if entries.len() > KEYS_MAX {
            return Err(wrong(format!("it has more than {KEYS_MAX} keys")));
        }
        let named = |entry: &Value| {
            PublicKey::from_jwk(entry).map(|key| (entry["kid"].as_str().map(str::to_owned), key))
        };
        let keys: Vec<_> = entries.iter().filter_map(named).collect();
        if keys.is_empty() {
            return Err(wrong("it has no supported signature key".to_owned()));
        }
        Ok(Self(keys))
    }

    /// Returns the keys as PEM files, without their IDs.
    #[must_use]
    pub fn to_pem(&self) -> Vec<String> {
        self.0.iter().map(|(_, key)| key.to_pem()).collect()
    }

    /// Verifies a token and returns its claims. If the token has a key ID, only the key with this
    /// ID and keys without an ID are tried.
    ///
    /// # Errors
    /// Returns [`JwtError::Signature`] if no key matches, and [`JwtError::Algorithm`] if the
    /// algorithm is not in `allowed`. An empty `allowed` permits all algorithms.
    pub fn verify<'t>(
        &self,
        token: &'t Unverified,
        allowed: &[Algorithm],
    ) -> Result<&'t Value, JwtError> {
        let algorithm = token.algorithm().ok_or(JwtError::Signature)?;
        let may_fit = |(name, _): &&(Option<String>, PublicKey)| match (name, token.key_name()) {
            (Some(name), Some(wanted)) => name == wanted,
            _ => true,
        };
        let mut candidates = self.0.iter().filter(may_fit);
        if !candidates
            .any(|(_, key)| key.verifies(algorithm, token.signed_bytes(), token.signature()))
        {
            return Err(JwtError::Signature);
        }
        if !allowed.is_empty() && !allowed.contains(&algorithm) {
            return Err(JwtError::Algorithm(algorithm.as_str()));
        }
        Ok(token.claims())
    }
}
