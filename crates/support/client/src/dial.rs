//! Connections: TCP, optional TLS, and the error messages of Go.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use model::agentless::TargetRules;
use model::valid::Host;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::error::os_error_text;
use crate::proxy::{Proxies, Proxy};
use crate::tls::TlsSettings;

/// Idle time before the first keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
/// Interval of keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of unanswered keepalive probes after which the connection is closed.
const KEEPALIVE_RETRIES: u32 = 3;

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
    /// No loopback, link-local or unspecified address, whichever name leads to it.
    Remote,
    /// Addresses that these rules allow, whichever name leads to them.
    Within(&'static TargetRules),
}

impl Reach {
    /// Returns the allowed addresses of a host, at least one.
    ///
    /// # Errors
    /// If the host has none.
    pub async fn resolve(self, host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
        let found = match self {
            Self::Any => {
                tokio::net::lookup_host((host, port)).await.into_iter().flatten().collect()
            }
            Self::Remote | Self::Within(_) => crate::lookup::addresses(host, port).await,
        };
        let allowed =
            Vec::from_iter(found.iter().copied().filter(|it| self.refusal(*it).is_none()));
        match found.first().and_then(|it| self.refusal(*it)) {
            _ if !allowed.is_empty() => Ok(allowed),
            Some(refusal) => Err(refusal),
            None => Err(format!("lookup {host}: no such host")),
        }
    }

    fn refusal(self, target: SocketAddr) -> Option<String> {
        match self {
            Self::Any => None,
            Self::Remote => Host::parse(&target.ip().to_string()).is_none_or(Host::is_local).then(|| {
                format!(
                    "{target} is a loopback or link-local address: use another one, or register with a token that has service:write or node:write"
                )
            }),
            Self::Within(rules) => rules.check(target).err().map(|it| it.to_string()),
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

    fn config(&self, skip_verify: bool, h2: bool) -> Result<Arc<ClientConfig>, String> {
        let mut configs = self.configs.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = &mut configs[usize::from(skip_verify)][usize::from(h2)];
        if let Some(config) = slot {
            return Ok(Arc::clone(config));
        }
        let settings = TlsSettings { skip_verify, ..self.settings.clone() };
        let protocols: &[&str] = if h2 { &["h2"] } else { &[] };
        let config = settings.client_config(protocols).map_err(|error| error.to_string())?;
        Ok(Arc::clone(slot.insert(config)))
    }

    /// Connects to a host, with TLS if `choice` is set.
    pub async fn connect(
        &self,
        host: &str,
        port: u16,
        tls: Option<&TlsChoice>,
        h2: bool,
    ) -> Result<Box<dyn Wire>, String> {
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
    ) -> Result<(Box<dyn Wire>, Option<&'static Proxy>), String> {
        if self.reach != Reach::Any {
            return Ok((self.connect(host, port, tls, false).await?, None));
        }
        let (stream, proxy) = dial_http(self.proxies, host, port, tls.is_some()).await?;
        Ok((self.secure(stream, host, tls, false).await?, proxy))
    }

    async fn secure(
        &self,
        stream: TcpStream,
        host: &str,
        tls: Option<&TlsChoice>,
        h2: bool,
    ) -> Result<Box<dyn Wire>, String> {
        let Some(choice) = tls else { return Ok(Box::new(stream)) };
        let name = if choice.server_name.is_empty() { host } else { &choice.server_name };
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| format!("tls: {name:?} is neither a host name nor an address"))?;
        let connector = TlsConnector::from(self.config(choice.skip_verify, h2)?);
        match connector.connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(tls_reason(&error)),
        }
    }
}

fn tls_reason(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidMessage(_)) => {
            "tls: first record does not look like a TLS handshake".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(reason)) => {
            format!("x509: the certificate is refused: {reason}")
        }
        _ => format!("tls: {error}"),
    }
}

/// Connects for an HTTP request. With TLS the connection leads to the host; otherwise the request
/// must be addressed to the returned proxy.
pub async fn dial_http(
    proxies: &'static Proxies,
    host: &str,
    port: u16,
    is_tls: bool,
) -> Result<(TcpStream, Option<&'static Proxy>), String> {
    let Some(proxy) = proxies.find(is_tls, host, port)? else {
        return Ok((dial(host, port).await?, None));
    };
    let stream = dial(&proxy.host, proxy.port).await;
    let mut stream = stream.map_err(|reason| format!("proxyconnect tcp: {reason}"))?;
    if !is_tls {
        return Ok((stream, Some(proxy)));
    }
    proxy.tunnel(&mut stream, host, port).await?;
    Ok((stream, None))
}

/// Connects to a host by name or address, for as long as the system tries. Errors use Go's wording.
pub async fn dial(host: &str, port: u16) -> Result<TcpStream, String> {
    dial_within(Duration::MAX, Reach::Any, host, port).await
}

/// Same as [`dial`], with a limit for the TCP handshake with each address of the host.
pub(crate) async fn dial_within(
    limit: Duration,
    reach: Reach,
    host: &str,
    port: u16,
) -> Result<TcpStream, String> {
    let mut first = None;
    for address in reach.resolve(host, port).await.map_err(|it| format!("dial tcp: {it}"))? {
        let cause = match timeout(limit, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => match tune(&stream) {
                Ok(()) => return Ok(stream),
                Err(error) => os_error_text(&error),
            },
            Ok(Err(error)) => format!("connect: {}", os_error_text(&error)),
            Err(_) => "i/o timeout".to_owned(),
        };
        first = first.or(Some(format!("dial tcp {address}: {cause}")));
    }
    Err(first.unwrap_or_default())
}

/// Disables Nagle's algorithm, which would delay small requests, and enables keepalive probes.
fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_RETRIES);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

/// Splits `host:port`.
pub fn split(address: &str) -> Result<(&str, u16), String> {
    let wrong = |reason: &dyn Display| format!("address {address}: {reason}");
    let (host, port) = address.rsplit_once(':').ok_or_else(|| wrong(&"missing port in address"))?;
    let port = port.parse().map_err(|_| wrong(&"invalid port"))?;
    Ok((host.trim_matches(['[', ']']), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn local_addresses_are_out_of_reach_in_any_spelling() {
        for host in ["localhost", "127.1", "0", "::1", "::", "::ffff:169.254.169.254", "fe80::1"] {
            let refusal = Reach::Remote.resolve(host, 80).await.expect_err(host);
            assert!(refusal.contains("loopback or link-local"), "{host}: {refusal}");
        }
        assert!(Reach::Remote.resolve("192.0.2.1", 80).await.is_ok());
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
        assert_eq!(refused, format!("dial tcp {address}: i/o timeout"));
    }
}
