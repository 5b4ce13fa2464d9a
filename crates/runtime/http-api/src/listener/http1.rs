//! HTTP/1.1 (RFC 9112).

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use budget::Class;
use bytes::Bytes;
use futures::FutureExt as _;
use http::header::CONNECTION;
use http::{HeaderValue, Request};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, timeout};

use super::raw_target::{EndDelay, Escaping, Progress};
use super::{Server, close, is_blocking, refusal};
use crate::admission::ConnectionMemory;
use crate::extract::Client;
use crate::limits::{HALF_CLOSED_WATCH_WAIT, REFUSAL_WAIT};
use crate::sockets::Wire;

/// Guard that delays the end of the input until a streamed response is complete.
struct Streaming(Arc<Progress>);

impl Streaming {
    fn wrap(body: Body, progress: &Arc<Progress>) -> Body {
        progress.delay_end(EndDelay::Until(Instant::now() + HALF_CLOSED_WATCH_WAIT));
        let guard = Self(Arc::clone(progress));
        Body::new(body.map_frame(move |frame| {
            let _held = &guard;
            frame
        }))
    }
}

impl Drop for Streaming {
    fn drop(&mut self) {
        self.0.delay_end(EndDelay::None);
    }
}

impl Server {
    /// Serves a connection from which `received` was already read.
    pub(super) async fn serve_http1<S: Wire>(
        &self,
        mut stream: S,
        received: Bytes,
        peer: Option<SocketAddr>,
        memory: Option<&Arc<ConnectionMemory>>,
    ) {
        if let Err(error) = self.serve_requests(&mut stream, received, peer, memory).await {
            tracing::debug!(%error, ?peer, "HTTP connection ended");
            let cause = error.source().and_then(|it| it.downcast_ref::<io::Error>());
            if cause.is_some_and(|it| it.kind() == io::ErrorKind::OutOfMemory) {
                // The client may have disconnected.
                let _ = timeout(
                    REFUSAL_WAIT,
                    stream.write_all(&refusal(&self.admission.memory_error())),
                )
                .await;
            }
        }
        close(stream).await;
    }

    /// Serves requests until the connection ends or the server stops.
    async fn serve_requests<S: Wire>(
        &self,
        stream: &mut S,
        received: Bytes,
        peer: Option<SocketAddr>,
        memory: Option<&Arc<ConnectionMemory>>,
    ) -> hyper::Result<()> {
        let heads = self.unverified(peer).open(Class::Request);
        let (stream, progress) = Escaping::new(stream, received, heads, self.head_bytes());
        let progress = &progress;
        // Each poll locks the token, so each connection has its own.
        let stop = &self.stop.child_token();
        let service = service_fn(move |mut request: Request<Incoming>| {
            if progress.has_large_head() {
                progress.withheld.lock().complete(&mut request);
            }
            progress.report_body(request.body().size_hint().exact());
            let blocks = is_blocking(&request);
            progress.delay_end(if !blocks {
                EndDelay::For(self.waits.half_closed)
            } else if peer.is_some_and(|peer| self.limiter.is_half_used(peer.ip())) {
                // Canceled queries must not use up the connections of their client.
                EndDelay::None
            } else {
                EndDelay::Until(Instant::now() + HALF_CLOSED_WATCH_WAIT)
            });
            progress.set_waiting(blocks && request.body().is_end_stream());
            let client = Client { address: peer, connection: memory.cloned() };
            self.handle(request.map(Body::new), client).map(|mut answer| {
                progress.delay_end(EndDelay::None);
                if let Ok(response) = &mut answer
                    && response.body().size_hint().exact().is_none()
                {
                    *response.body_mut() =
                        Streaming::wrap(std::mem::take(response.body_mut()), progress);
                }
                progress.set_waiting(false);
                // Only the end of the connection frees its large buffer.
                let is_last = progress.has_large_head() || stop.is_cancelled();
                if let Some(response) = answer.as_mut().ok().filter(|_| is_last) {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                answer
            })
        });
        let connection = Builder::new()
            .title_case_headers(true)
            .timer(TokioTimer::new())
            .header_read_timeout(self.waits.head)
            .max_buf_size(self.head_bytes())
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        tokio::select! {
            biased;
            result = &mut connection => result,
            () = stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    }
}
