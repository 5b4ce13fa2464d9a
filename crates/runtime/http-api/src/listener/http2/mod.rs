//! HTTP/2 (RFC 9113), with which one connection carries all watches of a client.
//!
//! Each request of an unauthenticated caller takes a part of the connection limit of its address,
//! according to the memory that it can hold. So HTTP/2 gives such a caller no more memory than
//! HTTP/1.1 does.

mod raw_path;

use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use backend::connection_limit::{ConnectionPermit, PARTS_PER_CONNECTION};
use budget::Trust;
use budget::limits::REQUEST_BYTES_MAX;
use bytes::Bytes;
use http::{Request, StatusCode};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::watch;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::Server;
use crate::limits::{
    HEAD_BYTES_MAX, HTTP2_CONNECTION_WINDOW, HTTP2_REQUEST_BYTES, HTTP2_STREAMS_MAX,
};
use crate::sockets::Wire;

/// First bytes of each connection (RFC 9113, section 3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Memory that a request of an unauthenticated caller can hold for each part of the limit.
const PART_BYTES: usize = (HEAD_BYTES_MAX + REQUEST_BYTES_MAX) / PARTS_PER_CONNECTION;

impl Server {
    /// Serves a connection from which `received` was already read.
    pub(super) async fn serve_http2<S: Wire>(
        self: &Arc<Self>,
        stream: S,
        received: &[u8],
        peer: Option<SocketAddr>,
    ) {
        // Each request holds a receiver, and changes the value when it starts.
        let activity = watch::Sender::new(());
        let (server, requests) = (Arc::clone(self), activity.clone());
        let service = service_fn(move |request| {
            let (server, active) = (Arc::clone(&server), requests.subscribe());
            requests.send_replace(());
            async move { server.handle_stream(request, peer, active).await }
        });
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(self.waits.head)
            .max_concurrent_streams(HTTP2_STREAMS_MAX)
            .initial_connection_window_size(HTTP2_CONNECTION_WINDOW)
            .max_header_list_size(u32::try_from(self.head_bytes()).unwrap_or(u32::MAX));
        let stream = TokioIo::new(raw_path::escaping(stream, received));
        let mut connection = pin!(builder.serve_connection(stream, service));
        let closing = async {
            tokio::select! {
                () = self.stop.cancelled() => {}
                () = self.idle(&activity) => {}
            }
        };
        let result = tokio::select! {
            result = &mut connection => result,
            () = closing => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    result = connection => result,
                    // The client does not confirm the shutdown, or does not read its responses.
                    () = self.idle(&activity) => Ok(()),
                }
            }
        };
        if let Err(error) = result {
            tracing::debug!(%error, ?peer, "HTTP/2 connection ended");
        }
    }

    /// Waits until a connection has had no request for the idle timeout.
    async fn idle(&self, activity: &watch::Sender<()>) {
        loop {
            activity.closed().await;
            let mut next = activity.subscribe();
            let waited = timeout(self.waits.head, next.changed()).await;
            if waited.is_err() && activity.receiver_count() == 1 {
                return;
            }
        }
    }

    async fn handle_stream(
        &self,
        request: Request<Incoming>,
        peer: Option<SocketAddr>,
        active: watch::Receiver<()>,
    ) -> Result<Response<Holding>, Elapsed> {
        let mut held = Held { _active: active, permit: None };
        if let Some(address) = peer.as_ref().map(SocketAddr::ip) {
            held.permit = self.permit(&request, address);
            if held.permit.is_none() {
                let text = "Your IP is issuing too many concurrent requests without a valid token, \
                            please rate limit your calls\n";
                return Ok(held.until_sent((StatusCode::TOO_MANY_REQUESTS, text).into_response()));
            }
        }
        let trust = (self.trust)(request.uri(), request.headers());
        let mut response = pin!(self.handle(request.map(|body| Body::new(Complete(body))), peer));
        let response = tokio::select! {
            biased;
            response = &mut response => response,
            Trust::Authenticated = trust => {
                held.permit = None;
                response.await
            }
        };
        Ok(held.until_sent(response?))
    }

    /// Takes the part of the limit that a request needs.
    fn permit(&self, request: &Request<Incoming>, address: IpAddr) -> Option<ConnectionPermit> {
        let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
        let authority = request.uri().authority().map_or(0, |authority| authority.as_str().len());
        // A field costs 32 bytes more than its text (RFC 9113, section 6.5.2).
        let fields = request.headers().iter();
        let fields: usize =
            fields.map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
        let body = if request.body().is_end_stream() { 0 } else { REQUEST_BYTES_MAX };
        let bytes = HTTP2_REQUEST_BYTES + target + authority + fields + body;
        self.limiter.take_parts(address, bytes.div_ceil(PART_BYTES))
    }
}

/// Request body that fails unless the client has sent all of it. The HTTP library ends a body
/// without an error after a reset with `NO_ERROR`, and the first part of a value would be stored.
struct Complete(Incoming);

impl hyper::body::Body for Complete {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Poll::Ready(match ready!(Pin::new(&mut self.0).poll_frame(cx)) {
            None if !self.0.is_end_stream() => Some(Err("the client canceled the request".into())),
            frame => frame.map(|frame| frame.map_err(Into::into)),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

/// Resources of a request.
struct Held {
    /// Keeps the connection from being idle.
    _active: watch::Receiver<()>,
    permit: Option<ConnectionPermit>,
}

impl Held {
    /// Keeps the resources until the last byte of the response has left the process.
    fn until_sent(self, response: Response) -> Response<Holding> {
        response.map(|body| Holding { body, held: Arc::new(self) })
    }
}

/// Body whose chunks keep the resources of their request, because the HTTP library drops a body
/// as soon as it has queued the last chunk.
struct Holding {
    body: Body,
    held: Arc<Held>,
}

/// Chunk of a [`Holding`] body.
struct Chunk {
    bytes: Bytes,
    _held: Arc<Held>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl hyper::body::Body for Holding {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        let hold = |bytes| Bytes::from_owner(Chunk { bytes, _held: Arc::clone(&self.held) });
        frame.map_ok(|frame| frame.map_data(hold))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests;
