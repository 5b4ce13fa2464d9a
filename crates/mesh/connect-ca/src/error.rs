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
    /// There is no active root.
    #[error("the mesh has no certificate authority yet; try again")]
    NoRoot,
}
