//! Connections: TCP, optional TLS, and the error messages of Go.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use model::agentless::{Forbidden, TargetRules};
use parking_lot::Mutex;
use rustls::{AlertDescription, CertificateError, ClientConfig};
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::error::os_error_text;
use crate::proxy::{Proxies, Proxy, ProxyError, TunnelError};
use crate::tls::{TlsError, TlsSettings};

/// Idle time before the first keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
/// Interval of keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of unanswered keepalive probes after which the connection is closed.
const KEEPALIVE_RETRIES: u32 = 3;
/// Time without a response from the first address of a host after which the others are tried too.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);
/// Time for each of these other addresses, except for the last one.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(2);

/// Reason why a target has no usable address.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The target has no port.
    #[error("address {0}: missing port in address")]
    MissingPort(String),
    /// The port is not a number up to 65535.
    #[error("address {0}: invalid port")]
    InvalidPort(String),
    /// The name has no address.
    #[error("lookup {0}: no such host")]
    NoSuchHost(String),
    /// The address is outside of [`Reach::Within`].
    #[error(transparent)]
    Refused(#[from] Forbidden),
}

/// Failure to connect.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The target has no usable address.
    #[error("dial tcp: {0}")]
    Target(#[from] TargetError),
    /// The first address of the target refused the connection, or is unreachable.
    #[error("dial tcp {0}: connect: {cause}", cause = os_error_text(.1))]
    Tcp(SocketAddr, io::Error),
    /// The first address of the target did not respond.
    #[error("dial tcp {0}: i/o timeout")]
    Timeout(SocketAddr),
    /// The Unix socket refused the connection, or does not exist.
    #[error("dial unix {}: connect: {}", .0.display(), os_error_text(.1))]
    Unix(PathBuf, io::Error),
    /// The proxy in the environment is invalid.
    #[error(transparent)]
    InvalidProxy(#[from] ProxyError),
    /// The connection to the proxy failed.
    #[error("proxyconnect tcp: {0}")]
    Proxy(Box<Self>),
    /// The proxy did not open a tunnel.
    #[error("proxyconnect tcp: {0}")]
    Tunnel(#[from] TunnelError),
    /// The TLS settings are invalid.
    #[error(transparent)]
    TlsSettings(#[from] TlsError),
    /// The expected name of the server is invalid.
    #[error("tls: {0:?} is neither a host name nor an address")]
    ServerName(String),
    /// The TLS handshake failed.
    #[error("tls: {0}{hint}", hint = handshake_hint(.0))]
    Tls(io::Error),
    /// The target of a check does not speak TLS.
    #[error("tls: first record does not look like a TLS handshake")]
    NotTls,
    /// The certificate of the target of a check is not trusted.
    #[error("x509: the certificate is refused: {0}{hint}", hint = certificate_hint(.0))]
    Certificate(CertificateError),
}

/// Returns the likely cause of a failed handshake, if that is an algorithm that rustls lacks.
fn handshake_hint(error: &io::Error) -> &'static str {
    use AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        // The alert does not say what the server is missing.
        Some(rustls::Error::AlertReceived(HandshakeFailure | InsufficientSecurity)) => {
            "; unless the server requires a client certificate, it only has ciphers with CBC or \
             without ECDHE, which are not supported"
        }
        Some(rustls::Error::AlertReceived(ProtocolVersion)) => {
            "; the server must support TLS 1.2 or 1.3"
        }
        Some(rustls::Error::InvalidCertificate(defect)) => certificate_hint(defect),
        _ => "",
    }
}

fn certificate_hint(defect: &CertificateError) -> &'static str {
    match defect {
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "; SHA-1 signatures are not supported, also in the issuers of a certificate"
        }
        _ => "",
    }
}

impl DialError {
    /// Returns the defect of the server's certificate, if that has ended the TLS handshake.
    pub(crate) fn invalid_certificate(&self) -> Option<&CertificateError> {
        let Self::Tls(cause) = self else { return None };
        match cause.get_ref()?.downcast_ref()? {
            rustls::Error::InvalidCertificate(defect) => Some(defect),
            _ => None,
        }
    }
}

/// TLS options of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsChoice {
    /// Expected name in the certificate; defaults to the hostname.
    pub server_name: String,
    /// Accept any certificate.
    pub skip_verify: bool,
}

/// Addresses to which a connection may lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// All addresses.
    Any,
    /// Addresses that these rules allow, whichever name leads to them.
    Within(&'static TargetRules),
}

impl Reach {
    /// Returns the reach without any settings: all ports of the addresses that are not local.
    #[must_use]
    pub fn remote() -> Self {
        static RULES: TargetRules =
            TargetRules { allowed: Vec::new(), denied: Vec::new(), denied_ports: Vec::new() };
        Self::Within(&RULES)
    }

    /// Returns the allowed addresses of a host, at least one.
    ///
    /// # Errors
    /// If the host has none.
    pub async fn resolve(self, host: &str, port: u16) -> Result<Vec<SocketAddr>, TargetError> {
        let found = match self {
            Self::Any => host_lookup::resolve(host, port).await.unwrap_or_default(),
            Self::Within(_) => crate::lookup::addresses(host, port).await,
        };
        let allowed =
            Vec::from_iter(found.iter().copied().filter(|it| self.refusal(*it).is_none()));
        match found.first().and_then(|it| self.refusal(*it)) {
            _ if !allowed.is_empty() => Ok(allowed),
            Some(refusal) => Err(refusal),
            None => Err(TargetError::NoSuchHost(host.to_owned())),
        }
    }

    fn refusal(self, target: SocketAddr) -> Option<TargetError> {
        match self {
            Self::Any => None,
            Self::Within(rules) => rules.check(target).err().map(TargetError::Refused),
        }
    }
}

/// Connection with or without TLS.
pub trait Wire: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Wire for T {}

/// TLS settings of health checks. They are created on first use, because loading the system's CA
/// certificates is slow.
#[derive(Debug)]
pub struct CheckTls {
    settings: TlsSettings,
    proxies: &'static Proxies,
    reach: Reach,
    /// TLS configurations by certificate verification and by HTTP/2 support.
    configs: Mutex<[[Option<Arc<ClientConfig>>; 2]; 2]>,
}

impl CheckTls {
    /// Creates the settings without loading any file.
    #[must_use]
    pub fn new(settings: TlsSettings) -> Self {
        Self::with_proxies(settings, Proxies::from_env())
    }

    /// Creates the settings with these proxies instead of those in the environment.
    #[must_use]
    pub fn with_proxies(settings: TlsSettings, proxies: &'static Proxies) -> Self {
        Self { settings, proxies, reach: Reach::Any, configs: Mutex::default() }
    }

    /// Creates the settings for targets that an untrusted party chooses. Connections only lead to
    /// the addresses of `reach`, without the client certificate. They use no proxy, which
    /// would resolve names itself.
    #[must_use]
    pub fn restricted(settings: TlsSettings, reach: Reach) -> Self {
        let settings = TlsSettings { cert_file: None, key_file: None, ..settings };
        Self { reach, ..Self::new(settings) }
    }

    /// Returns the addresses to which connections may lead.
    #[must_use]
    pub fn reach(&self) -> Reach {
        self.reach
    }

    fn config(&self, skip_verify: bool, h2: bool) -> Result<Arc<ClientConfig>, TlsError> {
        let mut configs = self.configs.lock();
        let slot = &mut configs[usize::from(skip_verify)][usize::from(h2)];
        if let Some(config) = slot {
            return Ok(Arc::clone(config));
        }
        let settings = TlsSettings { skip_verify, ..self.settings.clone() };
        let protocols: &[&str] = if h2 { &["h2"] } else { &[] };
        let config = settings.client_config(protocols)?;
        Ok(Arc::clone(slot.insert(config)))
    }

    /// Connects to a host, with TLS if `choice` is set.
    pub async fn connect(
        &self,
        host: &str,
        port: u16,
        tls: Option<&TlsChoice>,
        h2: bool,
    ) -> Result<Box<dyn Wire>, DialError> {
        let stream = dial_within(Duration::MAX, self.reach, host, port).await?;
        self.secure(stream, host, tls, h2).await
    }

    /// Connects for an HTTP request, through the proxy in the environment if there is one for this
    /// host. If a proxy is returned, the request must be addressed to it.
    pub async fn connect_http(
        &self,
        host: &str,
        port: u16,
        tls: Option<&TlsChoice>,
    ) -> Result<(Box<dyn Wire>, Option<&'static Proxy>), DialError> {
        if self.reach != Reach::Any {
            return Ok((self.connect(host, port, tls, false).await?, None));
        }
        let (stream, proxy) =
            dial_http(Duration::MAX, Some(self.proxies), host, port, tls.is_some()).await?;
        Ok((self.secure(stream, host, tls, false).await?, proxy))
    }

    async fn secure(
        &self,
        stream: TcpStream,
        host: &str,
        tls: Option<&TlsChoice>,
        h2: bool,
    ) -> Result<Box<dyn Wire>, DialError> {
        let Some(choice) = tls else { return Ok(Box::new(stream)) };
        let config = self.config(choice.skip_verify, h2)?;
        start_tls(stream, config, host, &choice.server_name).await.map_err(in_gos_wording)
    }
}

/// Replaces the common failures of a TLS handshake with those that Consul's checks report.
fn in_gos_wording(error: DialError) -> DialError {
    let DialError::Tls(cause) = &error else { return error };
    match cause.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(_)) => DialError::NotTls,
        Some(rustls::Error::InvalidCertificate(reason)) => DialError::Certificate(reason.clone()),
        _ => error,
    }
}

/// Runs the TLS handshake. The certificate must be for `server_name`, or for `host` if that is
/// empty.
pub(crate) async fn start_tls(
    stream: TcpStream,
    config: Arc<ClientConfig>,
    host: &str,
    server_name: &str,
) -> Result<Box<dyn Wire>, DialError> {
    let name = if server_name.is_empty() { host } else { server_name };
    let name = ServerName::try_from(name.to_owned())
        .map_err(|_| DialError::ServerName(name.to_owned()))?;
    Ok(Box::new(TlsConnector::from(config).connect(name, stream).await.map_err(DialError::Tls)?))
}

/// Connects for an HTTP request. With TLS the connection leads to the host; otherwise the request
/// must be addressed to the returned proxy.
pub(crate) async fn dial_http(
    limit: Duration,
    proxies: Option<&'static Proxies>,
    host: &str,
    port: u16,
    is_tls: bool,
) -> Result<(TcpStream, Option<&'static Proxy>), DialError> {
    let Some(proxy) = proxies.map_or(Ok(None), |it| it.find(is_tls, host, port))? else {
        return Ok((dial_within(limit, Reach::Any, host, port).await?, None));
    };
    let stream = dial_within(limit, Reach::Any, &proxy.host, proxy.port).await;
    let mut stream = stream.map_err(|cause| DialError::Proxy(Box::new(cause)))?;
    if !is_tls {
        return Ok((stream, Some(proxy)));
    }
    proxy.tunnel(&mut stream, host, port).await?;
    Ok((stream, None))
}

/// Connects to a Unix socket.
pub async fn dial_unix(path: &Path) -> Result<UnixStream, DialError> {
    UnixStream::connect(path).await.map_err(|cause| DialError::Unix(path.to_owned(), cause))
}

/// Connects to a host by name or address, for as long as the system tries. Errors use Go's wording.
pub async fn dial(host: &str, port: u16) -> Result<TcpStream, DialError> {
    dial_within(Duration::MAX, Reach::Any, host, port).await
}

/// Same as [`dial`], with a limit for the TCP handshake with each address of the host.
async fn dial_within(
    limit: Duration,
    reach: Reach,
    host: &str,
    port: u16,
) -> Result<TcpStream, DialError> {
    let addresses = reach.resolve(host, port).await?;
    let Some((first, others)) = addresses.split_first() else {
        return Err(TargetError::NoSuchHost(host.to_owned()).into());
    };
    Box::pin(connect_any(limit, *first, others)).await
}

/// Connects to the first address. If that fails or is slow, the others are tried beside it, one at
/// a time, so that a name with many addresses takes only two sockets. The error comes from the
/// first address.
async fn connect_any(
    limit: Duration,
    first: SocketAddr,
    others: &[SocketAddr],
) -> Result<TcpStream, DialError> {
    let mut preferred = pin!(connect_to(limit, first));
    let mut fallback = pin!(connect_in_turn(limit, others));
    let delayed = async {
        sleep(FALLBACK_DELAY).await;
        fallback.as_mut().await
    };
    // `None` if all other addresses have failed.
    let result = tokio::select! {
        biased;
        result = preferred.as_mut() => Some(result),
        stream = delayed => stream.map(Ok),
    };
    match result {
        Some(Ok(stream)) => Ok(stream),
        Some(Err(error)) => fallback.await.ok_or(error),
        None => preferred.await,
    }
}

async fn connect_in_turn(limit: Duration, addresses: &[SocketAddr]) -> Option<TcpStream> {
    let (last, earlier) = addresses.split_last()?;
    for address in earlier {
        if let Ok(stream) = connect_to(limit.min(FALLBACK_TIMEOUT), *address).await {
            return Some(stream);
        }
    }
    connect_to(limit, *last).await.ok()
}

async fn connect_to(limit: Duration, address: SocketAddr) -> Result<TcpStream, DialError> {
    match timeout(limit, TcpStream::connect(address)).await {
        Ok(result) => result.and_then(tune).map_err(|cause| DialError::Tcp(address, cause)),
        Err(_) => Err(DialError::Timeout(address)),
    }
}

/// Disables Nagle's algorithm, which would delay small requests, and enables keepalive probes.
fn tune(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_RETRIES);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    Ok(stream)
}

/// Splits `host:port`.
pub fn split(address: &str) -> Result<(&str, u16), TargetError> {
    let (host, port) =
        address.rsplit_once(':').ok_or_else(|| TargetError::MissingPort(address.to_owned()))?;
    let port = port.parse().map_err(|_| TargetError::InvalidPort(address.to_owned()))?;
    Ok((host.trim_matches(['[', ']']), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn local_addresses_are_out_of_reach_in_any_spelling() {
        for host in [
            "localhost",
            "127.1",
            "0",
            "::1",
            "::",
            "::ffff:169.254.169.254",
            "fe80::1",
            "100.100.100.200",
        ] {
            let refusal = Reach::remote().resolve(host, 80).await.expect_err(host).to_string();
            assert!(refusal.contains("loopback, link-local"), "{host}: {refusal}");
        }
        assert!(Reach::remote().resolve("192.0.2.1", 80).await.is_ok());
    }

    /// A socket whose queue is full ignores further connections, as an address that does not exist
    /// does.
    #[tokio::test]
    async fn an_address_that_does_not_answer_is_given_up() {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)
            .expect("open a socket");
        socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("bind");
        socket.listen(0).expect("listen");
        let address =
            socket.local_addr().ok().and_then(|address| address.as_socket()).expect("an address");
        let mut accepted = Vec::new();
        let refused = loop {
            match dial_within(Duration::from_millis(200), Reach::Any, "127.0.0.1", address.port())
                .await
            {
                Ok(stream) => accepted.push(stream),
                Err(cause) => break cause,
            }
        };
        assert_eq!(refused.to_string(), format!("dial tcp {address}: i/o timeout"));

        // It does not hide another address of its host, even without a limit.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("listen");
        let open = listener.local_addr().expect("an address");
        let closed = SocketAddr::from(([127, 0, 0, 1], 1));
        for (first, others) in [(address, [closed, open]), (closed, [address, open])] {
            let connecting = connect_any(Duration::MAX, first, &others);
            let result = timeout(Duration::from_secs(30), connecting).await.expect("in time");
            assert_eq!(result.expect("a connection").peer_addr().ok(), Some(open));
        }
    }
}
