//! Export of finished spans to a collector, in batches. Spans for an unreachable collector are
//! dropped; a collector never slows down the agent.

use std::time::Duration;

use client::proxy::Proxies;
use client::{Client, Method};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::otlp::{self, Resource};
use super::{Exporter, Finished};

/// Maximum number of spans per request.
const BATCH_MAX: usize = 512;
/// Maximum time that a span waits for others in the same batch.
const BATCH_WAIT: Duration = Duration::from_secs(1);
/// Maximum time to wait for the collector when the agent stops.
const LAST_WAIT: Duration = Duration::from_secs(1);

/// Destination of traces.
pub struct Collector {
    client: Client,
    path: String,
    resource: Resource,
}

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
    ) -> Result<Self, String> {
        let (scheme, rest) =
            endpoint.split_once("://").ok_or_else(|| format!("{endpoint:?} is not a URL"))?;
        let (authority, below) = rest.split_once('/').unwrap_or((rest, ""));
        let client =
            Client::new(&format!("{scheme}://{authority}")).map_err(|error| error.to_string())?;
        let mut client =
            client.with_timeout(Duration::from_secs(10)).with_proxies(Proxies::from_env());
        for (name, value) in [("content-type", "application/json")].into_iter().chain(headers) {
            client = client.with_header(name, value).map_err(|error| error.to_string())?;
        }
        let below = below.trim_end_matches('/');
        let slash = if below.is_empty() { "" } else { "/" };
        Ok(Self { client, path: format!("{slash}{below}/v1/traces"), resource })
    }

    /// Exports spans until `stop` is canceled, then exports the remaining ones.
    pub async fn run(self, exporter: Exporter, stop: CancellationToken) {
        let Exporter(mut spans) = exporter;
        let mut is_lost = false;
        while let Some(batch) = stop.run_until_cancelled(gather(&mut spans)).await {
            let sent = self.send(&batch).await;
            match (&sent, is_lost) {
                (Err(error), false) => {
                    tracing::warn!(%error, "cannot send traces; dropping them until the collector is available again");
                }
                (Ok(()), true) => tracing::info!("the trace collector is available again"),
                _ => {}
            }
            is_lost = sent.is_err();
        }
        let mut rest = Vec::new();
        while rest.len() < BATCH_MAX
            && let Ok(span) = spans.try_recv()
        {
            rest.push(span);
        }
        if !rest.is_empty() {
            // Do not delay the shutdown for an unreachable collector.
            let _ = timeout(LAST_WAIT, self.send(&rest)).await;
        }
    }

    async fn send(&self, spans: &[Finished]) -> Result<(), client::Error> {
        let body = otlp::body(&self.resource, spans).to_string();
        self.client.send(Method::Post, &self.path, body).await?.ok().map(drop)
    }
}

/// Waits for a span and returns it with those that follow shortly.
async fn gather(spans: &mut mpsc::Receiver<Finished>) -> Vec<Finished> {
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
