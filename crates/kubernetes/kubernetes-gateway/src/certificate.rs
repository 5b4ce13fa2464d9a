//! Validation of the certificates of listeners. Envoy would reject a whole port for one of them.

use std::fmt;

use k8s_openapi::api::core::v1::Secret;
use pem::Pem;
use rustls::SignatureAlgorithm;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::parse_x509_certificate;

/// Key of the certificate and its intermediates in a Secret.
const CHAIN: &str = "tls.crt";
/// Key of the private key in a Secret.
const KEY: &str = "tls.key";

/// Certificate chain with its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Chain and key in one PEM file, so that Envoy cannot read them from different versions.
    pub(crate) file: Vec<u8>,
    /// End of the validity, in seconds since 1970.
    pub(crate) expires: i64,
}

/// Reason why a listener cannot use a Secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCertificate {
    /// The Secret does not exist.
    #[error("does not exist")]
    Missing,
    /// A file is missing or malformed.
    #[error("has no valid {0} in PEM format")]
    Malformed(&'static str),
    /// The algorithm or the size of the key is not supported.
    #[error("has an unsupported {KEY}; use RSA with 2048 to 8192 bits, P-256, P-384 or P-521")]
    UnsupportedKey,
    /// The private key belongs to another certificate.
    #[error("has a {KEY} that does not belong to the first certificate in {CHAIN}")]
    WrongKey,
}

impl Certificate {
    /// Reads a Secret; `None` stands for a Secret that does not exist. An expired certificate is
    /// valid here, because clients decide whether they accept it.
    ///
    /// # Errors
    /// Fails when Envoy could not present the certificate.
    pub fn parse(secret: Option<&Secret>) -> Result<Self, InvalidCertificate> {
        use InvalidCertificate::{Malformed, Missing, UnsupportedKey, WrongKey};
        let data = secret.ok_or(Missing)?.data.as_ref();
        let file = |name: &'static str| {
            let bytes = data.and_then(|it| it.get(name)).ok_or(Malformed(name))?;
            Ok(text_file::decode_lossy(&bytes.0))
        };
        let encoded: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(file(CHAIN)?.as_bytes()).collect();
        let encoded = encoded.map_err(|_| Malformed(CHAIN))?;
        let parsed: Option<Vec<_>> =
            encoded.iter().map(|it| parse_x509_certificate(it).ok()).collect();
        let (_, leaf) = parsed.iter().flatten().next().ok_or(Malformed(CHAIN))?;
        let key =
            PrivateKeyDer::from_pem_slice(file(KEY)?.as_bytes()).map_err(|_| Malformed(KEY))?;
        let private = any_supported_type(&key).map_err(|_| UnsupportedKey)?;
        if !matches!(private.algorithm(), SignatureAlgorithm::RSA | SignatureAlgorithm::ECDSA) {
            return Err(UnsupportedKey);
        }
        if private.public_key().as_deref() != Some(leaf.public_key().raw) {
            return Err(WrongKey);
        }
        Ok(Self { file: encode(&encoded, &key), expires: leaf.validity().not_after.timestamp() })
    }
}

/// Encodes the validated parts, without anything else that the Secret's files contain.
fn encode(chain: &[CertificateDer<'_>], key: &PrivateKeyDer<'_>) -> Vec<u8> {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let mut sections = Vec::from_iter(chain.iter().map(|it| Pem::new("CERTIFICATE", it.to_vec())));
    sections.push(Pem::new(label, key.secret_der()));
    pem::encode_many(&sections).into_bytes()
}

/// Omits the private key.
impl fmt::Debug for Certificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Certificate")
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}
