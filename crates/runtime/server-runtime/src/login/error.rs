//! Reasons why a login fails.

use std::sync::Arc;
use std::time::Duration;

use client::fetch::{FetchError, UrlError};
use jwt::JwtError;

/// Rejected login, or one that cannot be verified. The caller sees its text.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error(transparent)]
    Token(#[from] JwtError),
    #[error(transparent)]
    Request(#[from] UrlError),
    /// Failure to fetch keys, which all logins of a short time share.
    #[error(transparent)]
    Keys(Arc<Self>),
    #[error("context deadline exceeded: the login took longer than {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("the metadata of the login exceeds {0} bytes in memory")]
    LargeMetadata(u64),
    #[error("the metadata of the login is too large")]
    LargeState,
    #[error(transparent)]
    Encoding(#[from] serde_json::Error),
    #[error("an auth method of type \"oidc\" requires an interactive login: use -type=oidc")]
    NotInteractive,
    #[error("auth method {name:?} is of type {kind:?}, not \"oidc\"")]
    NotOidc { name: String, kind: String },
    #[error("Invalid Auth Method: error checking {0}: {1}")]
    InvalidCa(&'static str, FetchError),
    #[error("Invalid Auth Method: error checking {0}: {1}")]
    InvalidUrl(&'static str, Box<Self>),
    #[error(
        "oidc: issuer did not match the issuer returned by provider, expected {expected:?} got {found:?}"
    )]
    OtherIssuer { expected: String, found: String },
    #[error("oidc: the {0} of the provider must be an HTTPS URL")]
    UnprotectedEndpoint(&'static str),
    #[error("unauthorized redirect_uri: {0}")]
    RedirectUri(String),
    #[error("expired or missing OAuth state: start the login again")]
    State,
    #[error("the client nonce does not match the one from the start of the login")]
    ClientNonce,
    #[error("error exchanging oidc code: {0}")]
    Exchange(UrlError),
    #[error("no id_token found in response")]
    NoIdToken,
    #[error("invalid ID token nonce")]
    TokenNonce,
    #[error(
        "the claim acr of the ID token is none of OIDCACRValues: log in with a required method"
    )]
    Acr,
    /// Error that the API server of Kubernetes reports.
    #[error("lookup failed: {0}")]
    Review(String),
    #[error("lookup failed: service account jwt not valid")]
    NotAuthenticated,
    #[error("lookup failed: unexpected username format")]
    NoServiceAccount,
}
