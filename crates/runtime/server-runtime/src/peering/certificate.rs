//! Server certificate for peers. Each server signs its own with the key of the Connect CA, or asks
//! Vault for it. It replaces the certificate when the CA root changes, when half of the lifetime
//! has passed, or while it is not valid yet.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use client::tls::{Acceptor, provider};
use connect_ca::{LeafNames, ServerCertificate, server_certificate};
use model::MeshCa;
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use server::request::RequestError;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::connect_ca::vault_failure;
use crate::server::Server;

/// Delay after a failure, so that callers without credentials cannot flood Vault.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Delay after a new certificate that is not valid yet.
const EARLY_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Current certificate.
#[derive(Default)]
pub(super) struct Certificate {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    current: Option<Current>,
    /// Earliest time of the next attempt after one that has not succeeded.
    retry_at: Option<Instant>,
}

struct Current {
    root: String,
    /// Time in which it needs no replacement.
    period: Range<SystemTime>,
    identity: Arc<CertifiedKey>,
}

impl Certificate {
    /// Returns a certificate signed by the active root, with its key. Returns the previous one if
    /// there is no new one.
    ///
    /// # Errors
    /// Returns the reason why there is no certificate.
    pub(super) async fn current(&self, server: &Server) -> Result<Arc<CertifiedKey>, String> {
        let ca = server
            .raft()
            .reader()
            .load()
            .mesh_ca()
            .cloned()
            .ok_or("the mesh has no certificate authority yet")?;
        let root = ca.active_root().map(|root| root.id.clone()).unwrap_or_default();
        let mut state = self.state.lock().await;
        let is_due = state
            .current
            .as_ref()
            .is_none_or(|it| it.root != root || !it.period.contains(&SystemTime::now()));
        if is_due && state.retry_at.is_none_or(|at| Instant::now() >= at) {
            // It also applies if the handshake times out meanwhile.
            state.retry_at = Some(Instant::now() + super::limits::CONNECT_TIMEOUT + RETRY_DELAY);
            match create(server, &ca).await {
                Ok(created) => {
                    let period = connect_ca::valid_from(&created.chain_pem)..created.renew_at;
                    let is_early = SystemTime::now() < period.start;
                    let current = Current { root, period, identity: Arc::new(read(&created)?) };
                    let retry_at = is_early.then(|| Instant::now() + EARLY_RETRY_DELAY);
                    *state = State { current: Some(current), retry_at };
                }
                Err(error) => {
                    tracing::warn!(target: "agent::peering", %error, "failed to create the certificate of this server");
                    state.retry_at = Some(Instant::now() + RETRY_DELAY);
                }
            }
        }
        let identity = state.current.as_ref().map(|current| Arc::clone(&current.identity));
        identity.ok_or_else(|| "this server has no certificate of the mesh yet".to_owned())
    }
}

async fn create(server: &Server, ca: &MeshCa) -> Result<ServerCertificate, RequestError> {
    let name = model::peering_server_name(server.datacenter(), &ca.trust_domain());
    let now = SystemTime::now();
    let Some(vault) = server.authority.vault_of(ca)? else {
        return Ok(server_certificate(ca, &name, rand::random(), now)?);
    };
    let names = LeafNames::of_server(ca, &name)?;
    let (key_pem, request) = names.new_request()?;
    let leaf = vault.sign(ca, &request, &names).await.map_err(vault_failure)?;
    let renew_at = now + leaf.validity.end.duration_since(now).unwrap_or_default() / 2;
    Ok(ServerCertificate { chain_pem: leaf.chain_pem, key_pem, renew_at })
}

fn read(created: &ServerCertificate) -> Result<CertifiedKey, String> {
    let chain =
        CertificateDer::pem_slice_iter(created.chain_pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain =
        chain.map_err(|error| format!("failed to read the certificate for peers: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(created.key_pem.as_bytes())
        .map_err(|error| format!("failed to read the private key for peers: {error}"))?;
    CertifiedKey::from_der(chain, key, &provider())
        .map_err(|error| format!("invalid certificate for peers: {error}"))
}

/// Returns the configuration of one connection. It offers only one protocol and shares no sessions,
/// so a client cannot reach one protocol with the rules of the other.
pub(super) fn tls_config(
    identity: &Arc<CertifiedKey>,
    protocol: &[u8],
    clients: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<Acceptor, String> {
    let clients = clients.unwrap_or_else(WebPkiClientVerifier::no_client_auth);
    Acceptor::new(&provider(), |provider| {
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(Arc::clone(&clients))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(identity))));
        config.alpn_protocols = vec![protocol.to_vec()];
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        Ok(config)
    })
}
