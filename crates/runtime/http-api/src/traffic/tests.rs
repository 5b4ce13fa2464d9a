//! Tests of the way from samples to the map.

use serde_json::{Value, json};

use super::map::Observations;
use super::queries::Metric;

fn observed(samples: &[(Metric, Value, f64)]) -> Observations {
    let mut observations = Observations::default();
    for (metric, labels, value) in samples {
        let sample = json!({"metric": labels, "value": [0, value.to_string()]});
        let response = serde_json::from_value(json!({"data": {"result": [sample]}})).unwrap();
        metric.record(&response, "dc1", &mut observations);
    }
    observations
}

fn uri(name: &str) -> String {
    format!("spiffe://a.consul/ns/default/dc/dc1/svc/{name}")
}

#[test]
fn retries_count_once_unless_the_source_reports_only_a_part() {
    let request =
        |code| json!({"source": uri("web"), "destination": uri("api"), "response_code": code});
    let web = json!({"consul_source_service": "web"});
    let samples = [
        (Metric::Scraped, web.clone(), 1.0),
        (Metric::EnvoyRequestsSent, request("200"), 10.0),
        (Metric::EnvoyRequestsReceived, request("200"), 10.0),
        (Metric::EnvoyRequestsReceived, request("503"), 2.0),
        (Metric::Unreachable, web, 1.0),
    ];
    for (count, total, failed, coverage) in [(4, 10.0, 0.0, "Complete"), (5, 12.0, 2.0, "Partial")]
    {
        let map = json!(observed(&samples[..count]).map(|_| true));
        let rates = json!({"Total": total, "Failed": failed, "Denied": 0.0});
        assert_eq!(map["Calls"][0]["Requests"]["Rates"], rates);
        assert_eq!(map["Services"][1]["Metrics"], coverage);
    }
}

#[test]
fn unreadable_services_have_no_name_subset_or_number() {
    let call = |source, destination| {
        let labels =
            json!({"source": source, "destination": destination, "destination_subset": "secret"});
        (Metric::ConnectionsSent, labels, 1.0)
    };
    let all =
        observed(&[call("web", "secret-a"), call("web", "secret-b"), call("secret-a", "secret-b")]);
    let map = json!(all.map(|service| service.name == "web"));
    assert!(!map.to_string().contains("secret"), "{map}");
    assert_eq!(map["Calls"].as_array().unwrap().len(), 1);
    assert_eq!(map["Calls"][0]["Connections"]["Rates"]["Total"], 2.0);
    assert_eq!(map["Calls"][0]["DenialsKnown"], false);
}

#[test]
fn equal_names_in_other_datacenters_and_peers_are_other_services() {
    let request = |source: String, destination: String| {
        let cluster = "failover~3~api.default.dc1.internal.a.consul";
        let labels =
            json!({"source": source, "destination": destination, "upstream_cluster": cluster});
        (Metric::EnvoyRequestsSent, labels, 1.0)
    };
    let all = observed(&[
        request(uri("web"), String::new()),
        request(uri("web"), uri("api").replace("dc1", "dc2")),
        request(uri("web"), uri("api").replace("a.consul", "b.consul")),
        request(uri("far").replace("dc1", "dc2"), uri("api")),
    ]);
    let map = json!(all.map(|_| true));
    let services = map["Services"].as_array().unwrap().iter();
    let found: Value =
        services.map(|it| json!([it["Name"], it["Datacenter"], it["Peer"]])).collect();
    let expected = json!([
        ["api", null, false],
        ["api", "dc2", false],
        ["api", null, true],
        ["web", null, false]
    ]);
    assert_eq!(found, expected);
}

#[test]
fn gateways_show_the_services_without_a_proxy() {
    let incoming = json!({"source": uri("edge"), "source_kind": "api-gateway", "upstream_cluster": "direct~http~docs"});
    let outgoing =
        json!({"source": uri("web"), "destination": uri("db"), "consul_source_service": "exit"});
    let all = observed(&[
        (Metric::EnvoyRequestsSent, incoming, 1.0),
        (Metric::EnvoyConnectionsReceived, outgoing, 1.0),
    ]);
    let map = json!(all.map(|_| true));
    let roles = Value::from_iter(
        map["Services"].as_array().unwrap().iter().map(|it| json!([it["Name"], it["Role"]])),
    );
    assert_eq!(
        roles,
        json!([["db", "External"], ["docs", "Backend"], ["edge", "Gateway"], ["web", "Service"]])
    );
}
