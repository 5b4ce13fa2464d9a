//! Tests of the router.

use axum::body::{Body, to_bytes};
use axum::routing::any;

use super::layers::ROUTED_BYTES;
use super::*;
use crate::standalone::StandaloneAgent;

fn request(method: &str, target: &str) -> Request {
    let request = Request::builder().method(method).uri(target).header("host", "localhost");
    request.body(Body::empty()).expect("a valid request")
}

#[tokio::test]
async fn the_longest_pattern_selects_the_route() {
    let mut router = Router::new();
    for route in ROUTES {
        assert!(route.pattern.len() < ROUTED_BYTES && !route.endpoints.is_empty());
        for path in route.router_paths() {
            router = router.route(&path, any(move || async move { route.pattern }));
        }
    }
    for Route { pattern, .. } in ROUTES {
        let longer = ["", "x", "/", "/a/b"].map(|suffix| format!("{pattern}{suffix}"));
        for path in longer.iter().map(String::as_str).chain([&pattern[..pattern.len() - 1]]) {
            let matches = |it: &&str| path == *it || it.ends_with('/') && path.starts_with(*it);
            let patterns = ROUTES.iter().map(|route| route.pattern).filter(matches);
            let expected = patterns.max_by_key(|it| it.len()).unwrap_or_default();
            let Ok(response) = router.clone().oneshot(request("GET", path)).await;
            let selected = to_bytes(response.into_body(), ROUTED_BYTES).await.expect("a body");
            assert_eq!(selected, expected, "{path}");
        }
    }
}

#[test]
fn path_suffixes_follow_the_pattern() {
    let route = ROUTES.iter().find(|route| route.pattern == "/v1/kv/").expect("a route");
    assert_eq!(DecodedPath("/v1/kv/a/b".into()).suffix(route), b"a/b");
    assert_eq!(DecodedPath("/v1/kv/".into()).suffix(route), b"");
}

#[tokio::test]
async fn routes_apply_to_decoded_paths() {
    let agent = StandaloneAgent::start().await;
    let api = Api::new(&agent.state);
    let long = format!("/v1/kv/{}", "{".repeat(30_000));
    for (method, target, status, location) in [
        ("GET", "/v1/agent/version", 200, None),
        ("GET", "/v1%2Fagent/%76ersion", 200, None),
        ("HEAD", "/v1/agent/version", 405, None),
        ("OPTIONS", "/v1/kv/%FF", 200, None),
        ("OPTIONS", "/v1/kv/a//b", 200, None),
        ("OPTIONS", long.as_str(), 200, None),
        ("OPTIONS", "*", 200, None),
        ("GET", "/", 200, None),
        ("GET", "/v1/kv?keys", 301, Some("/v1/kv/?keys")),
        ("GET", "/v1/kv//a?raw", 301, Some("/v1/kv/a?raw")),
        ("GET", "//v1/kv/a", 301, Some("/v1/kv/a")),
        ("GET", "/v1/kv/a/../b", 301, Some("/v1/kv/b")),
        ("GET", "/v1/kv/%zz", 400, None),
        ("GET", "/v1/catalog/nodes/", 404, None),
        ("GET", "/v1/nope", 404, None),
        ("GET", "/v2/kv/a", 404, None),
    ] {
        let response = api.handle(request(method, target)).await;
        let found = response.headers().get("location").and_then(|it| it.to_str().ok());
        assert_eq!((response.status().as_u16(), found), (status, location), "{method} {target}");
    }
}
