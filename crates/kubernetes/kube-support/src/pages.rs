//! Lists that are too large for the memory of the operator, such as the pods of a DaemonSet.

use std::fmt::Debug;

use kube::Api;
use kube::api::ListParams;
use serde::de::DeserializeOwned;

/// Number of objects in one response, which is in memory as a whole.
const PAGE_SIZE: u32 = 200;

/// Lists objects page by page, and keeps only what `project` returns for them. A query with a limit
/// reads a single page.
///
/// # Errors
/// Fails if any request fails, so that a missing page never looks like missing objects.
pub async fn list_projected<K: Clone + Debug + DeserializeOwned, T>(
    api: &Api<K>,
    query: &ListParams,
    mut project: impl FnMut(K) -> Option<T>,
) -> kube::Result<Vec<T>> {
    let mut next = query.clone().limit(query.limit.unwrap_or(PAGE_SIZE));
    let mut values = Vec::new();
    loop {
        let page = api.list(&next).await?;
        values.extend(page.items.into_iter().filter_map(&mut project));
        next.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if next.continue_token.is_none() || query.limit.is_some() {
            return Ok(values);
        }
    }
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use k8s_openapi::api::core::v1::Pod;
    use kube::client::Body;
    use serde_json::json;

    use super::*;

    const PODS: u32 = 20_000;

    /// Counts the pods of an API server that fails for the page at `broken`.
    async fn count(query: ListParams, broken: Option<u32>) -> Option<usize> {
        let server = tower::service_fn(move |request: Request<Body>| {
            let number = |key: &str| {
                let mut pairs = request.uri().query()?.split('&');
                pairs.find_map(|pair| pair.strip_prefix(key)?.parse::<u32>().ok())
            };
            let start = number("continue=").unwrap_or(0);
            let end = start + number("limit=").expect("each request has a limit");
            let token = if end < PODS { end.to_string() } else { String::new() };
            let items = Vec::from_iter((start..end).map(|_| json!({})));
            let page = json!({"metadata": {"continue": token}, "items": items}).to_string();
            let response =
                Response::builder().status(if broken == Some(start) { 410 } else { 200 });
            std::future::ready(response.body(Body::from(page.into_bytes())))
        });
        let api = Api::<Pod>::all(kube::Client::new(server, "default"));
        Some(list_projected(&api, &query, |_| Some(())).await.ok()?.len())
    }

    #[tokio::test]
    async fn a_large_list_is_read_in_pages_or_not_at_all() {
        assert_eq!(count(ListParams::default(), None).await, Some(PODS as usize));
        assert_eq!(count(ListParams::default(), Some(PAGE_SIZE)).await, None);
        assert_eq!(count(ListParams::default().limit(20), None).await, Some(20));
    }
}
