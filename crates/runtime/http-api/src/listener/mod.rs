//! HTTP server: connection limits, handling of slow clients, and graceful shutdown.

mod raw_target;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use backend::connection_limit::ConnectionLimiter;
use futures::TryFutureExt as _;
use futures::future::{BoxFuture, Either};
use http::{HeaderValue, Request, Uri};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rpc::tls::AgentTls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::Service;

use self::raw_target::Escaping;
use super::extract::Client;
use super::limits::{
    ACCEPT_PAUSE, CONNECTIONS_MAX, HEAD_BYTES_BOUNDS, HEAD_BYTES_MAX, HEAD_WAIT, LINGER_BYTES_MAX,
    LINGER_WAIT, STOP_WAIT,
};
use super::sockets::{Accepted, Listener, OpenListener, Wire};
use super::{HttpState, dispatch};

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
        let router = Router::new().fallback(dispatch::handle).with_state(state);
        let waits =
            Timeouts { head: configured.head_timeout.unwrap_or(HEAD_WAIT), stop: STOP_WAIT };
        Server { configured, ..Server::new(router, limiter, waits, stop) }.run(listeners).await
    })
}

/// Timeouts of the HTTP server.
#[derive(Clone, Copy)]
struct Timeouts {
    /// Timeout for a request head.
    head: Duration,
    /// Timeout for requests in progress after the server was stopped.
    stop: Duration,
}

#[derive(Clone)]
struct Server {
    router: Router,
    connections: Arc<Semaphore>,
    limiter: Arc<ConnectionLimiter>,
    waits: Timeouts,
    configured: config::HttpLimits,
    tasks: TaskTracker,
    /// Stops accepting connections and waits for requests in progress.
    stop: CancellationToken,
    /// Aborts the remaining requests.
    cut: CancellationToken,
}

impl Server {
    fn new(
        router: Router,
        limiter: Arc<ConnectionLimiter>,
        waits: Timeouts,
        stop: CancellationToken,
    ) -> Self {
        Self {
            router,
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            limiter,
            waits,
            configured: config::HttpLimits::default(),
            tasks: TaskTracker::new(),
            stop,
            cut: CancellationToken::new(),
        }
    }

    async fn run(self, listeners: Vec<Listener>) -> io::Result<()> {
        for listener in listeners {
            self.tasks.spawn(self.clone().accept_all(listener.open()?));
        }
        self.stop.cancelled().await;
        self.tasks.close();
        if tokio::time::timeout(self.waits.stop, self.tasks.wait()).await.is_err() {
            self.cut.cancel();
            self.tasks.wait().await;
        }
        Ok(())
    }

    async fn accept_all(self, listener: OpenListener) {
        loop {
            let permit = tokio::select! {
                () = self.stop.cancelled() => return,
                permit = self.connections.clone().acquire_owned() => permit,
            };
            let Ok(permit) = permit else { return };
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok(accepted) => {
                    self.tasks.spawn(self.clone().serve_accepted(accepted, permit));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an HTTP connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve_accepted(self, accepted: Accepted, permit: OwnedSemaphorePermit) {
        let _permit = permit;
        match accepted {
            // Unix sockets are protected by their permissions and have no client address for the
            // connection limit.
            Accepted::Unix(stream) => self.serve_until_shutdown(stream, None).await,
            Accepted::Tcp(stream, peer, tls) => {
                let Some(_permit) = self.limiter.take(peer.ip()) else {
                    // The rejection is not encrypted even if TLS is enabled, because a handshake
                    // would be too expensive.
                    refuse(stream).await;
                    return;
                };
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, %peer, "cannot set TCP_NODELAY");
                }
                match tls {
                    None => self.serve_until_shutdown(stream, Some(peer)).await,
                    // Boxed, because a TLS connection needs five times the memory, which would
                    // otherwise be reserved for all connections.
                    Some(tls) => Box::pin(self.serve_tls(stream, peer, &tls)).await,
                }
            }
        }
    }

    async fn serve_tls(&self, stream: TcpStream, peer: SocketAddr, tls: &AgentTls) {
        match tls.accept_https(stream).await {
            Ok(stream) => self.serve_until_shutdown(stream, Some(peer)).await,
            Err(reason) => tracing::debug!(reason, %peer, "TLS handshake failed"),
        }
    }

    async fn serve_until_shutdown<S: Wire>(&self, stream: S, peer: Option<SocketAddr>) {
        tokio::select! {
            () = self.cut.cancelled() => {}
            () = self.serve_connection(stream, peer) => {}
        }
    }

    async fn serve_connection<S: Wire>(&self, stream: S, peer: Option<SocketAddr>) {
        let (router, write_timeout) = (self.router.clone(), self.configured.write_timeout);
        let (least, most) = HEAD_BYTES_BOUNDS;
        let head_bytes =
            self.configured.head_bytes.map_or(HEAD_BYTES_MAX, |bytes| bytes.clamp(least, most));
        let (stream, body_length) = Escaping::new(stream);
        let service = service_fn(move |mut request: Request<Incoming>| {
            body_length.report(request.body().size_hint().exact());
            if let Some(peer) = peer {
                request.extensions_mut().insert(Client(peer.ip()));
            }
            if may_wait(&request) {
                detach(&mut request);
            }
            let mut router = router.clone();
            let response = router.call(request.map(Body::new));
            // An error closes the connection.
            match write_timeout {
                None => Either::Left(response.map_err(|never| -> Elapsed { match never {} })),
                Some(limit) => Either::Right(
                    Box::pin(timeout(limit, response)).map_ok(|Ok(response)| response),
                ),
            }
        });
        let mut connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.waits.head)
            .max_buf_size(head_bytes)
            .title_case_headers(true)
            .serve_connection(TokioIo::new(stream), service);
        let result = tokio::select! {
            result = poll_fn(|cx| connection.poll_without_shutdown(cx)) => result,
            () = self.stop.cancelled() => {
                Pin::new(&mut connection).graceful_shutdown();
                poll_fn(|cx| connection.poll_without_shutdown(cx)).await
            }
        };
        if let Err(error) = result {
            tracing::debug!(%error, ?peer, "HTTP connection ended");
        }
        close(connection.into_parts().io.into_inner().into_inner()).await;
    }
}

/// Returns whether the request is a blocking query, which can take minutes.
fn may_wait<T>(request: &Request<T>) -> bool {
    request.uri().query().is_some_and(|query| query.contains("index="))
}

/// Copies the headers out of the read buffer. Otherwise thousands of blocking queries would each
/// keep their buffer.
fn detach<T>(request: &mut Request<T>) {
    if let Ok(uri) = Uri::try_from(request.uri().to_string()) {
        *request.uri_mut() = uri;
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
        // On the heap, to keep the memory use of open connections small.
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

async fn refuse(mut stream: TcpStream) {
    const ANSWER: &[u8] =
        b"HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
        Your IP is issuing too many concurrent connections, please rate limit your calls\n";
    // Ignore errors, because the client may have disconnected.
    let _ = stream.write_all(ANSWER).await;
    close(stream).await;
}

#[cfg(test)]
mod tests;
