//! Follows instances in the catalog.

use std::collections::BTreeSet;

use client::{Error, InstanceChanges};
use model::CheckServiceNode;
use parking_lot::Mutex;
use proxy::Api;
use proxy::follow::{Resource, delay_after, follow_text};
use proxy::limits::RETRY;
use tokio::time::{sleep, timeout};

use crate::limits::LISTING_TIME;
use crate::pods::read_all;

/// Filters whose streams have ended, and have had no result since.
pub(crate) type Interrupted = Mutex<BTreeSet<&'static str>>;

/// Passes the changes of the instances that match a filter to `take`, and never returns. While the
/// agent is unreachable, the last state remains.
pub(crate) async fn follow<T>(
    client: &Api,
    interrupted: &Interrupted,
    filter: &'static str,
    read: fn(&CheckServiceNode) -> Option<T>,
    mut take: impl FnMut(InstanceChanges<T>),
) {
    let mut take = |changes| {
        interrupted.lock().remove(filter);
        take(changes);
    };
    let mut backoff = RETRY;
    loop {
        let mut has_worked = false;
        let stream = client.attempt(|client| {
            client.follow_changes(
                filter,
                |row| read(&row),
                |changes| {
                    has_worked = true;
                    take(changes);
                },
            )
        });
        let Some(Err(error)) = Box::pin(stream).await else { continue };
        tracing::warn!(target: "agent::proxy", %error, "a stream of instances has ended, will retry");
        interrupted.lock().insert(filter);
        if has_worked {
            backoff = RETRY;
        }
        if has_worked || !matches!(error, Error::Broken { .. }) {
            sleep(delay_after(&error, &mut backoff)).await;
            continue;
        }
        // An agent can lack the memory for a stream, and still answer blocking queries.
        let parameters = &[("filter", filter)];
        let resource =
            Resource { path: "/v1/health/services", name: "", parameters, datacenter: "" };
        let lists = follow_text(client, resource, |json| take(read_all(json, read)));
        // The lists only end with the timeout.
        let _ = timeout(LISTING_TIME, lists).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_stream_that_fails_is_noted() {
        let agent = Api::from(client::Client::new("http://127.0.0.1:1").expect("an address"));
        let interrupted = Interrupted::default();
        let noted = timeout(Duration::from_secs(120), async {
            while !interrupted.lock().contains("filter") {
                sleep(Duration::from_millis(10)).await;
            }
        });
        tokio::select! {
            () = Box::pin(follow(&agent, &interrupted, "filter", |_| Some(()), drop)) => {}
            noted = noted => noted.expect("an interruption"),
        }
    }
}
