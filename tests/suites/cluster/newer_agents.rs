//! Calls that the client agents of Consul 1.17 and later send. They are written by hand, because
//! the tests only run open-source versions of Consul.

use std::io::{Cursor, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const HEALTH: &str = "Health.ServiceNodes";

fn start() -> Agent {
    let settings = "-hcl=consul_clients { enabled = true } connect { enabled = true }
        telemetry { prometheus_retention_time = \"1h\" }";
    let server = Agent::server(&Program::ours(), &["-node=s1", settings]);
    server.wait_until_registered("s1");
    server
}

/// Returns the response to a call, or the text of its error.
fn call(server: &Agent, method: &str, arguments: &Value) -> Result<Value, String> {
    /// First byte of a connection with yamux.
    const YAMUX: u8 = 4;
    /// Start of a frame with data that opens the stream 1.
    const OPEN: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
    let values = [&json!({"ServiceMethod": method, "Seq": 1}), arguments];
    let data = values.map(|it| rmp_serde::to_vec(it).unwrap()).concat();
    let length = u32::try_from(data.len()).unwrap().to_be_bytes();
    let mut socket = TcpStream::connect(server.address().port(8300)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.write_all(&[&[YAMUX][..], &OPEN, &length, &data].concat()).unwrap();
    let mut received = Vec::new();
    loop {
        let mut frame = [0; 12];
        socket.read_exact(&mut frame).unwrap();
        if frame[1] == 0 {
            let length = u32::from_be_bytes(*frame.last_chunk().unwrap());
            (&socket).take(length.into()).read_to_end(&mut received).unwrap();
        }
        let mut input = Cursor::new(&received);
        let mut next = || rmp_serde::from_read::<_, Value>(&mut input);
        if let (Ok(header), Ok(body)) = (next(), next()) {
            let error = header["Error"].as_str().unwrap();
            return if error.is_empty() { Ok(body) } else { Err(error.to_owned()) };
        }
    }
}

/// Registers `web`, its proxy and its ingress gateway on a node with this status.
fn register(server: &Agent, node: &str, status: &str) {
    let proxy = json!({"DestinationServiceName": "web"});
    for service in [
        json!({"Service": "web", "Port": 80, "Tags": [node]}),
        json!({"Service": "proxy", "Port": 81, "Kind": "connect-proxy", "Proxy": proxy}),
        json!({"Service": "edge", "Port": 82, "Kind": "ingress-gateway"}),
    ] {
        let check = json!({"Name": "up", "Status": status});
        let body = json!({"Node": node, "Address": "10.0.0.1", "Service": service, "Check": check});
        server.put("/v1/catalog/register", &body.to_string());
    }
}

/// Returns the nodes with instances of `web`, and the index.
fn nodes(server: &Agent, filter: i64, field: &str, value: &Value) -> (String, u64) {
    let arguments = json!({
        "ServiceName": "web", "ServiceTags": ["b"], "HealthFilterType": filter, field: value,
    });
    let found = call(server, HEALTH, &arguments).unwrap();
    let names = found["Nodes"].as_array().unwrap().iter().map(|row| row["Node"]["Node"].as_str());
    (names.flatten().collect(), found["Index"].as_u64().unwrap())
}

#[test]
fn the_servers_remove_unhealthy_instances() {
    let server = start();
    let listeners = json!([{"Port": 8080, "Services": [{"Name": "web"}]}]);
    let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": listeners});
    server.put("/v1/config", &entry.to_string());
    for (node, status) in [("a", "passing"), ("b", "warning"), ("c", "critical")] {
        register(&server, node, status);
    }
    for (field, value, expected) in [
        ("AllowStale", json!(true), ["abc", "ab", "a"]),
        ("Connect", json!(true), ["abc", "ab", "a"]),
        ("Ingress", json!(true), ["abc", "ab", "a"]),
        ("MergeCentralConfig", json!(true), ["abc", "ab", "a"]),
        ("TagFilter", json!(true), ["b", "b", ""]),
        ("Filter", json!("Node.Node != a"), ["bc", "b", ""]),
    ] {
        let found = [0, 1, 2].map(|filter| nodes(&server, filter, field, &value).0);
        assert_eq!(found, expected, "{field}");
    }
    for unknown in [json!(3), json!(-1), json!("2")] {
        let arguments = json!({"ServiceName": "web", "HealthFilterType": unknown});
        assert!(call(&server, HEALTH, &arguments).unwrap_err().contains("HealthFilterType"));
    }
}

#[test]
fn a_blocking_query_returns_when_its_last_healthy_instance_fails() {
    let server = start();
    for (filter, status) in [(1, "critical"), (2, "warning")] {
        register(&server, "a", "passing");
        let (before, index) = nodes(&server, filter, "MinQueryIndex", &json!(0));
        let (after, next) = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| nodes(&server, filter, "MinQueryIndex", &json!(index)));
            register(&server, "a", status);
            waiting.join().unwrap()
        });
        assert_eq!((&*before, &*after, next > index), ("a", "", true), "{filter}");
    }
}

#[test]
fn a_query_for_other_instances_never_gets_those_of_the_service() {
    let server = start();
    register(&server, "a", "passing");
    for (field, value, cause) in
        [("APIGateway", json!(true), "API gateways"), ("SamenessGroup", json!("g"), "Enterprise")]
    {
        let found = call(&server, HEALTH, &json!({"ServiceName": "web", field: value}));
        assert!(found.unwrap_err().contains(cause), "{field}");
    }
    let unset = json!({"ServiceName": "web", "APIGateway": false, "SamenessGroup": ""});
    assert_eq!(call(&server, HEALTH, &unset).unwrap()["Nodes"][0]["Node"]["Node"], "a");
}

#[test]
fn an_unknown_field_is_counted_and_reported_and_named_ports_are_kept() {
    let server = start();
    let ports = json!([{"Name": "http", "Port": 80, "Default": true}]);
    let ai = json!({"Role": "private-value"});
    let service = json!({"Service": "web", "Port": 0, "Ports": ports, "AI": ai, "Unused": 0});
    let node = json!({"Node": "a", "Address": "10.0.0.1", "Service": service});
    for _ in 0..3 {
        call(&server, "Catalog.Register", &node).unwrap();
    }
    let name = json!({"ServiceName": "web"});
    let found = &call(&server, HEALTH, &name).unwrap()["Nodes"][0]["Service"];
    assert_eq!((&found["Port"], &found["Ports"]), (&json!(80), &ports));
    let found = call(&server, "Catalog.ServiceNodes", &name).unwrap();
    assert_eq!(found["ServiceNodes"][0]["ServicePorts"], ports);

    let report = server.command(&["troubleshoot", "cluster"]).stdout;
    let report = String::from_utf8_lossy(&report);
    assert!(report.contains("ignored fields") && report.contains("Service.AI"), "{report}");
    let log = eventually("the warning", TIMEOUT, || {
        let log = server.log();
        if log.contains("Service.AI") { Ok(log) } else { Err(log) }
    });
    assert_eq!(log.matches("unknown field").count(), 1, "{log}");
    assert!(!log.contains("private-value"), "{log}");
    let metrics = server.request("GET", "/v1/agent/metrics?format=prometheus", b"").unwrap().text();
    let lines = metrics.lines().filter(|it| it.starts_with("consul_rpc_unknown_field"));
    assert_eq!(Vec::from_iter(lines), [r#"consul_rpc_unknown_field{method="Catalog.Register"} 3"#]);
}
