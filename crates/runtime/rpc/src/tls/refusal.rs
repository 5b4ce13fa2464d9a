//! Reasons why a connection is not established, or may not be used for a purpose.

use std::io;

use rustls::AlertDescription::{BadCertificate, CertificateExpired, DecryptError, UnknownCA};

use super::reason;

/// Reason why a connection is refused, by this agent or by the other side.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The handshake has failed.
    #[error("TLS: {0}")]
    Handshake(String),
    /// The other side has refused the certificate of this agent.
    #[error("TLS: {0}")]
    OwnCertificate(String),
    /// The connection has ended during the handshake, without an error of TLS.
    #[error("TLS: {0}")]
    Interrupted(String),
    /// The handshake has timed out.
    #[error("it took too long")]
    Timeout,
    /// The server has reached a limit on connections or handshakes.
    #[error("it has too many connections, in total or from this address; its log names the limit")]
    Overloaded,
    /// The certificates or names in the configuration cannot be used.
    #[error("{0}")]
    Settings(String),
    /// The agent must present a certificate, but has none.
    #[error("the agent has no certificate: set cert_file and key_file")]
    NoOwnCertificate,
    /// The agent must verify servers, but trusts no authority.
    #[error("verify_outgoing is set, but no certificate authorities are configured")]
    NoAuthorities,
    /// The client does not use TLS, which the port requires.
    #[error("Non-TLS connection attempted with VerifyIncoming set")]
    TlsRequired,
    /// The client uses TLS, which the port does not offer.
    #[error("TLS connection attempted, but this server has no cert_file and key_file")]
    TlsUnavailable,
    /// The client asks for secrets without TLS.
    #[error("it does not use TLS")]
    Unencrypted,
    /// The client asks for a certificate, but the server issues none.
    #[error(
        "neither auto_encrypt.allow_tls nor auto_config.authorization is enabled on this server"
    )]
    AutoConfigDisabled,
    /// The client has presented no certificate.
    #[error("it has no certificate")]
    NoCertificate,
    /// The client acts as a server without a certificate, which needs this name.
    #[error("it has no certificate for {0}")]
    NoServerCertificate(String),
    /// The client acts as a server with a certificate of the service mesh.
    #[error(
        "its certificate does not belong to a server: the authority of the service mesh has signed it"
    )]
    MeshCertificate,
    /// The client acts as a server with a certificate that lacks this name.
    #[error("its certificate does not belong to a server: it is not for {0}")]
    WrongName(String),
}

impl Refusal {
    /// Returns whether certificates or settings are the cause, and not a slow or closed connection.
    #[must_use]
    pub fn is_misconfiguration(&self) -> bool {
        !matches!(self, Self::Interrupted(_) | Self::Timeout | Self::Overloaded)
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            // A new root can have the name of an old one, and then the signature is wrong.
            Some(rustls::Error::AlertReceived(
                CertificateExpired | UnknownCA | BadCertificate | DecryptError,
            )) => Self::OwnCertificate(reason(&error)),
            Some(_) => Self::Handshake(reason(&error)),
            None => Self::Interrupted(reason(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abandoned_handshake_is_not_blamed_on_certificates() {
        let errors = [
            io::ErrorKind::UnexpectedEof.into(),
            io::Error::other(rustls::Error::NoCertificatesPresented),
        ];
        assert_eq!(errors.map(|error| Refusal::from(error).is_misconfiguration()), [false, true]);
    }
}
