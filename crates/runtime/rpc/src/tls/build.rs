//! Creation of the rustls configuration from settings and files.

use std::path::Path;
use std::sync::Arc;

use client::tls::{
    Acceptor, Authorities, Names, ServerTrust, TlsError, check_version, presenter, provider,
    read_authorities, read_certificates, read_key, validity,
};
use config::{Tls, TlsProtocol};
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::expiry::PresentedCertificate;
use super::{Current, Role, RuntimeCertificates};

/// Certificate chain and private key.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Creates all TLS configurations of the agent.
pub(super) fn all(
    role: &Role,
    settings: &Tls,
    given: &RuntimeCertificates,
) -> Result<Current, TlsError> {
    let mut current = Current::default();
    let mut http_config = |settings: &TlsProtocol, versions: &[&[u8]]| {
        if !settings.has_identity() && given.identity.is_none() {
            return Ok(None);
        }
        acceptor(settings, (given, &[], false), versions, &mut current.presented).map(Some)
    };
    current.https = http_config(&settings.https, &[b"h2", b"http/1.1"])?;
    current.grpc = http_config(&settings.grpc, &[b"h2"])?;
    if role.is_server && settings.grpc.verify_incoming {
        if !settings.grpc.has_authorities() {
            return Err(refused(
                &"verify_incoming applies to gRPC: set ca_file in tls.grpc or tls.defaults",
            ));
        }
        current.grpc_clients =
            Some(authorities(&settings.grpc, &[])?.of_clients(provider(), false)?);
    }
    let rpc = &settings.internal_rpc;
    if let Some(file) = rpc.cert_file.as_ref().filter(|_| role.is_server || rpc.has_authorities()) {
        // Other agents would refuse each connection.
        check_version(&read_certificates(file)?[0])
            .map_err(|error| refused(&format!("{}: {error}", file.display())))?;
    }
    if role.is_server && rpc.has_identity() {
        let agents = (given, &given.of_agents[..], role.accepts_no_client_cert);
        current.rpc_in = Some(acceptor(rpc, agents, &[], &mut current.presented)?);
        let anonymous = TlsProtocol { verify_incoming: false, ..rpc.clone() };
        current.rpc_in_anonymous = Some(acceptor(&anonymous, agents, &[], &mut current.presented)?);
    }
    if rpc.has_authorities() {
        let of_files = authorities(rpc, &[])?;
        let as_pem = |it: &CertificateDer<'_>| pem::encode(&pem::Pem::new("CERTIFICATE", &**it));
        current.rpc_authorities = of_files.certificates().iter().map(as_pem).collect();
        current.of_servers = Some(of_files.of_clients(algorithms(rpc), false)?);
        current.rpc_out =
            Some(Arc::new(client_config(rpc, names(settings), given, &mut current.presented)?));
    }
    Ok(current)
}

fn names(settings: &Tls) -> Names {
    if settings.verify_server_hostname { Names::OfHost } else { Names::Any }
}

/// Creates the client configuration for a server that does not need a client certificate.
pub(super) fn without_identity(settings: &Tls) -> Result<ClientConfig, TlsError> {
    let rpc = TlsProtocol { cert_file: None, key_file: None, ..settings.internal_rpc.clone() };
    // The response configures the agent, so the certificate of a client must never be enough.
    client_config(&rpc, Names::OfHost, &RuntimeCertificates::default(), &mut Vec::new())
}

fn refused(error: &dyn std::fmt::Display) -> TlsError {
    TlsError::Refused(error.to_string())
}

fn versions(settings: &TlsProtocol) -> &'static [&'static SupportedProtocolVersion] {
    static BOTH: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
    if settings.only_tls13 { &BOTH[..1] } else { &BOTH }
}

/// Returns the certificate authorities from the files and from `more`.
fn authorities(
    settings: &TlsProtocol,
    more: &[CertificateDer<'static>],
) -> Result<Authorities, TlsError> {
    let mut found = if settings.has_authorities() {
        read_authorities(settings.ca_file.as_deref(), settings.ca_path.as_deref())?
    } else {
        Authorities::default()
    };
    for certificate in more {
        found.add(certificate.clone()).map_err(|error| refused(&error))?;
    }
    Ok(found)
}

fn identity(
    settings: &TlsProtocol,
    given: &RuntimeCertificates,
    presented: &mut Vec<PresentedCertificate>,
) -> Result<Option<Identity>, TlsError> {
    let (cert, key): (&Path, &Path) = match (&settings.cert_file, &settings.key_file) {
        (None, None) => {
            return Ok(given
                .identity
                .as_ref()
                .map(|(chain, key)| (chain.clone(), key.clone_key())));
        }
        (Some(cert), Some(key)) => (cert, key),
        _ => return Err(TlsError::HalfAnIdentity),
    };
    let chain = read_certificates(cert)?;
    if let Some(time) = chain.first().and_then(|first| validity(first))
        && presented.iter().all(|known| known.file != cert)
    {
        presented.push(PresentedCertificate { file: cert.to_owned(), time });
    }
    Ok(Some((chain, read_key(key)?)))
}

/// Returns the allowed cryptographic algorithms. The cipher suites of TLS 1.3 are always enabled.
fn algorithms(settings: &TlsProtocol) -> Arc<CryptoProvider> {
    let mut provider = provider();
    if !settings.cipher_suites.is_empty() {
        Arc::make_mut(&mut provider).cipher_suites.retain(|suite| {
            suite.tls13().is_some() || settings.cipher_suites.contains(&suite.suite().into())
        });
    }
    provider
}

fn unusable(settings: &TlsProtocol, error: &rustls::Error) -> TlsError {
    let files = [&settings.cert_file, &settings.key_file].into_iter().flatten();
    let files: Vec<String> = files.map(|file| file.display().to_string()).collect();
    refused(&format!("{}: {error}", files.join(", ")))
}

/// Creates the server configuration: the agent's certificate and the accepted clients. These are
/// clients with a certificate from the configured authorities or from `agents`, and optionally
/// clients without one.
fn acceptor(
    settings: &TlsProtocol,
    (given, agents, accepts_no_client_cert): (
        &RuntimeCertificates,
        &[CertificateDer<'static>],
        bool,
    ),
    protocols: &[&[u8]],
    presented: &mut Vec<PresentedCertificate>,
) -> Result<Acceptor, TlsError> {
    let provider = algorithms(settings);
    let clients = if settings.verify_incoming {
        authorities(settings, agents)?.of_clients(Arc::clone(&provider), accepts_no_client_cert)?
    } else {
        WebPkiClientVerifier::no_client_auth()
    };
    let (chain, key) = identity(settings, given, presented)?.ok_or(TlsError::HalfAnIdentity)?;
    let resolver = presenter(chain, key).map_err(|error| unusable(settings, &error))?;
    Acceptor::new(&provider, |provider| {
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions(settings))
            .map_err(|error| refused(&error))?
            .with_client_cert_verifier(Arc::clone(&clients))
            .with_cert_resolver(resolver.clone());
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(config)
    })
}

fn client_config(
    settings: &TlsProtocol,
    names: Names,
    given: &RuntimeCertificates,
    presented: &mut Vec<PresentedCertificate>,
) -> Result<ClientConfig, TlsError> {
    let provider = algorithms(settings);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions(settings))
        .map_err(|error| refused(&error))?;
    let trust = ServerTrust::new(provider, authorities(settings, &[])?, names);
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trust));
    match identity(settings, given, presented)? {
        None => Ok(builder.with_no_client_auth()),
        Some((chain, key)) => {
            builder.with_client_auth_cert(chain, key).map_err(|error| unusable(settings, &error))
        }
    }
}
