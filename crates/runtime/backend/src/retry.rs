//! Retries of failed requests.

use std::time::Duration;

use budget::Backoff;
use server::request::{ErrorKind, RequestError};

/// Longest delay after a request has reached no working server. The router paces the attempts of
/// each request during an outage, so a longer delay would only postpone the recovery.
const OUTAGE_DELAY_MAX: Duration = Duration::from_secs(4);

/// Counts a failure, and returns the delay before the next attempt.
pub fn delay_after(error: &RequestError, backoff: &mut Backoff) -> Duration {
    let delay = backoff.advance();
    if error.is_outage() { delay.min(with_jitter(OUTAGE_DELAY_MAX)) } else { delay }
}

/// Returns whether the servers refused a request, so that a retry would have the same result.
#[must_use]
pub fn is_refusal(error: &RequestError) -> bool {
    matches!(error.kind, ErrorKind::BadRequest | ErrorKind::Denied | ErrorKind::NotFound)
}

/// Returns between half of a delay and all of it, so that callers that failed together do not
/// retry together.
#[must_use]
pub fn with_jitter(delay: Duration) -> Duration {
    delay.mul_f64(rand::random_range(0.5..1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outage_keeps_the_delay_short() {
        let mut backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(30));
        assert!(delay_after(&RequestError::no_leader(), &mut backoff) <= OUTAGE_DELAY_MAX);
        let overload = RequestError::new(ErrorKind::Busy, "overloaded");
        assert_eq!(delay_after(&overload, &mut backoff), backoff.max);
    }
}
