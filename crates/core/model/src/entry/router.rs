//! The entries `service-router` and `service-splitter`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::field::{all_uppercase, is_default};
use crate::{Decimal, List, Nanos, TextMap};

/// Distribution of requests between services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceSplitter {
    /// Shares, whose weights add up to 100.
    pub splits: List<Split>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Share of the requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Split {
    /// Share of the requests in percent. The weights of a splitter add up to 100.
    #[serde(deserialize_with = "Decimal::single_precision")]
    pub weight: Decimal,
    /// Service that gets the requests; defaults to the service that the entry is named after.
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    /// Subset that gets the requests, as defined in the `service-resolver` of the service; empty
    /// for its default subset.
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    /// Namespace of the service; only `default` exists.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// Headers to add, replace or remove in requests.
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Option<HeaderChanges>,
    /// Headers to add, replace or remove in responses.
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Option<HeaderChanges>,
}

/// Changes of the headers of a request or response.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderChanges {
    /// Headers that are appended.
    #[serde(skip_serializing_if = "is_default")]
    pub add: TextMap,
    /// Headers that are replaced.
    #[serde(skip_serializing_if = "is_default")]
    pub set: TextMap,
    /// Headers that are removed.
    #[serde(skip_serializing_if = "is_default")]
    pub remove: Vec<String>,
}

/// Rules for routing requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceRouter {
    /// Routes; the first match applies.
    pub routes: List<Route>,
    /// Metadata pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: TextMap,
}

/// Route of a `service-router` entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Route {
    /// Requests that it applies to; all if absent.
    #[serde(rename = "Match", skip_serializing_if = "is_default")]
    pub condition: Option<RouteMatch>,
    /// Target and changes of the requests.
    #[serde(skip_serializing_if = "is_default")]
    pub destination: Option<RouteDestination>,
}

/// Requests that a route applies to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteMatch {
    /// Conditions on the path, method, headers and query.
    #[serde(rename = "HTTP", skip_serializing_if = "is_default")]
    pub http: Option<HttpMatch>,
}

/// Conditions on a request, which must all hold.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpMatch {
    /// Matches if the path equals this text.
    #[serde(skip_serializing_if = "is_default")]
    pub path_exact: String,
    /// Matches if the path starts with this text.
    #[serde(skip_serializing_if = "is_default")]
    pub path_prefix: String,
    /// Regular expression for the path.
    #[serde(skip_serializing_if = "is_default")]
    pub path_regex: String,
    /// Compare the path without case.
    #[serde(skip_serializing_if = "is_default")]
    pub case_insensitive: bool,
    /// Conditions on headers.
    #[serde(skip_serializing_if = "is_default")]
    pub header: Vec<HeaderMatch>,
    /// Conditions on parameters.
    #[serde(skip_serializing_if = "is_default")]
    pub query_param: Vec<QueryMatch>,
    /// Methods; all if empty.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "all_uppercase")]
    pub methods: Vec<String>,
}

/// Condition of a route on a header. One of the comparisons is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderMatch {
    /// Name of the header.
    pub name: String,
    /// Matches any value, as long as the name is present.
    #[serde(skip_serializing_if = "is_default")]
    pub present: bool,
    /// Matches if the value equals this text.
    #[serde(skip_serializing_if = "is_default")]
    pub exact: String,
    /// Matches if the value starts with this text.
    #[serde(skip_serializing_if = "is_default")]
    pub prefix: String,
    /// Matches if the value ends with this text.
    #[serde(skip_serializing_if = "is_default")]
    pub suffix: String,
    /// Regular expression for the value.
    #[serde(skip_serializing_if = "is_default")]
    pub regex: String,
    /// Negate the comparison.
    #[serde(skip_serializing_if = "is_default")]
    pub invert: bool,
}

/// Condition on a parameter. One of the comparisons is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryMatch {
    /// Name of the parameter.
    pub name: String,
    /// Matches any value, as long as the name is present.
    #[serde(skip_serializing_if = "is_default")]
    pub present: bool,
    /// Matches if the value equals this text.
    #[serde(skip_serializing_if = "is_default")]
    pub exact: String,
    /// Regular expression for the value.
    #[serde(skip_serializing_if = "is_default")]
    pub regex: String,
}

/// Target and changes of the requests of a route.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteDestination {
    /// Timeout for a request, including its retries. A negative value disables it.
    #[serde(skip_serializing_if = "is_default", serialize_with = "Nanos::as_text")]
    pub request_timeout: Nanos,
    /// Timeout for a request without activity. A negative value disables it.
    #[serde(skip_serializing_if = "is_default", serialize_with = "Nanos::as_text")]
    pub idle_timeout: Nanos,
    /// Service that gets the requests; defaults to the service that the entry is named after.
    #[serde(skip_serializing_if = "is_default")]
    pub service: String,
    /// Subset that gets the requests, as defined in the `service-resolver` of the service; empty
    /// for its default subset.
    #[serde(skip_serializing_if = "is_default")]
    pub service_subset: String,
    /// Namespace of the service; only `default` exists.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// Replacement of the matched part of the path.
    #[serde(skip_serializing_if = "is_default")]
    pub prefix_rewrite: String,
    /// Number of retries.
    #[serde(skip_serializing_if = "is_default")]
    pub num_retries: u64,
    /// Retry if connecting fails.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on_connect_failure: bool,
    /// Status codes that cause a retry.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on_status_codes: Vec<u64>,
    /// Envoy's conditions that cause a retry.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on: Vec<String>,
    /// Headers to add, replace or remove in requests.
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Option<HeaderChanges>,
    /// Headers to add, replace or remove in responses.
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Option<HeaderChanges>,
}

/// Changes of the headers in both directions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrafficChanges {
    /// Headers to add, replace or remove in requests.
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Option<HeaderChanges>,
    /// Headers to add, replace or remove in responses.
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Option<HeaderChanges>,
}

impl Route {
    /// Returns the conditions on requests.
    #[must_use]
    pub fn http(&self) -> Option<&HttpMatch> {
        self.condition.as_ref()?.http.as_ref()
    }
}

impl TrafficChanges {
    /// Creates the changes from the fields of a split, route or service.
    #[must_use]
    pub fn new(request: Option<&HeaderChanges>, response: Option<&HeaderChanges>) -> Self {
        let given = |changes: Option<&HeaderChanges>| {
            changes.filter(|changes| !is_default(*changes)).cloned()
        };
        Self { request_headers: given(request), response_headers: given(response) }
    }

    /// Returns these changes followed by others.
    #[must_use]
    pub fn then(mut self, later: &Self) -> Self {
        let pairs = [
            (&mut self.request_headers, &later.request_headers),
            (&mut self.response_headers, &later.response_headers),
        ];
        for (all, later) in pairs {
            let Some(HeaderChanges { add, set, remove }) = later.clone() else { continue };
            let all = all.get_or_insert_default();
            all.add.extend(add);
            all.set.extend(set);
            all.remove.extend(remove);
        }
        self
    }
}
