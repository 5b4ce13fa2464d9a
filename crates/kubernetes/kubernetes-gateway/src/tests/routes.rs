//! Attachment, rules and status of routes.

use model::Nanos;
use model::entry::{BackendKind, PathComparison, Protocol, TcpRoute};

use super::*;

#[test]
fn a_route_attaches_where_listeners_allow_it() {
    for (id, parent, host, refusal) in [
        (ROUTE, "sectionName: own", "a.b.shop.test", ""),
        (ROUTE, "port: 80", "*.test", ""),
        (ROUTE, "sectionName: own, port: 81", "a.shop.test", "NoMatchingParent"),
        (ROUTE, "port: 80", "shop.test", "NoMatchingListenerHostname"),
        ("TLSRoute shop/web", "port: 80", "a.shop.test", "NotAllowedByListeners"),
        ("HTTPRoute blue/web", "port: 80", "a.shop.test", "NotAllowedByListeners"),
        ("GRPCRoute blue/web", "port: 81", "a.test", ""),
        ("HTTPRoute unknown/web", "port: 81", "a.test", "NotAllowedByListeners"),
    ] {
        let mut world = World::new();
        world.set("Namespace /blue", "labels: {team: blue}");
        world.listeners(
            "[{name: own, port: 80, protocol: HTTP, hostname: '*.shop.test'}, \
              {name: teams, port: 81, protocol: HTTP, allowedRoutes: {namespaces: {from: Selector, \
               selector: {matchExpressions: [{key: private, operator: DoesNotExist}]}}}}]",
        );
        let parent = format!("{{name: edge, namespace: shop, {parent}}}");
        world
            .set(id, &format!("spec: {{parentRefs: [{parent}, {parent}], hostnames: ['{host}']}}"));
        let attached = world.settle().entries.len() - 1;
        assert_eq!(attached, usize::from(refusal.is_empty()), "{id} {parent}");
        assert_eq!(world.route_problems(id).trim_start_matches("Accepted=False/"), refusal);
        let listeners = world.status(GATEWAY)["listeners"].as_array().unwrap();
        assert_eq!(listeners.iter().filter(|it| it["attachedRoutes"] == 1).count(), attached);
    }
}

#[test]
fn the_status_of_other_controllers_remains() {
    let mut world = World::new();
    let foreign = json!({"controllerName": "example.com/other", "conditions": 7});
    world.route(ROUTE, TO_WEB);
    world.set(ROUTE, &format!("status: {{parents: [{foreign}]}}"));
    world.settle();
    assert_eq!(world.problems(ROUTE, "/parents/1"), "");
    world.documents.remove("GatewayClass /concord");
    assert!(world.settle().entries.is_empty());
    assert_eq!(world.status(ROUTE)["parents"], json!([foreign]));
}

#[test]
fn a_rule_with_an_unsupported_filter_fails_its_requests() {
    for filter in [
        "{type: ExternalAuth, externalAuth: {}}",
        "{type: ExtensionRef, extensionRef: {kind: RouteAuthFilter, name: jwt}}",
        "{type: CORS, cors: {denyOrigins: [a]}}",
        "{type: RequestHeaderModifier, requestHeaderModifier: {remove: [Host]}}",
        "{type: URLRewrite, urlRewrite: {}}, {type: RequestRedirect, requestRedirect: {}}",
    ] {
        let mut world = World::new();
        let web = "backendRefs: [{name: web, port: 80}]";
        let rule =
            format!("{{matches: [{{path: {{value: /admin}}}}], filters: [{filter}], {web}}}");
        let rules = world.rules(&format!("[{rule}, {{{web}}}]"));
        let targets = rules.iter().map(|it| (&*it.matches[0].path.value, it.services[0].kind));
        assert!(targets.eq([("/admin", BackendKind::Invalid), ("/", BackendKind::Endpoints)]));
        assert!(world.route_problems(ROUTE).contains("PartiallyInvalid=True"), "{filter}");
        assert_eq!(world.rules(&format!("[{rule}]")), rules[..1]);
        assert!(world.route_problems(ROUTE).starts_with("Accepted=False"), "{filter}");
    }
}

#[test]
fn unreadable_input_is_reported_and_matches_nothing() {
    let mut world = World::new();
    for condition in [
        "path: {type: RegularExpression, value: '('}",
        "path: {type: RegularExpression, value: ''}",
        "cookies: []",
    ] {
        assert!(world.rules(&format!("[{{matches: [{{{condition}}}]}}]")).is_empty());
        assert_eq!(world.route_problems(ROUTE), "Accepted=False/UnsupportedValue");
    }
    world.route(ROUTE, &format!("hostnames: 7, {TO_WEB}"));
    assert!(entries::<HttpRoute>(&world.settle()).is_empty());
    assert_eq!(world.route_problems(ROUTE), "Accepted=False/UnsupportedValue");
    world.rules("[{sessionPersistence: {}}]");
    assert_eq!(world.route_problems(ROUTE), "concord.dev/Effective=False/UnsupportedField");
}

#[test]
fn an_invalid_expression_closes_only_the_requests_that_it_can_mean() {
    let mut world = World::new();
    let mut closed = |condition: &str| {
        let rules = world.rules(&format!("[{{matches: [{{{condition}}}]}}]"));
        assert_eq!(world.route_problems(ROUTE), "Accepted=False/UnsupportedValue");
        rules.first().map(|it| it.matches[0].clone())
    };
    assert_eq!(closed("path: {type: RegularExpression, value: '/[[:ALPHA:]]+'}"), None);
    let found = closed("path: {type: RegularExpression, value: '/admin/[[:ALPHA:]]+'}").unwrap();
    assert_eq!((found.path.comparison, &*found.path.value), (PathComparison::Regex, "/admin/.*"));
    let found = closed("path: {type: RegularExpression, value: '/admin(?!/help|/x)'}").unwrap();
    assert_eq!(found.path.value, "/admin.*");
    let found = closed("headers: [{type: RegularExpression, name: a, value: '('}]").unwrap();
    assert_eq!(found.headers[0].comparison, model::entry::HeaderComparison::Present);
    let token = "{type: ExtensionRef, extensionRef: {kind: RouteAuthFilter, name: jwt}}";
    let path = "{type: RegularExpression, value: '.*/(?!ok).*'}";
    let rules = world.rules(&format!("[{{matches: [{{path: {path}}}], filters: [{token}]}}]"));
    assert_eq!(rules[0].matches[0].path.value, "(?:.*)");
    assert!(rules[0].filters.ext_authz.is_some(), "other rules must not get its requests");
}

#[test]
fn a_route_that_the_pods_have_closed_says_so() {
    let mut world = World::new();
    world.route(ROUTE, TO_WEB);
    world.route("HTTPRoute shop/web2", TO_WEB);
    let (_, name) = world.settle().entries.into_keys().find(|it| it.1.contains(".web2")).unwrap();
    world.state.problem = Some(format!("Envoy rejected the routes {name}: invalid"));
    world.settle();
    assert_eq!(world.route_problems("HTTPRoute shop/web2"), "Accepted=False/UnsupportedValue");
    assert_eq!(world.route_problems(ROUTE), "");
}

#[test]
fn filters_keep_their_meaning() {
    let rules = World::new().rules(
        "[{timeouts: {request: 1m, backendRequest: 500ms}, filters: [ \
            {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: A, value: '%HOSTNAME%'}]}}, \
            {type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: ''}}}, \
            {type: RequestMirror, requestMirror: {backendRef: {name: gone, port: 80}}}, \
            {type: RequestMirror, requestMirror: {backendRef: {name: web, port: 80}, \
                                                  fraction: {numerator: 1, denominator: 8}}}]}, \
          {filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 308}}]}]",
    );
    let filters = &rules[0].filters;
    assert_eq!(filters.headers[0].set.as_ref().unwrap()["a"], "%%HOSTNAME%%");
    assert_eq!(filters.url_rewrite.as_ref().unwrap().path, "/");
    assert_eq!(Vec::from_iter(filters.mirrors.iter().map(|it| it.percent)), [Some(12.5)]);
    let timeouts = filters.timeout_filter.as_ref().unwrap();
    assert_eq!(timeouts.request_timeout, Nanos(60_000_000_000));
    assert_eq!(timeouts.backend_timeout, Nanos(500_000_000));
    assert_eq!(rules[1].filters.redirect.as_ref().unwrap().status_code, 308);
    assert!(rules[1].services.is_empty());
}

#[test]
fn each_standard_field_of_a_rule_is_supported() {
    let mut world = World::new();
    let rules = world.rules(
        "[{name: all, matches: [{path: {type: PathPrefix, value: /v2}, method: GET, \
             headers: [{type: Exact, name: a, value: first}, {name: A, value: second}], \
             queryParams: [{type: RegularExpression, name: q, value: 'a+'}]}], \
           filters: [{type: CORS, cors: {allowOrigins: ['*'], allowMethods: [GET], allowHeaders: [a], \
                                         exposeHeaders: [b], allowCredentials: true, maxAge: 5}}, \
             {type: URLRewrite, urlRewrite: {hostname: a.test}}, \
             {type: RequestMirror, requestMirror: {backendRef: {name: web, port: 80}, percent: 5}}], \
           backendRefs: [{group: '', kind: Service, namespace: shop, name: web, port: 80, weight: 1, \
             filters: [{type: ResponseHeaderModifier, \
                        responseHeaderModifier: {add: [{name: a, value: b}], remove: [c]}}]}]}, \
          {filters: [{type: RequestRedirect, requestRedirect: {hostname: a.test, port: 81, \
             path: {type: ReplaceFullPath, replaceFullPath: /new}}}]}]",
    );
    assert_eq!(world.route_problems(ROUTE), "");
    let condition = &rules[0].matches[0];
    assert!(condition.path.whole_segments && condition.method == "GET");
    assert_eq!(Vec::from_iter(condition.headers.iter().map(|it| &it.value)), ["first"]);
    assert_eq!(*rules[0].services[0].response_filters.headers[0].remove, ["c"]);
    assert_eq!(rules[1].filters.redirect.as_ref().unwrap().full_path, "/new");
}

#[test]
fn grpc_methods_become_paths() {
    let mut world = World::new();
    world.route(
        "GRPCRoute shop/web",
        "rules: [{backendRefs: [{name: web, port: 80}], matches: [ \
           {method: {service: shop.Cart, method: Add}}, {method: {service: shop.Cart}}, \
           {method: {method: Add}}, {method: {type: RegularExpression, method: '^Add|Get$'}}]}]",
    );
    let routes = entries::<HttpRoute>(&world.settle());
    let rule = &routes[0].rules[0];
    let paths =
        rule.matches.iter().map(|it| (it.path.comparison, &*it.path.value, it.headers.len()));
    assert!(paths.eq([
        (PathComparison::Exact, "/shop.Cart/Add", 0),
        (PathComparison::Prefix, "/shop.Cart", 0),
        (PathComparison::Prefix, "/", 1),
        (PathComparison::Regex, "/(?:[^/]+)/(?:Add|Get)", 0),
    ]));
    assert_eq!(rule.services[0].protocol, Some(Protocol::Grpc));
    assert!(rule.filters.timeout_filter.as_ref().unwrap().no_request_timeout);
}

#[test]
fn the_oldest_tcp_route_wins_and_the_other_says_so() {
    let mut world = World::new();
    world.listeners("[{name: db, port: 5432, protocol: TCP}]");
    world.route("TCPRoute shop/old", TO_WEB);
    world.route("TCPRoute shop/new", TO_WEB);
    let routes = entries::<TcpRoute>(&world.settle());
    assert!(routes[0].priority > routes[1].priority);
    assert_eq!(world.route_problems("TCPRoute shop/old"), "");
    assert_eq!(world.route_problems("TCPRoute shop/new"), "concord.dev/Effective=False/Shadowed");
}

#[test]
fn a_refused_entry_is_reported_and_has_a_closed_form() {
    let mut world = World::new();
    world.route(ROUTE, TO_WEB);
    let (key, entry) = world.settle().entries.pop_last().unwrap();
    let replacement = closed(&entry).unwrap();
    let [open, closed] = [&entry, &replacement].map(|it| &it.get::<HttpRoute>().unwrap().rules[0]);
    assert_eq!((&closed.matches, closed.services[0].kind), (&open.matches, BackendKind::Invalid));
    world.unwritten.insert(key, "too large ".repeat(10_000));
    world.settle();
    assert_eq!(world.route_problems(ROUTE), "Accepted=False/Pending");
    assert!(world.status(ROUTE).to_string().len() < 32_768);
}

#[test]
fn a_change_among_a_thousand_routes_leaves_the_others_alone() {
    let mut world = World::new();
    for number in 0..1000 {
        world.route(&format!("HTTPRoute shop/r{number}"), TO_WEB);
    }
    let (before, _) = world.pass();
    world.documents.remove("HTTPRoute shop/r0");
    world.route("HTTPRoute shop/r7", "rules: [{}]");
    let (after, statuses) = world.pass();
    let changed =
        before.entries.iter().filter(|(key, entry)| after.entries.get(key) != Some(entry));
    let expected = ["dc1.shop.r0--httproute_shop-edge", "dc1.shop.r7--httproute_shop-edge"];
    assert_eq!(Vec::from_iter(changed.map(|(_, entry)| &entry.name)), expected);
    assert_eq!(statuses, [GATEWAY, "HTTPRoute shop/r7"]);
    assert_eq!(before.endpoints, after.endpoints);
}
