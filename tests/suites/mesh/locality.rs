//! `PrioritizeByLocality`.

use serde_json::json;
use tests::dns::Question;
use tests::proxies::{RunningEnvoy, http_at, register};
use tests::{Agent, Program, eventually, http};

use crate::{GRPC, TIMEOUT, entry, set_entry};

/// Instances with their region and zone. Their ports begin at 5001.
const INSTANCES: [(&str, &str, &str); 3] =
    [("zone", "eu", "a"), ("region", "eu", "b"), ("far", "us", "a")];

#[test]
fn envoy_and_dns_use_the_nearest_healthy_instances() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let agent = Agent::server(
        &Program::ours(),
        &["-node=n1", GRPC, r#"-hcl=locality { region = "eu" zone = "a" }"#],
    );
    let (address, local) = (agent.address(), agent.address().to_string());
    let mut proxies = Vec::new();
    for ((id, region, zone), port) in INSTANCES.into_iter().zip(5001..) {
        http_at(address.port(port), id);
        // The first one is where its node is.
        let locality = (id != "zone").then(|| json!({"Region": region, "Zone": zone}));
        let check =
            |name: String| json!({"CheckID": name, "Name": name, "TTL": "1h", "Status": "passing"});
        let proxy = json!({"LocalServiceAddress": local});
        let sidecar =
            json!({"Port": port + 16_000, "Proxy": proxy, "Check": check(format!("{id}-proxy"))});
        let service = json!({
            "Name": "api", "ID": id, "Address": local, "Port": port, "Locality": locality, "Check": check(id.to_owned()),
            "Connect": {"SidecarService": sidecar},
        });
        agent.put("/v1/agent/service/register", &service.to_string());
        proxies.push(RunningEnvoy::start(&agent, id, port + 14_000, dir.path()));
    }
    set_entry(&agent, &entry("service-defaults", "api", json!({"Protocol": "http"})));
    register(&agent, "web", 81, 21000, &[("api", 9001)]);
    proxies.push(RunningEnvoy::start(&agent, "web", 19000, dir.path()));
    let until = |wanted: &[&str]| {
        eventually(&format!("only {wanted:?} are used"), TIMEOUT, || {
            let records =
                Question::parse("api.service.consul SRV").send_request(address.port(8600))?;
            let request = |_| {
                http::request(address.port(9001), "GET", "/", &[], b"")
                    .map(|response| response.text())
            };
            let bodies = (0..12).map(request).collect::<Result<String, _>>()?;
            let fits = INSTANCES.into_iter().zip(5001..).all(|((id, ..), port)| {
                [records.contains(&format!(" {port} ")), bodies.contains(&format!("{id} /"))]
                    == [wanted.contains(&id); 2]
            });
            if fits { Ok(()) } else { Err(format!("{records}\n{bodies}")) }
        });
    };
    let set_mode = |kind: &str, name: &str, mode: &str| {
        set_entry(&agent, &entry(kind, name, json!({"PrioritizeByLocality": {"Mode": mode}})));
    };
    set_mode("proxy-defaults", "global", "failover");
    until(&["zone"]);
    set_mode("service-resolver", "api", "none");
    until(&["zone", "region", "far"]);
    set_mode("service-resolver", "api", "failover");
    for (failed, next) in [("zone", "region"), ("region", "far")] {
        agent.put(&format!("/v1/agent/check/fail/{failed}"), "");
        agent.put(&format!("/v1/agent/check/fail/{failed}-proxy"), "");
        until(&[next]);
    }
}
