//! Tests of the route table.

use super::*;

fn route_of(path: &str) -> Option<(&'static str, String)> {
    match find(path.as_bytes()) {
        RouteMatch::Route(route, tail) => {
            Some((route.pattern, String::from_utf8_lossy(tail).into_owned()))
        }
        RouteMatch::AddSlash | RouteMatch::Nothing => None,
    }
}

#[test]
fn path_suffixes_follow_the_pattern() {
    assert_eq!(route_of("/v1/kv/a/b"), Some(("/v1/kv/", "a/b".to_owned())));
    assert_eq!(route_of("/v1/kv/"), Some(("/v1/kv/", String::new())));
    assert_eq!(
        route_of("/v1/catalog/node-services/n"),
        Some(("/v1/catalog/node-services/", "n".to_owned()))
    );
    assert_eq!(route_of("/v1/catalog/nodes/"), None);
    assert_eq!(route_of("/v1/nope"), None);
    assert_eq!(route_of("/v2/kv/a"), None);
    assert!(matches!(find(b"/v1/kv"), RouteMatch::AddSlash));
}

#[test]
fn every_route_stands_in_its_family_and_answers_something() {
    for (family, routes) in FAMILIES {
        for route in *routes {
            let below = route.pattern.trim_start_matches("/v1").trim_start_matches('/');
            assert!(below.starts_with(family), "{}", route.pattern);
            assert!(!route.endpoints.is_empty(), "{}", route.pattern);
            assert_eq!(route_of(route.pattern), Some((route.pattern, String::new())));
        }
    }
}
