//! Concurrent requests.

use futures::{StreamExt as _, TryStreamExt as _, stream};

/// Maximum number of concurrent requests.
pub(super) const REQUESTS_MAX: usize = 32;

/// Sends requests, and returns their results in the same order. Stops at the first error.
pub(super) async fn send_all<T, E>(
    requests: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    stream::iter(requests).buffered(REQUESTS_MAX).try_collect().await
}
