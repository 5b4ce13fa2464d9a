//! HTTP proxies configured in the environment, with the rules of Go's HTTP client: `HTTP_PROXY`,
//! `HTTPS_PROXY` and `NO_PROXY`, or their lower-case equivalents.

use std::io;
use std::net::IpAddr;
use std::sync::OnceLock;

use base64::Engine as _;
use http::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use http::uri::{Authority, PathAndQuery, Scheme};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Maximum size of the headers in a proxy's response, in bytes.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Invalid proxy in the environment. The message never contains its credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// The scheme is not `http`.
    #[error("proxies of the kind {0}:// are not supported; use one that is reached by http://")]
    Scheme(String),
    /// The address is malformed.
    #[error("the address of the proxy in the environment is not of the form host:port")]
    Address,
}

/// Failure to open a tunnel through a proxy.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// The connection to the proxy broke.
    #[error("{}", crate::os_error_text(.0))]
    Io(#[from] io::Error),
    /// The headers of the response exceed the limit.
    #[error("the proxy's response is too long")]
    TooLong,
    /// The proxy responded with this status and reason.
    #[error("the proxy answers {0}")]
    Refused(String),
}

/// HTTP proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// Hostname or IP address.
    pub host: String,
    /// Port.
    pub port: u16,
    authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Parses `http://user:password@host:port`. Only the host is required.
    fn parse(text: &str) -> Result<Self, ProxyError> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        if !scheme.eq_ignore_ascii_case("http") {
            return Err(ProxyError::Scheme(scheme.to_owned()));
        }
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (userinfo, address) = match authority.rsplit_once('@') {
            Some((userinfo, address)) => (Some(userinfo), address),
            None => (None, authority),
        };
        let address: Authority = address.parse().map_err(|_| ProxyError::Address)?;
        let authorization = userinfo.map(basic_authorization);
        let host = address.host().trim_matches(['[', ']']).to_owned();
        Ok(Self { host, port: address.port_u16().unwrap_or(80), authorization })
    }

    /// Prepares a plain HTTP request for this proxy: sets the absolute URL and the proxy
    /// credentials.
    pub fn address<B>(&self, request: &mut http::Request<B>) {
        let host =
            request.headers().get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        let path = request
            .uri()
            .path_and_query()
            .cloned()
            .unwrap_or_else(|| PathAndQuery::from_static("/"));
        let mut parts = http::uri::Parts::default();
        (parts.scheme, parts.authority, parts.path_and_query) =
            (Some(Scheme::HTTP), host, Some(path));
        // If the host is missing, the proxy returns an error.
        if let Ok(uri) = http::Uri::from_parts(parts) {
            *request.uri_mut() = uri;
        }
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization.clone());
        }
    }

    /// Opens a tunnel to `host` through a connection to this proxy.
    ///
    /// # Errors
    /// Returns the proxy's reason if it rejects the request.
    pub(crate) async fn tunnel(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        host: &str,
        port: u16,
    ) -> Result<(), TunnelError> {
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let mut request = format!(
            "CONNECT {host}:{port} HTTP/1.1\r\nHost: {host}:{port}\r\nUser-Agent: Consul\r\n"
        )
        .into_bytes();
        if let Some(authorization) = &self.authorization {
            request.extend_from_slice(b"Proxy-Authorization: ");
            request.extend_from_slice(authorization.as_bytes());
            request.extend_from_slice(b"\r\n");
        }
        request.extend_from_slice(b"\r\n");
        stream.write_all(&request).await?;
        let mut head = Vec::new();
        // Read byte by byte, because the data after the headers belongs to the tunneled connection.
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() == HEAD_BYTES_MAX {
                return Err(TunnelError::TooLong);
            }
            head.push(stream.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        let status = head
            .lines()
            .next()
            .and_then(|line| line.split_once(' '))
            .map_or("", |(_, status)| status);
        if status.starts_with("200") {
            Ok(())
        } else {
            Err(TunnelError::Refused(status.to_owned()))
        }
    }
}

/// Returns the `Authorization` header for the `user:password` of a URL, which may be
/// percent-encoded.
#[must_use]
pub fn basic_authorization(userinfo: &str) -> HeaderValue {
    let (user, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
    let both = Vec::from_iter(percent_decode_str(&format!("{user}:{password}")));
    let text = format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(both));
    let mut value = HeaderValue::try_from(text).expect("base64 is valid in a header");
    value.set_sensitive(true);
    value
}

/// Proxies in the environment, and the hosts that bypass them.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    http: Option<Result<Proxy, ProxyError>>,
    https: Option<Result<Proxy, ProxyError>>,
    exempt: Vec<NoProxyRule>,
}

impl Proxies {
    /// Returns the proxies in the environment of this process, which is read once.
    pub fn from_env() -> &'static Self {
        static READ: OnceLock<Proxies> = OnceLock::new();
        READ.get_or_init(|| Self::read(|name| std::env::var(name).ok()))
    }

    /// Parses the environment variables.
    #[must_use]
    pub fn read(variable: impl Fn(&str) -> Option<String>) -> Self {
        let either = |name: &str| {
            let set = |name: &str| variable(name).filter(|value| !value.is_empty());
            set(name).or_else(|| set(&name.to_ascii_lowercase()))
        };
        // In CGI programs, HTTP_PROXY contains the client's `Proxy` header.
        let is_cgi = variable("REQUEST_METHOD").is_some_and(|method| !method.is_empty());
        Self {
            http: either("HTTP_PROXY").filter(|_| !is_cgi).map(|text| Proxy::parse(&text)),
            https: either("HTTPS_PROXY").map(|text| Proxy::parse(&text)),
            exempt: either("NO_PROXY")
                .unwrap_or_default()
                .split(',')
                .filter_map(NoProxyRule::parse)
                .collect(),
        }
    }

    /// Returns the proxy for requests to a host, or `None` for a direct connection.
    ///
    /// # Errors
    /// If the configured proxy is invalid.
    pub fn find(&self, is_tls: bool, host: &str, port: u16) -> Result<Option<&Proxy>, ProxyError> {
        let Some(proxy) = (if is_tls { &self.https } else { &self.http }) else { return Ok(None) };
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        let ip: Option<IpAddr> = host.parse().ok();
        let is_here = host == "localhost" || ip.is_some_and(|ip| ip.is_loopback());
        if is_here || self.exempt.iter().any(|exempt| exempt.covers(&host, ip, port)) {
            return Ok(None);
        }
        proxy.as_ref().map(Some).map_err(Clone::clone)
    }
}

/// Entry of `NO_PROXY`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum NoProxyRule {
    All,
    Network(IpNet),
    Ip(IpAddr, Option<u16>),
    /// Domain with a leading dot, whether the domain itself matches as well, and an optional port.
    Domain(String, bool, Option<u16>),
}

impl NoProxyRule {
    fn parse(entry: &str) -> Option<Self> {
        let entry = entry.trim().to_ascii_lowercase();
        if entry == "*" {
            return Some(Self::All);
        }
        if entry.contains('/') {
            return entry.parse().ok().map(Self::Network);
        }
        let (host, port) = match entry.parse::<IpAddr>() {
            Ok(_) => (entry.as_str(), None),
            Err(_) => match entry.rsplit_once(':') {
                Some((host, port)) => (host, Some(port.parse().ok()?)),
                None => (entry.as_str(), None),
            },
        };
        let host = host.trim_matches(['[', ']']);
        if let Ok(ip) = host.parse() {
            return Some(Self::Ip(ip, port));
        }
        let host = host.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(host);
        match host.strip_prefix('.') {
            _ if host.is_empty() => None,
            Some(_) => Some(Self::Domain(host.to_owned(), false, port)),
            None => Some(Self::Domain(format!(".{host}"), true, port)),
        }
    }

    fn covers(&self, host: &str, ip: Option<IpAddr>, port: u16) -> bool {
        let is_port = |wanted: &Option<u16>| wanted.is_none_or(|wanted| wanted == port);
        match self {
            Self::All => true,
            Self::Network(network) => ip.is_some_and(|ip| network.contains(&ip)),
            Self::Ip(wanted, on) => ip == Some(*wanted) && is_port(on),
            Self::Domain(domain, with_itself, on) => {
                (host.ends_with(domain.as_str()) || (*with_itself && *host == domain[1..]))
                    && is_port(on)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(set: &[(&str, &str)]) -> Proxies {
        Proxies::read(|name| {
            set.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn each_scheme_has_its_proxy() {
        let both = proxies(&[
            ("HTTP_PROXY", "http://one:3128"),
            ("http_proxy", "other"),
            ("https_proxy", "two"),
        ]);
        let host = |is_tls| {
            both.find(is_tls, "example.com", 80).unwrap().map(|proxy| (&*proxy.host, proxy.port))
        };
        assert_eq!((host(false), host(true)), (Some(("one", 3128)), Some(("two", 80))));
        let none = proxies(&[("HTTP_PROXY", "http://one"), ("REQUEST_METHOD", "GET")]);
        assert_eq!(none.find(false, "example.com", 80), Ok(None));
        let socks = proxies(&[("HTTP_PROXY", "socks5://one")]);
        assert_eq!(socks.find(false, "example.com", 80), Err(ProxyError::Scheme("socks5".into())));
        assert_eq!(socks.find(false, "127.0.0.1", 80), Ok(None));
    }

    #[test]
    fn hosts_are_exempt_by_gos_rules() {
        for (no_proxy, host, port, is_direct) in [
            ("", "example.com", 80, false),
            ("", "localhost", 80, true),
            ("", "127.5.6.7", 80, true),
            ("", "::1", 80, true),
            ("*", "example.com", 80, true),
            ("a.com, EXAMPLE.com", "example.com", 80, true),
            ("example.com", "www.example.com", 80, true),
            ("example.com", "badexample.com", 80, false),
            (".example.com", "example.com", 80, false),
            (".example.com", "www.example.com", 80, true),
            ("*.example.com", "www.example.com", 80, true),
            ("example.com:81", "example.com", 80, false),
            ("example.com:80", "example.com", 80, true),
            ("10.0.0.0/8", "10.1.2.3", 80, true),
            ("10.0.0.0/8", "11.1.2.3", 80, false),
            ("0.0.0.0/0", "11.1.2.3", 80, true),
            ("fd00::/8", "fd12::1", 80, true),
            ("10.1.2.3", "10.1.2.3", 80, true),
            ("10.1.2.3:81", "10.1.2.3", 80, false),
            ("[fd12::1]:80", "[fd12::1]", 80, true),
            (",,:80,/", "example.com", 80, false),
        ] {
            let proxies = proxies(&[("HTTP_PROXY", "proxy"), ("NO_PROXY", no_proxy)]);
            assert_eq!(
                proxies.find(false, host, port).unwrap().is_none(),
                is_direct,
                "{no_proxy:?} {host}:{port}"
            );
        }
    }

    #[test]
    fn a_forwarded_request_names_its_host_and_the_credentials_of_the_proxy() {
        let proxies = proxies(&[("HTTP_PROXY", "http://us%65r:p%40ss@proxy:3128/")]);
        let proxy = proxies.find(false, "web", 80).unwrap().unwrap();
        let mut request = http::Request::get("/up?x=1").header(HOST, "web:8080").body(()).unwrap();
        proxy.address(&mut request);
        assert_eq!(request.uri(), "http://web:8080/up?x=1");
        assert_eq!(request.headers()[PROXY_AUTHORIZATION], "Basic dXNlcjpwQHNz");
    }

    #[tokio::test]
    async fn a_tunnel_is_open_or_refused() {
        for (response, wanted) in [
            ("HTTP/1.1 200 Connection established\r\nVia: x\r\n\r\nhello", Ok(())),
            (
                "HTTP/1.1 407 Proxy Authentication Required\r\n\r\n",
                Err("the proxy answers 407 Proxy Authentication Required".to_owned()),
            ),
        ] {
            let (mut ours, mut theirs) = tokio::io::duplex(4096);
            theirs.write_all(response.as_bytes()).await.unwrap();
            let proxy = Proxy::parse("u:p@proxy").unwrap();
            let opened = proxy.tunnel(&mut ours, "fd12::1", 443).await;
            assert_eq!(opened.map_err(|error| error.to_string()), wanted);
            drop(ours);
            let mut sent = String::new();
            theirs.read_to_string(&mut sent).await.unwrap();
            let head = "CONNECT [fd12::1]:443 HTTP/1.1\r\nHost: [fd12::1]:443\r\nUser-Agent: Consul\r\n\
                        Proxy-Authorization: Basic dTpw\r\n\r\n";
            assert_eq!(sent, head);
        }
    }
}
