//! Tests of applications that only know the address of a balancer, which sends each request to
//! another server.

use std::net::IpAddr;
use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::Value;
use tests::balancer::{self, SHARING, application_address, example};
use tests::{Agent, Cluster, Program};

use crate::{Started, program};

fn has_instances(application: &Started, cluster: &Cluster, wanted: &[IpAddr]) {
    let mut wanted = Vec::from_iter(wanted.iter().map(IpAddr::to_string));
    wanted.sort();
    application.wait_for_agent(&cluster.servers[0], "/v1/health/service/shop", |rows| {
        let rows = rows.as_array().map_or(&[][..], Vec::as_slice);
        let address = |row: &Value| row["Service"]["Address"].as_str().map(str::to_owned);
        let mut found = Vec::from_iter(rows.iter().filter_map(address));
        found.sort();
        found == wanted && !Value::from(rows).to_string().contains("critical")
    });
}

/// Starts two replicas, and stops one after a server has died.
fn run_spring(arguments: &[&str]) {
    let mut cluster = Cluster::start(&Program::ours(), 3, &[SHARING]);
    cluster.servers[0].put_with_retry("/v1/kv/config/shop/greeting", "hello");
    let addresses = [(); 2].map(|()| application_address());
    let [first, second] = addresses.map(|address| {
        let api = balancer::start(&cluster.servers, address);
        let mut java = Command::new("java");
        java.arg("-jar").arg(program("spring-1.jar")).args(arguments).args([
            format!("--server.address={address}"),
            format!("--spring.cloud.consul.discovery.ip-address={address}"),
            format!("--spring.cloud.consul.host={}", api.ip()),
            format!("--spring.cloud.consul.port={}", api.port()),
        ]);
        Started::new(&mut java)
    });
    has_instances(&first, &cluster, &addresses);
    cluster.servers[1].kill();
    cluster.servers[0].put_with_retry("/v1/kv/elected", "");
    second.terminate();
    has_instances(&first, &cluster, &addresses[..1]);
    assert!(!first.output().contains("Unknown check"), "{}", first.output());
}

#[test]
fn spring_replicas_with_default_ids_have_http_checks() {
    run_spring(&[]);
}

#[test]
fn spring_replicas_with_default_ids_send_heartbeats() {
    run_spring(&["--spring.cloud.consul.discovery.heartbeat.enabled=true"]);
}

#[test]
fn the_spring_example_works() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("guide.yaml");
    std::fs::write(&file, example("yaml")).expect("a file");
    run_spring(&[&format!("--spring.config.additional-location={}", file.display())]);
}

#[test]
fn the_spring_example_does_not_wait_for_a_silent_server() {
    let (dir, jar) = (tempfile::tempdir().expect("a folder"), program("spring-1.jar"));
    let class = include_str!("../../../examples/applications/ConsulTimeouts.java");
    for (name, text) in [("application.yaml", example("yaml")), ("ConsulTimeouts.java", class)] {
        std::fs::write(dir.path().join(name), text).expect("a file");
    }
    let script = r#"jar xf "$0" && javac -cp 'BOOT-INF/lib/*' -d . ConsulTimeouts.java"#;
    let built = Command::new("sh").args(["-c", script]).arg(jar).current_dir(dir.path()).output();
    assert!(built.as_ref().is_ok_and(|it| it.status.success()), "{built:?}");
    let (server, address) = (Agent::server(&Program::ours(), &[SHARING]), application_address());
    let failed = r#"{"Name": "web", "Address": "10.0.0.1", "Port": 80, "Check": {"TTL": "1h"}}"#;
    server.put_with_retry("/v1/agent/service/register", failed);
    let classes = format!("{0}:{0}/BOOT-INF/classes:{0}/BOOT-INF/lib/*", dir.path().display());
    let mut java = Command::new("java");
    java.args(["-cp", &classes, "shop.Shop", "--spring.config.import=consul:", "--greeting=hi"]);
    let shop = Started::new(java.args([
        format!("--server.address={address}"),
        format!("--spring.cloud.consul.discovery.ip-address={address}"),
        format!("--spring.cloud.consul.host={}", server.address()),
    ]));
    shop.wait_for_agent(&server, "/v1/health/checks/shop", |all| all[0]["Status"] == "passing");
    let get = |path: &str| {
        let own = std::net::SocketAddr::new(address, 8080);
        tests::http::request(own, "GET", path, &[], b"").expect("a response")
    };
    // On a busy machine, a running server can miss the timeout of the example too.
    let instances = tests::eventually("the instances", std::time::Duration::from_secs(60), || {
        let response = get("/instances/web");
        if response.status == 200 { Ok(response.text()) } else { Err(response.text()) }
    });
    assert_eq!(instances, "[]");
    server.signal(Signal::SIGSTOP);
    assert_eq!((get("/actuator/health").status, get("/instances/web").status), (200, 500));
    server.signal(Signal::SIGCONT);
}

fn run_go(program: &std::path::Path) {
    let (cluster, address) =
        (Cluster::start(&Program::ours(), 3, &[SHARING]), application_address());
    let mut command = Command::new(program);
    command.env("CONSUL_HTTP_ADDR", balancer::start(&cluster.servers, address).to_string());
    let shop = Started::new(command.env("POD_IP", address.to_string()));
    has_instances(&shop, &cluster, &[address]);
    shop.terminate();
    let rows = cluster.servers[0].request_with_retry("GET", "/v1/catalog/service/shop", b"");
    assert_eq!(rows.text().trim(), "[]", "{}", shop.output());
}

#[test]
fn go_kit_registers_and_deregisters_at_different_servers() {
    run_go(&program("go-kit"));
}

#[test]
fn the_go_example_works() {
    let dir = tempfile::tempdir().expect("a folder");
    for (name, text) in [
        ("go.mod", include_str!("tools/go-kit/go.mod")),
        ("go.sum", include_str!("tools/go-kit/go.sum")),
        ("main.go", include_str!("../../../examples/applications/main.go")),
    ] {
        std::fs::write(dir.path().join(name), text).expect("a file");
    }
    let built = Command::new("go").args(["build", "-o", "shop"]).current_dir(dir.path()).output();
    assert!(built.as_ref().is_ok_and(|it| it.status.success()), "{built:?}");
    run_go(&dir.path().join("shop"));
}
