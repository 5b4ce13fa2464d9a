//! TLS for HTTPS and for RPC in both directions. Files are reloaded when they change and when the
//! agent reloads its configuration. Existing connections stay open. If a file is invalid, the error
//! is logged and the previous configuration stays in use.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use backend::failures::RecentRefusals;
use client::tls::{Acceptor, TlsError};
use config::{Tls, TlsProtocol};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

mod bounded;
mod build;
mod expiry;
mod handshake_errors;
mod refusal;
mod rpc;

pub use bounded::BoundedTlsStream;
pub use expiry::Lifetime;
pub use handshake_errors::reason;
pub use refusal::Refusal;
pub use rpc::Dial;
pub(crate) use rpc::{Caller, refuse_overloaded};

use expiry::PresentedCertificate;

/// Interval at which the files are checked for changes.
pub const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Role of this agent in TLS handshakes.
#[derive(Clone, Debug, Default)]
pub struct Role {
    /// The agent is a server.
    pub is_server: bool,
    /// Datacenter of the agent.
    pub datacenter: String,
    /// DNS domain, with or without a trailing dot.
    pub domain: String,
    /// True if agents without a certificate can connect for `auto_encrypt` and `auto_config`.
    pub accepts_no_client_cert: bool,
}

/// Certificates and authorities received at run time, in addition to the files. Only the files
/// verify servers, so that removing an authority from them revokes it.
#[derive(Debug, Default)]
pub struct RuntimeCertificates {
    /// Certificate chain and private key. A certificate from the files takes precedence.
    pub identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// Certificate authorities for agents that connect to this server.
    pub of_agents: Vec<CertificateDer<'static>>,
}

/// TLS identity and trusted authorities of the agent.
#[derive(Debug)]
pub struct AgentTls {
    role: Role,
    settings: ArcSwap<Tls>,
    given: ArcSwap<RuntimeCertificates>,
    current: ArcSwap<Current>,
    seen: Mutex<Vec<Stamp>>,
    refusals: RecentRefusals,
    /// True if a server has refused the certificate of this agent.
    is_refused: AtomicBool,
}

/// TLS configurations created from the settings and files; `None` if not configured.
#[derive(Debug, Default)]
struct Current {
    https: Option<Acceptor>,
    grpc: Option<Acceptor>,
    grpc_clients: Option<Arc<dyn ClientCertVerifier>>,
    rpc_in: Option<Acceptor>,
    /// Like `rpc_in`, without the request for a client certificate.
    rpc_in_anonymous: Option<Acceptor>,
    /// Authorities from the files, in PEM format.
    rpc_authorities: Vec<String>,
    /// Verifier with only the authorities from the files, which sign the certificates of servers.
    of_servers: Option<Arc<dyn ClientCertVerifier>>,
    rpc_out: Option<Arc<ClientConfig>>,
    presented: Vec<PresentedCertificate>,
}

/// Version of a file: its path, size and modification time.
type Stamp = (PathBuf, u64, Option<SystemTime>);

impl AgentTls {
    /// Loads the files.
    ///
    /// # Errors
    /// Returns an error if a file is invalid.
    pub fn load(role: Role, settings: &Tls) -> Result<Arc<Self>, TlsError> {
        let seen = Mutex::new(stamps(settings));
        let given = RuntimeCertificates::default();
        let current = ArcSwap::from_pointee(build::all(&role, settings, &given)?);
        let settings = ArcSwap::from_pointee(settings.clone());
        let given = ArcSwap::from_pointee(given);
        Ok(Arc::new(Self {
            role,
            settings,
            given,
            current,
            seen,
            refusals: RecentRefusals::default(),
            is_refused: AtomicBool::new(false),
        }))
    }

    /// Returns a configuration without TLS.
    #[must_use]
    pub fn off() -> Arc<Self> {
        let settings = ArcSwap::from_pointee(Tls::default());
        let current = ArcSwap::from_pointee(Current::default());
        let role = Role::default();
        let given = ArcSwap::from_pointee(RuntimeCertificates::default());
        Arc::new(Self {
            role,
            settings,
            given,
            current,
            seen: Mutex::default(),
            refusals: RecentRefusals::default(),
            is_refused: AtomicBool::new(false),
        })
    }

    /// Replaces the certificate and the authorities that were received at run time.
    ///
    /// # Errors
    /// Returns an error if they are invalid. In this case nothing changes.
    pub fn give(&self, given: RuntimeCertificates) -> Result<(), TlsError> {
        let current = build::all(&self.role, &self.settings.load(), &given)?;
        self.given.store(Arc::new(given));
        self.current.store(Arc::new(current));
        Ok(())
    }

    /// Records the reason why a connection to a server has failed.
    pub(crate) fn note_failure(&self, refusal: &Refusal) {
        self.is_refused.fetch_or(matches!(refusal, Refusal::OwnCertificate(_)), Ordering::Relaxed);
    }

    /// Returns whether a server has refused the certificate of this agent since the last call.
    pub fn take_refusal(&self) -> bool {
        self.is_refused.swap(false, Ordering::Relaxed)
    }

    /// Applies new settings and reloads the files. If this fails, nothing changes.
    ///
    /// # Errors
    /// Returns an error if a file is invalid.
    pub fn reload(&self, settings: &Tls) -> Result<(), TlsError> {
        let now = stamps(settings);
        let current = build::all(&self.role, settings, &self.given.load());
        *self.seen.lock() = now;
        self.current.store(Arc::new(current?));
        self.settings.store(Arc::new(settings.clone()));
        Ok(())
    }

    /// Reloads the files whenever they change, and warns of certificates that expire soon. Runs
    /// until dropped.
    pub async fn follow_files(self: Arc<Self>, interval: Duration) {
        let mut warned = None;
        loop {
            expiry::warn(&self.current.load().presented, &mut warned);
            tokio::time::sleep(interval).await;
            let settings = self.settings.load_full();
            if *self.seen.lock() == stamps(&settings) {
                continue;
            }
            match self.reload(&settings) {
                Ok(()) => {
                    tracing::info!(target: "agent::tls", "reloaded changed certificate files");
                }
                Err(error) => {
                    tracing::error!(target: "agent::tls", %error, "changed certificate files are of no use; the old ones stay in force");
                }
            }
        }
    }

    /// Returns the remaining lifetime of the certificate that expires first; `None` if the agent
    /// has no certificate.
    #[must_use]
    pub fn expires_in(&self) -> Option<Duration> {
        expiry::soonest(&self.current.load().presented)
    }

    /// Returns the lifetimes of the agent's certificate files, and of the authority for RPC.
    #[must_use]
    pub fn lifetimes(&self) -> Vec<Lifetime> {
        expiry::lifetimes(
            &self.current.load().presented,
            self.settings.load().internal_rpc.ca_file.as_deref(),
        )
    }

    /// Returns the agents whose RPC connections were refused because of TLS.
    #[must_use]
    pub fn refusals(&self) -> &RecentRefusals {
        &self.refusals
    }

    /// Returns whether only the certificate of a server can open the connections of servers.
    #[must_use]
    pub fn verifies_servers(&self) -> bool {
        let settings = self.settings.load();
        settings.internal_rpc.verify_incoming && settings.verify_server_hostname
    }

    /// Returns the verifier for the certificates of gRPC clients; `None` on client agents and
    /// without `tls.grpc.verify_incoming`.
    #[must_use]
    pub fn grpc_client_verifier(&self) -> Option<Arc<dyn ClientCertVerifier>> {
        self.current.load().grpc_clients.clone()
    }

    /// Returns the configuration with the agent's certificate for gRPC; `None` if it has none.
    #[must_use]
    pub fn grpc_config(&self) -> Option<Acceptor> {
        self.current.load().grpc.clone()
    }

    /// Performs the TLS handshake with an HTTPS client, with a timeout.
    ///
    /// # Errors
    /// Returns the cause of a failure.
    pub async fn accept_https(&self, stream: TcpStream) -> Result<BoundedTlsStream, Refusal> {
        let config = self.current.load().https.clone();
        let limit = self.settings.load().https.handshake_timeout;
        accept(bounded::socket(stream), config, limit).await.map(BoundedTlsStream::new)
    }

    /// Performs the TLS handshake with an Envoy proxy, with a timeout.
    ///
    /// # Errors
    /// Returns the cause of a failure.
    pub async fn accept_grpc(&self, stream: TcpStream) -> Result<TlsStream<TcpStream>, Refusal> {
        accept(stream, self.grpc_config(), self.settings.load().grpc.handshake_timeout).await
    }
}

async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    config: Option<Acceptor>,
    limit: Duration,
) -> Result<TlsStream<S>, Refusal> {
    let acceptor = config.ok_or(Refusal::NoOwnCertificate)?;
    Ok(tokio::time::timeout(limit, acceptor.accept(stream))
        .await
        .map_err(|_| Refusal::Timeout)??)
}

fn files(protocol: &TlsProtocol) -> impl Iterator<Item = &PathBuf> {
    [&protocol.cert_file, &protocol.key_file, &protocol.ca_file, &protocol.ca_path]
        .into_iter()
        .flatten()
}

fn stamps(settings: &Tls) -> Vec<Stamp> {
    let stamp = |path: PathBuf| {
        let found = std::fs::metadata(&path).ok();
        let length = found.as_ref().map_or(0, std::fs::Metadata::len);
        (path, length, found.and_then(|found| found.modified().ok()))
    };
    let mut paths: Vec<PathBuf> = Vec::new();
    for protocol in [&settings.https, &settings.internal_rpc, &settings.grpc] {
        paths.extend(files(protocol).cloned());
        // The modification time of a folder does not change when a file in it is overwritten.
        paths.extend(
            protocol.ca_path.iter().flat_map(|it| client::tls::authority_files(it)).flatten(),
        );
    }
    paths.sort();
    paths.dedup();
    paths.into_iter().map(stamp).collect()
}

#[cfg(test)]
mod test_pki;
#[cfg(test)]
mod tests;
