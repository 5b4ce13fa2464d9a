//! HTTP server: connection limits, handling of slow clients, and graceful shutdown.

mod http1;
mod http2;
pub(crate) mod long_query;
mod raw_target;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use backend::connection_limit::ConnectionLimiter;
use budget::{Account, AdmissionController, Class, Flow, Overloaded, Source, Trust};
use bytes::BytesMut;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, Map, select};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderValue, Method, Request, Uri};
use hyper::body::Body as _;
use rpc::tls::AgentTls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::admission::ConnectionMemory;
use super::extract::{Client, token_of};
use super::limits::{
    ARRIVALS_MAX, CONNECTION_BYTES, CONNECTIONS_MAX, HALF_CLOSED_WAIT, HEAD_BYTES_BOUNDS,
    HEAD_BYTES_MAX, HEAD_WAIT, LINGER_BYTES_MAX, LINGER_WAIT, REFUSAL_WAIT, REFUSALS_MAX,
    STOP_WAIT, TLS_CONNECTION_BYTES, TLS_HANDSHAKE_BYTES,
};
use super::query::Query;
use super::sockets::{Accepted, Listener, OpenListener, Wire};
use super::{Api, HttpState, budgets};

/// Serves the API on all sockets until `stop` is canceled, then waits briefly for requests in
/// progress. Unix sockets are removed at the end.
///
/// # Errors
/// If a socket cannot be registered with the runtime.
pub fn serve(
    state: Arc<HttpState>,
    listeners: Vec<Listener>,
    limiter: Arc<ConnectionLimiter>,
    stop: CancellationToken,
) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(async move {
        let configured = state.limits.configured;
        let api = Api::new(&state);
        let handler: Handler = Box::new(move |request, client| api.handle_from(request, client));
        let shared = Arc::clone(&state);
        let admission = state.backend.admission().clone();
        let account: AccountOf = Box::new(move |uri, headers, source| {
            let query = Query::parse(uri.query().unwrap_or_default()).unwrap_or_default();
            shared.acl_resolver.account(&token_of(&shared, &query, headers), source)
        });
        let trust: TrustOf = Box::new(move |uri, headers| {
            let query = Query::parse(uri.query().unwrap_or_default()).unwrap_or_default();
            let resolver = state.acl_resolver.clone();
            let token = token_of(&state, &query, headers);
            Box::pin(async move { budgets::trust(&resolver, &token).await })
        });
        let waits = Timeouts {
            head: configured.head_timeout.unwrap_or(HEAD_WAIT),
            stop: STOP_WAIT,
            half_closed: HALF_CLOSED_WAIT,
        };
        let server = Server {
            configured,
            account,
            ..Server::new(handler, trust, admission, limiter, waits, stop)
        };
        Arc::new(server).run(listeners).await
    })
}

/// Size of the first read, which is enough for most requests.
const START_BYTES: usize = 512;

/// Timeouts of the HTTP server.
#[derive(Clone, Copy)]
struct Timeouts {
    /// Timeout for a request head.
    head: Duration,
    /// Timeout for requests in progress after the server was stopped.
    stop: Duration,
    /// Timeout for a request whose client has closed its sending side.
    half_closed: Duration,
}

/// Function that responds to a request.
type Handler = Box<dyn Fn(Request<Body>, Client) -> BoxFuture<'static, Response> + Send + Sync>;

/// Future response, without or with a timeout.
type Answer = Either<
    Map<BoxFuture<'static, Response>, fn(Response) -> Result<Response, Elapsed>>,
    BoxFuture<'static, Result<Response, Elapsed>>,
>;

/// Function that returns the standing of a request's caller.
type TrustOf = Box<dyn Fn(&Uri, &HeaderMap) -> BoxFuture<'static, Trust> + Send + Sync>;

/// Function that returns the account of a request's caller.
type AccountOf = Box<dyn Fn(&Uri, &HeaderMap, Source) -> Account + Send + Sync>;

struct Server {
    handler: Handler,
    trust: TrustOf,
    account: AccountOf,
    admission: AdmissionController,
    /// Limit of all accepted connections.
    connections: Arc<Semaphore>,
    /// Limit of the TCP connections that are served.
    slots: Semaphore,
    /// Limit of the refused connections that are still open.
    refusals: Semaphore,
    limiter: Arc<ConnectionLimiter>,
    waits: Timeouts,
    configured: config::HttpLimits,
    /// Stops accepting connections and waits for requests in progress.
    stop: CancellationToken,
}

impl Server {
    fn new(
        handler: Handler,
        trust: TrustOf,
        admission: AdmissionController,
        limiter: Arc<ConnectionLimiter>,
        waits: Timeouts,
        stop: CancellationToken,
    ) -> Self {
        Self {
            handler,
            trust,
            admission: admission.clone(),
            account: Box::new(move |_, _, source| {
                admission.account(Flow::unverified(source.address))
            }),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX + ARRIVALS_MAX)),
            slots: Semaphore::new(CONNECTIONS_MAX),
            refusals: Semaphore::new(REFUSALS_MAX),
            limiter,
            waits,
            configured: config::HttpLimits::default(),
            stop,
        }
    }

    async fn run(self: Arc<Self>, listeners: Vec<Listener>) -> io::Result<()> {
        let mut tasks = JoinSet::new();
        for listener in listeners {
            tasks.spawn(self.clone().accept_all(listener.open()?));
        }
        self.stop.cancelled().await;
        while tasks.join_next().await.is_some() {}
        Ok(())
    }

    /// Serves a socket until the server stops, then waits briefly for its connections.
    async fn accept_all(self: Arc<Self>, listener: OpenListener) {
        let mut tasks = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                Some(_) = tasks.join_next() => {}
                Some((accepted, permit)) = self.accept(&listener) => {
                    tasks.spawn(self.clone().serve_accepted(accepted, permit));
                }
            }
        }
        drop(listener);
        let finished = async { while tasks.join_next().await.is_some() {} };
        if timeout(self.waits.stop, finished).await.is_err() {
            tasks.shutdown().await;
        }
    }

    /// Accepts a connection when the limit allows it. Canceling it loses none.
    async fn accept(&self, listener: &OpenListener) -> Option<(Accepted, OwnedSemaphorePermit)> {
        let permit = self.connections.clone().acquire_owned().await.ok()?;
        Some((listener.accept().await, permit))
    }

    async fn serve_accepted(self: Arc<Self>, accepted: Accepted, permit: OwnedSemaphorePermit) {
        let _permit = permit;
        match accepted {
            // Unix sockets are protected by their permissions and have no client address for the
            // connection limit.
            Accepted::Unix(stream) => self.serve_connection(stream, None, None).await,
            Accepted::Tcp(stream, peer, tls) => {
                let Some(_permit) = self.limiter.take(peer.ip()) else {
                    self.report_client_limit(Some(peer));
                    // The rejection is not encrypted even if TLS is enabled, because a handshake
                    // would be too expensive.
                    Box::pin(refuse(stream, &self.refusals, TOO_MANY)).await;
                    return;
                };
                let bytes = CONNECTION_BYTES
                    + tls.as_ref().map_or(0, |_| TLS_CONNECTION_BYTES + TLS_HANDSHAKE_BYTES);
                let (_slot, memory) = match Box::pin(self.admit(peer, bytes, tls.is_some())).await {
                    Ok(admitted) => admitted,
                    Err(error) => {
                        return Box::pin(refuse(stream, &self.refusals, &refusal(&error))).await;
                    }
                };
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, %peer, "cannot set TCP_NODELAY");
                }
                let served = pin!(async {
                    match tls {
                        None => self.serve_connection(stream, Some(peer), Some(&memory)).await,
                        // Boxed, because a TLS connection needs five times the memory, which would
                        // otherwise be reserved for all connections.
                        Some(tls) => Box::pin(self.serve_tls(stream, peer, &tls, &memory)).await,
                    }
                });
                // The controller reports what it sheds.
                select(pin!(memory.reservation.shed()), served).await;
            }
        }
    }

    /// Returns the account for a client whose token is not known.
    fn unverified(&self, peer: Option<SocketAddr>) -> Account {
        self.admission.account(Flow::unverified(peer.map(|it| it.ip())))
    }

    fn report_client_limit(&self, peer: Option<SocketAddr>) {
        self.admission.report(
            self.unverified(peer).flow(),
            Class::Connection.name(),
            "http_max_conns_per_client",
        );
    }

    /// Takes a slot and the memory for a new connection, if necessary from another one.
    async fn admit(
        &self,
        peer: SocketAddr,
        bytes: usize,
        has_tls: bool,
    ) -> Result<(SemaphorePermit<'_>, Arc<ConnectionMemory>), Overloaded> {
        let account = self.unverified(Some(peer));
        if self.slots.available_permits() == 0 {
            self.admission.shed_one();
        }
        let Ok(Ok(slot)) = timeout(2 * LINGER_WAIT, self.slots.acquire()).await else {
            self.admission.report(account.flow(), Class::Connection.name(), "timeout");
            return Err(self.admission.memory_error());
        };
        Ok((slot, ConnectionMemory::new(account.try_reserve(Class::Connection, bytes)?, has_tls)))
    }

    async fn serve_tls(
        self: &Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        tls: &AgentTls,
        memory: &Arc<ConnectionMemory>,
    ) {
        match tls.accept_https(stream).await {
            Ok(stream) => {
                // Shrinking always succeeds.
                let _ = memory.reservation.resize(CONNECTION_BYTES + TLS_CONNECTION_BYTES);
                self.serve_connection(stream, Some(peer), Some(memory)).await;
            }
            Err(reason) => tracing::debug!(%reason, %peer, "TLS handshake failed"),
        }
    }

    async fn serve_connection<S: Wire>(
        self: &Arc<Self>,
        mut stream: S,
        peer: Option<SocketAddr>,
        memory: Option<&Arc<ConnectionMemory>>,
    ) {
        let mut received = BytesMut::new();
        if !self.read_start(&mut stream, &mut received).await {
            return;
        }
        if received.starts_with(http2::PREFACE) {
            // Boxed, to keep the memory use of other connections small.
            Box::pin(self.serve_http2(stream, &received, peer, memory)).await;
        } else {
            self.serve_http1(stream, received.freeze(), peer, memory).await;
        }
    }

    /// Reads until the protocol is known. Clients of HTTP/2 start with a preface, with TLS and
    /// without. Returns whether a request has begun in time.
    async fn read_start<S: Wire>(&self, stream: &mut S, received: &mut BytesMut) -> bool {
        let read = async {
            received.reserve(START_BYTES);
            while received.len() < http2::PREFACE.len() && http2::PREFACE.starts_with(received) {
                if !stream.read_buf(received).await.is_ok_and(|length| length > 0) {
                    return false;
                }
            }
            true
        };
        self.stop.run_until_cancelled(timeout(self.waits.head, read)).await == Some(Ok(true))
    }

    /// Returns the maximum size of a request head in bytes.
    fn head_bytes(&self) -> usize {
        let (least, most) = HEAD_BYTES_BOUNDS;
        self.configured.head_bytes.map_or(HEAD_BYTES_MAX, |bytes| bytes.clamp(least, most))
    }

    /// Handles a request. An error closes its connection, or its stream with HTTP/2.
    fn handle(&self, mut request: Request<Body>, client: Client) -> Answer {
        if request.method() != Method::GET || is_blocking(&request) {
            detach(&mut request);
        }
        let is_head = request.method() == Method::HEAD;
        let mut response = (self.handler)(request, client);
        if is_head {
            response = Box::pin(response.map(without_body));
        }
        match self.configured.write_timeout {
            None => Either::Left(response.map(Ok)),
            Some(limit) => Either::Right(Box::pin(timeout(limit, response))),
        }
    }
}

/// Returns the response to a `HEAD` request.
fn without_body(mut response: Response) -> Response {
    if let Some(length) = std::mem::take(response.body_mut()).size_hint().exact() {
        response.headers_mut().entry(CONTENT_LENGTH).or_insert(length.into());
    }
    response
}

/// Returns whether the request is a blocking query, which can take minutes.
fn is_blocking<T>(request: &Request<T>) -> bool {
    let waits = |pair: &str| matches!(pair.split_once('='), Some(("index" | "hash", value)) if !matches!(value, "" | "0"));
    request.method().is_safe()
        && long_query::query_of(request.uri(), request.extensions()).split('&').any(waits)
}

/// Copies the target and the headers out of the read buffer of the HTTP library, which can then
/// reuse or free it. Otherwise each pending request keeps 8 KiB.
fn detach<T>(request: &mut Request<T>) {
    let uri = request.uri();
    let target = uri.path_and_query().filter(|_| uri.authority().is_none());
    let copy = target.map_or_else(|| uri.to_string().parse(), |target| target.as_str().parse());
    if let Ok(copy) = copy {
        *request.uri_mut() = copy;
    }
    for value in request.headers_mut().values_mut() {
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            *value = copy;
        }
    }
}

/// Closes a connection after the client has received the last response. Closing it with unread data
/// would reset the connection, and the client could lose a response that it has not read yet, such
/// as the rejection of a large body.
async fn close<S: Wire>(mut stream: S) {
    let unread = async {
        stream.shutdown().await?;
        let mut discarded = vec![0; 8192];
        let mut total = 0;
        while total < LINGER_BYTES_MAX {
            match stream.read(&mut discarded).await? {
                0 => break,
                len => total += len,
            }
        }
        io::Result::Ok(())
    };
    // Ignore errors, because the connection is closed in any case.
    let _ = tokio::time::timeout(LINGER_WAIT, unread).await;
}

/// Response to a connection above the limit of its address. The first line of its body is Consul's.
const TOO_MANY: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\n\
    Retry-After: 1\r\nConnection: close\r\n\r\n\
    Your IP is issuing too many concurrent connections, please rate limit your calls\n\
    To allow more, raise limits.http_max_conns_per_client on the agent that you called.\n";

/// Returns the response to a connection for which there is no memory.
fn refusal(error: &Overloaded) -> Vec<u8> {
    let headers = "Content-Type: text/plain\r\nRetry-After: 1\r\nConnection: close";
    format!("HTTP/1.1 429 Too Many Requests\r\n{headers}\r\n\r\n{error}\n").into_bytes()
}

/// Answers a connection above a limit. Without a permit of `refusals`, it is closed at once, and
/// the client may see a reset instead.
async fn refuse<S: Wire>(mut stream: S, refusals: &Semaphore, answer: &[u8]) {
    let permit = refusals.try_acquire();
    if permit.is_ok() {
        // Clients discard a response that arrives before they have sent a request.
        let _ = timeout(REFUSAL_WAIT, stream.read_u8()).await;
    }
    // Ignore errors, because the client may have disconnected.
    let _ = stream.write_all(answer).await;
    if permit.is_ok() {
        close(stream).await;
    } else {
        // End the response before the unread request causes a reset.
        let _ = stream.shutdown().await;
    }
}

#[cfg(test)]
mod tests;
