//! Errors of tokens and keys.

/// Error of a token or key. The messages are meant for the token's sender and for the operator who
/// configures the keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// The request has no token.
    #[error("missing jwt")]
    Missing,
    /// The token is malformed.
    #[error("error parsing token: {0}")]
    Malformed(String),
    /// No key matches the signature.
    #[error("no known key successfully validated the token signature")]
    Signature,
    /// The signature is valid, but its algorithm is not allowed.
    #[error("the token is signed with {0}, which JWTSupportedAlgs does not name")]
    Algorithm(&'static str),
    /// The token has none of the time claims, so it would never expire.
    #[error("no issue time, notbefore, or expiration time encoded in token")]
    NoTimes,
    /// A claim does not have the expected value.
    #[error("error validating claims: {0}")]
    Claims(String),
    /// A claim cannot be mapped.
    #[error("{0}")]
    Mapping(String),
    /// A public key cannot be used.
    #[error("{0}")]
    Key(String),
}

pub(crate) fn malformed(reason: impl Into<String>) -> JwtError {
    JwtError::Malformed(reason.into())
}
