//! HTTP and HTTPS checks: status 2xx is passing, 429 is warning, everything else is critical.
//!
//! Requests behave like requests of Go's HTTP client, which Consul uses: credentials in the URL,
//! proxy environment variables, gzip and redirects.

use std::io::Write as _;
use std::time::Duration;

use bytes::Bytes;
use client::dial::{CheckTls, DialError};
use client::http1::{Driver, send_once};
use client::proxy::basic_authorization;
use flate2::write::GzDecoder;
use http::header::{
    ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, COOKIE,
    HOST, HeaderName, HeaderValue, InvalidHeaderName, InvalidHeaderValue, LOCATION, RANGE, REFERER,
    TRAILER, TRANSFER_ENCODING, USER_AGENT, WWW_AUTHENTICATE,
};
use http::method::InvalidMethod;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use model::Status;
use tokio::time::{Instant, timeout_at};
use url::{Position, Url};

use super::outcome::Outcome;
use super::output::Tail;
use super::secrets::{HIDDEN, Secrets};
use crate::HttpProbe;
use crate::limits::BODY_BYTES_READ_MAX;

/// Maximum number of requests per run, including redirects.
const REQUESTS_MAX: usize = 10;
/// Maximum size of the response headers in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Headers that are set for each request and cannot be changed by the check.
const OWN_HEADERS: [HeaderName; 4] = [HOST, CONTENT_LENGTH, TRANSFER_ENCODING, TRAILER];
/// Headers that are removed when a redirect leads to another host.
const SECRET_HEADERS: [HeaderName; 3] = [AUTHORIZATION, COOKIE, WWW_AUTHENTICATE];

/// Reason why a check has no response, in the wording of Go's client.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("parse {0:?}: {1}")]
    Url(String, url::ParseError),
    #[error("unsupported protocol scheme {0:?}")]
    Scheme(String),
    #[error("no Host in request URL")]
    NoHost,
    #[error("header {0:?}: {1}")]
    HeaderName(String, InvalidHeaderName),
    #[error("header {0}: {1}")]
    HeaderValue(HeaderName, InvalidHeaderValue),
    #[error(transparent)]
    Method(#[from] InvalidMethod),
    #[error(transparent)]
    Invalid(#[from] http::Error),
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("failed to parse Location header {0:?}: {1}")]
    Location(String, url::ParseError),
    #[error("stopped after {REQUESTS_MAX} redirects")]
    TooManyRedirects,
    #[error("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")]
    Timeout,
}

/// Runs the check once.
pub async fn run(probe: &HttpProbe, tls: &CheckTls, timeout: Duration, limit: usize) -> Outcome {
    let deadline = Instant::now() + timeout;
    let fetched = timeout_at(deadline, fetch(probe, tls)).await;
    let method = &probe.method;
    let url = without_password(&probe.url);
    match fetched.unwrap_or(Err(RequestError::Timeout)) {
        Ok(fetched) => {
            let code = fetched.response.status();
            let status = match code {
                code if code.is_success() => Status::Passing,
                StatusCode::TOO_MANY_REQUESTS => Status::Warning,
                _ => Status::Critical,
            };
            let reason = code.canonical_reason().unwrap_or_default();
            let body = Secrets::of_request(probe).remove_from(fetched.read(deadline, limit).await);
            Outcome::new(
                status,
                format!("HTTP {method} {url}: {} {reason} Output: {body}", code.as_u16()),
            )
        }
        Err(reason) => {
            Outcome::new(Status::Critical, format!("{} {url:?}: {reason}", title_case(method)))
        }
    }
}

/// Returns the method as in Go's error messages: `Get` for `GET`.
fn title_case(method: &str) -> String {
    let mut letters = method.chars();
    letters
        .next()
        .map(|first| first.to_string() + &letters.as_str().to_lowercase())
        .unwrap_or_default()
}

/// Removes the credentials and the query from a URL, because check output is visible to everyone
/// with access to the catalog.
fn without_password(url: &str) -> String {
    model::shown_url(url, HIDDEN)
}

/// Response whose body has not been read yet, with its connection.
struct Fetched {
    response: Response<Incoming>,
    /// True if the body must be decompressed: compression was requested by default, and the output
    /// must be readable.
    decompresses: bool,
    _driver: Driver,
}

impl Fetched {
    /// Reads the body until its end, the deadline or the limit. The status is already known.
    async fn read(self, deadline: Instant, limit: usize) -> String {
        let (head, mut body) = self.response.into_parts();
        let encoding =
            head.headers.get(CONTENT_ENCODING).map(HeaderValue::as_bytes).unwrap_or_default();
        let mut output = if self.decompresses && encoding.eq_ignore_ascii_case(b"gzip") {
            Output::Gzip(Box::new(GzDecoder::new(Tail::new(limit))))
        } else {
            Output::Plain(Tail::new(limit))
        };
        let mut total = 0;
        while let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await {
            let Ok(data) = frame.into_data() else { continue };
            total += data.len();
            if !output.push(&data) || total >= BODY_BYTES_READ_MAX.max(limit) {
                break;
            }
        }
        output.into_text()
    }
}

/// Output buffer that keeps the end of the body.
enum Output {
    Plain(Tail),
    Gzip(Box<GzDecoder<Tail>>),
}

impl Output {
    /// Adds a chunk. Returns false if it cannot be decompressed, or is enough.
    fn push(&mut self, piece: &[u8]) -> bool {
        match self {
            Self::Plain(tail) => tail.write_all(piece).is_ok(),
            // Each byte can become a thousand.
            Self::Gzip(decoder) => piece.chunks(256).all(|chunk| {
                decoder.get_ref().total() < crate::limits::DECOMPRESSED_BYTES_MAX
                    && decoder.write_all(chunk).is_ok()
            }),
        }
    }

    fn into_text(self) -> String {
        match self {
            Self::Plain(tail) => tail.into_text(),
            Self::Gzip(mut decoder) => {
                // A truncated body still shows the part that was decompressed.
                let _ = decoder.flush();
                std::mem::replace(decoder.get_mut(), Tail::new(0)).into_text()
            }
        }
    }
}

async fn fetch(probe: &HttpProbe, tls: &CheckTls) -> Result<Fetched, RequestError> {
    let mut call = Call::first(probe)?;
    for _ in 0..REQUESTS_MAX {
        let fetched = call.send(probe, tls).await?;
        match call.redirected(&fetched.response).filter(|_| probe.follow_redirects) {
            Some(next) => call = next?,
            None => return Ok(fetched),
        }
    }
    Err(RequestError::TooManyRedirects)
}

/// Single request: the first one or a redirect.
#[derive(Clone, Debug)]
struct Call {
    url: Url,
    method: Method,
    headers: HeaderMap,
    /// `Host` header specified by the check.
    host: Option<HeaderValue>,
    body: Bytes,
    /// Host of the first request, which may receive the secret headers.
    first_host: String,
}

impl Call {
    fn first(probe: &HttpProbe) -> Result<Self, RequestError> {
        let url = Url::parse(&probe.url)
            .map_err(|error| RequestError::Url(without_password(&probe.url), error))?;
        let mut headers = HeaderMap::new();
        let mut host = None;
        for (name, values) in &probe.header {
            let name = HeaderName::from_bytes(name.as_bytes())
                .map_err(|error| RequestError::HeaderName(name.clone(), error))?;
            for value in values {
                let value = HeaderValue::from_str(value)
                    .map_err(|error| RequestError::HeaderValue(name.clone(), error))?;
                match OWN_HEADERS.contains(&name) {
                    true if name == HOST && !value.is_empty() => host = Some(value),
                    true => {}
                    false => drop(headers.append(name.clone(), value)),
                }
            }
        }
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static("Consul Health Check"));
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("text/plain, text/*, */*"));
        let method = Method::from_bytes(probe.method.as_bytes())?;
        let first_host = url.host_str().unwrap_or_default().to_owned();
        Ok(Self { url, method, headers, host, body: Bytes::from(probe.body.clone()), first_host })
    }

    async fn send(&self, probe: &HttpProbe, tls: &CheckTls) -> Result<Fetched, RequestError> {
        let choice = match self.url.scheme() {
            "http" => None,
            "https" => Some(&probe.tls),
            other => return Err(RequestError::Scheme(other.to_owned())),
        };
        let host =
            self.url.host_str().filter(|host| !host.is_empty()).ok_or(RequestError::NoHost)?;
        let port = self.url.port_or_known_default().unwrap_or_default();
        let (mut request, decompresses) = self.request()?;
        let (stream, proxy) = tls.connect_http(host.trim_matches(['[', ']']), port, choice).await?;
        if let Some(proxy) = proxy {
            proxy.address(&mut request);
        }
        let (response, driver) = send_once(stream, request, Some(HEAD_BYTES_MAX)).await?;
        Ok(Fetched { response, decompresses, _driver: driver })
    }

    /// Returns the request, and whether compression was requested by default.
    fn request(&self) -> Result<(Request<Full<Bytes>>, bool), RequestError> {
        let target = &self.url[Position::BeforePath..Position::AfterQuery];
        let body = Full::new(self.body.clone());
        let mut request = Request::builder().method(&self.method).uri(target).body(body)?;
        let own_host = HeaderValue::from_str(&self.url[Position::BeforeHost..Position::AfterPort])
            .map_err(http::Error::from)?;
        let headers = request.headers_mut();
        headers.insert(HOST, self.host.clone().unwrap_or(own_host));
        headers.extend(self.headers.clone());
        let userinfo = &self.url[Position::BeforeUsername..Position::AfterPassword];
        if !userinfo.is_empty() && !headers.contains_key(AUTHORIZATION) {
            headers.insert(AUTHORIZATION, basic_authorization(userinfo));
        }
        let decompresses = !headers.contains_key(ACCEPT_ENCODING)
            && !headers.contains_key(RANGE)
            && self.method != Method::HEAD;
        if decompresses {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        if self.body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(&self.method)
        {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        Ok((request, decompresses))
    }

    /// Returns the request for a redirect, if the response is one.
    fn redirected(&self, response: &Response<Incoming>) -> Option<Result<Self, RequestError>> {
        let keeps_method = match response.status().as_u16() {
            301..=303 => false,
            307 | 308 => true,
            _ => return None,
        };
        Some(self.to(response.headers().get(LOCATION)?, keeps_method))
    }

    fn to(&self, location: &HeaderValue, keeps_method: bool) -> Result<Self, RequestError> {
        let text = String::from_utf8_lossy(location.as_bytes());
        let url = self
            .url
            .join(&text)
            .map_err(|error| RequestError::Location(without_password(&text), error))?;
        let mut next = Self { url, ..self.clone() };
        if !keeps_method && next.method != Method::HEAD {
            next.method = Method::GET;
            next.body.clear();
        }
        if text.contains("://") || text.starts_with("//") {
            next.host = None;
        }
        let host = next.url.host_str().unwrap_or_default();
        if host != self.first_host && !host.ends_with(&format!(".{}", self.first_host)) {
            SECRET_HEADERS.iter().for_each(|name| drop(next.headers.remove(name)));
        }
        // Do not send the URL of an HTTPS page over plain HTTP.
        if !(self.url.scheme() == "https" && next.url.scheme() == "http") {
            let mut from = self.url.clone();
            from.set_fragment(None);
            from.set_query(None);
            // Both calls fail only for URLs that cannot have credentials.
            let _ = (from.set_username(""), from.set_password(None));
            next.headers
                .insert(REFERER, HeaderValue::from_str(from.as_str()).map_err(http::Error::from)?);
        }
        Ok(next)
    }
}
