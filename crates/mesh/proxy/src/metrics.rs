//! Metrics of connections, under the names that Envoy has for them, so that the same dashboards and
//! alerts work.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use model::MeshTraffic;
use model::prometheus::{self, MetricsText};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::accept::accept;
use crate::call_metrics::CallMetrics;
use crate::limits::HANDSHAKE_TIMEOUT;

/// Counters of one listener.
#[derive(Debug, Default)]
pub struct Counters {
    /// Connections that were accepted.
    pub total: AtomicU64,
    /// Connections that are open.
    pub active: AtomicU64,
    /// Bytes that callers have sent.
    pub received: AtomicU64,
    /// Bytes that were sent to callers.
    pub sent: AtomicU64,
    /// Callers that an intention allows.
    pub allowed: AtomicU64,
    /// Callers that no intention allows.
    pub denied: AtomicU64,
    /// Connections to the destination.
    pub connected: AtomicU64,
    /// Connections to the destination that failed.
    pub failed: AtomicU64,
}

/// An open connection in the counters.
pub struct Open(Arc<Counters>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, Relaxed);
    }
}

impl Counters {
    /// Counts a connection until the returned value is dropped.
    #[must_use]
    pub fn open(self: &Arc<Self>) -> Open {
        self.total.fetch_add(1, Relaxed);
        self.active.fetch_add(1, Relaxed);
        Open(Arc::clone(self))
    }
}

/// Purpose of a listener, which determines its labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Connections of other proxies.
    Public,
    /// Connections of local applications to another service.
    Upstream {
        /// Name of the service or prepared query.
        service: String,
        /// Datacenter; empty for the datacenter of the agent.
        datacenter: String,
    },
}

/// Metrics of a program.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Counters of all listeners, by service and purpose.
    counters: Mutex<BTreeMap<(String, Purpose), Arc<Counters>>>,
    /// Connections by caller.
    traffic: Mutex<MeshTraffic>,
    /// Connections by final destination and result.
    pub(crate) calls: CallMetrics,
}

/// Name, type and source of a metric.
type Family = (&'static str, &'static str, fn(&Counters) -> &AtomicU64);

const LISTENER_FAMILIES: [Family; 4] = [
    ("envoy_tcp_downstream_cx_total", "counter", |counters| &counters.total),
    ("envoy_tcp_downstream_cx_rx_bytes_total", "counter", |counters| &counters.received),
    ("envoy_tcp_downstream_cx_tx_bytes_total", "counter", |counters| &counters.sent),
    // Envoy reports open connections by listener address only.
    ("envoy_tcp_downstream_cx_active", "gauge", |counters| &counters.active),
];
const CLUSTER_FAMILIES: [Family; 2] = [
    ("envoy_cluster_upstream_cx_total", "counter", |counters| &counters.connected),
    ("envoy_cluster_upstream_cx_connect_fail", "counter", |counters| &counters.failed),
];
const INTENTION_FAMILIES: [Family; 2] = [
    ("envoy_rbac_allowed", "counter", |counters| &counters.allowed),
    ("envoy_rbac_denied", "counter", |counters| &counters.denied),
];

impl Metrics {
    /// Returns the counters of a listener of a service.
    #[must_use]
    pub fn of(&self, service: &str, purpose: Purpose) -> Arc<Counters> {
        let mut all = self.counters.lock();
        Arc::clone(all.entry((service.to_owned(), purpose)).or_default())
    }

    /// Counts a connection from one service to another, which was allowed or denied.
    pub fn count_call(&self, source: &str, destination: &str, is_allowed: bool) {
        let mut traffic = self.traffic.lock();
        let calls = traffic.calls.entry((source.to_owned(), destination.to_owned())).or_default();
        if is_allowed {
            calls.allowed += 1;
        } else {
            calls.denied += 1;
        }
    }

    /// Replaces the callers outside of the mesh, by their address and the called service.
    pub fn set_outside(&self, outside: BTreeMap<(String, String), u64>) {
        self.traffic.lock().outside = outside;
    }

    /// Returns all metrics in Prometheus's text format.
    #[must_use]
    pub fn text(&self) -> String {
        let all = self.counters.lock();
        let mut text = MetricsText::default();
        let mut write = |families: &[Family], labels: fn(&Purpose) -> Option<Labels<'_>>| {
            for (name, kind, value) in families {
                text.family(name, kind, None);
                for ((service, purpose), counters) in all.iter() {
                    let Some(labels) = labels(purpose) else { continue };
                    let source =
                        [("local_cluster", &**service), ("consul_source_service", service)];
                    text.sample(
                        name,
                        &[&source, &labels[..]].concat(),
                        value(counters).load(Relaxed),
                    );
                }
            }
        };
        write(&LISTENER_FAMILIES, |purpose| Some(listener_labels(purpose)));
        write(&CLUSTER_FAMILIES, |purpose| Some(cluster_labels(purpose)));
        write(&INTENTION_FAMILIES, |purpose| {
            (*purpose == Purpose::Public).then(|| vec![("envoy_rbac_prefix", "connect_authz")])
        });
        text.finish() + &self.traffic.lock().to_metrics() + &self.calls.text()
    }
}

/// Names and values of labels.
type Labels<'a> = Vec<(&'static str, &'a str)>;

fn listener_labels(purpose: &Purpose) -> Labels<'_> {
    match purpose {
        Purpose::Public => vec![("envoy_tcp_prefix", "public_listener")],
        Purpose::Upstream { service, datacenter } => vec![
            ("consul_upstream_service", service),
            ("consul_upstream_datacenter", datacenter),
            ("envoy_tcp_prefix", "upstream"),
        ],
    }
}

fn cluster_labels(purpose: &Purpose) -> Labels<'_> {
    match purpose {
        Purpose::Public => vec![("envoy_cluster_name", "local_app")],
        Purpose::Upstream { service, datacenter } => vec![
            ("consul_destination_service", service),
            ("consul_destination_datacenter", datacenter),
            ("envoy_cluster_name", service),
        ],
    }
}

/// Serves the metrics over HTTP until `stop` is cancelled.
pub async fn serve(metrics: Arc<Metrics>, socket: TcpListener, stop: CancellationToken) {
    serve_pages(socket, stop, move |_| {
        std::future::ready((prometheus::CONTENT_TYPE, metrics.text()))
    })
    .await;
}

/// Serves HTTP until `stop` is cancelled. `page` returns the content type and the body for a path.
pub async fn serve_pages<F: Future<Output = (&'static str, String)> + Send + 'static>(
    socket: TcpListener,
    stop: CancellationToken,
    page: impl Fn(String) -> F + Clone + Send + 'static,
) {
    let handle = |stream, _| {
        let page = page.clone();
        let stop = stop.clone();
        async move {
            let reply = service_fn(move |request: Request<Incoming>| {
                let page = page(request.uri().path().to_owned());
                async {
                    let (content_type, text) = page.await;
                    let response = Response::builder().header(CONTENT_TYPE, content_type);
                    let body = Full::new(Bytes::from(text));
                    Ok::<_, Infallible>(response.body(body).unwrap_or_default())
                }
            });
            let mut server = http1::Builder::new();
            server.timer(TokioTimer::new()).header_read_timeout(HANDSHAKE_TIMEOUT);
            // The library would collect any number of unread responses to `HEAD`.
            server.keep_alive(false);
            // A client that breaks its connection does not matter.
            let _ = stop
                .run_until_cancelled(server.serve_connection(TokioIo::new(stream), reply))
                .await;
        }
    };
    accept(&TaskTracker::new(), &socket, &stop, handle).await;
}

/// A connection whose bytes are counted.
pub(crate) struct CountedStream<'a, S> {
    stream: &'a mut S,
    counters: &'a Counters,
    /// Bytes of this connection: read, and written.
    bytes: &'a [AtomicU64; 2],
}

impl<'a, S> CountedStream<'a, S> {
    pub(crate) fn new(
        stream: &'a mut S,
        counters: &'a Counters,
        bytes: &'a [AtomicU64; 2],
    ) -> Self {
        Self { stream, counters, bytes }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountedStream<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut *self.stream).poll_read(context, buffer);
        let count = (buffer.filled().len() - before) as u64;
        self.bytes[0].fetch_add(count, Relaxed);
        self.counters.received.fetch_add(count, Relaxed);
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountedStream<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut *self.stream).poll_write(context, bytes);
        if let Poll::Ready(Ok(count)) = &polled {
            self.bytes[1].fetch_add(*count as u64, Relaxed);
            self.counters.sent.fetch_add(*count as u64, Relaxed);
        }
        polled
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_the_names_and_labels_of_envoy() {
        let metrics = Metrics::default();
        let upstream = Purpose::Upstream { service: "db".to_owned(), datacenter: String::new() };
        let open = metrics.of("web", upstream).open();
        metrics.of("web", Purpose::Public).denied.fetch_add(2, Relaxed);
        let text = metrics.text();
        let source = "local_cluster=\"web\",consul_source_service=\"web\"";
        let upstream = "consul_upstream_service=\"db\",consul_upstream_datacenter=\"\",envoy_tcp_prefix=\"upstream\"";
        for line in [
            format!("envoy_tcp_downstream_cx_total{{{source},{upstream}}} 1"),
            format!("envoy_tcp_downstream_cx_active{{{source},{upstream}}} 1"),
            format!(
                "envoy_tcp_downstream_cx_total{{{source},envoy_tcp_prefix=\"public_listener\"}} 0"
            ),
            format!("envoy_rbac_denied{{{source},envoy_rbac_prefix=\"connect_authz\"}} 2"),
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
        drop(open);
        assert!(
            metrics
                .text()
                .contains(&format!("envoy_tcp_downstream_cx_active{{{source},{upstream}}} 0"))
        );
    }
}
