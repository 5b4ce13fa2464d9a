//! Times in the status of a resource.

/// Formats a time as in the status.
pub fn time_text(seconds: i64) -> String {
    k8s_openapi::jiff::Timestamp::from_second(seconds)
        .map(|time| time.to_string())
        .unwrap_or_default()
}

/// Parses a time from the status, in seconds since 1970; 0 if it is invalid.
pub fn time_seconds(text: &str) -> i64 {
    text.parse::<k8s_openapi::jiff::Timestamp>().map_or(0, k8s_openapi::jiff::Timestamp::as_second)
}
