//! Parsed request for handlers, with common conversions.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use budget::limits::REQUEST_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, TryFutureExt as _, TryStreamExt as _};
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use http_body_util::{BodyExt, Limited};
pub use lenient::parse_bool;
use model::{ErrorReason, NodeName, TextMap, Token, parse_duration};
use parking_lot::Mutex;
use server::acl::Caller;
use server::operation::{self, JsonBody, Operation, TypedQuery};
use server::request::{
    Consistency, Form, Page, Query as ServerQuery, ReadMeta, ReadOptions, Write,
};

use super::HttpState;
use super::accept::preferred;
use super::admission::{ConnectionMemory, RequestMemory};
use super::budgets::Allowance;
use super::decode::{self, DecodeError};
use super::forwarding::Forwarding;
use super::limits::{BODY_BYTES_MAX, BODY_PAUSE_MAX, UNREAD_BODY_WAIT};
use super::properties::Pattern;
use super::query::Query;
use super::reply::{Failure, HttpResult, Reply};
use super::{parameters, routes};

/// Sender of a request. A client of a Unix socket has neither field.
#[derive(Clone, Default)]
pub(crate) struct Client {
    pub address: Option<SocketAddr>,
    pub connection: Option<Arc<ConnectionMemory>>,
}

/// Parsed request.
pub struct Call<'a> {
    /// Shared state of the HTTP server.
    pub state: &'a HttpState,
    /// Decoded path after the pattern of the route; empty for routes without a suffix.
    pub path_suffix: &'a [u8],
    /// Pattern and properties of the route.
    pub(crate) pattern: &'static Pattern,
    /// True if an overloaded agent admits the request first.
    pub(crate) is_system: bool,
    /// Query string.
    pub query: Query<'a>,
    /// Request headers.
    pub headers: &'a HeaderMap,
    /// Client address.
    pub client: Option<IpAddr>,
    /// Source port of the client.
    pub client_port: Option<u16>,
    /// Memory of the client's TCP connection.
    pub(crate) connection: Option<&'a ConnectionMemory>,
    /// Request body, until it is taken. The mutex is never contended; it only allows sharing a
    /// `Call` across await points.
    pub body: Mutex<Body>,
    /// State for forwarding the request to Consul during a migration.
    pub forwarding: Forwarding,
    /// Estimated memory of the request line and the headers, in bytes.
    pub head_bytes: usize,
    /// Memory that the admission controller has granted.
    pub(crate) memory: RequestMemory,
    /// Objects of the request for the audit log; empty without one.
    pub(crate) audited: Vec<telemetry::audit::AuditedObject>,
}

/// Returns the token of a request; see [`Call::token`].
pub(crate) fn token_of(state: &HttpState, query: &Query<'_>, headers: &HeaderMap) -> Token {
    sent_token(query, headers).unwrap_or_else(|| state.acl_resolver.tokens().default_token())
}

fn sent_token(query: &Query<'_>, headers: &HeaderMap) -> Option<Token> {
    let given = query.get("token").filter(|token| !token.is_empty()).map(Token::new);
    given.or_else(|| backend::token_header::read(headers))
}

impl Call<'_> {
    /// Returns the path after the pattern as text, which must not be empty.
    pub fn name(&self, missing: &'static str) -> Result<Cow<'_, str>, Failure> {
        if self.path_suffix.is_empty() {
            return Err(Failure::bad_request(missing));
        }
        Ok(String::from_utf8_lossy(self.path_suffix))
    }

    /// Returns whether the client requests text instead of JSON, with `?format` or else with the
    /// `Accept` header.
    #[must_use]
    pub fn wants_text(&self, format: &str) -> bool {
        match self.query.text("format") {
            "" => preferred(self.headers, &["application/json", "text/plain"]) == "text/plain",
            given => given == format,
        }
    }

    /// Returns the token of the request: `?token`, `X-Consul-Token`, `Authorization: Bearer` or the
    /// agent's default token, in this order.
    #[must_use]
    pub fn token(&self) -> Token {
        token_of(self.state, &self.query, self.headers)
    }

    /// Returns the token that the caller has sent; empty if it has sent none. Anything that
    /// outlives the request keeps this token, because the default token can change.
    pub(crate) fn sent_token(&self) -> Token {
        sent_token(&self.query, self.headers).unwrap_or_default()
    }

    /// Returns a future that ends when the request runs with a default token that was replaced.
    pub(crate) fn token_replaced(&self) -> impl Future<Output = ()> + Send + use<> {
        let resolver = self.state.acl_resolver.clone();
        let follows = resolver.is_enabled() && sent_token(&self.query, self.headers).is_none();
        let used = follows.then(|| self.token());
        async move { resolver.tokens().default_replaced(used).await }
    }

    /// Refuses a token that a shell has read from a file in another encoding. The servers would only
    /// say that they do not know it.
    pub(crate) fn check_token_encoding(&self) -> Result<(), Failure> {
        let is_garbled = self.state.acl_resolver.is_enabled()
            && self.token().secret().starts_with(['\u{feff}', char::REPLACEMENT_CHARACTER]);
        if !is_garbled {
            return Ok(());
        }
        let text = "ACL not found: the token starts with a byte order mark; save its file as UTF-8 \
                    without one";
        Err(Failure::new(StatusCode::FORBIDDEN, text).with_reason(ErrorReason::UnknownToken))
    }

    /// Returns the datacenter of a write whose body can also name one; empty for the agent's own.
    /// The body wins, because clients add the datacenter of their configuration to every request.
    #[must_use]
    pub fn datacenter_or(&self, in_body: &str) -> String {
        if in_body.is_empty() { self.query.text("dc") } else { in_body }.to_owned()
    }

    /// Decodes the JSON body of a write in which Consul accepts a token, but does not use it.
    pub async fn json_with_token<T>(
        &mut self,
        rest: impl FnOnce(&mut lenient::Node<'_>) -> Result<T, DecodeError>,
    ) -> Result<T, Failure> {
        #[derive(Default, serde::Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        struct WriteRequest {
            token: Token,
        }
        let (tokens, decoded) = decode::read_with(&self.take_body().await?, |body| {
            let nested: WriteRequest = decode::take(body, "WriteRequest")?;
            Ok(([decode::take(body, "Token")?, nested.token], rest(body)?))
        })?;
        let is_dropped = |token: &Token| !token.secret().is_empty() && *token != self.token();
        if self.state.acl_resolver.is_enabled() && tokens.iter().any(is_dropped) {
            let text = "Token in the body has no effect; send it in the header X-Consul-Token";
            return Err(Failure::bad_request(text));
        }
        Ok(decoded)
    }

    /// Returns the permissions of the caller, for requests that this agent answers itself.
    pub async fn caller(&self) -> Result<Caller, Failure> {
        Ok(self.state.acl_resolver.caller(&self.token()).await?)
    }

    /// Returns the options of a read with a JSON response.
    pub fn read_options(&self) -> Result<ReadOptions, Failure> {
        Ok(ReadOptions { page: self.page()?, ..self.read_options_of_all()? })
    }

    /// Returns the options of a read without pagination: `limit` and `after` are ignored.
    pub fn read_options_of_all(&self) -> Result<ReadOptions, Failure> {
        let (consistency, max_stale_ms) = self.consistency()?;
        let (min_index, wait_ms) = self.blocking()?;
        Ok(ReadOptions {
            consistency,
            max_stale_ms,
            min_index,
            wait_ms,
            filter: self.query.text("filter").to_owned(),
            form: Form::Json,
            page: Page::default(),
            needs_source: false,
            view: None,
            permissions: None,
            survives_outage: !self.query.has("cached"),
            needs_only_node: false,
            awaits_index: false,
        })
    }

    /// Returns the minimum index (exclusive) of a blocking query and its wait time in milliseconds.
    pub fn blocking(&self) -> Result<(u64, u64), Failure> {
        let query = &self.query;
        let wait = match query.text("wait") {
            "" => Duration::ZERO,
            text => parse_duration(text).map_err(|_| Failure::bad_request("Invalid wait time"))?,
        };
        let min_index = match query.text("index") {
            "" => 0,
            text => parse_u64(text).map_err(|_| Failure::bad_request("Invalid index"))?,
        };
        let limits = &self.state.limits;
        let wait = if wait.is_zero() { limits.wait_default } else { wait.min(limits.wait_max) };
        Ok((min_index, u64::try_from(wait.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Returns the value of a parameter, or an empty string if this route ignores it. Code that
    /// many routes share needs this, because a read can have any parameter of Consul.
    pub(crate) fn used(&self, name: &str) -> &str {
        let value = self.query.text(name);
        let names = || routes::endpoints_of(self.pattern).iter().flat_map(parameters::names);
        if value.is_empty() || names().any(|own| own == name) { value } else { "" }
    }

    /// Returns the requested page of a list.
    fn page(&self) -> Result<Page, Failure> {
        let number = |name: &str| match self.used(name) {
            "" => Ok(None),
            text => parse_u64(text)
                .map(Some)
                .map_err(|_| Failure::bad_request(format!("Invalid {name}"))),
        };
        let depth = number("depth")?.map(|depth| u32::try_from(depth).unwrap_or(u32::MAX));
        if depth.is_some() && !self.query.text("separator").is_empty() {
            return Err(Failure::bad_request(
                "Conflicting flags: depth and separator; depth counts folders of \"/\"",
            ));
        }
        let merges_config = self.query.has("merge-central-config");
        Ok(Page {
            limit: number("limit")?,
            after: self.query.text("after").to_owned(),
            depth,
            merges_config,
        })
    }

    /// Returns the consistency mode and the maximum age of stale results, in milliseconds.
    pub fn consistency(&self) -> Result<(Consistency, Option<u64>), Failure> {
        let query = &self.query;
        let max_stale_ms = match query.text("max_stale") {
            "" => None,
            text => {
                let age = parse_duration(text).map_err(|_| {
                    Failure::bad_request(format!("Invalid max_stale value {text:?}"))
                })?;
                Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
            }
        };
        let stale = query.has("stale") || max_stale_ms.is_some();
        match (stale, query.has("consistent")) {
            (true, true) => Err(Failure::bad_request(
                "Cannot specify ?stale with ?consistent, conflicting semantics.",
            )),
            (_, true) if query.has("cached") => Err(Failure::bad_request(
                "Cannot specify ?cached with ?consistent, conflicting semantics.",
            )),
            (_, true) => Ok((Consistency::Consistent, None)),
            (true, false) => Ok((Consistency::Stale, max_stale_ms)),
            (false, false) => {
                match self.state.discovery_stale_ms_max.filter(|_| {
                    self.pattern.properties.is_discovery
                        && !query.has("cached")
                        && !query.has("leader")
                }) {
                    Some(age) => Ok((Consistency::Stale, Some(age))),
                    None => Ok((Consistency::Default, None)),
                }
            }
        }
    }

    /// Returns whether the request is for another datacenter.
    #[must_use]
    pub fn is_elsewhere(&self) -> bool {
        !["", &self.state.datacenter].contains(&self.query.text("dc"))
    }

    /// Returns the datacenter of the request, unless it is this one.
    pub(crate) fn elsewhere(&self) -> Option<&str> {
        self.is_elsewhere().then(|| self.query.text("dc"))
    }

    /// Returns the node for sorting results by distance; `_agent` is this node. Empty for none.
    #[must_use]
    pub fn near(&self) -> NodeName {
        match self.query.text("near") {
            // Other datacenters do not know this agent, or have another node with its name.
            "_agent" if self.is_elsewhere() => NodeName::default(),
            "_agent" => self.state.node_name.clone(),
            name => NodeName::new(name),
        }
    }

    /// Returns the pairs of `?node-meta=key:value`.
    #[must_use]
    pub fn node_meta(&self) -> TextMap {
        let pairs =
            self.query.all("node-meta").map(|pair| pair.split_once(':').unwrap_or((pair, "")));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Returns all values of `?tag`.
    #[must_use]
    pub fn tags(&self) -> Vec<String> {
        self.query.all("tag").map(str::to_owned).collect()
    }

    /// Sends a request to the servers of the datacenter in `?dc`, with the caller's token.
    pub fn send<T>(&self, operation: Operation<T>) -> impl Future<Output = Result<T, Failure>> {
        self.send_to(self.query.text("dc"), operation)
    }

    /// Sends a request to the servers of a datacenter; empty for the agent's own.
    pub fn send_to<'a, T>(
        &'a self,
        datacenter: &str,
        operation: Operation<T>,
    ) -> impl Future<Output = Result<T, Failure>> + use<'a, T> {
        let (mut request, decoder) = operation.into_request(datacenter, self.token());
        self.mark_for_source(&mut request.action);
        let forwarding = &self.forwarding;
        self.state.backend.call(request).map(move |response| {
            response.and_then(|response| decoder.decode(response)).map_err(|error| {
                forwarding.observe(&error);
                error.into()
            })
        })
    }

    /// Restricts a catalog or health query to services imported from the cluster peer in `?peer`,
    /// if specified.
    pub fn of_peer<T>(&self, query: TypedQuery<T>) -> TypedQuery<T> {
        match self.used("peer") {
            peer if self.pattern.properties.is_discovery
                && !peer.is_empty()
                && !matches!(query.query(), ServerQuery::Imported { .. }) =>
            {
                query.imported(peer)
            }
            _ => query,
        }
    }

    /// Reads the replicated state.
    pub fn read<T>(
        &self,
        options: ReadOptions,
        query: TypedQuery<T>,
    ) -> impl Future<Output = Result<(ReadMeta, T), Failure>> {
        self.send(self.of_peer(query).with(options)).map_ok(move |(mut meta, result)| {
            // Do not reveal to requests without a token that results were filtered.
            meta.is_filtered = meta.is_filtered && !self.token().secret().is_empty();
            (meta, result)
        })
    }

    /// Reads the replicated state as the encoded body of the response.
    pub fn read_json(
        &self,
        options: ReadOptions,
        query: ServerQuery,
    ) -> impl Future<Output = Result<(ReadMeta, JsonBody), Failure>> {
        self.read(options, operation::json(query))
    }

    /// Reads the replicated state as JSON, which is returned unchanged, with the headers of catalog
    /// and health endpoints.
    pub async fn catalog_read(&self, options: ReadOptions, query: ServerQuery) -> HttpResult {
        if let Some(query) = self.wan_query(&query) {
            return Box::pin(self.read_with_wan_addresses(options, query)).await;
        }
        let (meta, body) =
            self.read_json(options, query).await.map_err(Failure::with_read_headers)?;
        Ok(Reply::json(body.json).with_read(&meta).with_consistency(&meta))
    }

    /// Reads a single object. Returns `None` if it does not exist.
    pub async fn document(&self, query: ServerQuery) -> Result<(ReadMeta, Option<Reply>), Failure> {
        let (meta, body) = self.read_json(self.read_options()?, query).await?;
        Ok((meta, body.found.then(|| Reply::json(body.json))))
    }

    /// Marks a response to a `?cached` request as not cached.
    #[must_use]
    pub fn mark_uncached(&self, reply: Reply) -> Reply {
        if self.query.has("cached") {
            return reply
                .with_header(HeaderName::from_static("x-cache"), HeaderValue::from_static("MISS"));
        }
        reply
    }

    /// Decodes the JSON body into a type.
    pub async fn json<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, Failure> {
        Ok(decode::read(&self.take_body().await?)?)
    }

    /// Sends a write to the servers of a datacenter.
    pub async fn write_in(&self, datacenter: &str, write: Write) -> Result<bool, Failure> {
        self.send_to(datacenter, operation::write(write)).await
    }

    /// Reads the body, up to [`BODY_BYTES_MAX`].
    pub async fn take_body(&mut self) -> Result<Bytes, Failure> {
        let configured = self.state.limits.configured.body_bytes.unwrap_or(BODY_BYTES_MAX);
        self.take_body_within(configured.min(BODY_BYTES_MAX), |size, max| {
            format!("Request body({size} bytes) too large, max size: {max} bytes.")
        })
        .await
    }

    /// Takes the body for reading it incrementally with [`next_frame`].
    pub fn take_stream(&mut self) -> Body {
        std::mem::take(self.body.get_mut())
    }

    /// Discards a small body that was not read, such as the `{}` that some libraries send to renew
    /// a session. Returns false if a part remains, so that the connection cannot be used again.
    pub(crate) async fn skip_body(&mut self) -> bool {
        let body = self.take_stream();
        // With `Expect`, the client would only send the body if we asked for it.
        if body.size_hint().lower() > REQUEST_BYTES_MAX as u64 || self.headers.contains_key(EXPECT)
        {
            return false;
        }
        let frames = Limited::new(body, REQUEST_BYTES_MAX).into_data_stream();
        let rest = frames.try_for_each(|_| std::future::ready(Ok(())));
        tokio::time::timeout(UNREAD_BODY_WAIT, rest).await.is_ok_and(|rest| rest.is_ok())
    }

    /// Reads the body up to `max` bytes. `too_large` creates the error message for a larger body or
    /// `Content-Length`. The body of an unauthenticated caller must be small.
    pub async fn take_body_within(
        &mut self,
        max: usize,
        too_large: impl Fn(u64, usize) -> String,
    ) -> Result<Bytes, Failure> {
        let refuse =
            |size: u64| Failure::new(StatusCode::PAYLOAD_TOO_LARGE, too_large(size, max)).closing();
        let length = self
            .headers
            .get(CONTENT_LENGTH)
            .and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if let Some(size) = length.filter(|size| *size > max as u64) {
            return Err(refuse(size));
        }
        let mut body = self.take_stream();
        let mut is_reserved = false;
        let mut whole = BodyBuffer::default();
        let mut allowance = self.state.acl_resolver.is_enabled().then(Allowance::default);
        let deadline = self
            .state
            .limits
            .configured
            .read_timeout
            .map(|timeout| tokio::time::Instant::now() + timeout);
        while let Some(frame) = next_frame_before(&mut body, deadline).await? {
            if whole.len() + frame.len() > max {
                // The amount received beyond the limit is arbitrary, so the message contains the
                // limit plus one.
                return Err(refuse(max as u64 + 1));
            }
            if allowance.take_if(|allowance| !allowance.admits(&frame, length)).is_some() {
                let resolver = &self.state.acl_resolver;
                let checked =
                    backend::pipeline::authenticate_large(resolver, self.token(), self.elsewhere());
                Box::pin(checked).await.map_err(|error| Failure::from(error).closing())?;
            }
            if !is_reserved
                && length.unwrap_or(0).max((whole.len() + frame.len()) as u64)
                    > REQUEST_BYTES_MAX as u64
            {
                let bytes = length.map_or(max, |length| length as usize);
                Box::pin(self.admit_large_body(bytes)).await?;
                is_reserved = true;
            }
            whole.push(frame, length);
            if body.is_end_stream() {
                break;
            }
        }
        self.forwarding.body = whole.into_bytes();
        self.admit_decoding().await?;
        Ok(self.forwarding.body.clone())
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        Self::bad_request(format!("Request decode failed: {error}"))
    }
}

/// Buffer for a complete body. A body with a single frame is not copied.
#[derive(Default)]
struct BodyBuffer {
    first: Option<Bytes>,
    joined: BytesMut,
}

impl BodyBuffer {
    fn len(&self) -> usize {
        self.first.as_ref().map_or(self.joined.len(), Bytes::len)
    }

    fn push(&mut self, frame: Bytes, length: Option<u64>) {
        if self.first.is_none() && self.joined.is_empty() {
            self.first = Some(frame);
            return;
        }
        if let Some(first) = self.first.take() {
            let expected =
                length.and_then(|length| usize::try_from(length).ok()).unwrap_or(first.len() * 2);
            self.joined.reserve(expected.max(first.len() + frame.len()));
            self.joined.extend_from_slice(&first);
        }
        self.joined.extend_from_slice(&frame);
    }

    fn into_bytes(self) -> Bytes {
        self.first.unwrap_or_else(|| self.joined.freeze())
    }
}

async fn next_frame_before(
    body: &mut Body,
    deadline: Option<tokio::time::Instant>,
) -> Result<Option<Bytes>, Failure> {
    let Some(deadline) = deadline else { return next_frame(body).await };
    let text = "the request body took longer than http_config.read_timeout";
    let frame = Box::pin(tokio::time::timeout_at(deadline, next_frame(body))).await;
    frame.map_err(|_| Failure::new(StatusCode::REQUEST_TIMEOUT, text).closing())?
}

/// Returns the next chunk of a body, or `None` at its end.
pub async fn next_frame(body: &mut Body) -> Result<Option<Bytes>, Failure> {
    loop {
        let frame = match tokio::time::timeout(BODY_PAUSE_MAX, body.frame()).await {
            Err(_) => {
                let text =
                    format!("the request body stalled for {} seconds", BODY_PAUSE_MAX.as_secs());
                return Err(Failure::new(StatusCode::REQUEST_TIMEOUT, text).closing());
            }
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => {
                return Err(Failure::bad_request(format!("cannot read the request body: {error}"))
                    .closing());
            }
            Ok(Some(Ok(frame))) => frame,
        };
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
}

/// Text that is no whole number of 64 bits.
#[derive(Debug, thiserror::Error)]
pub enum InvalidNumber {
    /// It has other characters than digits, or none.
    #[error("{0:?} is not a whole number")]
    Syntax(String),
    /// It is too large.
    #[error("{0:?} is out of range")]
    Range(String),
}

impl From<InvalidNumber> for Failure {
    fn from(error: InvalidNumber) -> Self {
        Self::internal(error.to_string())
    }
}

/// Parses a whole number without a sign.
pub fn parse_u64(text: &str) -> Result<u64, InvalidNumber> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(InvalidNumber::Syntax(text.to_owned()));
    }
    text.parse().map_err(|_| InvalidNumber::Range(text.to_owned()))
}
