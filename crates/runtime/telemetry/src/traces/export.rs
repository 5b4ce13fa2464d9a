//! Export of finished spans to a collector, in batches. Spans for an unreachable collector are
//! dropped; a collector never slows down the agent.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Context as _;
use client::proxy::Proxies;
use client::{Client, Method};
use opentelemetry::KeyValue;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{
    Protocol, RetryPolicy, SpanExporter, WithExportConfig as _, WithHttpConfig as _,
};
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::Exporter;

/// Maximum number of spans per request.
const BATCH_MAX: usize = 512;
/// Maximum time that a span waits for others in the same batch.
const BATCH_WAIT: Duration = Duration::from_secs(1);
/// Maximum time to wait for the collector when the agent stops.
const LAST_WAIT: Duration = Duration::from_secs(1);

/// Resource attributes of the spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Node name.
    pub node: String,
    /// Datacenter of the node.
    pub datacenter: String,
    /// Version of this program.
    pub version: String,
}

/// Destination of traces.
pub struct Collector(SpanExporter);

impl Collector {
    /// Creates a collector for `http://host:port` with an optional path. The headers are sent with
    /// every request.
    ///
    /// # Errors
    /// If the address or a header is invalid; the message contains it.
    pub fn new<'a>(
        endpoint: &str,
        headers: impl IntoIterator<Item = (&'a str, &'a str)>,
        resource: Resource,
    ) -> anyhow::Result<Self> {
        let (scheme, rest) =
            endpoint.split_once("://").with_context(|| format!("{endpoint:?} is not a URL"))?;
        let (authority, _) = rest.split_once('/').unwrap_or((rest, ""));
        let client = Client::new(&format!("{scheme}://{authority}"))?;
        let mut client =
            client.with_timeout(Duration::from_secs(10)).with_proxies(Proxies::from_env());
        for (name, value) in [("content-type", "application/json")].into_iter().chain(headers) {
            client = client.with_header(name, value)?;
        }
        let mut exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(Transport { client, is_lost: AtomicBool::new(false) })
            .with_protocol(Protocol::HttpJson)
            .with_endpoint(format!("{}/v1/traces", endpoint.trim_end_matches('/')))
            .with_retry_policy(RetryPolicy::disabled())
            .build()?;
        let about = opentelemetry_sdk::Resource::builder_empty().with_attributes([
            KeyValue::new("service.name", "consul"),
            KeyValue::new("service.version", resource.version),
            KeyValue::new("service.instance.id", resource.node),
            KeyValue::new("consul.datacenter", resource.datacenter),
        ]);
        exporter.set_resource(&about.build());
        Ok(Self(exporter))
    }

    /// Exports spans until `stop` is canceled, then exports the remaining ones.
    pub async fn run(self, exporter: Exporter, stop: CancellationToken) {
        let Exporter(mut spans) = exporter;
        while let Some(batch) = stop.run_until_cancelled(gather(&mut spans)).await {
            // The transport logs failures.
            let _ = self.0.export(batch).await;
        }
        let mut rest = Vec::new();
        while rest.len() < BATCH_MAX
            && let Ok(span) = spans.try_recv()
        {
            rest.push(span);
        }
        if !rest.is_empty() {
            // Do not delay the shutdown for an unreachable collector.
            let _ = timeout(LAST_WAIT, self.0.export(rest)).await;
        }
    }
}

/// Sends the requests of the exporter with the configured headers, and logs the first failure.
struct Transport {
    client: Client,
    /// The last request has failed.
    is_lost: AtomicBool,
}

impl fmt::Debug for Transport {
    /// Omits the client, whose headers can be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

#[async_trait::async_trait]
impl HttpClient for Transport {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (head, body) = request.into_parts();
        let sent = self.client.send(Method::Post, head.uri.path(), body).await;
        let sent = sent.and_then(client::Reply::ok);
        match (&sent, self.is_lost.swap(sent.is_err(), Relaxed)) {
            (Err(error), false) => {
                tracing::warn!(%error, "cannot send traces; dropping them until the collector is available again");
            }
            (Ok(_), true) => tracing::info!("the trace collector is available again"),
            _ => {}
        }
        Ok(Response::new(sent?.body))
    }
}

/// Waits for a span and returns it with those that follow shortly.
async fn gather(spans: &mut mpsc::Receiver<SpanData>) -> Vec<SpanData> {
    let mut batch = Vec::new();
    let Some(first) = spans.recv().await else { return std::future::pending().await };
    batch.push(first);
    let end = Instant::now() + BATCH_WAIT;
    while batch.len() < BATCH_MAX
        && let Ok(Some(span)) = timeout_at(end, spans.recv()).await
    {
        batch.push(span);
    }
    batch
}
