//! HTTP/1.1 (RFC 9112).

use std::net::SocketAddr;
use std::pin::pin;

use axum::body::Body;
use bytes::Bytes;
use futures::FutureExt as _;
use http::Request;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};

use super::raw_target::Escaping;
use super::{Server, close, is_blocking};
use crate::sockets::Wire;

impl Server {
    /// Serves a connection from which `received` was already read.
    pub(super) async fn serve_http1<S: Wire>(
        &self,
        mut stream: S,
        received: Bytes,
        peer: Option<SocketAddr>,
    ) {
        if let Err(error) = self.serve_requests(&mut stream, received, peer).await {
            tracing::debug!(%error, ?peer, "HTTP connection ended");
        }
        close(stream).await;
    }

    /// Serves requests until the connection ends or the server stops.
    async fn serve_requests<S: Wire>(
        &self,
        stream: &mut S,
        received: Bytes,
        peer: Option<SocketAddr>,
    ) -> hyper::Result<()> {
        let (stream, progress) = Escaping::new(stream, received);
        let progress = &progress;
        let service = service_fn(move |request: Request<Incoming>| {
            progress.report_body(request.body().size_hint().exact());
            progress.set_waiting(is_blocking(&request) && request.body().is_end_stream());
            self.handle(request.map(Body::new), peer).inspect(|_| progress.set_waiting(false))
        });
        let connection = Builder::new()
            .title_case_headers(true)
            .timer(TokioTimer::new())
            .header_read_timeout(self.waits.head)
            .max_buf_size(self.head_bytes())
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        // Each poll locks the token, so each connection has its own.
        let stop = self.stop.child_token();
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
