//! Sidecars while no server is reachable, and while their agent is down.

use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tests::pki::TestCa;
use tests::proxies::{RunningEnvoy, envoy_binary, http_at, register};
use tests::{Agent, Program, Running, eventually, http, text_of};

use crate::{GRPC, TIMEOUT, both, set_entry, set_intention, until_response};

#[test]
fn sidecars_restart_without_servers_and_new_ones_wait_for_intentions() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut server = Agent::server(&Program::ours(), &["-node=n1"]);
    let join = format!("-retry-join={}", server.address());
    let agent = Agent::start(&Program::ours(), &["-node=client", GRPC, &join]);
    agent.wait_until_registered("client");
    http_at(agent.address().port(5000), "api");
    set_entry(&agent, &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
    let permissions = json!([{"Action": "deny", "HTTP": {"PathExact": "/admin"}}]);
    set_intention(&agent, &json!({"Permissions": permissions}));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "web", 81, 21001, &[("api", 9001)]);
    register(&agent, "new", 82, 21002, &[]);
    let verify = || {
        until_response(agent.address().port(9001), "/", &[], "200 api /");
        until_response(agent.address().port(9001), "/admin", &[], "403");
    };
    let sidecars = both(&agent, dir.path());
    verify();
    server.kill();
    drop(sidecars);
    let _sidecars = both(&agent, dir.path());
    let new = RunningEnvoy::start(&agent, "new", 19002, dir.path());
    verify();
    eventually("the new sidecar connects", TIMEOUT, || {
        (new.metric("control_plane.connected_state")? == 1).then_some(()).ok_or_else(|| new.log())
    });
    let connect = || std::net::TcpStream::connect(agent.address().port(21002));
    assert!(connect().is_err());
    server.restart();
    eventually("the new sidecar listens", TIMEOUT, || connect().map_err(|it| it.to_string()));
}

#[test]
fn a_new_sidecar_waits_while_a_restarted_agent_cannot_verify_its_token() {
    const ACLS: &str = r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" } }"#;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut server = Agent::server(&Program::ours(), &["-node=n1", ACLS]);
    let join = format!("-retry-join={}", server.address());
    let mut agent = Agent::start(&Program::ours(), &["-node=client", GRPC, ACLS, &join]);
    agent.wait_until_registered("client");
    register(&agent, "api", 5000, 21000, &[]);
    let wrong = agent.command(&["connect", "envoy", "-sidecar-for=api", "-token=unknown"]);
    assert!(String::from_utf8_lossy(&wrong.stderr).contains("ACL not found"), "{wrong:?}");
    server.kill();
    agent.restart();
    eventually("the agent answers", TIMEOUT, || agent.request("GET", "/v1/status/leader", b""));
    let sidecar = RunningEnvoy::start(&agent, "api", 19000, dir.path());
    eventually("the command reports the outage", TIMEOUT, || {
        let log = sidecar.log();
        if log.contains("cannot verify the token") { Ok(()) } else { Err(log) }
    });
    server.restart();
    eventually("the sidecar listens", TIMEOUT, || {
        std::net::TcpStream::connect(agent.address().port(21000)).map_err(|_| sidecar.log())
    });
}

/// A server, a client agent, and the sidecars of `api` and `web`, which are registered like pods.
struct Pods {
    server: Agent,
    agent: Agent,
    ca: TestCa,
}

impl Pods {
    const SERVER_NAME: &str = "server.dc1.consul";

    fn start() -> Self {
        let ca = TestCa::new("agents");
        ca.issue("server", &[Self::SERVER_NAME], 2100);
        // As with peering, the other port for gRPC requires certificates.
        let files = ca.config("server");
        let tls =
            format!("-hcl=tls {{ https {{ {files} }} grpc {{ {files} verify_incoming = true }} }}");
        let port = "-hcl=ports { grpc_fallback = 8504 }";
        let server = Agent::server(&Program::ours(), &["-node=n1", &tls, port]);
        let join = format!("-retry-join={}", server.address());
        let agent = Agent::start(&Program::ours(), &["-node=client", GRPC, &join]);
        agent.wait_until_registered("client");
        set_entry(&server, &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
        Self { server, agent, ca }
    }

    /// Registers and starts a sidecar. Its ports are 5000, 9000, 19000 and 21000 plus `number`.
    fn sidecar(&self, service: &str, number: u16, server_name: &str) -> Running {
        let mut command = self.command(service, number, server_name);
        command.args(["--", "--log-level", "warning", "--concurrency", "1"]);
        Running::start(&mut command, &self.ca.path(&format!("pod-{number}")))
    }

    /// Registers a sidecar, and returns its `consul connect envoy`.
    fn command(&self, service: &str, number: u16, server_name: &str) -> Command {
        let (address, id) = (self.agent.address(), format!("pod-{number}"));
        let host = address.to_string();
        let upstream = json!({"DestinationName": "api", "LocalBindAddress": host, "LocalBindPort": 9000 + number});
        let proxy = json!({
            "DestinationServiceName": service, "LocalServiceAddress": host, "LocalServicePort": 5000 + number,
            "Config": {"bind_address": host}, "Upstreams": [upstream],
        });
        let instance = json!({"Kind": "connect-proxy", "ID": id, "Service": format!("{service}-proxy"), "Port": 21000 + number, "Proxy": proxy});
        let body = json!({"Node": "pods", "Address": host, "Service": instance});
        self.server.put("/v1/catalog/register", &body.to_string());
        let mut command = Command::new(Program::ours().path());
        command.args([
            "connect",
            "envoy",
            "-envoy-binary",
            &envoy_binary(),
            "-node-name=pods",
            "-wait=60s",
        ]);
        command.args(["-proxy-id", &id, "-admin-bind", &address.port(19000 + number).to_string()]);
        command.envs([
            ("CONSUL_HTTP_ADDR", address.port(8500).to_string()),
            ("CONSUL_GRPC_ADDR", address.port(8502).to_string()),
            ("CONCORD_FALLBACK_GRPC_ADDR", self.server.address().port(8504).to_string()),
            ("CONCORD_FALLBACK_TLS_SERVER_NAME", server_name.to_owned()),
            ("CONCORD_FALLBACK_CA_PEM", text_of(&self.ca.path("ca.pem"))),
        ]);
        command
    }

    /// Returns a page of the administration interface of a sidecar, or else its log.
    fn page(&self, number: u16, path: &str) -> String {
        let admin = self.agent.address().port(19000 + number);
        let log = text_of(&self.ca.path(&format!("pod-{number}")));
        http::request(admin, "GET", path, &[], b"").map_or(log, |it| it.text())
    }

    /// Waits until such a page has a text.
    fn until_shown(&self, number: u16, path: &str, wanted: &str) {
        eventually(wanted, 3 * TIMEOUT, || {
            let page = self.page(number, path);
            if page.contains(wanted) { Ok(()) } else { Err(page) }
        });
    }

    /// Waits until `web`, which has the number 0, gets a response.
    fn until(&self, wanted: &str) {
        until_response(self.agent.address().port(9000), "/", &[], wanted);
    }
}

#[test]
fn sidecars_get_denials_and_endpoints_from_the_servers_while_their_agent_is_down() {
    let mut pods = Pods::start();
    http_at(pods.agent.address().port(5001), "old");
    http_at(pods.agent.address().port(5002), "new");
    let start = |(service, number)| pods.sidecar(service, number, Pods::SERVER_NAME);
    let _sidecars = [("web", 0), ("api", 1), ("api", 2)].map(start);
    let _misled = pods.sidecar("other", 3, "client.dc1.consul");
    pods.until("200 new /");
    pods.until("200 old /");
    pods.until_shown(3, "/ready", "LIVE");
    pods.until_shown(0, "/clusters", ":8504::cx_total::0");

    // An agent that hangs keeps its connections open.
    pods.agent.signal(Signal::SIGSTOP);
    set_intention(&pods.server, &json!({"Action": "deny"}));
    pods.until("403");
    pods.agent.kill();
    set_intention(&pods.server, &json!({"Action": "allow"}));
    let removal = json!({"Node": "pods", "ServiceID": "pod-1"});
    pods.server.put("/v1/catalog/deregister", &removal.to_string());
    pods.until_shown(0, "/stats?filter=^cluster.api.*membership_total", "membership_total: 1\n");
    pods.until("200 new /");
    // A certificate without the name of the servers gets no token.
    pods.until_shown(3, "/clusters", ":8504::health_flags::/failed_outlier_check");
    pods.until_shown(3, "/clusters", ":8504::rq_total::0");

    pods.agent.restart();
    pods.until_shown(0, "/clusters", ":8502::rq_active::1");
    pods.until_shown(0, "/clusters", ":8504::cx_active::0");
    pods.until("200 new /");
}

#[test]
fn a_new_sidecar_only_starts_from_the_servers_if_its_agent_is_down() {
    let mut pods = Pods::start();
    let printed = pods.command("web", 0, Pods::SERVER_NAME).arg("-bootstrap").output();
    let mut bootstrap: Value =
        serde_json::from_slice(&printed.expect("a run").stdout).expect("JSON");
    // As on Kubernetes, when DNS first answers for the servers.
    let agent = &mut bootstrap["static_resources"]["clusters"][0];
    agent["type"] = "STRICT_DNS".into();
    agent["load_assignment"]["endpoints"].as_array_mut().expect("two priorities").reverse();
    let start = |pods: &Pods| {
        let mut command = Command::new(envoy_binary());
        command.args(["--disable-hot-restart", "--concurrency", "1", "--log-level", "warning"]);
        command.arg("--config-yaml").arg(bootstrap.to_string());
        let running = Running::start(&mut command, &pods.ca.path("pod-0"));
        pods.until_shown(0, "/listeners", "public_listener");
        running
    };
    let first = start(&pods);
    let page = pods.page(0, "/clusters");
    assert!(page.contains(":8502::rq_active::1"), "{page}");

    drop(first);
    pods.agent.kill();
    let _restarted = start(&pods);
    pods.until_shown(0, "/clusters", ":8504::rq_active::1");
}

#[test]
fn an_agent_without_servers_sends_a_sidecar_away_and_takes_it_back_if_they_are_down() {
    let mut pods = Pods::start();
    http_at(pods.agent.address().port(5001), "api");
    let start = |(service, number)| pods.sidecar(service, number, Pods::SERVER_NAME);
    let _sidecars = [("web", 0), ("api", 1), ("other", 2), ("other", 3)].map(start);
    pods.until("200 api /");
    (2..4).for_each(|number| pods.until_shown(number, "/ready", "LIVE"));
    pods.server.kill();
    pods.until_shown(0, "/clusters", ":8502::health_flags::/failed_active_hc");
    pods.until_shown(0, "/clusters", ":8504::health_flags::/failed_outlier_check");
    // Envoy chooses at random while both are unhealthy, and its backoff grows to 30 seconds. One
    // sidecar can therefore need many minutes, but hardly all four.
    eventually("a sidecar returns to its agent", 3 * TIMEOUT, || {
        let pages = [0, 1, 2, 3].map(|number| pods.page(number, "/clusters"));
        let has_returned = |page: &String| {
            page.contains(":8502::rq_active::1") && !page.contains(":8504::cx_connect_fail::0")
        };
        if pages.iter().any(has_returned) { Ok(()) } else { Err(pages.concat()) }
    });
    pods.until("200 api /");
}
