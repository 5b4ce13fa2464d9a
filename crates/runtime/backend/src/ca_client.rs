//! Client for the servers' certificate authority: fetches the CA roots and requests certificates.

use std::net::IpAddr;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use connect_ca::{DISABLED, Identity, IssuedCertificate, new_request};
use model::Token;
use server::operation;
use server::request::{Consistency, ReadOptions, RequestError};

use crate::Backend;

/// Duration of each blocking query for the roots.
pub const WAIT: Duration = Duration::from_secs(60);

/// Parts of the CA roots that certificates depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roots {
    /// ID of the active root.
    pub active: String,
    /// Trust domain of the certificate authority.
    pub trust_domain: String,
}

/// CA roots as reported by the servers.
#[derive(Clone, Debug, Default)]
pub struct KnownRoots {
    /// Signing root.
    pub roots: Roots,
    /// Certificates of all roots, in PEM format.
    pub certificates: Vec<String>,
    /// Index for blocking queries.
    pub index: u64,
}

/// Certificate with its private key.
#[derive(Clone)]
pub struct Signed {
    /// Certificate and private key.
    pub issued: IssuedCertificate,
    /// Time in which the whole chain is valid.
    pub validity: Range<SystemTime>,
}

impl Signed {
    /// Combines a signed certificate with its private key.
    ///
    /// # Errors
    /// Returns an error if the validity period of the certificate cannot be read.
    pub fn new(mut issued: IssuedCertificate, key: String) -> Result<Self, RequestError> {
        let time = |text: &str| humantime::parse_rfc3339(text).map_err(|error| unreadable(&error));
        issued.private_key_pem = key;
        let begins = time(&issued.valid_after)?.max(connect_ca::valid_from(&issued.cert_pem));
        Ok(Self { validity: begins..time(&issued.valid_before)?, issued })
    }
}

/// Returns the CA roots once their index is greater than `min_index`, or after a timeout if they do
/// not change.
///
/// # Errors
/// Returns the servers' error, or an error if no server is reachable.
pub async fn roots(
    backend: &Backend,
    token: &Token,
    min_index: u64,
) -> Result<KnownRoots, RequestError> {
    let options = ReadOptions {
        consistency: Consistency::Stale,
        min_index,
        wait_ms: WAIT.as_millis() as u64,
        ..ReadOptions::default()
    };
    let read = operation::ca_roots().with(options);
    let (meta, found) = backend.send("", token.clone(), read).await?;
    if found.active_root_id.is_empty() {
        return Err(RequestError::failed(DISABLED));
    }
    Ok(KnownRoots {
        roots: Roots { active: found.active_root_id, trust_domain: found.trust_domain },
        certificates: found.roots.into_iter().map(|root| root.root_cert).collect(),
        index: meta.index,
    })
}

/// Creates a private key and requests a certificate for it.
///
/// # Errors
/// Returns the servers' error, or an error if no server is reachable.
pub async fn sign(
    backend: &Backend,
    token: &Token,
    identity: &Identity,
    names: &[String],
    addresses: &[IpAddr],
) -> Result<Signed, RequestError> {
    let (key, request) = new_request(identity, names, addresses)?;
    Signed::new(backend.send("", token.clone(), operation::sign_certificate(request)).await?, key)
}

fn unreadable(error: &dyn std::fmt::Display) -> RequestError {
    RequestError::failed(format!("invalid certificate: {error}"))
}
