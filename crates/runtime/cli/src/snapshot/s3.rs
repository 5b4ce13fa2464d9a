//! A bucket of a store that speaks S3: put, get, list and remove, signed, and tried again while the
//! store is out of order.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use client::aws_signature::{Credentials, Signed, Stamp, authorization, escape};
use client::dial::{CheckTls, TlsChoice};
use client::http1::{Driver, send_once};
use client::tls::TlsSettings;
use http::response::Parts;
use http::{Method, Request, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use model::digest::sha256;
use model::hex;
use ring::digest::{Context, SHA256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::credentials::{Provider, Source};

type Body = UnsyncBoxBody<Bytes, std::io::Error>;

/// Timeout for small requests.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the transfer of a snapshot.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
/// Pauses before the tries after the first.
const PAUSES: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(9)];
/// Maximum size of a response, in bytes. A list has at most 1000 names.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Lists that are followed at most, of a thousand names each.
const LISTS_MAX: usize = 1000;
/// Largest object that can be put at once, bytes; Amazon's limit.
const OBJECT_BYTES_MAX: u64 = 5 << 30;
/// Bytes of a file that are read and sent at once.
const PIECE_BYTES: usize = 256 * 1024;

/// Location of a bucket, and the credentials for it.
#[derive(Clone, Debug, Default)]
pub struct BucketSettings {
    /// `https://host:port`; empty is Amazon's endpoint of the region.
    pub endpoint: String,
    /// The region; `us-east-1` for most compatible stores.
    pub region: String,
    /// The bucket.
    pub bucket: String,
    /// Prefix of all object names.
    pub prefix: String,
    /// The bucket is part of the host's name instead of the path.
    pub host_style: bool,
    /// Enables server-side encryption.
    pub encrypt: bool,
    /// Certificate authority that signs.
    pub credentials: Source,
}

/// One bucket.
pub struct Bucket {
    settings: BucketSettings,
    is_tls: bool,
    host: String,
    port: u16,
    /// Value of the `Host` header.
    authority: String,
    tls: CheckTls,
    credentials: Provider,
}

/// Why a request failed.
struct S3Error {
    text: String,
    is_passing: bool,
}

impl Bucket {
    /// Creates a bucket; nothing is sent yet.
    ///
    /// # Errors
    /// Fails when the endpoint is not a valid address.
    pub fn new(mut settings: BucketSettings) -> Result<Self, String> {
        if settings.endpoint.is_empty() {
            settings.endpoint = format!("https://s3.{}.amazonaws.com", settings.region);
        }
        let wrong = || {
            format!("the S3 endpoint {:?} is not of the form https://host:port", settings.endpoint)
        };
        let uri: Uri = settings.endpoint.trim_end_matches('/').parse().map_err(|_| wrong())?;
        let (is_tls, port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(wrong()),
        };
        let (Some(host), Some(authority)) = (uri.host(), uri.authority()) else {
            return Err(wrong());
        };
        let front =
            if settings.host_style { format!("{}.", settings.bucket) } else { String::new() };
        let (host, authority) =
            (format!("{front}{}", host.trim_matches(['[', ']'])), format!("{front}{authority}"));
        let port = uri.port_u16().unwrap_or(port);
        // As other programs for S3: an authority of one's own besides those of the system.
        let ca_file = std::env::var_os("AWS_CA_BUNDLE").map(Into::into);
        let tls = CheckTls::new(TlsSettings { ca_file, ..TlsSettings::default() });
        let credentials = Provider::new(settings.credentials.clone());
        Ok(Self { settings, is_tls, host, port, authority, tls, credentials })
    }

    /// Returns the location for messages.
    pub fn location(&self) -> String {
        format!("s3://{}/{}", self.settings.bucket, self.settings.prefix)
    }

    /// Stores a file under a name.
    ///
    /// # Errors
    /// Returns the error of the store or the file system.
    pub async fn put(&self, name: &str, file: &Path) -> Result<(), String> {
        let reading = |error: std::io::Error| format!("cannot read {}: {error}", file.display());
        let (sum, length) = sum_file(file).await.map_err(reading)?;
        if length > OBJECT_BYTES_MAX {
            return Err(format!(
                "the snapshot has {length} bytes; a store takes {OBJECT_BYTES_MAX} at once at most"
            ));
        }
        let call = Call {
            method: Method::PUT,
            key: &self.key(name),
            query: &[],
            sum: &sum,
            length: Some(length),
        };
        let body = async || {
            let opened = tokio::fs::File::open(file).await.map_err(reading)?;
            let pieces = futures::stream::try_unfold(opened, |mut file| async move {
                let mut bytes = vec![0; PIECE_BYTES];
                let count = file.read(&mut bytes).await?;
                bytes.truncate(count);
                Ok::<_, std::io::Error>(
                    (count > 0).then(|| (Frame::data(Bytes::from(bytes)), file)),
                )
            });
            Ok(StreamBody::new(pieces).boxed_unsync())
        };
        self.send(&call, body, UPLOAD_TIMEOUT).await.map(drop)
    }

    /// Downloads an object to a file.
    ///
    /// # Errors
    /// Returns the error of the store or the file system.
    pub async fn get(&self, name: &str, file: &Path) -> Result<(), String> {
        let sum = sum_of(b"");
        let call =
            Call { method: Method::GET, key: &self.key(name), query: &[], sum: &sum, length: None };
        self.retry(&call, UPLOAD_TIMEOUT, async || {
            let writing = |error: std::io::Error| S3Error {
                text: format!("cannot write {}: {error}", file.display()),
                is_passing: false,
            };
            let (head, mut body, _driver) = self.open(&call, empty()).await?;
            if head.status != StatusCode::OK {
                return read_body(head.status, body).await.map(drop);
            }
            let mut target = tokio::fs::File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(file)
                .await
                .map_err(writing)?;
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|error| retryable(error.to_string()))?;
                if let Some(bytes) = frame.data_ref() {
                    target.write_all(bytes).await.map_err(writing)?;
                }
            }
            target.flush().await.map_err(writing)
        })
        .await
    }

    /// Names with our prefix, without it.
    ///
    /// # Errors
    /// Returns the error of the store.
    pub async fn list(&self) -> Result<Vec<String>, String> {
        let mut names = Vec::new();
        let mut token = String::new();
        for _ in 0..LISTS_MAX {
            let mut query = vec![("list-type", "2"), ("prefix", &*self.settings.prefix)];
            if !token.is_empty() {
                query.push(("continuation-token", &token));
            }
            query.sort_unstable();
            let call = Call {
                method: Method::GET,
                key: "",
                query: &query,
                sum: &sum_of(b""),
                length: None,
            };
            let response = self.send(&call, async || Ok(empty()), TIMEOUT).await?;
            let text = String::from_utf8_lossy(&response);
            let own = |key: String| Some(key.strip_prefix(&self.settings.prefix)?.to_owned());
            names.extend(elements(&text, "Key").filter_map(own));
            match elements(&text, "NextContinuationToken").next() {
                Some(next) if next != token => token = next,
                _ => return Ok(names),
            }
        }
        Err(format!("{} holds too many objects to list; use a separate prefix", self.location()))
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// Returns the error of the store.
    pub async fn remove(&self, name: &str) -> Result<(), String> {
        let sum = sum_of(b"");
        let call = Call {
            method: Method::DELETE,
            key: &self.key(name),
            query: &[],
            sum: &sum,
            length: None,
        };
        self.send(&call, async || Ok(empty()), TIMEOUT).await.map(drop)
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.settings.prefix)
    }

    /// Sends a request until it succeeds, or fails for a reason that does not pass.
    async fn send(
        &self,
        call: &Call<'_>,
        body: impl AsyncFn() -> Result<Body, String>,
        limit: Duration,
    ) -> Result<Bytes, String> {
        self.retry(call, limit, async || {
            let body = body().await.map_err(|text| S3Error { text, is_passing: false })?;
            let (head, body, _driver) = self.open(call, body).await?;
            read_body(head.status, body).await
        })
        .await
    }

    /// Tries until it succeeds, or fails for a reason that does not pass.
    async fn retry<T>(
        &self,
        call: &Call<'_>,
        limit: Duration,
        attempt: impl AsyncFn() -> Result<T, S3Error>,
    ) -> Result<T, String> {
        let mut pauses = PAUSES.iter();
        loop {
            let tried = tokio::time::timeout(limit, attempt());
            let late = || Err(retryable(format!("no answer within {} s", limit.as_secs())));
            let S3Error { text, is_passing } = match tried.await.unwrap_or_else(|_| late()) {
                Ok(done) => return Ok(done),
                Err(failed) => failed,
            };
            let Some(pause) = pauses.next().filter(|_| is_passing) else {
                let tries = if is_passing {
                    format!(" ({} tries)", PAUSES.len() + 1)
                } else {
                    String::new()
                };
                return Err(format!(
                    "{} s3://{}/{}: {text}{tries}",
                    call.method, self.settings.bucket, call.key
                ));
            };
            tokio::time::sleep(*pause).await;
        }
    }

    /// Sends a request without retries and returns before the body is read. Dropping the last value
    /// closes the connection.
    async fn open(
        &self,
        call: &Call<'_>,
        body: Body,
    ) -> Result<(Parts, Incoming, Driver), S3Error> {
        let choice = TlsChoice { server_name: String::new(), skip_verify: false };
        let tls = self.is_tls.then_some(&choice);
        let (stream, proxy) =
            self.tls.connect_http(&self.host, self.port, tls).await.map_err(retryable)?;
        let credentials = self.credentials.get().await.map_err(retryable)?;
        let mut request = self
            .build(call, body, &credentials)
            .map_err(|text| S3Error { text, is_passing: false })?;
        if let Some(proxy) = proxy {
            proxy.address(&mut request);
        }
        let (response, driver) = send_once(stream, request, None).await.map_err(retryable)?;
        let (head, body) = response.into_parts();
        Ok((head, body, driver))
    }

    fn build(
        &self,
        call: &Call<'_>,
        body: Body,
        credentials: &Credentials,
    ) -> Result<Request<Body>, String> {
        let time = Stamp::of(SystemTime::now());
        let Call { method, key, query, sum, length } = call;
        let bucket = if self.settings.host_style { "" } else { &*self.settings.bucket };
        let path = if bucket.is_empty() { (*key).to_owned() } else { format!("{bucket}/{key}") };
        let path = format!("/{}", escape(path.trim_end_matches('/'), true));
        let parts = query
            .iter()
            .map(|(name, value)| format!("{}={}", escape(name, false), escape(value, false)));
        let query = parts.collect::<Vec<_>>().join("&");
        let mut headers = BTreeMap::from([
            ("host", self.authority.clone()),
            ("x-amz-content-sha256", (*sum).to_owned()),
            ("x-amz-date", time.full.clone()),
        ]);
        if !credentials.session_token.is_empty() {
            headers.insert("x-amz-security-token", credentials.session_token.clone());
        }
        if self.settings.encrypt && *method == Method::PUT {
            headers.insert("x-amz-server-side-encryption", "AES256".to_owned());
        }
        let signed =
            Signed { method: method.as_str(), path: &path, query: &query, headers: &headers, sum };
        let proof = authorization(&signed, credentials, &self.settings.region, "s3", &time);
        let mark = if query.is_empty() { "" } else { "?" };
        let mut request = Request::builder().method(method).uri(format!("{path}{mark}{query}"));
        for (name, value) in &headers {
            request = request.header(*name, value);
        }
        if let Some(length) = length {
            request = request.header("content-length", *length);
        }
        request.header("authorization", proof).body(body).map_err(|error| error.to_string())
    }
}

/// Creates an error that can be retried.
fn retryable(cause: impl std::fmt::Display) -> S3Error {
    S3Error { text: cause.to_string(), is_passing: true }
}

/// Returns the response body, or the error of the store.
async fn read_body(status: StatusCode, body: Incoming) -> Result<Bytes, S3Error> {
    let response = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
    let response = response.map_err(|error| retryable(error.to_string()))?.to_bytes();
    if matches!(status, StatusCode::OK | StatusCode::NO_CONTENT) {
        return Ok(response);
    }
    let xml = String::from_utf8_lossy(&response);
    let part = |name| elements(&xml, name).next().unwrap_or_default();
    let text = format!("{status}: {} {}", part("Code"), part("Message")).trim_end().to_owned();
    let is_passing = status.is_server_error() || matches!(status.as_u16(), 408 | 429);
    Err(S3Error { text, is_passing })
}

/// One request before it is signed.
struct Call<'a> {
    method: Method,
    key: &'a str,
    /// Sorted.
    query: &'a [(&'a str, &'a str)],
    /// SHA-256 of the body.
    sum: &'a str,
    /// Length of the body in bytes, if any.
    length: Option<u64>,
}

fn empty() -> Body {
    Full::new(Bytes::new()).map_err(|never| match never {}).boxed_unsync()
}

fn sum_of(bytes: &[u8]) -> String {
    hex(sha256(bytes))
}

/// Returns the SHA-256 digest and the length of a file.
pub(super) async fn sum_file(path: &Path) -> std::io::Result<(String, u64)> {
    let mut file = tokio::fs::File::open(path).await?;
    let mut sum = Context::new(&SHA256);
    let mut buffer = vec![0; PIECE_BYTES];
    let mut length = 0;
    loop {
        let count = file.read(&mut buffer).await?;
        if count == 0 {
            return Ok((hex(sum.finish()), length));
        }
        sum.update(&buffer[..count]);
        length += count as u64;
    }
}

/// Returns the texts of all XML elements with this name, in order. S3 never nests elements with the
/// same name.
pub(super) fn elements<'a>(xml: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let mut rest = xml;
    std::iter::from_fn(move || {
        let (_, after) = rest.split_once(&open)?;
        let (text, after) = after.split_once(&close)?;
        rest = after;
        let text = text
            .replace("&lt;", "<")
            .replace("&gt;", ">")
            .replace("&quot;", "\"")
            .replace("&apos;", "'");
        Some(text.replace("&#34;", "\"").replace("&#39;", "'").replace("&amp;", "&"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(endpoint: &str, host_style: bool) -> Result<Bucket, String> {
        let settings = BucketSettings {
            endpoint: endpoint.to_owned(),
            region: "eu-west-1".to_owned(),
            bucket: "b1".to_owned(),
            prefix: "a/".to_owned(),
            host_style,
            ..BucketSettings::default()
        };
        Bucket::new(settings)
    }

    fn target(bucket: &Bucket, key: &str) -> (String, String) {
        let call = Call {
            method: Method::PUT,
            key,
            query: &[("prefix", "a/")],
            sum: "x",
            length: Some(1),
        };
        let request = bucket.build(&call, empty(), &Credentials::default()).unwrap();
        (request.headers()["host"].to_str().unwrap().to_owned(), request.uri().to_string())
    }

    #[test]
    fn buckets_are_in_the_path_or_in_the_host() {
        let own = |key: &str, style| target(&bucket("http://127.0.0.1:9000/", style).unwrap(), key);
        assert_eq!(
            own("a/x y", false),
            ("127.0.0.1:9000".to_owned(), "/b1/a/x%20y?prefix=a%2F".to_owned())
        );
        assert_eq!(own("", false).1, "/b1?prefix=a%2F");
        assert_eq!(
            own("a/x", true),
            ("b1.127.0.0.1:9000".to_owned(), "/a/x?prefix=a%2F".to_owned())
        );
        assert_eq!(own("", true).1, "/?prefix=a%2F");
        let amazon = bucket("", true).unwrap();
        assert_eq!((&*amazon.host, amazon.port), ("b1.s3.eu-west-1.amazonaws.com", 443));
        for wrong in ["nonsense", "ftp://x", "http://"] {
            assert!(bucket(wrong, false).is_err(), "{wrong}");
        }
    }

    #[test]
    fn answers_are_taken_apart() {
        let xml = "<a><Key>x&amp;y</Key><Key>&#34;z</Key><Key>cut";
        assert_eq!(elements(xml, "Key").collect::<Vec<_>>(), ["x&y", "\"z"]);
    }
}
