//! Validates the certificates of a cluster's agents, with the same checks as their TLS handshakes.
//! Start reading at [`Certificates`]. The caller passes in times as Unix timestamps in seconds.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::tls::provider;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};

/// Key of the trusted CAs in a Secret.
pub const AUTHORITIES: &str = "ca.crt";
/// Key of the certificate and its intermediates.
const CHAIN: &str = "tls.crt";
/// Key of the private key.
const KEY: &str = "tls.key";
/// Keys of a Secret that the agents use.
pub const FILES: [&str; 3] = [AUTHORITIES, CHAIN, KEY];
/// Maximum number of certificates in a chain. It limits the work that a tenant can cause.
const CHAIN_MAX: usize = 8;

/// Reason why agents cannot use a Secret.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("the Secret {secret} {defect}")]
pub struct Invalid {
    /// Name of the Secret.
    pub secret: String,
    /// Its defect.
    pub defect: Defect,
}

/// Defect of a Secret. The messages do not contain the current time, so a status stays the same.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Defect {
    /// A file is missing or malformed.
    #[error("is missing or has no valid {0} in PEM format")]
    Malformed(&'static str),
    /// The chain is too long.
    #[error("has more than {CHAIN_MAX} certificates in {CHAIN}")]
    LongChain,
    /// The private key belongs to another certificate.
    #[error("has a {KEY} that is unsupported or does not belong to its {CHAIN}")]
    WrongKey,
    /// The certificate is older than X.509 version 3.
    #[error("has a certificate without X.509 version 3; issue it again with a subjectAltName")]
    OldVersion,
    /// The certificate has expired.
    #[error("has an expired certificate; renew it")]
    Expired,
    /// The CA of the certificate has expired.
    #[error("has an expired CA, which clients of HTTPS refuse; renew it")]
    ExpiredAuthority,
    /// The certificate is not valid yet.
    #[error("has a certificate that is not valid yet")]
    Early,
    /// The certificate lacks a name by which the agents are verified.
    #[error("has a certificate without the DNS name {0}, which these agents need")]
    WrongName(String),
    /// The agents with the named Secret do not trust the issuer.
    #[error("has a certificate whose CA is not in {AUTHORITIES} of the Secret {0}")]
    Untrusted(String),
    /// The handshake fails for another reason, such as a missing key usage.
    #[error("has a certificate that agents refuse: {0}")]
    Refused(rustls::Error),
}

/// Certificate of some agents, and the CAs that they trust.
#[derive(Clone, Debug)]
pub struct Identity {
    secret: String,
    roots: Arc<RootCertStore>,
    /// Expiration time of each root.
    root_ends: Vec<i64>,
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    expires: i64,
}

impl Identity {
    /// Parses the data of the Secret with this name.
    ///
    /// # Errors
    /// Fails when a file is missing or malformed, or the key does not belong to the certificate.
    pub fn parse(secret: &str, data: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        let invalid = |defect| Invalid { secret: secret.to_owned(), defect };
        let malformed = |file| invalid(Defect::Malformed(file));
        let bytes = |file: &str| data.get(file).map(String::as_bytes).unwrap_or_default();
        let certificates = |file| {
            let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes(file)).collect();
            all.ok().filter(|all| !all.is_empty()).ok_or_else(|| malformed(file))
        };
        let mut chain = certificates(CHAIN)?;
        if chain.len() > CHAIN_MAX {
            return Err(invalid(Defect::LongChain));
        }
        let mut expires = i64::MAX;
        for (position, certificate) in chain.iter().enumerate() {
            let (_, parsed) =
                x509_parser::parse_x509_certificate(certificate).map_err(|_| malformed(CHAIN))?;
            if position == 0 && parsed.version() != x509_parser::x509::X509Version::V3 {
                return Err(invalid(Defect::OldVersion));
            }
            expires = expires.min(parsed.validity().not_after.timestamp());
        }
        let key = PrivateKeyDer::from_pem_slice(bytes(KEY)).map_err(|_| malformed(KEY))?;
        CertifiedKey::from_der(chain.clone(), key, &provider())
            .map_err(|_| invalid(Defect::WrongKey))?;
        let mut roots = RootCertStore::empty();
        let mut root_ends = Vec::new();
        for authority in certificates(AUTHORITIES)? {
            let (_, parsed) = x509_parser::parse_x509_certificate(&authority)
                .map_err(|_| malformed(AUTHORITIES))?;
            root_ends.push(parsed.validity().not_after.timestamp());
            roots.add(authority).map_err(|_| malformed(AUTHORITIES))?;
        }
        // Agents ignore the lifetime of a CA, but their clients do not.
        let expires = expires.min(root_ends.iter().copied().max().unwrap_or(i64::MAX));
        let secret = secret.to_owned();
        let leaf = chain.remove(0);
        Ok(Self { secret, roots: Arc::new(roots), root_ends, leaf, intermediates: chain, expires })
    }

    /// Checks that agents with this identity can connect to servers with the other one.
    fn connects_to(&self, server: &Self, name: &str, now: i64) -> Result<(), Invalid> {
        let provider = provider();
        let expected = ServerName::try_from(name)
            .map_err(|_| server.invalid(Defect::WrongName(name.to_owned())))?;
        WebPkiServerVerifier::builder_with_provider(self.roots.clone(), provider)
            .build()
            .map_err(|_| self.invalid(Defect::Malformed(AUTHORITIES)))?
            .verify_server_cert(&server.leaf, &server.intermediates, &expected, &[], unix_time(now))
            .map_err(|error| server.refused_by(self, name, error))?;
        self.check_trusted_by(server, name, now)
    }

    /// Checks that servers with the CAs of the other identity accept this certificate.
    fn check_trusted_by(&self, server: &Self, name: &str, now: i64) -> Result<(), Invalid> {
        WebPkiClientVerifier::builder_with_provider(server.roots.clone(), provider())
            .build()
            .map_err(|_| server.invalid(Defect::Malformed(AUTHORITIES)))?
            .verify_client_cert(&self.leaf, &self.intermediates, unix_time(now))
            .map_err(|error| self.refused_by(server, name, error))?;
        Ok(())
    }

    fn has_name(&self, name: &str) -> bool {
        let parsed =
            ParsedCertificate::try_from(&self.leaf).ok().zip(ServerName::try_from(name).ok());
        parsed.is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
    }

    fn refused_by(&self, peer: &Self, name: &str, error: rustls::Error) -> Invalid {
        use CertificateError as Cause;
        let rustls::Error::InvalidCertificate(cause) = &error else {
            return self.invalid(Defect::Refused(error));
        };
        self.invalid(match cause {
            Cause::Expired | Cause::ExpiredContext { .. } => Defect::Expired,
            Cause::NotValidYet | Cause::NotValidYetContext { .. } => Defect::Early,
            Cause::NotValidForName | Cause::NotValidForNameContext { .. } => {
                Defect::WrongName(name.to_owned())
            }
            Cause::UnknownIssuer | Cause::BadSignature => Defect::Untrusted(peer.secret.clone()),
            _ => Defect::Refused(error),
        })
    }

    fn invalid(&self, defect: Defect) -> Invalid {
        Invalid { secret: self.secret.clone(), defect }
    }
}

fn unix_time(now: i64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(now.unsigned_abs()))
}

/// Identities with which all agents of a cluster can connect to its servers.
#[derive(Clone, Debug)]
pub struct Certificates {
    server: Option<Identity>,
    client: Option<Identity>,
    name: String,
    now: i64,
}

impl Certificates {
    /// Validates the identities. `name` is the DNS name that identifies servers. Servers that run
    /// elsewhere have no identity here, and are taken to trust the same CAs as the client agents.
    ///
    /// # Errors
    /// Fails when a handshake with a server would fail.
    pub fn new(
        server: Option<Identity>,
        client: Option<Identity>,
        name: &str,
        now: i64,
    ) -> Result<Self, Invalid> {
        let certificates = Self { server, client, name: name.to_owned(), now };
        certificates.connect_to(&certificates)?;
        Ok(certificates)
    }

    /// Returns the time at which the first certificate expires.
    #[must_use]
    pub fn expires(&self) -> i64 {
        self.server.iter().chain(&self.client).fold(i64::MAX, |first, it| first.min(it.expires))
    }

    /// Checks that the certificates also work for programs that refuse expired CAs, unlike agents.
    ///
    /// # Errors
    /// Fails when a CA that they need has expired.
    pub fn check_authorities(self) -> Result<Self, Invalid> {
        let mut strict = self.clone();
        for identity in strict.server.iter_mut().chain(&mut strict.client) {
            let mut ends = identity.root_ends.iter();
            Arc::make_mut(&mut identity.roots).roots.retain(|_| ends.next() > Some(&self.now));
        }
        match strict.connect_to(&strict) {
            Ok(()) => Ok(self),
            Err(Invalid { secret, .. }) => {
                Err(Invalid { secret, defect: Defect::ExpiredAuthority })
            }
        }
    }

    /// Checks that client agents can serve HTTPS under a name.
    ///
    /// # Errors
    /// Fails when their certificate lacks it.
    pub fn check_client_name(&self, name: &str) -> Result<(), Invalid> {
        let wrong = self.client.as_ref().filter(|client| !client.has_name(name));
        wrong.map_or(Ok(()), |client| Err(client.invalid(Defect::WrongName(name.to_owned()))))
    }

    /// Returns whether the certificate of the client agents lets them act as servers.
    #[must_use]
    pub fn clients_have_server_name(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.has_name(&self.name))
    }

    /// Checks that the cluster works while some agents have these certificates and others the old
    /// ones.
    ///
    /// # Errors
    /// Fails when one side does not trust the other.
    pub fn can_replace(&self, old: &Self) -> Result<(), Invalid> {
        old.connect_to(self).and_then(|()| self.connect_to(old))
    }

    fn connect_to(&self, other: &Self) -> Result<(), Invalid> {
        let mut callers = self.server.iter().chain(&self.client);
        callers.try_for_each(|caller| match (&other.server, &other.client) {
            (Some(server), _) => caller.connects_to(server, &self.name, self.now),
            (None, Some(client)) => caller.check_trusted_by(client, &self.name, self.now),
            (None, None) => Ok(()),
        })
    }
}
