//! Neither a caller nor the owner of a route exhausts or closes a shared gateway.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};
use tests::proxies::{RunningEnvoy, register};
use tests::{Agent, Program, eventually, http};

use crate::gateway_isolation::{gateway, plain, route, to_api, until_rejection, with};
use crate::gateways::{EDGE, Edge};
use crate::{GRPC, TIMEOUT, entry, grpc, set_entry};

const MEMORY: u64 = 96 << 20;

/// Starts a gateway with little memory, which answers `/moved` itself.
fn small_gateway() -> Edge {
    platform::raise_open_files(8192).expect("a higher limit");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    let address = agent.address().port(8444).to_string();
    let limit = format!("-memory-limit={MEMORY}");
    let flags = ["-gateway=api", "-register", "-service", EDGE, "-address", &address, &limit];
    let mut moved = route("moved", "/moved", &json!([]));
    moved["Rules"][0]["Filters"] = json!({"Redirect": {"Path": "/"}});
    let edge = Edge::start_on(agent, &flags, &[gateway(&[plain("a", "")]), to_api("all"), moved]);
    edge.until("http://x:8080/", &[], "api / 200");
    edge
}

/// Opens connections, and sends the start of a request with a header of this size on each.
fn unfinished(edge: &Edge, count: usize, bytes: usize) -> Vec<TcpStream> {
    let head = format!("GET /moved HTTP/1.1\r\nhost: x\r\ncookie: {}", "a".repeat(bytes));
    let open = |_| {
        let mut stream = TcpStream::connect(edge.agent.address().port(8080)).ok()?;
        stream.write_all(head.as_bytes()).ok().map(|()| stream)
    };
    (0..count).filter_map(open).collect()
}

/// Returns the sum of the metrics whose names match a pattern, and their number.
fn metrics(edge: &Edge, admin: u16, pattern: &str) -> (u64, usize) {
    let path = format!("/stats?filter={pattern}");
    let text = http::request(edge.agent.address().port(admin), "GET", &path, &[], b"");
    let text = text.expect("metrics").text();
    let values = text.lines().filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok());
    (values.sum(), text.lines().count())
}

#[test]
fn unfinished_requests_are_ended_before_they_exhaust_the_memory() {
    let edge = small_gateway();
    let _attack = unfinished(&edge, 2500, 58_000);
    assert_eq!(edge.get("http://x:8444/ready", &[]), "LIVE\n 200");
    eventually("the gateway frees memory", TIMEOUT, || {
        // Without pressure, neither happens within five minutes.
        let (ended, _) = metrics(&edge, 19001, "downstream_rq_(idle_timeout|overload_close)");
        let memory = http::request(edge.agent.address().port(19001), "GET", "/memory", &[], b"")?;
        let used = memory.json()["allocated"].as_str().and_then(|it| it.parse::<u64>().ok());
        let is_safe = ended > 0 && used.is_some_and(|used| used < MEMORY / 5 * 4);
        is_safe.then_some(()).ok_or(format!("{ended} ended, {used:?} bytes"))
    });
    edge.until("http://x:8080/", &[], "api / 200");
    let listeners = edge.agent.get_json(&format!("/v1/agent/connect/proxy/{EDGE}")).to_string();
    assert!(listeners.contains(r#""request_headers_timeout":"30s""#), "{listeners}");
}

#[test]
fn slow_callers_that_fit_into_the_memory_are_all_served() {
    let edge = small_gateway();
    let mut callers = unfinished(&edge, 1000, 4000);
    assert_eq!(callers.len(), 1000);
    assert_eq!(edge.get("http://x:8080/", &[]), "api / 200");
    for caller in &mut callers {
        caller.write_all(b"\r\n\r\n").expect("an open connection");
    }
    for caller in &mut callers {
        let mut status = [0; 12];
        caller.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        caller.read_exact(&mut status).expect("a response");
        assert_eq!(&status, b"HTTP/1.1 302");
    }
}

#[test]
fn many_rejected_routes_close_only_themselves() {
    // Only Envoy knows this limit of routers.
    let condition = json!({"QueryParam": [{"Name": "n".repeat(1025), "Present": true}]});
    let bad = |at: usize| route(&format!("r{at}"), &format!("/{at}/"), &json!([{"Name": "bad"}]));
    let good = |at: usize| route(&format!("r{at}"), &format!("/{at}/"), &json!([{"Name": "api"}]));
    let mut entries = vec![
        entry("service-defaults", "bad", json!({"Protocol": "http"})),
        entry("service-router", "bad", json!({"Routes": [{"Match": {"HTTP": condition}}]})),
        gateway(&[plain("a", "")]),
        to_api("all"),
    ];
    // Each one takes several probes, and all must be found before the first route works.
    entries.extend((0..12).map(|at| if at % 2 == 0 { bad(at) } else { good(at) }));
    let edge = Edge::start("api", &entries);
    edge.until("http://x:8080/", &[], "api / 200");
    for at in 12..16 {
        set_entry(&edge.agent, &bad(at));
        eventually("the new route is closed", TIMEOUT, || {
            assert_eq!(edge.get("http://x:8080/1/", &[]), "api /1/ 200");
            let found = edge.get(&format!("http://x:8080/{at}/"), &[]);
            (found == "this route is invalid 503").then_some(()).ok_or(found)
        });
    }
    for at in 0..12 {
        let expected = if at % 2 == 0 {
            "this route is invalid 503".into()
        } else {
            format!("api /{at}/ 200")
        };
        assert_eq!(edge.get(&format!("http://x:8080/{at}/"), &[]), expected);
    }
    until_rejection(&edge.agent, Some("Envoy rejected the routes r"));
}

#[test]
fn a_route_with_large_expressions_closes_only_itself() {
    let matching = |name: &str, patterns: Vec<String>| {
        let matches = patterns.iter().map(|it| json!({"Path": {"Match": "regex", "Value": it}}));
        let rule = json!({"Matches": Value::from_iter(matches), "Services": [{"Name": "api"}]});
        with(to_api(name), "Rules", json!([rule]))
    };
    let id = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}";
    let honest =
        matching("dc1.shop.users", (0..500).map(|at| format!("/users/{at}/{id}")).collect());
    let edge = Edge::start("api", &[gateway(&[plain("a", "")]), to_api("all"), honest]);
    edge.until("http://x:8080/", &[], "api / 200");
    let long = "a{1000}b{1000}c{1000}d{1000}".repeat(4);
    let letters = String::from_iter('e'..='z');
    let large = matching(
        "dc1.other.large",
        (0..500).map(|at| format!("/large/{at}{letters}{long}")).collect(),
    );
    set_entry(&edge.agent, &large);
    edge.until(&format!("http://x:8080/large/1{letters}a"), &[], "this route is too large 503");
    until_rejection(&edge.agent, Some("memory for dc1.other.large,"));
    assert_eq!(edge.get("http://x:8080/", &[]), "api / 200");
    let routes = edge.agent.get_json(&format!("/v1/agent/connect/proxy/{EDGE}")).to_string();
    assert_eq!(routes.matches(id).count(), 500);
}

#[test]
fn an_outside_caller_creates_no_counters_for_the_methods_that_it_invents() {
    let methods = json!({"envoy_grpc_stats_methods": ["shop.Cart/Add"]});
    let listener =
        json!({"Port": 8080, "Protocol": "grpc", "Services": [{"Name": "cart", "Hosts": ["*"]}]});
    let entries = [
        entry("proxy-defaults", "global", json!({"Config": methods})),
        entry("service-defaults", "cart", json!({"Protocol": "grpc"})),
        entry("ingress-gateway", EDGE, json!({"Listeners": [listener]})),
    ];
    let edge = Edge::start("ingress", &entries);
    let address = edge.agent.address();
    grpc::serve(address.port(5001), Vec::new());
    register(&edge.agent, "cart", 5001, 21002, &[]);
    let _cart = RunningEnvoy::start(&edge.agent, "cart", 19002, edge.dir.path());
    let call = |path: &str| {
        let headers = [("content-type", "application/grpc")];
        http::request(address.port(8080), "POST", path, &headers, &[0; 5])
    };
    let count = |admin, name: &str| metrics(&edge, admin, &format!("grpc.{name}$")).0;
    eventually("both proxies count a listed method", TIMEOUT, || {
        call("/shop.Cart/Add")?;
        let counts = [19001, 19002].map(|admin| count(admin, "shop.Cart.Add.success"));
        (!counts.contains(&0)).then_some(()).ok_or(format!("{counts:?}"))
    });
    for at in 0..20 {
        call(&format!("/invented.S{at}/M")).expect("a response");
    }
    for admin in [19001, 19002] {
        assert_eq!((metrics(&edge, admin, "invented").1, count(admin, "success")), (0, 20));
    }
}
