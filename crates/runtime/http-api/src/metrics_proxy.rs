//! `/v1/internal/ui/metrics-proxy/`: provides access to the configured Prometheus server for the
//! web UI.

use acl::{Level, Resource};
use bytes::Bytes;
use client::fetch::{self, Authorities, Credential, FetchError, Sent};
use config::UiMetrics;
use http::StatusCode;
use http::header::{HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::extract::Call;
use super::limits::{METRICS_PROXY_TIMEOUT, TRAFFIC_BYTES_MAX};
use super::policy::{InvalidHeader, configured_header};
use super::reply::{Failure, HttpResult, Reply};
use super::traffic::TrafficCache;

/// Parameters of this agent, which are not forwarded because they may contain the caller's token.
const OWN: [&str; 3] = ["token", "dc", "pretty"];

/// Connection to Prometheus.
#[derive(Clone, Debug)]
pub struct MetricsProxy {
    base_url: String,
    paths: Vec<String>,
    headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) traffic: TrafficCache,
}

/// Failure of a query of the agent. The message quotes nothing from the response, because callers
/// may not read all services.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("no response within {} seconds", METRICS_PROXY_TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the response is not a query result: check ui_config.metrics_proxy.base_url")]
    Malformed,
}

impl MetricsProxy {
    /// Creates the proxy from its settings.
    ///
    /// # Errors
    /// If a header is invalid. The message contains its name, but not its value.
    pub fn new(settings: &UiMetrics) -> Result<Self, InvalidHeader> {
        let header = |(name, value): &(String, String)| {
            let (parsed, mut value) =
                configured_header("ui_config.metrics_proxy.add_headers", name, value)?;
            value.set_sensitive(true);
            Ok((parsed, value))
        };
        Ok(Self {
            base_url: settings.base_url.clone(),
            paths: settings.paths.clone(),
            headers: settings.headers.iter().map(header).collect::<Result<_, _>>()?,
            traffic: TrafficCache::default(),
        })
    }

    /// Runs an instant query that the agent has chosen. The allowlist only restricts callers.
    pub(crate) async fn query<T: DeserializeOwned>(&self, query: &str) -> Result<T, QueryError> {
        let query = utf8_percent_encode(query, NON_ALPHANUMERIC);
        let url = format!("{}/api/v1/query?query={query}", self.base_url);
        let headers = Credential::Headers(&self.headers);
        let response =
            fetch::exchange(&url, Authorities::System, headers, Sent::Nothing, TRAFFIC_BYTES_MAX);
        let (status, _, body) =
            timeout(METRICS_PROXY_TIMEOUT, response).await.map_err(|_| QueryError::Timeout)??;
        if status != 200 {
            return Err(FetchError::Status(status, None).into());
        }
        serde_json::from_slice(&body).map_err(|_| QueryError::Malformed)
    }

    /// Returns the URL of an allowed path.
    fn address(&self, path: &str, query: &str) -> Result<String, Failure> {
        if !self.paths.iter().any(|allowed| allowed.trim_start_matches('/') == path) {
            let text = format!("{path:?} is not in ui_config.metrics_proxy.path_allowlist");
            return Err(Failure::new(StatusCode::FORBIDDEN, text));
        }
        Ok(format!("{}/{path}?{query}", self.base_url))
    }
}

/// Returns the connection to Prometheus, or the response for an agent without one.
pub(crate) fn configured(metrics_proxy: Option<&MetricsProxy>) -> Result<&MetricsProxy, Failure> {
    let text = "The metrics proxy is not enabled: set ui_config.metrics_proxy.base_url";
    metrics_proxy.ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, text))
}

/// Forwards a request of the web UI. Metrics contain the names of services and nodes, so the caller
/// needs read access to all of them.
pub async fn handle(call: &mut Call<'_>) -> HttpResult {
    let metrics_proxy = configured(call.state.metrics_proxy.as_ref())?;
    let caller = call.caller().await?;
    for resource in [Resource::Service, Resource::Node] {
        if !caller.allows_all(resource, Level::Read) {
            return Err(caller.lacks(resource, "", Level::Read).into());
        }
    }
    let path = call.name("Missing path")?;
    let url = metrics_proxy.address(&path, &call.query.to_text_without(&OWN))?;
    let asked = fetch::text(&url, "", Credential::Headers(&metrics_proxy.headers), Sent::Nothing);
    let late = |_| Err(format!("no answer within {} seconds", METRICS_PROXY_TIMEOUT.as_secs()));
    let found = timeout(METRICS_PROXY_TIMEOUT, asked).await;
    let found = found.map_or_else(late, |found| found.map_err(|error| error.to_string()));
    let is_json = |text: &String| serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
    let found = found
        .and_then(|text| Some(text).filter(is_json).ok_or("the response is not JSON".to_owned()))
        .map_err(|reason| Failure::new(StatusCode::BAD_GATEWAY, format!("Prometheus: {reason}")))?;
    Ok(Reply::json(Bytes::from(found)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics_proxy(headers: &[(&str, &str)]) -> Result<MetricsProxy, String> {
        MetricsProxy::new(&UiMetrics {
            base_url: "http://p:9090/x".into(),
            paths: vec!["/api/v1/query".into()],
            headers: headers
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
        })
        .map_err(|error| error.to_string())
    }

    #[test]
    fn only_paths_of_the_list_are_asked_for() {
        let metrics_proxy = metrics_proxy(&[]).expect("no header is wrong");
        assert_eq!(
            metrics_proxy.address("api/v1/query", "query=up").expect("allowed"),
            "http://p:9090/x/api/v1/query?query=up"
        );
        for path in ["api/v1/admin/tsdb/snapshot", "api/v1/query/../admin", "", "/api/v1/query"] {
            assert!(metrics_proxy.address(path, "").is_err(), "{path}");
        }
    }

    #[test]
    fn a_header_that_cannot_be_sent_is_named_without_its_value() {
        let text =
            metrics_proxy(&[("X-Good", "a"), ("X-Bad", "secret\n")]).expect_err("a line break");
        assert!(text.contains("X-Bad") && !text.contains("secret"), "{text}");
    }
}
