//! HTTP server for the operator's health and metrics: `/healthz` and `/metrics`.

use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use axum::middleware::map_response;
use axum::response::Response;
use axum::routing::get;
use tokio::net::TcpListener;

use crate::process::metrics::Metrics;

/// Serves requests until the program ends.
pub async fn serve(address: &str, metrics: Arc<Metrics>) -> Result<()> {
    let parsed = address
        .parse()
        .with_context(|| format!("--health-addr: {address} is not an IP address with a port"))?;
    let listener =
        TcpListener::bind(&model::listen_candidates(parsed)[..]).await.with_context(|| {
            format!(
                "cannot listen on {address} for health checks; choose another with --health-addr"
            )
        })?;
    let series = move || {
        let text = metrics.text();
        async move { ([("content-type", model::prometheus::CONTENT_TYPE)], text) }
    };
    let router =
        Router::new().route("/healthz", get(|| async { "ok\n" })).route("/metrics", get(series));
    // The HTTP library would collect any number of unread responses that have no body.
    let close = |response: Response| async move { ([("connection", "close")], response) };
    let router = router.layer(map_response(close));
    axum::serve(listener, router).await.context("the health check listener stopped")
}
