//! Errors of the certificate authority.

/// Error for requests if the certificate authority is disabled.
pub const DISABLED: &str = "Connect must be enabled in order to use this endpoint";

/// Error of the certificate authority. `Display` is shown to the client, in Consul's wording if
/// Consul has one.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// Creating or signing a certificate failed.
    #[error("error generating certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The configuration is invalid.
    #[error("{0}")]
    Settings(String),
    /// The signing request is invalid.
    #[error("{0}")]
    Request(String),
    /// The provider state is read-only.
    #[error(
        "Bad request: Provider State is read-only. It must be omitted or identical to the current value"
    )]
    ReadOnly,
    /// Another provider has returned a certificate that must not be used.
    #[error("the certificate from the provider {0}")]
    Foreign(&'static str),
    /// The signatures of an authority cannot be verified.
    #[error(
        "the certificate authority uses {0}, which is not supported: use a key on P-256, P-384 or P-521, or an RSA key with at least 2048 bits"
    )]
    Unsupported(String),
    /// There is no active root.
    #[error("the mesh has no certificate authority yet; try again")]
    NoRoot,
}

/// Reason why a certificate and a private key cannot be used together.
#[derive(Debug, thiserror::Error)]
pub enum PairError {
    /// The text has no PEM block with a certificate.
    #[error("failed to parse certificate PEM: Certificate must hold one")]
    NoCertificate,
    /// The certificate is invalid.
    #[error("failed to parse certificate: {0}")]
    Certificate(#[from] x509_parser::nom::Err<x509_parser::error::X509Error>),
    /// The key is invalid, or of an unsupported type.
    #[error(
        "failed to parse private key PEM: it must be an RSA key, or an EC key on P-256, P-384 or P-521"
    )]
    Key,
    /// The certificate is for another key.
    #[error("the Certificate is of another key than the PrivateKey")]
    Mismatch,
}
