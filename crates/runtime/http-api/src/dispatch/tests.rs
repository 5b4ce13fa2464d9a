//! Tests of the router.

use backend::acl_resolver::{AclResolver, ResolverSettings};
use backend::transfer::{Piece, Pull, Push};
use backend::{Backend, Pending, RequestHandler};
use model::{ServerId, Token};
use server::acl::Caller;
use server::request::acl::AclQuery;
use server::request::{self as rpc, Action, RequestError};

use super::*;
use crate::properties::{Pattern, Source};
use crate::standalone::StandaloneAgent;

fn request(method: &str, target: &str) -> Request {
    let request = Request::builder().method(method).uri(target).header("host", "localhost");
    request.body(Body::empty()).expect("a valid request")
}

#[test]
fn the_longest_pattern_selects_the_route() {
    for Route { pattern: Pattern { path: pattern, .. }, endpoints } in ROUTES {
        assert!(!endpoints.is_empty());
        let longer = ["", "x", "/", "/a/b"].map(|suffix| format!("{pattern}{suffix}"));
        for path in longer.iter().map(String::as_str).chain([&pattern[..pattern.len() - 1]]) {
            let matches = |it: &&str| path == *it || it.ends_with('/') && path.starts_with(*it);
            let patterns = ROUTES.iter().map(|route| route.pattern.path).filter(matches);
            let expected = patterns.max_by_key(|it| it.len());
            let selected = Route::find(path.as_bytes()).map(|(route, _)| route.pattern.path);
            assert_eq!(selected, expected, "{path}");
        }
    }
}

#[tokio::test]
async fn encoded_paths_have_the_same_routes_as_plain_ones() {
    let agent = StandaloneAgent::start().await;
    let api = Api::new(&agent.state);
    for route in ROUTES {
        for suffix in ["", "x", "/", "/a/b"] {
            let plain = format!("{}{suffix}", route.pattern.path);
            let encoded = format!("/%{:02X}{}", plain.as_bytes()[1], &plain[2..]);
            let one = api.handle(request("OPTIONS", &plain)).await;
            let other = api.handle(request("OPTIONS", &encoded)).await;
            assert_eq!((one.status(), one.headers()), (other.status(), other.headers()), "{plain}");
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
        ("OPTIONS", "/v1/kv/a%2F..%2Fb", 200, None),
        ("GET", "/v1/internal/ui/metrics-proxy/..%2Fa", 301, Some("/v1/internal/ui/a")),
        ("PUT", "/v1/acl/token/%73elf", 405, None),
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

#[tokio::test]
async fn no_route_accepts_a_write_from_another_origin() {
    let agent = StandaloneAgent::start().await;
    let api = Api::new(&agent.state);
    for (method, path) in crate::table().filter(|(method, _)| !method.is_safe()) {
        let mut request = request(method.as_str(), path);
        request.headers_mut().insert("origin", HeaderValue::from_static("http://other.example"));
        assert_eq!(api.handle(request).await.status(), 403, "{method} {path}");
    }
}

/// The leader has its own list, because it cannot trust the paths that agents send.
#[test]
fn the_leader_forwards_the_routes_for_the_data_of_consul() {
    for Route { pattern: Pattern { path, properties }, .. } in ROUTES {
        let is_data = properties.source != Source::Concord;
        assert_eq!(rpc::migration::is_forwarded(path), is_data, "{path}");
    }
}

/// Server that keeps the first action, and never responds.
#[derive(Default)]
struct Recorder(Mutex<Option<Action>>);

impl RequestHandler for Recorder {
    fn respond_immediately(&self, _: &rpc::Request) -> Option<Result<rpc::Response, RequestError>> {
        None
    }

    fn call(&self, request: rpc::Request) -> Pending<'_, rpc::Response> {
        self.0.lock().get_or_insert(request.action);
        Box::pin(std::future::pending())
    }

    fn pull(&self, _: ServerId, _: Pull) -> Pending<'_, Piece> {
        Box::pin(std::future::pending())
    }

    fn push(&self, _: ServerId, _: Push) -> Pending<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn caller(&self, _: &Token) -> Option<Caller> {
        Some(Caller::everything())
    }

    fn admission(&self) -> budget::AdmissionController {
        budget::AdmissionController::for_tests()
    }
}

#[tokio::test]
async fn http_and_rpc_agree_on_priority() {
    const ID: &str = "8b1247ac-91fc-4d71-9c2c-3b1a4d1f8e01";
    const QUERIES: &str = "dc=dc1 stale index=1 expanded acquire=a release=a consistent \
        consistent&index=1 consistent&recurse consistent&keys consistent&history \
        consistent&at-index=1 source=a&destination=b&by=source&name=a";
    let recorder = Arc::new(Recorder::default());
    let mut agent = StandaloneAgent::start().await;
    let state = Arc::get_mut(&mut agent.state).expect("the only reference");
    state.backend = Backend::new(Arc::clone(&recorder));
    let acls = ResolverSettings { enabled: true, ..*state.acl_resolver.settings() };
    state.acl_resolver = AclResolver::new(acls, "n1".into(), Arc::default(), state.backend.clone());
    let api = Api::new(&agent.state);
    let mut wrong = Vec::new();
    let all = ROUTES.iter().flat_map(|it| it.endpoints.iter().map(|one| (&it.pattern, one)));
    for (pattern, Endpoint { method, access, priority, .. }) in all {
        // The agent answers the other endpoints itself.
        let of_servers =
            [Access::Nothing, Access::Servers, Access::AclsEnabled, Access::PeeringEnabled];
        if !of_servers.contains(access) {
            continue;
        }
        let mut was_system = false;
        for query in QUERIES.split(' ') {
            let target = format!("{}{}?{query}", pattern.path, pattern.suffix().map_or("", |_| ID));
            let (head, _) = request(method.as_str(), &target).into_parts();
            let over_http = is_system(&head);
            let body = Body::from(if method == Method::GET { "" } else { "{}" });
            let handled = api.handle(Request::from_parts(head, body));
            drop(futures::FutureExt::now_or_never(tokio::task::unconstrained(handled)));
            let Some(action) = recorder.0.lock().take() else { continue };
            // The resolution of the token has its own priority, whatever the route is.
            if matches!(action, Action::Read(_, rpc::Query::Acl(AclQuery::CallerPermissions))) {
                continue;
            }
            // The servers do not receive these parameters with a request about the cluster.
            if matches!(action, Action::Cluster(_))
                && (query.contains("index") || query == "expanded")
            {
                continue;
            }
            was_system |= over_http;
            if over_http != (action.describe().priority == rpc::Priority::System) {
                wrong.push(format!("{method} {target}: its row and Action::describe differ"));
            }
        }
        if *priority != Priority::Normal && !was_system {
            wrong.push(format!("{method} {}: no request of this test has priority", pattern.path));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
