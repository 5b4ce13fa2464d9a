//! Connections and single requests. Idle connections are reused.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use bytes::{Bytes, BytesMut};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use model::{ErrorReason, Token, format_duration};
use parking_lot::Mutex;
use rustls::ClientConfig;
use serde::de::DeserializeOwned;

use crate::additions::{self, Addition, IDENTIFYING_PATH};
use crate::dial::{DialError, Wire, dial_http, dial_unix, start_tls};
use crate::error::{AddressError, Error, connection_error_text};
use crate::fence::Fence;
use crate::progress::{self, stall_timeout};
use crate::proxy::{Proxies, Proxy, ProxyError};
use crate::query::{QueryOptions, QueryResponse, Target};
use crate::shared_token::SharedToken;
use crate::tls::TlsSettings;

/// Maximum number of idle connections.
/// It exceeds the concurrent polls of a migration, which would otherwise repeat TLS handshakes.
const IDLE_MAX: usize = 32;
/// Maximum size of a response body in bytes.
const BODY_SIZE_MAX: usize = 512 << 20;
/// Default port.
const HTTP_PORT: u16 = 80;
/// Default port with TLS.
const HTTPS_PORT: u16 = 443;
/// Default timeout of a non-blocking request.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
/// Time for a TCP handshake with the agent. An address that no longer exists, such as the address
/// of a deleted pod, does not answer at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Default wait time of a blocking query. The agent may add up to a sixteenth of the wait time as
/// jitter.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);

/// Body of a request.
pub(crate) type RequestBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// Creates a body from bytes in memory.
pub(crate) fn whole(body: Bytes) -> RequestBody {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}

/// Methods of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// `GET`
    Get,
    /// `PUT`
    Put,
    /// `POST`
    Post,
    /// `DELETE`
    Delete,
}

impl Method {
    fn http(self) -> http::Method {
        match self {
            Self::Get => http::Method::GET,
            Self::Put => http::Method::PUT,
            Self::Post => http::Method::POST,
            Self::Delete => http::Method::DELETE,
        }
    }

    fn verb(self) -> &'static str {
        match self {
            Self::Get => "Get",
            Self::Put => "Put",
            Self::Post => "Post",
            Self::Delete => "Delete",
        }
    }
}

/// Complete response with any status.
#[derive(Clone, Debug)]
pub struct Reply {
    /// HTTP status.
    pub status: u16,
    /// Headers.
    pub headers: http::HeaderMap,
    /// Body.
    pub body: Bytes,
}

impl Reply {
    /// Returns the value of a header, or an empty string if it is missing.
    #[must_use]
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the body as text, with invalid UTF-8 replaced.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns an error if the status is not 200.
    pub fn ok(self) -> Result<Self, Error> {
        match self.status {
            200 => Ok(self),
            _ => Err(self.to_error()),
        }
    }

    /// Returns the reason of an error. Consul sends none, so its message is classified here.
    pub(crate) fn reason(&self) -> ErrorReason {
        match self.header(model::ERROR_REASON_HEADER) {
            "" => ErrorReason::of_foreign_error(self.status, &self.text()),
            name => ErrorReason::from_name(name),
        }
    }

    fn to_error(&self) -> Error {
        Error::Status { status: self.status, reason: self.reason(), body: self.text() }
    }
}

/// Connection to the agent.
enum Connector {
    Plain,
    /// TLS configuration, and the settings from which it was made.
    Tls(Arc<ClientConfig>, TlsSettings),
    Unix(PathBuf),
}

impl Connector {
    fn scheme(&self) -> &'static str {
        match self {
            Self::Plain => "http",
            Self::Tls(..) => "https",
            Self::Unix(_) => "unix",
        }
    }
}

/// Open connection.
struct Connection {
    sender: SendRequest<RequestBody>,
    /// True if an agent of Concord has identified itself. That holds for this connection only,
    /// because a migration replaces the agent at an address, and a TCP balancer can have both.
    is_concord: bool,
}

/// Client for one agent. Clones share their connections.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    /// Headers of every request.
    headers: http::HeaderMap,
    token: Option<SharedToken>,
    timeout: Duration,
    /// True if the timeout also ends transfers that make progress.
    is_timeout_fixed: bool,
    pub(crate) response_bytes_max: usize,
    proxies: Option<&'static Proxies>,
    fence: Option<Fence>,
    refuses_additions: bool,
}

struct Shared {
    /// `host:port` for the `Host` header and for messages, or the path of a Unix socket.
    authority: String,
    /// Path prefix of the API, without a trailing slash.
    prefix: String,
    way: Connector,
    idle: Mutex<Vec<Connection>>,
}

impl Shared {
    /// Returns the host and port to connect to.
    fn endpoint(&self) -> (&str, u16) {
        let port_default =
            if matches!(self.way, Connector::Tls(..)) { HTTPS_PORT } else { HTTP_PORT };
        let (host, port) = match self.authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                (host, port.parse().unwrap_or(port_default))
            }
            _ => (self.authority.as_str(), port_default),
        };
        (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("authority", &self.shared.authority).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client for the agent at `host:port`, `http://host:port`, `https://host:port` or
    /// `unix:///path`. A path after the port is used as a prefix, for agents behind a reverse
    /// proxy. Does not connect yet.
    pub fn new(address: &str) -> Result<Self, AddressError> {
        Self::with_tls(address, &TlsSettings::default())
    }

    /// Creates a client with TLS settings.
    pub fn with_tls(address: &str, tls: &TlsSettings) -> Result<Self, AddressError> {
        let malformed = || AddressError::Malformed(address.to_owned());
        let (authority, way) = match address.split_once("://") {
            Some(("http", rest)) => (rest, Connector::Plain),
            Some(("https", rest)) => {
                let config =
                    tls.client_config(&[]).map_err(|error| AddressError::Tls(error.to_string()))?;
                (rest, Connector::Tls(config, tls.clone()))
            }
            Some(("unix", path)) if path.starts_with('/') => {
                (path, Connector::Unix(PathBuf::from(path)))
            }
            Some(_) => return Err(malformed()),
            None => (address, Connector::Plain),
        };
        let (authority, prefix) = match way {
            Connector::Unix(_) => (authority, ""),
            _ => authority.split_at(authority.find('/').unwrap_or(authority.len())),
        };
        let prefix = prefix.trim_end_matches('/').to_owned();
        let parsed: Result<http::uri::Authority, _> = authority.parse();
        let is_path = matches!(way, Connector::Unix(_));
        let is_path_valid = prefix.is_empty() || prefix.parse::<http::uri::PathAndQuery>().is_ok();
        if !is_path
            && (authority.is_empty()
                || authority.contains('@')
                || parsed.is_err()
                || !is_path_valid)
        {
            return Err(malformed());
        }
        let shared =
            Shared { authority: authority.to_owned(), prefix, way, idle: Mutex::new(Vec::new()) };
        let headers = http::HeaderMap::new();
        Ok(Self {
            shared: Arc::new(shared),
            headers,
            token: None,
            timeout: TIMEOUT_DEFAULT,
            is_timeout_fixed: false,
            response_bytes_max: BODY_SIZE_MAX,
            proxies: None,
            fence: None,
            refuses_additions: true,
        })
    }

    /// Uses these proxies. By default, the client connects directly.
    #[must_use]
    pub fn with_proxies(self, proxies: &'static Proxies) -> Self {
        Self { proxies: Some(proxies), ..self }
    }

    /// Makes all requests except `GET` wait at a fence, within their timeout.
    #[must_use]
    pub fn with_fence(self, fence: Fence) -> Self {
        Self { fence: Some(fence), ..self }
    }

    /// Also sends the [`additions`] of Concord to Consul, for a caller that passes on the requests
    /// of others and needs Consul's own responses.
    #[must_use]
    pub fn with_unchecked_additions(self) -> Self {
        Self { refuses_additions: false, ..self }
    }

    /// Sends a token with every request, unless it is empty.
    pub fn with_token(self, token: &Token) -> Result<Self, AddressError> {
        match token.secret() {
            "" => Ok(self),
            // The agent would use its default token.
            text if text.trim().is_empty() || !text.is_ascii() => Err(AddressError::Token),
            secret => self.with_header("x-consul-token", secret).map_err(|_| AddressError::Token),
        }
    }

    /// Sends the current value of a shared token with every request.
    #[must_use]
    pub fn with_shared_token(self, token: &SharedToken) -> Self {
        Self { token: Some(token.clone()), ..self }
    }

    /// Sends a user name and password (`name:password`) with every request, for a proxy that
    /// requires them.
    pub fn with_basic_auth(self, credentials: &str) -> Result<Self, AddressError> {
        let text =
            format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(credentials));
        self.with_header("authorization", &text)
    }

    /// Sends a header with every request. Replaces an existing header with the same name.
    pub fn with_header(mut self, name: &str, value: &str) -> Result<Self, AddressError> {
        let wrong = || AddressError::Header(name.to_owned());
        let key = http::HeaderName::from_bytes(name.as_bytes()).map_err(|_| wrong())?;
        self.headers.insert(key, http::HeaderValue::from_str(value).map_err(|_| wrong())?);
        Ok(self)
    }

    /// Sets the maximum size of a response, in bytes; `None` for the default.
    #[must_use]
    pub fn with_response_limit(mut self, bytes: Option<usize>) -> Self {
        self.response_bytes_max = bytes.unwrap_or(BODY_SIZE_MAX);
        self
    }

    /// Returns whether both clients send the same headers, such as the token, to the same address.
    #[must_use]
    pub fn has_access_of(&self, other: &Self) -> bool {
        let one = &self.shared;
        let two = &other.shared;
        (one.way.scheme(), &one.authority, &one.prefix, &self.headers)
            == (two.way.scheme(), &two.authority, &two.prefix, &other.headers)
    }

    /// Sets the longest time of a request, whatever its size. For blocking queries, the wait time
    /// is added.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, is_timeout_fixed: true, ..self }
    }

    /// Like [`Self::with_timeout`], but a transfer continues while it makes [`progress`].
    #[must_use]
    pub fn with_stall_timeout(self, timeout: Duration) -> Self {
        Self { timeout, is_timeout_fixed: false, ..self }
    }

    /// Sends one request and returns the response with any status. `path` starts with `/v1/` and
    /// must be escaped.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<Reply, Error> {
        self.send_within(self.timeout, method, path, body.into()).await
    }

    pub(crate) async fn get(&self, target: Target, options: &QueryOptions) -> Result<Reply, Error> {
        let waited =
            if options.index > 0 { options.wait.unwrap_or(WAIT_DEFAULT) } else { Duration::ZERO };
        let limit = self.timeout + waited + waited / 16;
        self.send_within(limit, Method::Get, &options.apply(target).text(), Bytes::new()).await
    }

    pub(crate) async fn get_json<T: DeserializeOwned>(
        &self,
        target: Target,
        options: &QueryOptions,
    ) -> Result<QueryResponse<T>, Error> {
        let path = target.text();
        let reply = self.get(target, options).await?.ok()?;
        decode_response(&path, &reply)
    }

    pub(crate) async fn put(
        &self,
        target: &Target,
        body: impl Into<Bytes>,
    ) -> Result<Reply, Error> {
        self.send(Method::Put, &target.text(), body).await?.ok()
    }

    /// Sends a write that returns `true` or `false`.
    pub(crate) async fn change(
        &self,
        method: Method,
        target: &Target,
        body: impl Into<Bytes>,
    ) -> Result<bool, Error> {
        let path = target.text();
        Ok(decode_response(&path, &self.send(method, &path, body).await?.ok()?)?.rows)
    }

    async fn send_within(
        &self,
        limit: Duration,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Reply, Error> {
        let call = Call { client: self, method, path };
        let token = self.token.as_ref().map(|token| (token, token.current()));
        // The buffers of the system hide the progress of an upload.
        let upload = progress::transfer_time(body.len());
        let run = std::pin::pin!(async { call.start(body).await?.collect().await });
        let outcome = if self.is_timeout_fixed {
            tokio::time::timeout(limit, run).await
        } else {
            stall_timeout(limit + upload, run).await
        };
        match outcome {
            Ok(outcome) => {
                if let (Ok(reply), Some((token, used))) = (&outcome, token) {
                    token.check(used, reply);
                }
                outcome
            }
            Err(_) => Err(self.timed_out(method, path, limit)),
        }
    }

    /// Returns the error for a request that has reached a timeout.
    pub(crate) fn timed_out(&self, method: Method, path: &str, limit: Duration) -> Error {
        let url = Call { client: self, method, path }.url();
        Error::TimedOut { verb: method.verb(), url, limit: format_duration(limit) }
    }

    /// Sends a request and returns when the response headers have arrived. Neither the timeout nor
    /// the limit of responses applies to [`Receiving::chunk`].
    ///
    /// # Errors
    /// Returns an error if no response arrives.
    pub async fn start<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Bytes,
    ) -> Result<Receiving<'a>, Error> {
        Call { client: self, method, path }.start(body).await
    }

    /// Like [`Self::start`], on a new connection. The body is not searched for additions.
    pub(crate) async fn open<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: RequestBody,
    ) -> Result<Receiving<'a>, Error> {
        let call = Call { client: self, method, path };
        let request = call.request(body)?;
        call.start_on_new_connection(request, call.addition(&[])).await
    }

    fn take_idle(&self, needs_concord: bool) -> Option<Connection> {
        let mut idle = self.shared.idle.lock();
        idle.retain(|connection| !connection.sender.is_closed());
        let fits = |it: &Connection| it.sender.is_ready() && (it.is_concord || !needs_concord);
        let ready = idle.iter().position(fits)?;
        Some(idle.swap_remove(ready))
    }

    fn return_to_pool(&self, connection: Connection) {
        let mut idle = self.shared.idle.lock();
        // A pool full of unidentified connections would make each addition open a new one.
        if connection.is_concord && idle.len() >= IDLE_MAX {
            let other = idle.iter().position(|it| !it.is_concord).unwrap_or_default();
            idle.swap_remove(other);
        }
        if !connection.sender.is_closed() && idle.len() < IDLE_MAX {
            idle.push(connection);
        }
    }
}

/// Decodes the contents of a response. `null` is decoded as an empty value if the type supports it.
pub(crate) fn decode_response<T: DeserializeOwned>(
    path: &str,
    reply: &Reply,
) -> Result<QueryResponse<T>, Error> {
    let rows = serde_json::from_slice(&reply.body)
        .map_err(|error| Error::Decode { url: path.to_owned(), cause: error.to_string() })?;
    Ok(QueryResponse {
        rows,
        index: reply.header("x-consul-index").parse().unwrap_or_default(),
        known_leader: reply.header("x-consul-knownleader") == "true",
        last_contact: Duration::from_millis(
            reply.header("x-consul-lastcontact").parse().unwrap_or_default(),
        ),
        is_filtered: reply.header("x-consul-results-filtered-by-acls") == "true",
    })
}

/// Response whose body is being read.
pub struct Receiving<'a> {
    /// Status and headers.
    pub head: Reply,
    call: Call<'a>,
    connection: Option<Connection>,
    body: Incoming,
}

impl Receiving<'_> {
    /// Returns the next bytes of the body; `None` at its end.
    ///
    /// # Errors
    /// Returns an error if the connection breaks.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|error| self.broken(&connection_error_text(&error)))?;
            if let Ok(bytes) = frame.into_data() {
                progress::record(bytes.len());
                return Ok(Some(bytes));
            }
        }
        if let Some(connection) = self.connection.take() {
            self.call.client.return_to_pool(connection);
        }
        Ok(None)
    }

    /// Returns this response if its status is 200.
    ///
    /// # Errors
    /// Returns an error with the body otherwise.
    pub async fn ok(self) -> Result<Self, Error> {
        match self.head.status {
            200 => Ok(self),
            _ => Err(self.collect().await?.to_error()),
        }
    }

    /// Reads the rest of the body, up to the limit of the client.
    pub(crate) async fn collect(mut self) -> Result<Reply, Error> {
        let mut bytes = BytesMut::new();
        let max = self.call.client.response_bytes_max;
        while let Some(chunk) = self.chunk().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > max {
                let verb = self.call.method.verb();
                return Err(Error::TooLarge { verb, url: self.call.url(), bytes_max: max });
            }
        }
        Ok(Reply { body: bytes.freeze(), ..self.head })
    }

    /// Returns the error for an incomplete response.
    pub(crate) fn broken(&self, cause: &str) -> Error {
        self.call.broken(&cause)
    }
}

/// Request in progress.
#[derive(Clone, Copy)]
struct Call<'a> {
    client: &'a Client,
    method: Method,
    path: &'a str,
}

impl<'a> Call<'a> {
    fn url(&self) -> String {
        let shared = &self.client.shared;
        format!("{}://{}{}{}", shared.way.scheme(), shared.authority, shared.prefix, self.path)
    }

    fn broken(&self, cause: &dyn std::fmt::Display) -> Error {
        Error::Broken { verb: self.method.verb(), url: self.url(), cause: cause.to_string() }
    }

    fn addition(&self, body: &[u8]) -> Option<Addition> {
        self.client.refuses_additions.then(|| additions::find(self.method, self.path, body))?
    }

    async fn start(self, body: Bytes) -> Result<Receiving<'a>, Error> {
        let addition = self.addition(&body);
        let mut request = self.request(whole(body))?;
        self.pass_fence().await;
        // The agent may have closed an idle connection. In this case the request was not sent, and
        // a new connection is opened.
        if let Some(mut connection) = self.client.take_idle(addition.is_some()) {
            match connection.sender.try_send_request(request).await {
                Ok(response) => return Ok(self.receiving(connection, response)),
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(self.broken(&error.into_error())),
                },
            }
        }
        self.start_on_new_connection(request, addition).await
    }

    async fn start_on_new_connection(
        self,
        request: http::Request<RequestBody>,
        addition: Option<Addition>,
    ) -> Result<Receiving<'a>, Error> {
        let mut connection = self.connect().await?;
        if let Some(addition) = addition {
            connection = match Box::pin(self.identify(connection, addition)).await? {
                ControlFlow::Continue(connection) => connection,
                ControlFlow::Break(refusal) => return Ok(refusal),
            };
        }
        // The lease can have ended during the handshake.
        self.pass_fence().await;
        self.exchange(connection, request).await
    }

    async fn exchange(
        self,
        mut connection: Connection,
        request: http::Request<RequestBody>,
    ) -> Result<Receiving<'a>, Error> {
        let response = connection.sender.send_request(request).await;
        let response = response.map_err(|error| self.broken(&connection_error_text(&error)))?;
        Ok(self.receiving(connection, response))
    }

    /// Returns a connection to an agent of Concord. An error that does not identify the agent, such
    /// as status 502 from a proxy, is returned as the response to the request.
    async fn identify(
        self,
        connection: Connection,
        addition: Addition,
    ) -> Result<ControlFlow<Receiving<'a>, Connection>, Error> {
        let question = Call { method: Method::Get, path: IDENTIFYING_PATH, ..self };
        let mut answer = self.exchange(connection, question.request(whole(Bytes::new()))?).await?;
        if !answer.head.headers.contains_key(model::ERROR_REASON_HEADER) {
            if answer.head.status >= 300 && answer.head.status != 404 {
                return Ok(ControlFlow::Break(answer));
            }
            let address = self.client.shared.authority.clone();
            return Err(Error::NeedsConcord { address, addition });
        }
        let connection = answer.connection.take();
        answer.collect().await?;
        if let Some(Connection { mut sender, .. }) = connection
            && sender.ready().await.is_ok()
        {
            return Ok(ControlFlow::Continue(Connection { sender, is_concord: true }));
        }
        // Some proxies close the connection after each response.
        Ok(ControlFlow::Continue(self.connect().await?))
    }

    async fn pass_fence(self) {
        if let Some(fence) = self.client.fence.as_ref().filter(|_| self.method != Method::Get) {
            fence.pass().await;
        }
    }

    fn request(&self, body: RequestBody) -> Result<http::Request<RequestBody>, Error> {
        let mut request = http::Request::builder()
            .method(self.method.http())
            .uri(format!("{}{}", self.client.shared.prefix, self.path))
            .header(http::header::HOST, self.host())
            .body(body)
            .map_err(|error| self.broken(&error))?;
        request.headers_mut().extend(self.client.headers.clone());
        if let Some(token) = self.client.token.as_ref().and_then(SharedToken::current) {
            request.headers_mut().insert("x-consul-token", token);
        }
        if let (Connector::Plain, Some(proxy)) =
            (&self.client.shared.way, self.proxy().map_err(|error| self.broken(&error))?)
        {
            proxy.address(&mut request);
        }
        Ok(request)
    }

    /// Returns the proxy for connections to the agent.
    fn proxy(&self) -> Result<Option<&'static Proxy>, ProxyError> {
        let is_tls = matches!(self.client.shared.way, Connector::Tls(..));
        let (host, port) = self.client.shared.endpoint();
        self.client.proxies.map_or(Ok(None), |proxies| proxies.find(is_tls, host, port))
    }

    fn host(&self) -> &str {
        match self.client.shared.way {
            Connector::Unix(_) => "localhost",
            _ => &self.client.shared.authority,
        }
    }

    async fn connect(&self) -> Result<Connection, Error> {
        let wire = self.wire().await.map_err(|cause| Error::Connect {
            verb: self.method.verb(),
            url: self.url(),
            cause: cause.to_string(),
            invalid_certificate: cause.invalid_certificate().map(|it| it.to_string().into()),
        })?;
        let connected = crate::http1::handshake(wire, &Builder::new()).await;
        let (sender, _task) =
            connected.map_err(|error| self.broken(&connection_error_text(&error)))?;
        Ok(Connection { sender, is_concord: false })
    }

    async fn wire(&self) -> Result<Box<dyn Wire>, DialError> {
        let shared = &self.client.shared;
        if let Connector::Unix(path) = &shared.way {
            return Ok(Box::new(dial_unix(path).await?));
        }
        let (host, port) = shared.endpoint();
        let is_tls = matches!(shared.way, Connector::Tls(..));
        let (stream, _) =
            dial_http(CONNECT_TIMEOUT, self.client.proxies, host, port, is_tls).await?;
        let Connector::Tls(first, tls) = &shared.way else { return Ok(Box::new(stream)) };
        // Proxies and watches outlive a CA. A pipe can only be read once.
        let can_change = tls.ca_file.as_ref().is_some_and(|file| file.is_file())
            && [&tls.cert_file, &tls.key_file].into_iter().flatten().all(|file| file.is_file());
        let current = can_change.then(|| tls.client_config(&[]).ok()).flatten();
        let config = current.unwrap_or_else(|| Arc::clone(first));
        start_tls(stream, config, host, &tls.server_name).await
    }

    fn receiving(
        self,
        connection: Connection,
        response: http::Response<Incoming>,
    ) -> Receiving<'a> {
        let (head, body) = response.into_parts();
        let head =
            Reply { status: head.status.as_u16(), headers: head.headers, body: Bytes::new() };
        Receiving { head, call: self, connection: Some(connection), body }
    }
}
