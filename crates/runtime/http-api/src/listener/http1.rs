//! HTTP/1.1 (RFC 9112).
//!
//! The HTTP library keeps two buffers of 8 KiB for each connection, and most connections of an agent
//! wait in a blocking query for minutes. So the library is dropped while such a query waits, and a
//! new instance of it encodes the response.

use std::future::{pending, poll_fn, ready};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use axum::body::Body;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::Either;
use http::header::CONNECTION;
use http::{HeaderValue, Method, Request, Version};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncReadExt as _, AsyncWrite};
use tokio_util::sync::CancellationToken;

use super::raw_target::Escaping;
use super::{Answer, Server, close, is_blocking};
use crate::limits::READ_AHEAD_BYTES;
use crate::sockets::Wire;

/// Request that has the same framing of its response as all that [`is_watch`] accepts.
const WATCH: &[u8] = b"GET / HTTP/1.1\r\n\r\n";

impl Server {
    /// Serves a connection from which `received` was already read.
    pub(super) async fn serve_http1<S: Wire>(
        &self,
        mut stream: S,
        mut received: Bytes,
        peer: Option<SocketAddr>,
    ) {
        // Each poll locks the token, so each connection has its own.
        let stop = self.stop.child_token();
        // Futures are boxed, so that they need no memory while a query waits.
        while let Some((answer, mut next)) =
            Box::pin(self.serve_requests(&mut stream, received, peer, &stop)).await
        {
            let is_open = finish_watch(&mut stream, answer, &mut next, &stop).await
                && Box::pin(self.read_start(&mut stream, &mut next, &stop)).await;
            if !is_open {
                break;
            }
            received = next.freeze();
        }
        Box::pin(close(stream)).await;
    }

    /// Serves requests until one of them is a blocking query that has to wait. Returns its future
    /// response and the bytes that were read after it, or `None` at the end of the connection.
    async fn serve_requests<S: Wire>(
        &self,
        stream: &mut S,
        received: Bytes,
        peer: Option<SocketAddr>,
        stop: &CancellationToken,
    ) -> Option<(Answer, BytesMut)> {
        let (stream, progress) = Escaping::new(stream, received);
        let (progress, watch) = (&progress, &Mutex::new(None));
        let service = service_fn(move |request: Request<Incoming>| {
            progress.report_body(request.body().size_hint().exact());
            let is_watch = is_watch(&request);
            let answer = self.handle(request.map(Body::new), peer);
            if !is_watch {
                return Either::Left(answer);
            }
            *lock(watch) = Some(answer);
            Either::Right(poll_fn(move |cx| {
                let mut watch = lock(watch);
                let polled = watch.as_mut().map_or(Poll::Pending, |answer| answer.poll_unpin(cx));
                watch.take_if(|_| polled.is_ready());
                polled
            }))
        });
        let mut connection = builder()
            .timer(TokioTimer::new())
            .header_read_timeout(self.waits.head)
            .max_buf_size(self.head_bytes())
            .serve_connection(TokioIo::new(stream), service);
        let until_watch = poll_fn(|cx| match connection.poll_unpin(cx) {
            Poll::Ready(result) => Poll::Ready(Either::Left(result)),
            // The library still has a part of an earlier response.
            Poll::Pending if progress.is_writing() => Poll::Pending,
            Poll::Pending => {
                lock(watch).take().map_or(Poll::Pending, |it| Poll::Ready(Either::Right(it)))
            }
        });
        let result = tokio::select! {
            biased;
            ended = until_watch => match ended {
                Either::Left(result) => result,
                Either::Right(answer) => {
                    let parts = connection.into_parts();
                    return Some((answer, parts.io.into_inner().unread_after(&parts.read_buf)));
                }
            },
            () = stop.cancelled() => {
                std::pin::Pin::new(&mut connection).graceful_shutdown();
                (&mut connection).await
            }
        };
        if let Err(error) = result {
            tracing::debug!(%error, ?peer, "HTTP connection ended");
        }
        None
    }
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.title_case_headers(true);
    builder
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether a request is a blocking query that needs nothing else from the library, and whose
/// connection stays open.
fn is_watch(request: &Request<Incoming>) -> bool {
    let keeps_open = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"keep-alive");
    is_blocking(request)
        && (request.method(), request.version()) == (&Method::GET, Version::HTTP_11)
        && request.body().is_end_stream()
        && request.headers().get_all(CONNECTION).iter().all(keeps_open)
}

/// Waits for a response and sends it, unless the client disconnects. `next` gets the first bytes of
/// the next request. Returns whether the connection stays open.
async fn finish_watch<S: Wire>(
    stream: &mut S,
    answer: Answer,
    next: &mut BytesMut,
    stop: &CancellationToken,
) -> bool {
    let (mut reader, writer) = tokio::io::split(stream);
    let disconnected = async {
        while next.len() < READ_AHEAD_BYTES {
            if !reader.read_buf(next).await.is_ok_and(|length| length > 0) {
                return;
            }
        }
        pending::<()>().await;
    };
    let sent = answer.then(|answer| {
        Box::pin(async move {
            let Ok(mut response) = answer else { return false };
            if stop.is_cancelled() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            let is_last = closes(&response);
            send(writer, response).await.is_ok() && !is_last
        })
    });
    tokio::select! {
        biased;
        is_open = sent => is_open,
        () = disconnected => false,
    }
}

/// Returns whether a response announces the end of its connection.
fn closes(response: &Response) -> bool {
    let values = response.headers().get_all(CONNECTION).iter();
    let mut options = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    options.any(|option| option.trim_ascii().eq_ignore_ascii_case(b"close"))
}

/// Writes the response to a blocking query, and leaves the connection open.
async fn send(writer: impl AsyncWrite + Unpin, response: Response) -> hyper::Result<()> {
    let response = Mutex::new(Some(response));
    let service = service_fn(move |_| ready(lock(&response).take().ok_or("a second request")));
    let stream = TokioIo::new(tokio::io::join(WATCH, writer));
    // The library reads the end of the input only after it has flushed the response.
    let mut connection = builder().half_close(true).serve_connection(stream, service);
    poll_fn(|cx| connection.poll_without_shutdown(cx)).await
}
