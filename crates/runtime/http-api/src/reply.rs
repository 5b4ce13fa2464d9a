//! Responses of handlers: status, headers, indentation and compression.

use std::borrow::Cow;

use axum::body::Body;
use axum::response::Response;
use budget::{Overloaded, SizeLimits};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{
    ALLOW, CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, StatusCode};
use model::{ErrorReason, MissingPermission};
use serde::Serialize;
use server::input::InputError;
use server::output::Output;
use server::request::{Consistency, ReadMeta, RequestError};

use super::limits::PRETTY_PART;
use super::pretty::render_pretty;
use super::unsent::Recipient;
use super::{Compressor, unsent};

/// Result of a handler.
pub type HttpResult = Result<Reply, Failure>;

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const EFFECTIVE_CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
const QUERY_BACKEND: HeaderName = HeaderName::from_static("x-consul-query-backend");
/// Newer clients use this header to detect responses from a streaming backend, which have no
/// contact with the leader.
const BLOCKING_QUERY: HeaderValue = HeaderValue::from_static("blocking-query");
const FILTERED_BY_ACLS: HeaderName = HeaderName::from_static("x-consul-results-filtered-by-acls");
const ERROR_REASON: HeaderName = HeaderName::from_static(model::ERROR_REASON_HEADER);
const FENCING_TOKEN: HeaderName = HeaderName::from_static("x-concord-fencing-token");
const TOKEN_DELETED: HeaderName = HeaderName::from_static("x-concord-token-deleted");
const PERMISSION_LOST: HeaderName = HeaderName::from_static("x-concord-permission-lost");
/// Default for calls without an intention: in a request, the one that a proxy enforces.
pub(crate) const DEFAULT_INTENTION: HeaderName =
    HeaderName::from_static("x-concord-default-intention");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Response of a handler, including 404 for a missing object.
#[derive(Debug)]
pub struct Reply {
    status: StatusCode,
    content: Content,
    body: Payload,
    headers: Vec<(HeaderName, HeaderValue)>,
}

#[derive(Debug)]
enum Payload {
    Whole(Bytes),
    Stream(Body),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    /// Compact JSON; `?pretty` applies.
    Json,
    /// Plain text.
    Text,
    /// Stored value, with headers that prevent browsers from interpreting it.
    Raw,
    /// No content type unless set as a header.
    None,
}

impl Reply {
    /// Creates a response with compact JSON.
    #[must_use]
    pub fn json(body: Bytes) -> Self {
        Self {
            status: StatusCode::OK,
            content: Content::Json,
            body: Payload::Whole(body),
            headers: Vec::new(),
        }
    }

    /// Serializes a value as JSON, with `<`, `>` and `&` escaped as in Consul.
    pub fn json_of(value: &impl Serialize) -> HttpResult {
        Ok(Self::json(Output::json(SizeLimits::get().response_bytes_max, value)?))
    }

    /// Returns `true` or `false`, the response to most writes.
    #[must_use]
    pub fn boolean(value: bool) -> Self {
        Self::json(Bytes::from_static(if value { b"true" } else { b"false" }))
    }

    /// Returns an unencoded stored value.
    #[must_use]
    pub fn raw(body: Bytes) -> Self {
        Self {
            status: StatusCode::OK,
            content: Content::Raw,
            body: Payload::Whole(body),
            headers: Vec::new(),
        }
    }

    /// Returns plain text.
    #[must_use]
    pub fn text(status: StatusCode, body: impl Into<Bytes>) -> Self {
        Self {
            status,
            content: Content::Text,
            body: Payload::Whole(body.into()),
            headers: Vec::new(),
        }
    }

    /// Returns a streamed body, which is neither indented nor compressed. Used for events and
    /// archives of unknown length.
    #[must_use]
    pub fn stream(content_type: HeaderValue, body: Body) -> Self {
        let headers = vec![(CONTENT_TYPE, content_type)];
        Self {
            status: StatusCode::OK,
            content: Content::None,
            body: Payload::Stream(body),
            headers,
        }
    }

    /// Returns a body whose content type, if any, is set as a header.
    #[must_use]
    pub fn untyped(status: StatusCode, body: Bytes) -> Self {
        Self { status, content: Content::None, body: Payload::Whole(body), headers: Vec::new() }
    }

    /// Returns a response without a body.
    #[must_use]
    pub fn empty(status: StatusCode) -> Self {
        Self {
            status,
            content: Content::None,
            body: Payload::Whole(Bytes::new()),
            headers: Vec::new(),
        }
    }

    /// Changes the status.
    #[must_use]
    pub fn with_status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// Adds the index for blocking queries, for responses without other read headers.
    #[must_use]
    pub fn with_index(self, index: u64) -> Self {
        self.with_header(INDEX, HeaderValue::from(index))
    }

    /// Adds the headers of a read.
    #[must_use]
    pub fn with_read(mut self, meta: &ReadMeta) -> Self {
        self.headers.reserve(5);
        self.headers.push((INDEX, HeaderValue::from(meta.index.max(1))));
        self.headers.push((QUERY_BACKEND, BLOCKING_QUERY));
        self.with_contact(meta)
    }

    /// Replaces the body `null` with status 404 and a text. The headers stay.
    #[must_use]
    pub fn or_not_found(self, text: String) -> Self {
        match &self.body {
            Payload::Whole(json) if json == "null" => {
                Self { headers: self.headers, ..Self::text(StatusCode::NOT_FOUND, text) }
            }
            Payload::Whole(_) | Payload::Stream(_) => self,
        }
    }

    /// Adds the headers about the contact with the leader, for responses without an index.
    #[must_use]
    pub fn with_contact(mut self, meta: &ReadMeta) -> Self {
        let known = if meta.known_leader { "true" } else { "false" };
        self.headers.push((KNOWN_LEADER, HeaderValue::from_static(known)));
        let contact = match meta.last_contact_ms {
            0 => const { HeaderValue::from_static("0") },
            milliseconds => milliseconds.into(),
        };
        self.headers.push((LAST_CONTACT, contact));
        self = self.with_hidden_rows(meta.is_filtered);
        if meta.fencing_token > 0 { self.with_fencing_token(meta.fencing_token) } else { self }
    }

    /// Adds the header for a list of which ACLs hide a part, if they do.
    #[must_use]
    pub fn with_hidden_rows(mut self, is_filtered: bool) -> Self {
        if is_filtered {
            self.headers.push((FILTERED_BY_ACLS, HeaderValue::from_static("true")));
        }
        self
    }

    /// Adds the fencing token of a lock.
    #[must_use]
    pub fn with_fencing_token(self, token: u64) -> Self {
        self.with_header(FENCING_TOKEN, HeaderValue::from(token))
    }

    /// Adds the effective consistency mode. Catalog and health endpoints return it, key-value
    /// endpoints do not.
    #[must_use]
    pub fn with_consistency(mut self, meta: &ReadMeta) -> Self {
        let word = match meta.consistency {
            Consistency::Default => "leader",
            Consistency::Stale => "stale",
            Consistency::Consistent => "consistent",
        };
        self.headers.push((EFFECTIVE_CONSISTENCY, HeaderValue::from_static(word)));
        self
    }
}

/// Error response: the status and the exact message for the client.
#[derive(Debug)]
pub struct Failure {
    status: StatusCode,
    reason: ErrorReason,
    missing_permission: Option<Box<MissingPermission>>,
    message: Cow<'static, str>,
    headers: Vec<(HeaderName, HeaderValue)>,
    close: bool,
}

impl Failure {
    /// Creates an error with any status.
    #[must_use]
    pub fn new(status: StatusCode, message: impl Into<Cow<'static, str>>) -> Self {
        let reason = if status == StatusCode::FORBIDDEN {
            ErrorReason::PermissionDenied
        } else {
            ErrorReason::Other
        };
        Self {
            status,
            reason,
            missing_permission: None,
            message: message.into(),
            headers: Vec::new(),
            close: false,
        }
    }

    /// Sets the reason, which the client gets in a header.
    #[must_use]
    pub fn with_reason(self, reason: ErrorReason) -> Self {
        Self { reason, ..self }
    }

    /// Takes the reason and its details from the error that has caused this one.
    #[must_use]
    pub fn caused_by(self, cause: RequestError) -> Self {
        Self { reason: cause.reason, missing_permission: cause.missing_permission, ..self }
    }

    /// Returns the reason.
    #[must_use]
    pub fn reason(&self) -> ErrorReason {
        self.reason
    }

    /// Returns the permission that the caller lacks, if a single one has caused a denial.
    #[must_use]
    pub fn missing_permission(&self) -> Option<&MissingPermission> {
        self.missing_permission.as_deref()
    }

    /// Creates an error with status 400.
    #[must_use]
    pub fn bad_request(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates an error with status 500.
    #[must_use]
    pub fn internal(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// Returns the message for the client.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns the status of the response.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// Returns whether the status is 500 or higher.
    #[must_use]
    pub fn is_server_error(&self) -> bool {
        self.status.is_server_error()
    }

    /// Returns whether a permission is missing.
    #[must_use]
    pub fn is_denial(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    /// Creates an error with status 405 and the allowed methods, such as `OPTIONS,GET`.
    #[must_use]
    pub fn method_not_allowed(method: &http::Method, allowed: HeaderValue) -> Self {
        let mut failure =
            Self::new(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed"));
        failure.headers.push((ALLOW, allowed));
        failure
    }

    /// Closes the connection after the response, because the rest of the request is not needed.
    #[must_use]
    pub fn closing(mut self) -> Self {
        self.close = true;
        self
    }

    /// Returns whether the connection is closed after the response.
    pub(crate) fn is_closing(&self) -> bool {
        self.close
    }

    /// Reports that the leader has recorded the deletion of the caller's token.
    #[must_use]
    pub fn with_deleted_token(mut self) -> Self {
        self.headers.push((TOKEN_DELETED, HeaderValue::from_static("true")));
        self
    }

    /// Reports whether the leader confirms that the caller's token has lost the permission.
    #[must_use]
    pub fn with_lost_permission(mut self, is_lost: bool) -> Self {
        let value = HeaderValue::from_static(if is_lost { "true" } else { "false" });
        self.headers.push((PERMISSION_LOST, value));
        self
    }

    /// Reports the default for calls without an intention, which a refused proxy cannot ask for.
    #[must_use]
    pub fn with_default_intention(mut self, allows: Option<bool>) -> Self {
        let value = |allows| HeaderValue::from_static(if allows { "allow" } else { "deny" });
        self.headers.extend(allows.map(|it| (DEFAULT_INTENTION, value(it))));
        self
    }

    /// Adds the read headers, which catalog and health endpoints also return with errors.
    #[must_use]
    pub fn with_read_headers(mut self) -> Self {
        self.headers.push((INDEX, HeaderValue::from_static("1")));
        self.headers.push((QUERY_BACKEND, BLOCKING_QUERY));
        self.headers.push((KNOWN_LEADER, HeaderValue::from_static("false")));
        self.headers.push((LAST_CONTACT, HeaderValue::from_static("0")));
        self
    }
}

impl Failure {
    /// Like [`Failure::with_read_headers`], but not for 404.
    #[must_use]
    pub fn with_read_headers_unless_missing(self) -> Self {
        if self.status == StatusCode::NOT_FOUND { self } else { self.with_read_headers() }
    }
}

impl From<Overloaded> for Failure {
    fn from(error: Overloaded) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, error.to_string())
    }
}

impl From<RequestError> for Failure {
    fn from(mut error: RequestError) -> Self {
        let status =
            StatusCode::from_u16(error.kind.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Self::new(status, std::mem::take(&mut error.message)).caused_by(error)
    }
}

impl From<InputError> for Failure {
    fn from(error: InputError) -> Self {
        let status = match error {
            InputError::Value { .. } | InputError::Operations { .. } => {
                StatusCode::PAYLOAD_TOO_LARGE
            }
            InputError::Body(_) | InputError::Peer(_) | InputError::Ttl(..) => {
                StatusCode::BAD_REQUEST
            }
        };
        Self::new(status, error.to_string())
    }
}

/// Rendering options of the client.
#[derive(Clone, Copy)]
pub struct RenderOptions<'a> {
    /// Indent JSON and add a trailing line feed.
    pub pretty: bool,
    /// Compressor, if the client accepts gzip.
    pub gzip: Option<&'a Compressor>,
    /// The request has changed nothing, so the client can repeat it.
    pub is_read: bool,
}

/// Converts a result to an HTTP response.
pub async fn render(
    response: HttpResult,
    render_options: RenderOptions<'_>,
    recipient: Recipient<'_>,
) -> Response {
    match response {
        Ok(reply) => render_reply(reply, render_options, recipient).await,
        Err(failure) => render_failure(failure, recipient),
    }
}

/// Renders a response for which no endpoint was called. The future is boxed, so that it adds
/// nothing to the futures of waiting requests.
pub fn render_plain(response: HttpResult) -> BoxFuture<'static, Response> {
    Box::pin(render(response, RenderOptions { pretty: false, gzip: None, is_read: true }, &|| None))
}

async fn render_reply(
    reply: Reply,
    render_options: RenderOptions<'_>,
    recipient: Recipient<'_>,
) -> Response {
    let (body, is_compressed) = match reply.body {
        Payload::Whole(body) => match render_body(body, reply.content, render_options, recipient)
            .await
        {
            Ok(rendered) => rendered,
            Err(error) if render_options.is_read => return render_failure(error.into(), recipient),
            Err(_) => return render_failure(RequestError::lost_response().into(), recipient),
        },
        Payload::Stream(body) => (body, false),
    };
    let mut response = Response::new(body);
    *response.status_mut() = reply.status;
    let headers = response.headers_mut();
    // The type, `nosniff`, `Vary` and the default ACL policy.
    headers.reserve(4 + usize::from(is_compressed) + reply.headers.len());
    match reply.content {
        Content::Json => set(headers, CONTENT_TYPE, HeaderValue::from_static("application/json")),
        Content::Text => set(headers, CONTENT_TYPE, TEXT),
        Content::Raw => {
            set(headers, CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            set(
                headers,
                http::header::CONTENT_SECURITY_POLICY,
                HeaderValue::from_static("sandbox"),
            );
        }
        Content::None => {}
    }
    set_nosniff(headers);
    set(headers, VARY, HeaderValue::from_static("Accept-Encoding"));
    if is_compressed {
        set(headers, CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    for (name, value) in reply.headers {
        set(headers, name, value);
    }
    response
}

/// Returns the encoded body, and whether it is compressed.
async fn render_body(
    mut body: Bytes,
    content: Content,
    render_options: RenderOptions<'_>,
    recipient: Recipient<'_>,
) -> Result<(Body, bool), Overloaded> {
    if render_options.pretty
        && content == Content::Json
        && body.len() <= SizeLimits::get().response_bytes_max / PRETTY_PART
    {
        body = render_pretty(&body).into_boxed_slice().into();
    }
    let compressed = match render_options.gzip {
        Some(compressor) => compressor.compress(&body, recipient).await,
        None => None,
    };
    let is_compressed = compressed.is_some();
    Ok((unsent::body(compressed.unwrap_or(body), recipient)?, is_compressed))
}

pub(crate) fn render_failure(failure: Failure, recipient: Recipient<'_>) -> Response {
    let is_empty = failure.message.is_empty();
    let mut response = Response::new(match failure.message {
        Cow::Borrowed(text) => Body::from(text),
        // An error can repeat a large part of the request.
        Cow::Owned(text) => unsent::body(text.into(), recipient).unwrap_or_default(),
    });
    *response.status_mut() = failure.status;
    let headers = response.headers_mut();
    if !is_empty {
        set(headers, CONTENT_TYPE, TEXT);
        set(headers, ERROR_REASON, HeaderValue::from_static(failure.reason.name()));
    }
    set_nosniff(headers);
    set(headers, VARY, HeaderValue::from_static("Accept-Encoding"));
    for (name, value) in failure.headers {
        set(headers, name, value);
    }
    if failure.status == StatusCode::TOO_MANY_REQUESTS {
        set(headers, RETRY_AFTER, HeaderValue::from_static("1"));
    }
    if failure.close {
        set(headers, CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Prevents browsers from guessing the content type.
pub(super) fn set_nosniff(headers: &mut HeaderMap) {
    set(headers, X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

fn set(headers: &mut HeaderMap, name: HeaderName, value: HeaderValue) {
    headers.insert(name, value);
}

#[cfg(test)]
mod tests {
    use server::request::ErrorKind;

    use super::*;

    #[tokio::test]
    async fn read_headers_never_show_index_zero() {
        let meta = ReadMeta {
            index: 0,
            known_leader: true,
            last_contact_ms: 7,
            consistency: Consistency::Stale,
            ..ReadMeta::default()
        };
        let reply = Reply::boolean(true).with_read(&meta).with_consistency(&meta);
        let response =
            render(Ok(reply), RenderOptions { pretty: true, gzip: None, is_read: true }, &|| None)
                .await;
        assert_eq!(response.headers()["x-consul-index"], "1");
        assert_eq!(response.headers()["x-consul-lastcontact"], "7");
        assert_eq!(response.headers()["x-consul-effective-consistency"], "stale");
        let body = axum::body::to_bytes(response.into_body(), 100).await.expect("short");
        assert_eq!(&body[..], b"true\n");
    }

    #[tokio::test]
    async fn streams_pass_through_as_they_are() {
        let reply = Reply::stream(
            HeaderValue::from_static("text/event-stream"),
            Body::from("data: {}\n\n"),
        );
        let response = render(
            Ok(reply),
            RenderOptions { pretty: true, gzip: Some(&Compressor::default()), is_read: true },
            &|| None,
        )
        .await;
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        assert!(!response.headers().contains_key("content-encoding"));
        let body = axum::body::to_bytes(response.into_body(), 100).await.expect("short");
        assert_eq!(&body[..], b"data: {}\n\n");
    }

    #[tokio::test]
    async fn errors_map_to_statuses() {
        let cases = [
            (ErrorKind::Failed, 500),
            (ErrorKind::Denied, 403),
            (ErrorKind::BadRequest, 400),
            (ErrorKind::NotFound, 404),
            (ErrorKind::NoLeader, 500),
            (ErrorKind::Unknown, 500),
            (ErrorKind::Busy, 429),
        ];
        for (kind, status) in cases {
            let failure = Failure::from(RequestError::new(kind, "why"));
            let response = render(
                Err(failure),
                RenderOptions { pretty: false, gzip: Some(&Compressor::default()), is_read: true },
                &|| None,
            )
            .await;
            assert_eq!(response.status().as_u16(), status);
            assert_eq!(response.headers().contains_key(RETRY_AFTER), status == 429);
            let body = axum::body::to_bytes(response.into_body(), 100).await.expect("short");
            assert_eq!(&body[..], b"why");
        }
    }
}
