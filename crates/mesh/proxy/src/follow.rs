//! Follows resources of the agent's API with blocking queries.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use budget::Backoff;
use client::QueryOptions;
use model::CheckServiceNode;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use crate::api::Api;
use crate::limits::{OUTAGE_DELAY_MAX, RETRY};

/// A resource of the API.
pub struct Resource<'a> {
    /// Path without the name.
    pub path: &'a str,
    /// Name below the path; may be empty.
    pub name: &'a str,
    /// Parameters of the query.
    pub parameters: &'a [(&'a str, &'a str)],
    /// Datacenter; empty for the datacenter of the agent.
    pub datacenter: &'a str,
}

/// Passes each new state of a resource to `take`, and never returns. While the agent is
/// unreachable, the last state remains. A resource that does not exist is decoded from `null`.
pub async fn follow<T: DeserializeOwned>(
    client: &Api,
    resource: Resource<'_>,
    mut take: impl FnMut(T),
) {
    let path = resource.path;
    let name = resource.name;
    follow_text(client, resource, |json| match serde_json::from_slice(json) {
        Ok(value) => take(value),
        Err(error) => {
            tracing::warn!(target: "agent::proxy", path, name, %error, "cannot decode a response");
        }
    })
    .await;
}

/// Counts a failed request, and returns the delay before the next one.
pub fn delay_after(error: &client::Error, backoff: &mut Backoff) -> Duration {
    let delay = backoff.advance();
    if error.status().is_some_and(|status| status < 500) {
        return delay;
    }
    delay.min(OUTAGE_DELAY_MAX.mul_f64(rand::random_range(0.75..1.0)))
}

/// Returns the valid rows of a response of `/v1/health`, one at a time.
pub fn rows(json: &[u8]) -> impl Iterator<Item = CheckServiceNode> {
    let items = model::json_items(json).unwrap_or_default().into_iter();
    items.filter_map(|row| serde_json::from_slice(row).ok())
}

/// Like [`follow`] without decoding, for lists, whose size others decide.
pub async fn follow_text(client: &Api, resource: Resource<'_>, mut take: impl FnMut(&[u8])) {
    let Resource { path, name, parameters, datacenter } = resource;
    let mut options = QueryOptions { datacenter: datacenter.to_owned(), ..QueryOptions::default() };
    let mut backoff = RETRY;
    let (hasher, mut last) = (RandomState::new(), None);
    loop {
        match client.read_text(path, name, parameters, &options).await {
            Ok(found) => {
                backoff = RETRY;
                // Servers that were rebuilt can have other data at the same index.
                let hash = hasher.hash_one(&found.rows);
                let is_other = last.replace(hash) != Some(hash);
                if options.advance(found.index) || is_other {
                    take(&found.rows);
                }
                if options.index == 0 {
                    sleep(RETRY.first).await;
                }
            }
            Err(error) => {
                options.index = 0;
                let retry_in = delay_after(&error, &mut backoff);
                tracing::warn!(target: "agent::proxy", path, name, %error, ?retry_in, "cannot ask the agent, will retry");
                sleep(retry_in).await;
            }
        }
    }
}
