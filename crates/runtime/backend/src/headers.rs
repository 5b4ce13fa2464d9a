//! Headers that HTTP and gRPC have in common, apart from the [token](crate::token_header).

use http::HeaderMap;
use http::header::{HeaderName, USER_AGENT};
use telemetry::traces::Parent;

/// Returns the trace context of the caller.
#[must_use]
pub fn traceparent(headers: &HeaderMap) -> Option<Parent> {
    Parent::parse(headers.get(const { HeaderName::from_static("traceparent") })?.to_str().ok()?)
}

/// Returns the user agent of the caller; empty if it is missing or not ASCII.
#[must_use]
pub fn user_agent(headers: &HeaderMap) -> String {
    headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}
