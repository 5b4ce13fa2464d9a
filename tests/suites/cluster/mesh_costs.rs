//! Tests of what config entries and tags grow into: in responses, watches, events and the
//! configuration of proxies. The server has 512 MB.

use std::time::Duration;

use load::ProxyStream;
use serde_json::{Value, json};
use tests::attacks::{HARDENED, ROOT};
use tests::costs::scenario;
use tests::usage::peak_memory_mb;
use tests::{Agent, Program};
use xds::Kind;

const TIMEOUT: Duration = Duration::from_secs(360);
const FILTER: &str = "intentions-http";
const RULES: &str = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }
    service_prefix "web" { policy = "write" intentions = "write" }
    mesh = "write" key "k" { policy = "write" } event "e" { policy = "write" }"#;

/// Server in whose mesh all services use HTTP, with the token of the services `web*`.
struct Mesh {
    agent: Agent,
    token: String,
}

impl Mesh {
    fn start() -> Self {
        Self::with(&[])
    }

    fn with(flags: &[&str]) -> Self {
        let flags = [&[HARDENED, "-node=n1"], flags].concat();
        let agent = Agent::server(&Program::ours().with_memory(512), &flags);
        scenario::wait_for_node(&agent);
        let defaults =
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
        agent.put_with_retry(&format!("/v1/config?token={ROOT}"), &defaults.to_string());
        Self { token: scenario::token(&agent, "web", RULES), agent }
    }

    fn put(&self, path: &str, body: &Value) {
        self.agent.put_with_retry(&format!("{path}?token={}", self.token), &body.to_string());
    }

    fn permit(&self, service: &str, permissions: &[Value]) {
        let sources = json!([{"Name": "web", "Permissions": permissions}]);
        self.put(
            "/v1/config",
            &json!({"Kind": "service-intentions", "Name": service, "Sources": sources}),
        );
    }

    /// Connects a sidecar of `web` that asks for its intentions.
    async fn proxy(&self) -> ProxyStream {
        let proxy = json!({"DestinationServiceName": "web"});
        let service =
            json!({"Name": "web-proxy", "Kind": "connect-proxy", "Port": 2000, "Proxy": proxy});
        self.put("/v1/agent/service/register", &service);
        self.stream(Kind::Filter, &[FILTER]).await
    }

    /// Connects the registered proxy.
    async fn stream(&self, kind: Kind, names: &[&str]) -> ProxyStream {
        let address = self.agent.address().port(8502);
        let mut stream = ProxyStream::open(address, "web-proxy", &self.token).await.unwrap();
        stream.subscribe(kind, names.iter().map(|name| (*name).to_owned()).collect()).unwrap();
        stream
    }

    fn get(&self, path: &str) -> tests::http::Response {
        self.agent.request("GET", &format!("{path}?token={}", self.token), b"").unwrap()
    }

    /// Checks that the server still writes, and has never needed this memory.
    fn assert_below(&self, megabytes: u64) {
        self.put("/v1/kv/k", &json!(1));
        let peak = peak_memory_mb(self.agent.pid());
        println!("peak memory: {peak} MB");
        assert!(peak < megabytes, "{peak} MB");
    }
}

/// Returns the next version of the intentions; `None` if the proxy must refuse all callers.
async fn next_filter(stream: &mut ProxyStream) -> Option<String> {
    let response = tokio::time::timeout(TIMEOUT, stream.next()).await.unwrap().unwrap();
    response.resources.into_iter().next().map(|it| it.version)
}

fn permission(number: usize) -> Value {
    let (action, path) = (["allow", "deny"][number % 2], format!("/{number}{}", "a".repeat(400)));
    json!({"Action": action, "HTTP": {"PathExact": path}})
}

#[tokio::test]
async fn intentions_that_need_too_much_memory_deny_all_callers() {
    let mesh = Mesh::start();
    mesh.permit("web", &Vec::from_iter((0..100).map(permission)));
    let mut stream = mesh.proxy().await;
    assert!(next_filter(&mut stream).await.is_some());
    mesh.permit("web", &Vec::from_iter((0..2000).map(permission)));
    assert_eq!(next_filter(&mut stream).await, None);
    mesh.permit("web", &[permission(0)]);
    assert!(next_filter(&mut stream).await.is_some());
    mesh.assert_below(300);
}

/// Returns the names in the next response.
async fn next_names(stream: &mut ProxyStream) -> Vec<String> {
    let response = tokio::time::timeout(TIMEOUT, stream.next()).await.unwrap().unwrap();
    response.resources.into_iter().map(|it| it.name).collect()
}

#[tokio::test]
async fn many_large_chains_displace_neither_small_ones_nor_intentions() {
    let mesh = Mesh::start();
    let route = json!({"Match": {"HTTP": {"PathPrefix": format!("/{}", "a".repeat(10_000))}}});
    let router = json!({"Kind": "service-router", "Name": "web-large", "Routes": vec![route; 80]});
    mesh.put("/v1/config", &router);
    let large = (1..80).map(|at| {
        json!({"DestinationName": "web-large", "Datacenter": format!("d{at}"), "LocalBindPort": 3000 + at})
    });
    let small = json!({"DestinationName": "web-small", "LocalBindPort": 3000});
    let proxy =
        json!({"DestinationServiceName": "web", "Upstreams": Vec::from_iter(large.chain([small]))});
    let service =
        json!({"Name": "web-proxy", "Kind": "connect-proxy", "Port": 2000, "Proxy": proxy});
    mesh.put("/v1/agent/service/register", &service);
    let mut stream = mesh.stream(Kind::Routes, &["web-small"]).await;
    assert_eq!(next_names(&mut stream).await, ["web-small"]);
    stream.subscribe(Kind::Filter, vec![FILTER.to_owned()]).unwrap();
    let before = next_filter(&mut stream).await;
    // Each chain is compiled again, so the response to this write can come too late.
    let sources = json!([{"Name": "web", "Action": "allow"}]);
    let entry =
        json!({"Kind": "service-intentions", "Name": "web", "Sources": sources}).to_string();
    let _ =
        mesh.agent.request("PUT", &format!("/v1/config?token={}", mesh.token), entry.as_bytes());
    let after = next_filter(&mut stream).await;
    assert!(before.is_some() && after.is_some() && before != after);
    mesh.assert_below(360);
}

#[tokio::test]
async fn a_mesh_gateway_does_not_copy_a_load_balancer_for_each_subset() {
    let mesh = Mesh::start();
    let subsets = Value::from_iter((0..1000).map(|at| (format!("v{at}"), json!({}))));
    let policies = vec![json!({"Field": "header", "FieldValue": "a".repeat(8000)}); 100];
    let balancer = json!({"Policy": "ring_hash", "HashPolicies": policies});
    let resolver = json!({"Kind": "service-resolver", "Name": "web", "Subsets": subsets, "LoadBalancer": balancer});
    mesh.put("/v1/config", &resolver);
    mesh.put("/v1/agent/service/register", &json!({"Name": "web"}));
    let gateway = json!({"Name": "web-proxy", "Kind": "mesh-gateway", "Port": 8443});
    mesh.put("/v1/agent/service/register", &gateway);
    let mut stream = mesh.stream(Kind::Cluster, &[]).await;
    while !next_names(&mut stream).await.iter().any(|name| name.starts_with("v999.web.")) {}
    mesh.assert_below(300);
}

#[test]
fn exports_to_many_peers_are_not_multiplied() {
    let mesh = Mesh::start();
    for at in 0..300 {
        mesh.put("/v1/agent/service/register", &json!({"Name": format!("web{at}")}));
    }
    let peers = Vec::from_iter((0..4000).map(|at| json!({"Peer": format!("{at:0>250}")})));
    let services = json!([{"Name": "*", "Consumers": peers}]);
    mesh.put(
        "/v1/config",
        &json!({"Kind": "exported-services", "Name": "default", "Services": services}),
    );
    tests::eventually("a refusal of the list", TIMEOUT, || {
        let response = mesh.get("/v1/exported-services");
        let is_refused = response.status == 400 && response.text().contains("fewer peers");
        if is_refused { Ok(()) } else { Err(response.status.to_string()) }
    });
    mesh.assert_below(300);
}

#[test]
fn the_status_of_routes_with_many_parents_and_listeners_is_computed() {
    let mesh = Mesh::start();
    let listener = |at| json!({"Name": format!("l{at}"), "Port": 1000 + at, "Protocol": "tcp"});
    let listeners = Vec::from_iter((0..1500).map(listener));
    mesh.put("/v1/config", &json!({"Kind": "api-gateway", "Name": "web", "Listeners": listeners}));
    let parent = |name: String| json!({"Kind": "api-gateway", "Name": name});
    let route = |name: &str, parents: Vec<Value>| {
        let route = json!({"Kind": "tcp-route", "Name": name, "Parents": parents, "Services": [{"Name": "web"}]});
        mesh.put("/v1/config", &route);
    };
    route(
        "a",
        (0..1500).map(|at| format!("x{at}")).chain(["web".to_owned()]).map(parent).collect(),
    );
    route("b", vec![parent("web".to_owned()); 1500]);
    let reason = |route: &str, at: usize| {
        let found = mesh.get(&format!("/v1/config/tcp-route/{route}")).json();
        found["Status"]["Conditions"][at]["Reason"].clone()
    };
    assert_eq!(
        [reason("a", 1501), reason("b", 1), reason("b", 1500)],
        ["Bound", "FailedToBind", "Pending"]
    );
}

#[test]
fn a_watch_does_not_decode_a_whole_list() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("checks.json");
    let watch = json!({"type": "checks", "token": ROOT, "args": ["sh", "-c", "cat > \"$0.new\" && mv \"$0.new\" \"$0\"", file]});
    let config = folder.path().join("watch.json");
    std::fs::write(&config, json!({"watches": [watch]}).to_string()).unwrap();
    let mesh = Mesh::with(&[&format!("-config-file={}", config.display())]);
    let checks = Vec::from_iter((0..12).map(|at| json!({"Name": format!("c{at}"), "TTL": "1h"})));
    for at in 0..20 {
        let service = json!({"Name": "web", "ID": format!("web{at}"), "Tags": vec!["a"; 4096], "Checks": checks});
        mesh.put("/v1/agent/service/register", &service);
    }
    tests::eventually("the handler to get all checks", TIMEOUT, || {
        let count = std::fs::read_to_string(&file).unwrap_or_default().matches("\"c11\"").count();
        if count == 20 { Ok(()) } else { Err(count.to_string()) }
    });
    mesh.assert_below(380);
}

#[test]
fn the_filters_of_an_event_stop_neither_the_agent_nor_later_events() {
    let mesh = Mesh::start();
    // Without a pattern, so that the search cannot reuse its states.
    let letters =
        (0..60_000_u64).map(|at| if (at * at / 7).count_ones() % 2 == 0 { 'a' } else { 'b' });
    let service = json!({"Name": "web", "Tags": vec![String::from_iter(letters); 8]});
    mesh.put("/v1/agent/service/register", &service);
    for tag in ["a(?:%5Bab%5D%7B1000%7D)%7B10%7Dc", "a"] {
        mesh.agent.put_with_retry(
            &format!("/v1/event/fire/e?service=web&tag={tag}&token={}", mesh.token),
            "",
        );
    }
    tests::eventually("the second event", TIMEOUT, || {
        let events = mesh.get("/v1/event/list");
        if events.json()[0]["TagFilter"] == "a" { Ok(()) } else { Err(events.text()) }
    });
}

#[test]
fn the_intentions_of_a_source_are_encoded_one_at_a_time() {
    let mesh = Mesh::start();
    let permissions = vec![json!({"Action": "allow", "HTTP": {"Methods": ["GET"]}}); 1000];
    (0..40).for_each(|number| mesh.permit(&format!("web{number}"), &permissions));
    let before = peak_memory_mb(mesh.agent.pid());
    let path = format!("/v1/connect/intentions/match?by=source&name=web&token={}", mesh.token);
    let address = mesh.agent.address().port(8500);
    let found = tests::http::request_within(TIMEOUT, address, "GET", &path, b"").unwrap().json();
    assert_eq!(found["web"].as_array().map(Vec::len), Some(40));
    let grown = peak_memory_mb(mesh.agent.pid()).saturating_sub(before);
    println!("peak memory: {grown} MB more");
    assert!(grown < 35, "{grown} MB");
}

#[test]
fn the_metrics_proxy_needs_read_access_to_every_name() {
    let mesh = Mesh::with(&[
        r#"-hcl=ui_config { enabled = true metrics_provider = "prometheus" metrics_proxy { base_url = "http://127.0.0.1:1" } }"#,
    ]);
    let status = |name: &str, rules: &str| {
        let token = scenario::token(&mesh.agent, name, rules);
        let path = format!("/v1/internal/ui/metrics-proxy/api/v1/query?token={token}");
        mesh.agent.request("GET", &path, b"").unwrap().status
    };
    assert_eq!(status("all", RULES), 502);
    assert_eq!(status("most", &format!(r#"{RULES} service "secret" {{ policy = "deny" }}"#)), 403);
    assert_eq!(
        status("none", r#"service "" { policy = "read" } node "" { policy = "read" }"#),
        403
    );
}
