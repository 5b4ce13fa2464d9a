//! Tests with a model of Envoy that rejects each route with the text `bad`.

use super::*;
use crate::Limit;
use crate::resource::Version;
use crate::session::Rejection;

fn route(name: &str, condition: &Json, cluster: &str) -> Json {
    json!({"name": name, "match": condition, "route": {"cluster": cluster}})
}

fn expression(pattern: &str) -> Json {
    json!({"safe_regex": {"regex": pattern}})
}

fn table(routes: &[Json]) -> Json {
    json!({"name": "t", "virtual_hosts": [{"name": "*", "domains": ["*"], "routes": routes}]})
}

fn ordinary(count: usize) -> Vec<Json> {
    let of = |at| route(&format!("dc1.shop.r{at}"), &json!({"prefix": format!("/{at}")}), "web");
    (0..count).map(of).collect()
}

/// Returns the first table that Envoy accepts, and the number of its rejections before that.
fn settle(search: &mut Search, table: &Json) -> (Json, usize) {
    for rejections in 0.. {
        let (changed, next) = search.next(table);
        *search = next;
        let sent = changed.unwrap_or_else(|| table.clone());
        let last = list(&sent, "virtual_hosts").last().unwrap();
        let is_bad = |(_, it): (&str, &Json)| it.to_string().contains("bad");
        let reason = if pieces(&sent).any(is_bad) {
            // Envoy can repeat the whole table.
            format!("invalid: {sent}")
        } else if last["name"] == "probe" {
            format!("Duplicate entry of domain {}", last["domains"][0].as_str().unwrap())
        } else {
            assert!(!search.accept());
            return (sent, rejections);
        };
        assert!(search.has_suspects());
        search.reject(&Rejection { version: Version::parse("1"), reason });
    }
    unreachable!()
}

fn routes(table: &Json) -> &[Json] {
    list(&table["virtual_hosts"][0], "routes")
}

#[test]
fn any_number_of_rejected_routes_leaves_all_others() {
    let mut all = ordinary(200);
    all.iter_mut().step_by(5).for_each(|it| it["route"]["cluster"] = "bad".into());
    let mut search = Search::default();
    let (accepted, _) = settle(&mut search, &table(&all));
    assert_eq!((routes(&accepted).len(), search.rejections().count()), (200, 40));
    for (at, (found, given)) in routes(&accepted).iter().zip(&all).enumerate() {
        assert_eq!(found["match"], given["match"]);
        assert_eq!(found == given, at % 5 != 0, "{found}");
    }
    assert_eq!(settle(&mut search, &table(&ordinary(200))), (table(&ordinary(200)), 0));
    assert_eq!(search.rejections().count(), 0);
}

#[test]
fn a_new_route_is_found_at_once_and_an_old_one_by_halving() {
    let mut all = ordinary(1000);
    let mut search = Search::default();
    settle(&mut search, &table(&all));
    all[700]["route"]["cluster"] = "bad".into();
    assert_eq!(settle(&mut search, &table(&all)).1, 3);
    assert!(settle(&mut Search::default(), &table(&all)).1 < 40);
}

#[test]
fn a_rejected_condition_closes_what_is_known_of_its_requests() {
    let of_header = |matcher: Json| json!({"prefix": "/", "headers": [matcher]});
    let present = of_header(json!({"name": "x", "present_match": true}));
    for (given, expected) in [
        (expression("/admin/(bad)"), Some(json!({"prefix": "/admin/"}))),
        (expression("/admin(bad|x)"), Some(json!({"prefix": "/admin"}))),
        (expression("/(bad)"), None),
        (of_header(json!({"name": "x", "string_match": expression("bad")})), Some(present)),
        (
            json!({"path": "/a", "query_parameters": [{"name": "bad"}]}),
            Some(json!({"path": "/a", "query_parameters": []})),
        ),
    ] {
        let (accepted, _) = settle(&mut Search::default(), &table(&[route("a", &given, "web")]));
        assert_eq!(routes(&accepted).first().map(|it| &it["match"]), expected.as_ref(), "{given}");
    }
    let claims = |name: &str| {
        let rules = json!({"policies": {name: {"permissions": [{"any": true}]}}});
        json!({crate::api_gateway::CLAIMS_FILTER: {"rbac": {"rules": rules}}})
    };
    for (field, value, expected) in [
        ("typed_per_filter_config", claims("jwt"), everything()),
        ("direct_response", json!({"status": 501}), everything()),
        ("typed_per_filter_config", claims("inherited"), json!({"prefix": "/shop/"})),
    ] {
        let mut given = route("a", &expression("/shop/(bad)"), "web");
        given[field] = value;
        let (accepted, _) = settle(&mut Search::default(), &table(&[given]));
        assert_eq!(routes(&accepted)[0]["match"], expected);
    }
}

#[test]
fn the_owner_of_large_expressions_loses_its_routes_and_no_other() {
    let id = expression("/users/[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}");
    // One honest entry is larger than each of the others.
    let honest = vec![route("dc1.shop.users", &id, "web"); 5000];
    let large = expression(&format!("/large/{}", "[^/]{1000}".repeat(100)));
    let hostile = (0..100).map(|at| route(&format!("dc1.other.r{at}"), &large, "web"));
    let limited = |routes: Vec<Json>| {
        let mut tables = [table(&routes)];
        let ((), omitted) = Limit::Full(1 << 30).run(|| limit_memory(&mut tables)).unwrap();
        (tables[0].take(), omitted.concat())
    };
    assert_eq!(limited(honest.clone()), (table(&honest), String::new()));
    let (found, omitted) = limited(honest.iter().cloned().chain(hostile).collect());
    assert!(routes(&found).starts_with(&honest) && omitted.starts_with("dc1.other.r"), "{omitted}");
    assert!(expression_bytes(&found, &mut HashMap::new()) <= GATEWAY_ROUTES_BYTES_MAX);
    assert!(routes(&found).iter().any(|it| it["match"]["prefix"] == "/large/"));
}
