//! Metrics that dashboards for Consul expect of Envoy.

use serde_json::json;
use tests::proxies::{RunningEnvoy, register};
use tests::{Agent, Program, eventually, http};

use crate::{GRPC, TIMEOUT, both, entry, grpc, set_entry};

#[test]
fn grpc_calls_are_counted_with_the_labels_of_consul() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    // The certificates of both proxies then have the signature of a generated RSA key.
    let rsa = r#"-hcl=connect { ca_config { private_key_type = "rsa" private_key_bits = 2048 } }"#;
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC, rsa]);
    let address = agent.address();
    grpc::serve(address.port(5000), Vec::new());
    let subset = json!({"Subsets": {"v1": {}}, "DefaultSubset": "v1"});
    set_entry(&agent, &entry("service-defaults", "api", json!({"Protocol": "grpc"})));
    set_entry(&agent, &entry("service-resolver", "api", subset));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "web", 81, 21001, &[("api", 9001)]);
    let roots = eventually("the mesh has a root", TIMEOUT, || {
        let roots = agent.get_json("/v1/connect/ca/roots");
        if roots["Roots"][0]["PrivateKeyType"] == "rsa" {
            Ok(roots)
        } else {
            Err(roots.to_string())
        }
    });
    let mut web = agent.get_json("/v1/agent/service/web-sidecar-proxy");
    web["Proxy"]["Config"]["envoy_stats_bind_addr"] = address.port(9102).to_string().into();
    let web = json!({
        "Kind": "connect-proxy", "Name": "web-sidecar-proxy", "Port": 21001, "Proxy": web["Proxy"],
    });
    agent.put("/v1/agent/service/register", &web.to_string());
    let (api, _web) = both(&agent, dir.path());
    eventually("the destination counts a call", TIMEOUT, || {
        let headers = [("content-type", "application/grpc")];
        http::request(address.port(9001), "POST", "/shop.Cart/Add", &headers, &[0; 5])?;
        api.metric("cluster.local_app.grpc.shop.Cart.Add.success")
    });

    let get = |path| http::request(address.port(9102), "GET", path, &[], b"").expect("a response");
    assert!(get("/stats").text().contains("http.envoy_metrics.downstream_rq_active"));
    for path in ["/stats/../config_dump", "/stats/recentlookups"] {
        assert_eq!(get(path).status, 404, "{path}");
    }
    let metrics = get("/stats/prometheus").text();
    let line = |name: &str, label: &str| {
        let found = metrics.lines().find(|it| it.starts_with(name) && it.contains(label));
        found.unwrap_or_else(|| panic!("no {name} with {label}: {metrics}"))
    };
    let domain = roots["TrustDomain"].as_str().expect("a text").trim_end_matches(".consul");
    let calls = line("envoy_cluster_grpc_shop_Cart_Add_success{", "");
    let responses = line("envoy_cluster_grpc_shop_Cart_Add_response_message_count{", "");
    assert_eq!(calls.rsplit(' ').next(), responses.rsplit(' ').next(), "each call counts once");
    for (label, value) in [
        ("custom_hash", ""),
        ("service_subset", "v1"),
        ("service", "api"),
        ("namespace", "default"),
        ("datacenter", "dc1"),
        ("routing_type", "internal"),
        ("trust_domain", domain),
        ("target", "v1.api.default.dc1"),
        ("full_target", &format!("v1.api.default.dc1.internal.{domain}")),
    ] {
        for prefix in ["consul", "consul_destination"] {
            assert!(calls.contains(&format!("{prefix}_{label}=\"{value}\"")), "{label}: {calls}");
        }
    }
    let requests = line("envoy_http_downstream_rq_total{", r#"consul_upstream_service="api""#);
    assert!(requests.contains(r#"consul_upstream_datacenter="dc1""#), "{requests}");
}

#[test]
fn a_second_envoy_names_the_ports_that_the_first_one_has() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
    let [metrics, upstream] = [9102, 9001].map(|port| agent.address().port(port));
    let defaults = json!({"Config": {"envoy_prometheus_bind_addr": metrics}});
    set_entry(&agent, &entry("proxy-defaults", "global", defaults));
    register(&agent, "web", 81, 21000, &[("api", 9001)]);
    register(&agent, "shop", 82, 21001, &[("api", 9001)]);
    let web = RunningEnvoy::start(&agent, "web", 19000, dir.path());
    eventually("the upstream of web", TIMEOUT, || {
        std::net::TcpStream::connect(upstream).map_err(|error| format!("{error}: {}", web.log()))
    });
    let names = |address, text: &dyn Fn() -> String| {
        eventually(&format!("the conflict at {address}"), TIMEOUT, || match text() {
            text if text.contains(&format!("cannot bind '{address}'")) => Ok(()),
            text => Err(text),
        });
    };
    let shop = RunningEnvoy::start(&agent, "shop", 19001, dir.path());
    names(metrics, &|| shop.log());
    // It runs without that listener, and so gets to its upstream.
    names(upstream, &|| agent.get_json("/v1/agent/connect/proxies").to_string());
}
