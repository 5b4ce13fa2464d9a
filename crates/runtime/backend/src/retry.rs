//! Retries of failed requests.

use std::time::Duration;

use server::request::{ErrorKind, RequestError};

/// Returns whether the servers refused a request, so that a retry would have the same result.
#[must_use]
pub fn is_refusal(error: &RequestError) -> bool {
    matches!(error.kind, ErrorKind::BadRequest | ErrorKind::Denied | ErrorKind::NotFound)
}

/// Returns the backoff after a failure that follows a number of others: `first`, doubled with each
/// of them, but at most `longest`.
#[must_use]
pub fn backoff(earlier_failures: u32, first: Duration, longest: Duration) -> Duration {
    first.saturating_mul(1 << earlier_failures.min(10)).min(longest)
}

/// Returns between half of a backoff and all of it, so that callers that failed together do not
/// retry together.
#[must_use]
pub fn with_jitter(backoff: Duration) -> Duration {
    backoff.mul_f64(rand::random_range(0.5..1.0))
}
