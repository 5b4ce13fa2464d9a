//! Tests of the router.

use super::*;
use crate::standalone::StandaloneAgent;

fn request(method: &str, target: &str) -> Request {
    let request = Request::builder().method(method).uri(target).header("host", "localhost");
    request.body(Body::empty()).expect("a valid request")
}

#[test]
fn the_longest_pattern_selects_the_route() {
    for Route { pattern, endpoints } in ROUTES {
        assert!(!endpoints.is_empty());
        let longer = ["", "x", "/", "/a/b"].map(|suffix| format!("{pattern}{suffix}"));
        for path in longer.iter().map(String::as_str).chain([&pattern[..pattern.len() - 1]]) {
            let matches = |it: &&str| path == *it || it.ends_with('/') && path.starts_with(*it);
            let patterns = ROUTES.iter().map(|route| route.pattern).filter(matches);
            let expected = patterns.max_by_key(|it| it.len());
            let selected = Route::find(path.as_bytes()).map(|(route, _)| route.pattern);
            assert_eq!(selected, expected, "{path}");
        }
    }
}

#[test]
fn path_suffixes_follow_the_pattern() {
    for suffix in [&b"a/b"[..], b"", b"\xff{a}"] {
        let path = [&b"/v1/kv/"[..], suffix].concat();
        assert_eq!(Route::find(&path).map(|(_, suffix)| suffix), Some(suffix));
    }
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
