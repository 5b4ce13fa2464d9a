//! Messages for failed TLS handshakes that explain how to fix them, for both sides.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

/// Returns the cause of a failed connection.
#[must_use]
pub fn reason(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) => of_tls(error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the other side closed the connection".to_owned()
        }
        None => error.to_string(),
    }
}

fn of_tls(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => of_certificate(error),
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::NoCertificatesPresented => {
            "it showed no certificate, and verify_incoming wants one".to_owned()
        }
        Error::InvalidMessage(_) => format!("its data is not valid TLS ({error})"),
        Error::PeerIncompatible(_) => format!("no common TLS version or cipher suite ({error})"),
        Error::General(text) => text.clone(),
        error => error.to_string(),
    }
}

fn of_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its certificate has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet; compare the clocks".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            format!("its certificate is for {presented:?}, not for {:?}", expected.to_str())
        }
        CertificateError::NotValidForName => "its certificate is for another name".to_owned(),
        CertificateError::UnknownIssuer => {
            "its certificate is signed by an authority that is not in ca_file".to_owned()
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate does not allow this use (extended key usage)".to_owned()
        }
        error => format!("its certificate was rejected: {error}"),
    }
}

fn of_alert(alert: AlertDescription) -> String {
    let explanation = match alert {
        AlertDescription::CertificateExpired => {
            "the certificate of this agent has expired, or is not valid yet"
        }
        AlertDescription::UnknownCA => "it does not know the authority of this agent's certificate",
        AlertDescription::CertificateRequired => {
            "it wants a certificate; give this agent a cert_file and a key_file"
        }
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            "it refuses the certificate of this agent"
        }
        AlertDescription::AccessDenied => {
            "it has no certificate to speak TLS with (cert_file, key_file)"
        }
        AlertDescription::ProtocolVersion => "it uses another version of TLS",
        AlertDescription::HandshakeFailure => {
            "it has no cipher suite in common with this agent, or requires a certificate"
        }
        other => return format!("the peer aborted the handshake ({other:?})"),
    };
    format!("the peer reports: {explanation}")
}
