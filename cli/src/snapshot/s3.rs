//! A bucket of a store that speaks S3. `object_store` implements the protocol and the retries. Its
//! requests go through [`Transport`], which adds our credentials, TLS settings, proxies and limits.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use client::fetch::{self, Authorities};
use client::progress::{self, stall_timeout};
use client::tls::TlsSettings;
use futures::TryStreamExt as _;
use http::{HeaderValue, Method, Request, Response};
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use model::hex;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::{BackoffConfig, ClientOptions, ObjectStoreExt as _, RetryConfig};
use serde::Deserialize;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use url::{Host, Url};

use super::credentials::{Provider, Source};

/// Timeout of a request that uploads nothing.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a stalled download of a snapshot, and for the upload of one part.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);
/// Retries of a request while the store is unavailable.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_secs(2),
        max_backoff: Duration::from_secs(9),
        base: 3.0,
    },
    max_retries: 3,
    retry_timeout: TRANSFER_TIMEOUT.saturating_mul(4),
};
/// Maximum size of a response, in bytes. A list has at most 1000 names.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Lists that are followed at most, of a thousand names each.
const LISTS_MAX: usize = 1000;
/// Size of the parts of an upload, in bytes. One part is in memory at a time.
const PART_BYTES: usize = 8 << 20;
/// Bytes of a file that are read at once for its digest.
const PIECE_BYTES: usize = 256 * 1024;

/// Location of a bucket, and the credentials for it.
#[derive(Clone, Debug, Default)]
pub struct BucketSettings {
    /// URL of the store, with an optional port and path.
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
    /// Source of the credentials that sign requests.
    pub credentials: Source,
}

/// Failure of an operation on a bucket.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    /// The endpoint is not a valid address.
    #[error("the S3 endpoint {0:?} is not of the form https://host[:port][/path]")]
    Endpoint(String),
    /// The prefix or the name has an empty segment, `.`, `..` or a control character.
    #[error(transparent)]
    Name(#[from] object_store::path::Error),
    /// A request failed or was refused.
    #[error(transparent)]
    Store(#[from] object_store::Error),
    /// The file to upload cannot be read.
    #[error("cannot read {}: {}", .0.display(), .1)]
    Read(PathBuf, std::io::Error),
    /// The downloaded file cannot be written.
    #[error("cannot write {}: {}", .0.display(), .1)]
    Write(PathBuf, std::io::Error),
    /// The download took too long.
    #[error("the download of {0} timed out")]
    Timeout(String),
    /// The list has too many pages.
    #[error("{0} holds too many objects to list; use a separate prefix")]
    TooManyObjects(String),
}

/// One bucket.
pub struct Bucket {
    name: String,
    prefix: String,
    store: AmazonS3,
}

impl Bucket {
    /// Creates a bucket; nothing is sent yet.
    ///
    /// # Errors
    /// Fails when the endpoint is not a valid address.
    pub fn new(settings: BucketSettings) -> Result<Self, S3Error> {
        let mut builder = AmazonS3Builder::new()
            .with_endpoint(endpoint(&settings)?)
            .with_virtual_hosted_style_request(settings.host_style)
            .with_bucket_name(&settings.bucket)
            .with_retry(RETRIES)
            // Some compatible stores cannot delete in bulk.
            .with_disable_bulk_delete(true)
            // The transport signs each attempt.
            .with_skip_signature(true);
        if settings.encrypt {
            builder = builder.with_config("aws_server_side_encryption".parse()?, "AES256");
        }
        let ca_file = std::env::var_os("AWS_CA_BUNDLE").map(Into::into);
        let transport = Transport {
            region: settings.region,
            tls: TlsSettings { ca_file, ..TlsSettings::default() },
            credentials: Arc::new(Provider::new(settings.credentials)),
        };
        let store = builder.with_http_connector(transport).build()?;
        Ok(Self { name: settings.bucket, prefix: settings.prefix, store })
    }

    /// Returns the location for messages.
    pub fn location(&self) -> String {
        format!("s3://{}/{}", self.name, self.prefix)
    }

    /// Stores a file under a name, in parts if it is large.
    ///
    /// # Errors
    /// Returns the error of the store or the file system.
    pub async fn put(&self, name: &str, file: &Path) -> Result<(), S3Error> {
        let key = self.key(name)?;
        let reading = |error| S3Error::Read(file.to_owned(), error);
        let mut source = File::open(file).await.map_err(reading)?;
        let mut part = read_part(&mut source).await.map_err(reading)?;
        if part.len() < PART_BYTES {
            self.store.put(&key, part.into()).await?;
            return Ok(());
        }
        let mut upload = self.store.put_multipart(&key).await?;
        let send = async {
            while !part.is_empty() {
                let bytes = part.len();
                upload.put_part(part.into()).await?;
                progress::record(bytes);
                part = read_part(&mut source).await.map_err(reading)?;
            }
            Ok(upload.complete().await.map(drop)?)
        };
        let sent = send.await;
        if sent.is_err() {
            // The first error is the one to report.
            let _ = upload.abort().await;
        }
        sent
    }

    /// Downloads an object to a file in `dir`. The file has no name, so its secrets are gone when
    /// the process ends in any way.
    ///
    /// # Errors
    /// Returns the error of the store or the file system.
    pub async fn get(&self, name: &str, dir: &Path) -> Result<std::fs::File, S3Error> {
        let writing = |error| S3Error::Write(dir.to_owned(), error);
        let download = async {
            let mut chunks = self.store.get(&self.key(name)?).await?.into_stream();
            let mut target = File::from_std(tempfile::tempfile_in(dir).map_err(writing)?);
            while let Some(chunk) = chunks.try_next().await? {
                progress::record(chunk.len());
                target.write_all(&chunk).await.map_err(writing)?;
            }
            target.flush().await.map_err(writing)?;
            target.rewind().await.map_err(writing)?;
            Ok(target.into_std().await)
        };
        stall_timeout(TRANSFER_TIMEOUT, Box::pin(download))
            .await
            .map_err(|_| S3Error::Timeout(name.to_owned()))?
    }

    /// Returns the names of the objects directly below the prefix, without it. Those that do not
    /// begin with `start` can be missing.
    ///
    /// # Errors
    /// Returns the error of the store.
    pub async fn list(&self, start: &str) -> Result<Vec<String>, S3Error> {
        // A policy may allow lists only for the exact prefix, so that comes first.
        match self.list_below(&self.prefix).await {
            // One foreign key such as `prefix//file` makes `object_store` refuse the whole list.
            Err(S3Error::Store(object_store::Error::InvalidPath { .. })) => {
                self.list_below(&format!("{}{start}", self.prefix)).await
            }
            listed => listed,
        }
    }

    /// Returns the names of the objects whose keys begin with `prefix`.
    async fn list_below(&self, prefix: &str) -> Result<Vec<String>, S3Error> {
        let mut names = Vec::new();
        let mut options =
            PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        for _ in 0..LISTS_MAX {
            let page = self.store.list_paginated(Some(prefix), options.clone()).await?;
            let keys = page.result.objects.iter().map(|object| object.location.as_ref());
            names.extend(
                keys.filter_map(|key: &str| Some(key.strip_prefix(&self.prefix)?.to_owned())),
            );
            let next = page.page_token.filter(|token| !token.is_empty());
            if next.is_none() || next == options.page_token {
                return Ok(names);
            }
            options.page_token = next;
        }
        Err(S3Error::TooManyObjects(self.location()))
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// Returns the error of the store.
    pub async fn remove(&self, name: &str) -> Result<(), S3Error> {
        Ok(self.store.delete(&self.key(name)?).await?)
    }

    fn key(&self, name: &str) -> Result<object_store::path::Path, object_store::path::Error> {
        // `snapshot agent` prints the whole location, which users then pass to a restore.
        let name = name.strip_prefix(&self.location()).unwrap_or(name);
        object_store::path::Path::parse(format!("{}{name}", self.prefix))
    }
}

/// Returns whether a bucket can be part of Amazon's host name. The certificate for
/// `*.s3.REGION.amazonaws.com` only covers one label, so a name with dots cannot.
pub(super) fn is_host_label(bucket: &str) -> bool {
    (3..=63).contains(&bucket.len())
        && bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && bucket.trim_matches('-') == bucket
}

/// Returns the start of the URLs of the requests, in the normal form that is signed.
fn endpoint(settings: &BucketSettings) -> Result<String, S3Error> {
    let wrong = || S3Error::Endpoint(model::shown_url(&settings.endpoint, "***"));
    let url = Url::parse(&settings.endpoint).ok();
    let mut url = url.filter(|url| matches!(url.scheme(), "http" | "https")).ok_or_else(wrong)?;
    let mut path = url.path().trim_end_matches('/').to_owned();
    match url.host().filter(|_| settings.host_style) {
        Some(Host::Domain(host)) => {
            let host = format!("{}.{host}", settings.bucket);
            url.set_host(Some(&host)).map_err(|_| wrong())?;
        }
        // An IP address has no subdomains.
        Some(Host::Ipv4(_) | Host::Ipv6(_)) => path = format!("{path}/{}", settings.bucket),
        None => {}
    }
    Ok(url.origin().ascii_serialization() + &path)
}

/// Returns the next part of a file, which is empty at its end.
async fn read_part(file: &mut File) -> std::io::Result<Vec<u8>> {
    let mut part = Vec::with_capacity(PART_BYTES);
    file.take(PART_BYTES as u64).read_to_end(&mut part).await?;
    Ok(part)
}

/// HTTP client of a bucket.
#[derive(Clone, Debug)]
struct Transport {
    region: String,
    tls: TlsSettings,
    credentials: Arc<Provider>,
}

/// Error response of a store. Its other fields can repeat the session token.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Refusal {
    code: String,
    message: String,
}

impl Transport {
    /// Signs a request with the SHA-256 digest of its body, which the store verifies.
    async fn sign(&self, request: HttpRequest) -> Result<HttpRequest, HttpError> {
        let keys = self.credentials.get().await.map_err(retryable)?;
        let keys = AwsCredential {
            key_id: keys.access_key,
            secret_key: keys.secret_key,
            token: Some(keys.session_token).filter(|token| !token.is_empty()),
        };
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        if head.method == Method::PUT {
            // A bucket with Object Lock requires a checksum, and all stores know this one.
            let checksum = HeaderValue::try_from(STANDARD.encode(Md5::digest(&body)));
            head.headers.insert("content-md5", checksum.map_err(invalid)?);
        }
        let mut request = Request::from_parts(head, body.into());
        let signed =
            AwsAuthorizer::new(&keys, "s3", &self.region).try_authorize(&mut request, None);
        signed.map_err(invalid)?;
        Ok(request)
    }

    /// Sends a request. Only the body of a snapshot is streamed and has no limit.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_download = request.method() == Method::GET && request.uri().query().is_none();
        let sent = fetch::send(self.sign(request).await?, Authorities::Files(&self.tls)).await;
        let (response, driver) = sent.map_err(retryable)?;
        let (head, body) = response.into_parts();
        if is_download && head.status.is_success() {
            let body = body.map_err(move |error| {
                let _open_connection = &driver;
                retryable(error)
            });
            return Ok(Response::from_parts(head, HttpResponseBody::new(body)));
        }
        let mut body = fetch::read(body, RESPONSE_BYTES_MAX).await.map_err(retryable)?;
        if !head.status.is_success() {
            body = explanation(&body);
        }
        Ok(Response::from_parts(head, body.into()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_upload = [Method::PUT, Method::POST].contains(request.method());
        let limit = if is_upload { TRANSFER_TIMEOUT } else { TIMEOUT };
        timeout(limit, self.send(request)).await.map_err(retryable)?
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// Creates an error after which `object_store` repeats the request.
fn retryable(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error)
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::InvalidRequest, error)
}

/// Returns the code and message of an error response.
fn explanation(xml: &[u8]) -> Bytes {
    let Refusal { code, message } = quick_xml::de::from_reader(xml).unwrap_or_default();
    format!("{code} {message}").into()
}

/// Returns the SHA-256 digest and the length of a file.
pub(super) async fn sum_file(path: &Path) -> std::io::Result<(String, u64)> {
    let mut file = File::open(path).await?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_in_the_path_or_in_the_host() {
        let of = |given: &str, host_style| {
            let settings = BucketSettings {
                endpoint: given.to_owned(),
                region: "eu-west-1".to_owned(),
                bucket: "b1".to_owned(),
                host_style,
                ..BucketSettings::default()
            };
            endpoint(&settings)
        };
        assert_eq!(of("http://127.0.0.1:9000/", false).unwrap(), "http://127.0.0.1:9000");
        assert_eq!(of("https://Store:443", true).unwrap(), "https://b1.store");
        assert_eq!(of("https://store/s3/v1/", false).unwrap(), "https://store/s3/v1");
        assert_eq!(of("https://store/s3", true).unwrap(), "https://b1.store/s3");
        assert_eq!(of("http://[::1]:9000/s3", true).unwrap(), "http://[::1]:9000/s3/b1");
        for wrong in ["nonsense", "ftp://x", "http://"] {
            assert!(of(wrong, false).is_err(), "{wrong}");
        }
    }

    #[test]
    fn errors_do_not_repeat_the_session_token() {
        let xml = "<?xml version=\"1.0\"?>\n<Error><Code>InvalidToken</Code><Message>x&amp;y</Message>\
                   <Token-0>secret</Token-0></Error>";
        assert_eq!(explanation(xml.as_bytes()), "InvalidToken x&y");
    }
}
