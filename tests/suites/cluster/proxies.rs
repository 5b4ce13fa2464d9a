//! The built-in proxy: services call each other through mutual TLS, and intentions decide, also
//! about open connections.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use serde_json::json;
use tests::proxies::{RunningProxy, assert_echo, connect, echo_at, http_at, register};
use tests::{Agent, Program, eventually, http};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Number of concurrent connections of the tests with many.
const CONNECTIONS: usize = 100;

/// An agent, the service `db` with its proxy, and what `web` and `other` reach it by.
fn mesh() -> (Agent, Vec<RunningProxy>) {
    mesh_with(&[])
}

/// Like [`mesh`], with more arguments for the agent.
fn mesh_with(arguments: &[&str]) -> (Agent, Vec<RunningProxy>) {
    let agent = Agent::server(&Program::ours(), &[&["-node=n1"], arguments].concat());
    echo_at(agent.address().port(5000));
    register(&agent, "db", 5000, 21000, &[]);
    register(&agent, "web", 81, 21001, &[("db", 9001)]);
    register(&agent, "other", 82, 21002, &[("db", 9002)]);
    let start = |id: &&str| {
        RunningProxy::start(&Program::ours(), &agent, &["-sidecar-for", id, "-log-level=err"])
    };
    let proxies = ["db", "web", "other"].iter().map(start).collect();
    (agent, proxies)
}

fn set_intention(agent: &Agent, action: &str) {
    let path = "/v1/connect/intentions/exact?source=web&destination=db";
    agent.put(path, &format!("{{\"Action\": \"{action}\"}}"));
}

/// Waits until the other side has ended the connection.
fn until_closed(mut stream: &TcpStream) {
    let mut byte = [0];
    match stream.read(&mut byte) {
        Ok(0) => {}
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
        other => panic!("the connection is open: {other:?}"),
    }
}

/// Writes until the other side stops taking bytes, and returns their number.
fn fill_buffers(mut stream: &TcpStream) -> usize {
    /// More than the kernel can hold on the way through two proxies and back: six hops of 36 MiB.
    const BUFFERED_BYTES_MAX: usize = 512 << 20;
    stream.set_write_timeout(Some(Duration::from_millis(250))).expect("a socket option");
    let mut sent = 0;
    loop {
        match stream.write(&[7; 16 << 10]) {
            Ok(count) => sent += count,
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return sent,
            Err(error) => panic!("the connection broke after {sent} bytes: {error}"),
        }
        assert!(sent < BUFFERED_BYTES_MAX, "a proxy buffers without a limit");
    }
}

#[test]
fn an_intention_closes_the_connections_that_it_denies_and_no_others() {
    let (agent, _proxies) = mesh();
    let address = agent.address();
    let by_web = eventually("web reaches db", TIMEOUT, || connect(address.port(9001)));
    let by_other = eventually("other reaches db", TIMEOUT, || connect(address.port(9002)));

    set_intention(&agent, "deny");
    until_closed(&by_web);
    assert_echo(&by_other, "still here").expect("the connection of another caller stays open");
    connect(address.port(9001)).expect_err("a new connection is refused");

    set_intention(&agent, "allow");
    eventually("web reaches db again", TIMEOUT, || connect(address.port(9001)));
}

#[test]
fn protections_are_enforced_or_their_connections_refused() {
    let (agent, _proxies) = mesh();
    let until_connected =
        || eventually("web reaches db", TIMEOUT, || connect(agent.address().port(9001)));
    let lua = json!([{"Name": "builtin/lua", "Required": true, "Arguments": {"Listener": "inbound", "Script": "x"}}]);
    let tls = |incoming, outgoing| json!({"Kind": "mesh", "Name": "mesh", "TLS": {"Incoming": incoming, "Outgoing": outgoing}});
    let suite = |name: &str| json!({"TLSMaxVersion": "TLSv1_2", "CipherSuites": [format!("TLS_ECDHE_ECDSA_WITH_{name}")]});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "db", "MaxInboundConnections": 1}),
        json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": {"Defaults": {"Limits": {"MaxConnections": 1}}}}),
        json!({"Kind": "proxy-defaults", "Name": "global", "EnvoyExtensions": lua}),
        tls(json!({"TLSMinVersion": "TLSv1_3"}), json!({"TLSMaxVersion": "TLSv1_2"})),
        tls(suite("AES_256_GCM_SHA384"), suite("AES_128_GCM_SHA256")),
        tls(json!({"ECDHCurves": ["P-521"]}), json!({})),
    ] {
        let _open = until_connected();
        agent.put("/v1/config", &entry.to_string());
        eventually(&format!("{entry} refuses a connection"), TIMEOUT, || {
            match connect(agent.address().port(9001)) {
                Ok(_) => Err("a connection".to_owned()),
                Err(_) => Ok(()),
            }
        });
        let text = |field: &str| entry[field].as_str().unwrap_or_default();
        agent.request_with_retry(
            "DELETE",
            &format!("/v1/config/{}/{}", text("Kind"), text("Name")),
            b"",
        );
    }
    until_connected();
}

/// Node proxies ask the agent for the default in the same way as the built-in proxy.
#[test]
fn the_default_policy_of_acls_denies_although_acls_are_off() {
    let (agent, _proxies) = mesh_with(&[r#"-hcl=acl { default_policy = "deny" }"#]);
    set_intention(&agent, "allow");
    eventually("web reaches db", TIMEOUT, || connect(agent.address().port(9001)));
    eventually("other listens", TIMEOUT, || {
        TcpStream::connect(agent.address().port(9002)).map_err(|error| error.to_string())
    });
    assert!(connect(agent.address().port(9002)).is_err(), "other has no intention");
    let check = agent.get_json("/v1/connect/intentions/check?source=other&destination=db");
    assert_eq!(check, json!({"Allowed": false}));
    assert!(agent.log().contains("protects no API requests"), "{}", agent.log());
}

#[test]
fn a_changed_listener_keeps_its_port() {
    let (agent, _proxies) = mesh();
    let address = agent.address();
    let open = eventually("web reaches db", TIMEOUT, || connect(address.port(9001)));
    for (port, name) in [(5001, "second"), (5002, "third"), (5003, "fourth")] {
        http_at(address.port(port), name);
        register(&agent, "db", port, 21000, &[]);
        eventually("web reaches the new port of db", TIMEOUT, || {
            // The first service never ends its response.
            let text =
                http::request_within(Duration::from_secs(2), address.port(9001), "GET", "/", b"")?
                    .text();
            if text.starts_with(name) { Ok(()) } else { Err(text) }
        });
    }
    assert_echo(&open, "still here").expect("a connection of the first listener stays open");
}

#[test]
fn a_stopping_proxy_loses_no_byte_of_open_connections() {
    let (agent, mut proxies) = mesh();
    let address = agent.address();
    drop(eventually("web reaches db", TIMEOUT, || connect(address.port(9001))));
    let connected = |_| connect(address.port(9001)).expect("a connection");
    let streams: Vec<TcpStream> = (0..CONNECTIONS).map(connected).collect();
    proxies[0].terminate();
    eventually("it accepts no more connections", TIMEOUT, || {
        match TcpStream::connect(address.port(21000)) {
            Ok(_) => Err("it listens".to_owned()),
            Err(_) => Ok(()),
        }
    });
    std::thread::scope(|scope| {
        for stream in &streams {
            scope.spawn(move || send_and_receive(stream, 256 << 10));
        }
    });
    assert!(proxies[0].wait().success());
}

/// Sends bytes and closes this direction. Checks that all bytes come back.
fn send_and_receive(stream: &TcpStream, count: usize) {
    let sent: Vec<u8> = (0..count).map(|number| number as u8).collect();
    let mut received = Vec::new();
    std::thread::scope(|scope| {
        let sending = scope.spawn(|| {
            let mut writer = stream;
            writer.write_all(&sent).expect("the connection is open");
            stream.shutdown(Shutdown::Write).expect("the connection is open");
        });
        let mut reader = stream;
        reader.read_to_end(&mut received).expect("the connection is open");
        sending.join().expect("everything was sent");
    });
    assert!(received == sent, "{} of {count} bytes came back", received.len());
}

#[test]
fn idle_silent_and_slow_clients_do_not_affect_others() {
    let (agent, _proxies) = mesh();
    let address = agent.address();
    let first = eventually("web reaches db", TIMEOUT, || connect(address.port(9001)));
    eventually("other reaches db", TIMEOUT, || connect(address.port(9002)));
    let idle: Vec<TcpStream> =
        (0..1000).map(|_| connect(address.port(9001)).expect("a connection")).collect();
    // These never begin the TLS handshake.
    let silent: Vec<TcpStream> = (0..CONNECTIONS)
        .map(|_| TcpStream::connect(address.port(21000)).expect("a connection"))
        .collect();

    // This client sends until all buffers are full, and reads nothing meanwhile.
    let mut slow = &first;
    let sent = fill_buffers(slow);
    let by_other = connect(address.port(9002)).expect("another caller is served");
    assert_echo(&by_other, "hello").expect("another caller is served");
    assert_echo(&idle[0], "still here").expect("an idle connection stays open");

    slow.shutdown(Shutdown::Write).expect("the connection is open");
    let mut received = Vec::new();
    slow.read_to_end(&mut received).expect("the connection is open");
    assert_eq!(received.len(), sent);
    until_closed(&silent[0]);
}

#[test]
fn a_proxy_reports_its_connections() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    let address = agent.address();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let log = dir.path().join("access.log");
    let logs = json!({"Enabled": true, "Type": "file", "Path": log});
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "AccessLogs": logs});
    agent.put("/v1/config", &defaults.to_string());
    echo_at(address.port(5000));
    register(&agent, "db", 5000, 21000, &[]);
    let metrics = address.port(9102).to_string();
    let config =
        json!({"bind_address": address.to_string(), "envoy_prometheus_bind_addr": metrics});
    let upstream = json!({"DestinationName": "db", "LocalBindAddress": address.to_string(), "LocalBindPort": 9001});
    let sidecar = json!({"Port": 21001, "Proxy": {"Config": config, "Upstreams": [upstream]}});
    let web = json!({"Name": "web", "Port": 81, "Connect": {"SidecarService": sidecar}});
    agent.put("/v1/agent/service/register", &web.to_string());
    let start = |id: &&str| {
        RunningProxy::start(&Program::ours(), &agent, &["-sidecar-for", id, "-log-level=err"])
    };
    let _proxies: Vec<RunningProxy> = ["db", "web"].iter().map(start).collect();
    let stream = eventually("web reaches db", TIMEOUT, || connect(address.port(9001)));
    assert_echo(&stream, "hello").expect("the connection is open");

    let response = tests::http::request(address.port(9102), "GET", "/metrics", &[], b"")
        .expect("metrics")
        .text();
    let has = |name: &str, part: &str, wanted: fn(f64) -> bool| {
        let line = response.lines().find(|line| line.starts_with(name) && line.contains(part));
        let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        assert!(value.is_some_and(wanted), "{name} {part} in\n{response}");
    };
    has("envoy_tcp_downstream_cx_active{", "consul_upstream_service=\"db\"", |count| count >= 1.0);
    has("envoy_tcp_downstream_cx_rx_bytes_total{", "consul_upstream_service=\"db\"", |bytes| {
        bytes >= 5.0
    });
    has("envoy_cluster_upstream_cx_total{", "envoy_cluster_name=\"db\"", |count| count >= 1.0);

    set_intention(&agent, "deny");
    until_closed(&stream);
    eventually("both proxies to log the connection", TIMEOUT, || {
        let text = std::fs::read_to_string(&log).map_err(|error| error.to_string())?;
        let lines = text
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).expect("a line of JSON"));
        let of = |cluster: &str| {
            lines
                .clone()
                .any(|line| line["upstream_cluster"] == cluster && line["bytes_received"] != 0)
        };
        if of("db") && of("local_app") { Ok(()) } else { Err(text.clone()) }
    });
}
