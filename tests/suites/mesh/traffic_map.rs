//! The traffic map, from a real Prometheus that scrapes Envoy and the built-in proxy.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tests::proxies::{RunningEnvoy, RunningProxy, connect, echo_at, http_at};
use tests::{Agent, LoopbackAddress, Program, eventually, http};

use crate::{GRPC, TIMEOUT, entry, response, set_entry};

/// Instances with their service and version. The position decides the ports.
const INSTANCES: [(&str, &str); 5] =
    [("api", "1"), ("api", "2"), ("db", ""), ("web", ""), ("job", "")];

struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts Prometheus with two jobs for the same proxies, and waits for the first scrapes.
fn prometheus(address: LoopbackAddress, agent: &Agent, dir: &Path) -> Prometheus {
    let targets: Vec<_> =
        (20200..20205).map(|port| agent.address().port(port).to_string()).collect();
    let jobs = ["a", "b"].map(|name| {
        json!({"job_name": name, "scrape_interval": "1s", "params": {"usedonly": ["true"]}, "static_configs": [{"targets": targets}]})
    });
    std::fs::write(dir.join("prometheus.yml"), json!({"scrape_configs": jobs}).to_string())
        .expect("a file");
    let program = std::env::var("CONCORD_PROMETHEUS").expect("run `cargo xtask test mesh`");
    let listen = format!("--web.listen-address={}", address.port(9090));
    let mut command = Command::new(program);
    command.arg(listen).args(tests::PROMETHEUS_FILES);
    let child = command.current_dir(dir).stderr(Stdio::null()).spawn();
    let running = Prometheus(child.expect("Prometheus starts"));
    eventually("all proxies are scraped", TIMEOUT, || {
        let text =
            http::request(address.port(9090), "GET", "/api/v1/query?query=sum(up)", &[], b"")?
                .text();
        if text.contains("\"10\"") { Ok(()) } else { Err(text) }
    });
    running
}

fn configure(agent: &Agent) {
    let subset = |version: &str| json!({"Filter": format!("Service.Meta.version == {version}")});
    let splits = json!([{"Weight": 70, "ServiceSubset": "stable"}, {"Weight": 30, "ServiceSubset": "canary"}]);
    let private = json!([{"Action": "deny", "HTTP": {"PathPrefix": "/private"}}]);
    for (kind, name, fields) in [
        ("service-defaults", "api", json!({"Protocol": "http"})),
        (
            "service-resolver",
            "api",
            json!({"Subsets": {"stable": subset("1"), "canary": subset("2")}}),
        ),
        ("service-splitter", "api", json!({"Splits": splits})),
        (
            "service-intentions",
            "api",
            json!({"Sources": [{"Name": "web", "Permissions": private}]}),
        ),
        ("service-intentions", "db", json!({"Sources": [{"Name": "job", "Action": "deny"}]})),
        ("service-intentions", "job", json!({"Sources": [{"Name": "web", "Action": "deny"}]})),
    ] {
        set_entry(agent, &entry(kind, name, fields));
    }
    let address = agent.address().to_string();
    for (at, (name, version)) in (0_u16..).zip(INSTANCES) {
        let upstreams = [("api", 9000), ("db", 9100), ("job", 9200)].map(|(name, port)| {
            json!({"DestinationName": name, "LocalBindAddress": address, "LocalBindPort": port + at})
        });
        let config = json!({"bind_address": address, "envoy_prometheus_bind_addr": format!("{address}:{}", 20200 + at)});
        let proxy =
            json!({"LocalServiceAddress": address, "Config": config, "Upstreams": upstreams});
        let check = json!({"Name": "listener", "TCP": format!("{address}:{}", 21000 + at), "Interval": "500ms"});
        let service = json!({
            "ID": format!("{name}{version}"), "Name": name, "Address": address, "Port": 5000 + at,
            "Meta": {"version": version, "concord-call-metrics": "true"},
            "Connect": {"SidecarService": {"Port": 21000 + at, "Proxy": proxy, "Checks": [check]}},
        });
        agent.put("/v1/agent/service/register", &service.to_string());
    }
    http_at(agent.address().port(5000), "stable");
    http_at(agent.address().port(5001), "canary");
    echo_at(agent.address().port(5002));
}

/// Returns the calls from one service to another on a map.
fn calls<'a>(map: &'a Value, source: &str, destination: &str) -> &'a Value {
    let name =
        |at: &Value| at.as_u64().and_then(|at| map["Services"][at as usize]["Name"].as_str());
    let mut all = map["Calls"].as_array().into_iter().flatten();
    all.find(|it| {
        name(&it["Source"]) == Some(source) && name(&it["Destination"]) == Some(destination)
    })
    .unwrap_or(&Value::Null)
}

/// Returns the number of calls that a rate means for a window of an hour.
fn count(rate: &Value) -> usize {
    (rate.as_f64().unwrap_or_default() * 3600.0).round() as usize
}

#[test]
fn the_traffic_map_counts_each_call_once() {
    let (dir, address) = (tempfile::tempdir().expect("a folder"), LoopbackAddress::free());
    let ui = format!(
        r#"-hcl=ui_config {{ metrics_provider = "prometheus" metrics_proxy {{ base_url = "http://{}" }} }}"#,
        address.port(9090)
    );
    let agent = Agent::server(&Program::ours(), &[GRPC, &ui]);
    configure(&agent);
    let [_stable, canary, _db, _web] =
        [("api1", 19000), ("api2", 19001), ("db", 19002), ("web", 19003)]
            .map(|(id, admin)| RunningEnvoy::start(&agent, id, admin, dir.path()));
    let _job = RunningProxy::start(&Program::ours(), &agent, &["-sidecar-for=job"]);
    let _prometheus = prometheus(address, &agent, dir.path());

    // Calls can fail until the proxies know each other, so the test records all responses.
    let port = |port| agent.address().port(port);
    let mut seen = Vec::new();
    for (path, wanted) in
        [("/", "200 stable /"), ("/", "200 canary /"), ("/private", "403"), ("/status/500", "500")]
    {
        eventually(wanted, TIMEOUT, || {
            let found = response(port(9003), path, &[])?;
            seen.push(found.clone());
            if found == wanted { Ok(()) } else { Err(found) }
        });
    }
    seen.extend((0..30).map(|_| response(port(9003), "/", &[]).expect("a response")));
    let seen = |start: &str| seen.iter().filter(|it| it.starts_with(start)).count();
    eventually("job calls api", TIMEOUT, || response(port(9004), "/", &[]));
    let _open = eventually("web calls db", TIMEOUT, || connect(port(9103)));

    let read = || agent.get_json("/v1/internal/ui/traffic?window=1h");
    eventually("the map has these calls", TIMEOUT, || {
        assert!(connect(port(9104)).is_err() && connect(port(9203)).is_err());
        let map = read();
        let (web, job) = (&calls(&map, "web", "api")["Requests"], calls(&map, "job", "api"));
        let version = &web["Versions"]["2"];
        let successes =
            |rates: &Value| count(&rates["Total"]).saturating_sub(count(&rates["Failed"]));
        let is_denied =
            |from, to| count(&calls(&map, from, to)["Connections"]["Rates"]["Denied"]) > 0;
        let checks = [
            ["Total", "Failed", "Denied"].map(|it| count(&web["Rates"][it]))
                == [seen(""), seen("5"), 1],
            successes(version) == seen("200 canary") + count(&version["Denied"]),
            successes(&web["Subsets"]["canary"]) == successes(version),
            count(&job["Requests"]["Rates"]["Total"]) == 1,
            ["stable", "canary"]
                .iter()
                .map(|it| successes(&job["Connections"]["Subsets"][it]))
                .sum::<usize>()
                == 1,
            count(&calls(&map, "web", "api")["Connections"]["Subsets"]["canary"]["Total"]) > 0,
            calls(&map, "web", "db")["Open"] == 1.0,
            is_denied("job", "db") && is_denied("web", "job"),
            map["Calls"].as_array().map(Vec::len) == Some(5),
        ];
        if checks.contains(&false) { Err(format!("{checks:?} in {map}")) } else { Ok(()) }
    });

    drop(canary);
    eventually("the map reports the missing proxy", TIMEOUT, || {
        let services = read()["Services"].take();
        if services[0]["Metrics"] == "Partial" && services[1]["Metrics"] == "Complete" {
            Ok(())
        } else {
            Err(services.to_string())
        }
    });
}
