//! HTTP server for the operator's health and metrics: `/healthz` and `/metrics`.

use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use tokio::net::TcpListener;

use crate::metrics::Metrics;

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
    let observed = Arc::clone(&metrics);
    let health = move || {
        std::future::ready(match observed.problem() {
            Some(problem) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{problem}\n")),
            None => (StatusCode::OK, "ok\n".to_owned()),
        })
    };
    let series = move || {
        let text = metrics.text();
        async move { ([("content-type", model::prometheus::CONTENT_TYPE)], text) }
    };
    let router = Router::new().route("/healthz", get(health)).route("/metrics", get(series));
    let open = |stream| std::future::ready(Ok(stream));
    match kube_support::listener::serve(listener, router, open).await {}
}
