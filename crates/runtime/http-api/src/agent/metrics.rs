//! Metrics, host information and log of the agent.

use std::convert::Infallible;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acl::{Level, Resource};
use axum::body::Body;
use backend::acl_resolver::AclResolver;
use futures::{StreamExt as _, stream};
use http::{HeaderName, HeaderValue, StatusCode};
use model::Token;
use serde_json::json;
use telemetry::{Gauge, Registry, log};

use crate::extract::Call;
use crate::limits::REAUTHORIZE_INTERVAL;
use crate::reply::{Failure, HttpResult, Reply};

const REASON: HeaderName = HeaderName::from_static("x-consul-reason");

/// `GET /v1/agent/metrics`
pub async fn metrics(call: &Call<'_>) -> HttpResult {
    let registry = telemetry::registry().ok_or_else(no_metrics)?;
    let gauges = || visible_gauges(registry, call.state.acl_resolver.clone(), call.token());
    if !call.wants_text("prometheus") {
        return Reply::json_of(&telemetry::json(registry, gauges().await, SystemTime::now()));
    }
    if registry.retention().is_zero() {
        let reason = "Prometheus is not enabled since its retention time is not positive";
        return Ok(
            Reply::text(StatusCode::OK, "").with_header(REASON, HeaderValue::from_static(reason))
        );
    }
    let text = telemetry::text(registry, &gauges().await, SystemTime::now());
    let kind = HeaderValue::from_static(telemetry::CONTENT_TYPE);
    Ok(Reply::text(StatusCode::OK, text).with_header(http::header::CONTENT_TYPE, kind))
}

/// `GET /v1/agent/metrics/stream`: one JSON object per interval, until the client disconnects.
pub async fn metrics_stream(call: &Call<'_>) -> HttpResult {
    let registry = telemetry::registry().ok_or_else(no_metrics)?;
    let requester = (call.state.acl_resolver.clone(), call.token());
    let intervals = stream::unfold(requester, move |(resolver, token)| async move {
        let into = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let length = telemetry::INTERVAL.as_millis();
        let left = u64::try_from(length - into % length).unwrap_or_default();
        tokio::time::sleep(Duration::from_millis(left)).await;
        let gauges = visible_gauges(registry, resolver.clone(), token.clone()).await;
        let json = model::to_value(&telemetry::json(registry, gauges, SystemTime::now()));
        Some((Ok::<_, Infallible>(format!("{json}\n")), (resolver, token)))
    });
    Ok(Reply::stream(
        HeaderValue::from_static("application/json"),
        Body::from_stream(intervals.take_until(revoked(call))),
    ))
}

/// Returns the current gauges, without those that would show hidden services to a token.
async fn visible_gauges(registry: &Registry, resolver: AclResolver, token: Token) -> Vec<Gauge> {
    let mut gauges = registry.gauges();
    if gauges.iter().any(|gauge| gauge.reveals_catalog) {
        let reads_all = resolver.caller(&token).await.is_ok_and(|caller| {
            caller.allows_all(Resource::Service, Level::Read)
                && caller.allows_all(Resource::Node, Level::Read)
        });
        gauges.retain(|gauge| reads_all || !gauge.reveals_catalog);
    }
    gauges
}

/// Waits until the token of a stream can no longer read this agent, or was replaced.
fn revoked(call: &Call<'_>) -> impl Future<Output = ()> + use<> {
    let resolver = call.state.acl_resolver.clone();
    let replaced = call.token_replaced();
    let token = call.token();
    let denied = async move {
        loop {
            tokio::time::sleep(REAUTHORIZE_INTERVAL).await;
            let caller = resolver.caller(&token).await;
            if !caller
                .is_ok_and(|caller| caller.allows(Resource::Agent, &**resolver.node(), Level::Read))
            {
                return;
            }
        }
    };
    async move {
        tokio::select! {
            () = denied => {}
            () = replaced => {}
        }
    }
}

fn no_metrics() -> Failure {
    Failure::internal("metrics are not recorded by this process")
}

/// `GET /v1/agent/host`
pub async fn host(_: &Call<'_>) -> HttpResult {
    let context = tokio::task::spawn_blocking(crate::host_info::describe).await;
    Reply::json_of(
        &context
            .map_err(|error| Failure::internal(format!("cannot read host information: {error}")))?,
    )
}

/// `GET /v1/agent/monitor`: streams new log lines until the client disconnects.
pub async fn monitor(call: &Call<'_>) -> HttpResult {
    let level = match call.query.text("loglevel") {
        "" => "INFO",
        level => level,
    };
    let (memory, _) = call.admit_stream(log::Monitor::BYTES_MAX).await?;
    let watched = log::monitor(level, call.query.has("logjson"));
    let watched = watched.map_err(|error| Failure::bad_request(format!("Bad request: {error}")))?;
    let monitor = watched.ok_or_else(no_log)?;
    let lines = stream::unfold((monitor, memory), |(mut monitor, memory)| async {
        let line = monitor.next().await?;
        Some((Ok::<_, Infallible>(line), (monitor, memory)))
    });
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    Ok(Reply::stream(kind, Body::from_stream(lines.take_until(revoked(call)))))
}

/// `GET /v1/agent/log-level`
pub async fn log_level(_: &Call<'_>) -> HttpResult {
    Reply::json_of(&json!({ "Level": log::level().ok_or_else(no_log)? }))
}

/// `PUT /v1/agent/log-level?level=`: changes the log level until the next reload, which restores
/// the configured one.
pub async fn set_log_level(call: &Call<'_>) -> HttpResult {
    let level = call.query.text("level");
    if level.is_empty() {
        return Err(Failure::bad_request("Missing level: one of trace, debug, info, warn, err"));
    }
    let before = log::level().ok_or_else(no_log)?;
    log::set_level(level).map_err(|error| {
        Failure::bad_request(format!("{error}. It is one of trace, debug, info, warn, err"))
    })?;
    tracing::warn!(target: "agent::agent", before, now = level, "The log level was changed over the API");
    log_level(call).await
}

fn no_log() -> Failure {
    Failure::internal("this process has no log")
}
