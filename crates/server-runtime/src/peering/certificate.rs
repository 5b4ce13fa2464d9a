//! Server certificate for peers. Each server signs its own with the key of the Connect CA, which all servers have. It
//! replaces the certificate when the CA root changes or half of the lifetime has passed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use client::tls::provider;
use connect_ca::{ServerCertificate, server_certificate};
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use server::peering::server_name;
use state::View;

use super::{ALPN, HTTP2};

/// Current certificate.
#[derive(Default)]
pub(super) struct Certificate {
    current: Mutex<Option<Current>>,
}

struct Current {
    root: String,
    renew_at: SystemTime,
    config: Arc<ServerConfig>,
}

impl Certificate {
    /// Returns the TLS configuration with a certificate signed by the active root.
    ///
    /// # Errors
    /// Returns the reason why there is no certificate.
    pub(super) fn config(&self, view: &View, datacenter: &str) -> Result<Arc<ServerConfig>, String> {
        let ca = view.mesh_ca().ok_or("the mesh has no certificate authority yet")?;
        let root = ca.active_root().map(|root| root.id.clone()).unwrap_or_default();
        let now = SystemTime::now();
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = current.as_ref().filter(|current| current.root == root && now < current.renew_at) {
            return Ok(Arc::clone(&current.config));
        }
        let name = server_name(datacenter, &ca.trust_domain());
        let created = server_certificate(ca, &name, rand::random(), now).map_err(|error| error.to_string())?;
        let config = Arc::new(tls_config(&created)?);
        *current = Some(Current { root, renew_at: created.renew_at, config: Arc::clone(&config) });
        Ok(config)
    }
}

fn tls_config(created: &ServerCertificate) -> Result<ServerConfig, String> {
    let chain = CertificateDer::pem_slice_iter(created.chain_pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|error| format!("failed to read the certificate for peers: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(created.key_pem.as_bytes())
        .map_err(|error| format!("failed to read the private key for peers: {error}"))?;
    let unusable = |error: rustls::Error| format!("invalid certificate for peers: {error}");
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS13]);
    // Peers authenticate with the secret of their peering instead of a certificate.
    let builder = builder.map_err(unusable)?.with_no_client_auth();
    let mut config = builder.with_single_cert(chain, key).map_err(unusable)?;
    config.alpn_protocols = vec![ALPN.to_vec(), HTTP2.to_vec()];
    Ok(config)
}
