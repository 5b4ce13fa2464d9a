//! `/v1/internal/ui/traffic`: the calls between services, as their proxies report them to
//! Prometheus.
//!
//! The agent chooses the queries (`queries`), joins the reports of both ends of each call, and
//! removes the names that the token may not read (`map`). All callers share one result for each
//! window, so that no caller can overload Prometheus.

mod map;
mod queries;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use acl::{Level, Resource};
use http::StatusCode;
use tokio::sync::Mutex;
use tokio::time::Instant;

#[cfg(test)]
pub(crate) use self::map::TrafficMap;
use self::map::{Location, Observations, ServiceId};
use self::queries::{Metric, Response};
use crate::extract::Call;
use crate::limits::TRAFFIC_CACHE_TIME;
use crate::metrics_proxy::{self, MetricsProxy, QueryError};
use crate::reply::{Failure, HttpResult, Reply};

/// Values of the parameter `window`, with their seconds.
const WINDOWS: [(&str, u32); 4] = [("2m", 120), ("5m", 300), ("15m", 900), ("1h", 3600)];

type SharedResult = Arc<Result<Observations, QueryError>>;
type CacheEntry = Option<(Instant, SharedResult)>;

/// Latest result for each window. Cloning shares them.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrafficCache([Arc<Mutex<CacheEntry>>; WINDOWS.len()]);

/// Returns the calls from and to the services that the token may read.
pub async fn handle(call: &mut Call<'_>) -> HttpResult {
    let prometheus = metrics_proxy::configured(call.state.metrics_proxy.as_ref())?.clone();
    let caller = call.caller().await?;
    if !caller.allows_some(Resource::Service, Level::Read) {
        return Err(caller.lacks(Resource::Service, "", Level::Read).into());
    }
    if call.is_elsewhere() {
        return Err(Failure::bad_request(
            "An agent only shows the traffic of its own datacenter: use an agent of the other one",
        ));
    }
    let window = call.query.get("window").unwrap_or("5m");
    let window = WINDOWS.iter().position(|(name, _)| *name == window);
    let window = window.ok_or_else(|| Failure::bad_request("window must be 2m, 5m, 15m or 1h"))?;
    let observed = cached(prometheus, call.state.datacenter.clone(), window).await?;
    let observed = (*observed)
        .as_ref()
        .map_err(|error| Failure::new(StatusCode::BAD_GATEWAY, format!("Prometheus: {error}")))?;
    let reads_all = caller.allows_all(Resource::Service, Level::Read);
    let map = observed.map(|service: &ServiceId| match service.location {
        // Rules name the services of this cluster.
        Location::Peer => reads_all,
        Location::Local | Location::Datacenter(_) => {
            caller.allows(Resource::Service, &service.name, Level::Read)
        }
    });
    Reply::json_of(&map)
}

/// Returns the recent result for a position in [`WINDOWS`], or a new one.
async fn cached(
    prometheus: MetricsProxy,
    datacenter: String,
    window: usize,
) -> Result<SharedResult, Failure> {
    let mut entry = Arc::clone(&prometheus.traffic.0[window]).lock_owned().await;
    if let Some((_, result)) = entry.as_ref().filter(|(at, _)| at.elapsed() < TRAFFIC_CACHE_TIME) {
        return Ok(Arc::clone(result));
    }
    // The task fills the cache even if the caller disconnects.
    let refresh = tokio::spawn(async move {
        let result = Arc::new(observe(&prometheus, &datacenter, WINDOWS[window].1).await);
        *entry = Some((Instant::now(), Arc::clone(&result)));
        result
    });
    refresh.await.map_err(|error| Failure::internal(error.to_string()))
}

async fn observe(
    prometheus: &MetricsProxy,
    datacenter: &str,
    seconds: u32,
) -> Result<Observations, QueryError> {
    let mut observations = Observations::default();
    // One at a time, so that only one response is in memory.
    for metric in Metric::ALL {
        let response: Response = prometheus.query(&metric.query(seconds)).await?;
        metric.record(&response, datacenter, &mut observations);
    }
    Ok(observations)
}
