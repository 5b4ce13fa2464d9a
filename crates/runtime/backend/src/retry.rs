//! Retries of failed requests.
//!
//! A backoff protects servers that refuse requests. After an outage, it only delays the recovery.
//! Each backoff that can outlast an outage therefore uses [`pause`], which ends with the outage.

use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use server::request::{ErrorKind, RequestError};
use tokio::time::{sleep, timeout};

/// Longest interval between two checks for the end of an outage. The jitter spreads the retries.
const OUTAGE_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Waits for `delay`. If the servers are down at the start, it ends as soon as they are back.
pub async fn pause<F: Future<Output = bool>>(delay: Duration, are_down: impl Fn() -> F) {
    // The caller tries again in both cases.
    let _ = timeout(delay, end_of_outage(are_down)).await;
}

/// Waits until the servers are back. Never returns if they are not down.
async fn end_of_outage<F: Future<Output = bool>>(are_down: impl Fn() -> F) {
    if !are_down().await {
        return pending().await;
    }
    loop {
        sleep(with_jitter(OUTAGE_CHECK_INTERVAL)).await;
        if !are_down().await {
            return;
        }
    }
}

/// An agent's knowledge of whether it reaches a leader. The default never knows of an outage.
#[derive(Clone)]
pub struct Outage(Arc<dyn Fn() -> bool + Send + Sync>);

impl Default for Outage {
    fn default() -> Self {
        Self::new(|| false)
    }
}

impl Outage {
    /// Creates it from a function that returns whether the servers are down, without waiting.
    pub fn new(are_down: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(are_down))
    }

    /// See [`pause`].
    pub async fn pause(&self, delay: Duration) {
        pause(delay, || ready((self.0)())).await;
    }

    /// Waits until the servers are back. Never returns if they are not down.
    pub async fn end(&self) {
        end_of_outage(|| ready((self.0)())).await;
    }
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
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_backoff_ends_with_an_outage_and_otherwise_lasts() {
        let seconds = async |outage| {
            let start = Instant::now();
            let outage = Outage::new(move || start.elapsed().as_secs() < outage);
            outage.pause(Duration::from_secs(180)).await;
            start.elapsed().as_secs()
        };
        assert!((20..=23).contains(&seconds(20).await));
        assert_eq!([seconds(0).await, seconds(999).await], [180, 180]);
    }
}
