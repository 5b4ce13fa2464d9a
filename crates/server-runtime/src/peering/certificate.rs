//! Server certificate for peers. Each server signs its own with the key of the Connect CA, which all servers have. It
//! replaces the certificate when the CA root changes or half of the lifetime has passed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use client::tls::provider;
use connect_ca::{ServerCertificate, server_certificate};
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use state::View;

/// Current certificate.
#[derive(Default)]
pub(super) struct Certificate {
    current: Mutex<Option<Current>>,
}

struct Current {
    root: String,
    renew_at: SystemTime,
    identity: Arc<CertifiedKey>,
}

impl Certificate {
    /// Returns a certificate signed by the active root, with its key.
    ///
    /// # Errors
    /// Returns the reason why there is no certificate.
    pub(super) fn current(&self, view: &View, datacenter: &str) -> Result<Arc<CertifiedKey>, String> {
        let ca = view.mesh_ca().ok_or("the mesh has no certificate authority yet")?;
        let root = ca.active_root().map(|root| root.id.clone()).unwrap_or_default();
        let now = SystemTime::now();
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = current.as_ref().filter(|current| current.root == root && now < current.renew_at) {
            return Ok(Arc::clone(&current.identity));
        }
        let name = model::peering_server_name(datacenter, &ca.trust_domain());
        let created = server_certificate(ca, &name, rand::random(), now).map_err(|error| error.to_string())?;
        let identity = Arc::new(read(&created)?);
        *current = Some(Current { root, renew_at: created.renew_at, identity: Arc::clone(&identity) });
        Ok(identity)
    }
}

fn read(created: &ServerCertificate) -> Result<CertifiedKey, String> {
    let chain = CertificateDer::pem_slice_iter(created.chain_pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|error| format!("failed to read the certificate for peers: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(created.key_pem.as_bytes())
        .map_err(|error| format!("failed to read the private key for peers: {error}"))?;
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| format!("invalid certificate for peers: {error}"))
}

/// Returns the configuration of one connection. It offers only one protocol and shares no sessions, so a client cannot
/// reach one protocol with the rules of the other.
pub(super) fn tls_config(
    identity: Arc<CertifiedKey>,
    protocol: &[u8],
    clients: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<ServerConfig, String> {
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS13]);
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = builder.with_client_cert_verifier(clients.unwrap_or_else(WebPkiClientVerifier::no_client_auth));
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.alpn_protocols = vec![protocol.to_vec()];
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Ok(config)
}
